// Package route builds the ingress routing table from service tags (Traefik, fabio and native
// ingress.* tags), and matches requests against it. It is pure: tags in, a table and problems out.
//
// [ParseTags] parses one service's tags, [BuildTable] merges the results into a [Table], and
// [Compile] turns a table into a [Matcher]. The agent on an ingress node runs the first two on
// every catalog change, and the proxy process runs the last. Servers also run the first two, to
// warn about a job before it runs.
//
// # Invariants
//
//   - Routing fails closed: an invalid or missing access control middleware denies all requests,
//     and so does an unknown router tag.
//   - A declared route without a backend never leaves its requests to a broader one.
//   - A service with traefik.enable=false is never served.
//   - If two jobs claim the same route, the older one wins, on every node and in any order.
//   - Problems never contain passwords.
package route
