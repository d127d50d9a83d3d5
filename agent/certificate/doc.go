// Package certificate manages the TLS certificates of the ingress: it loads certificate files,
// orders and renews certificates with ACME, and issues certificates for internal names from the
// cluster's internal CA. It serves no traffic itself. It takes host names, and produces
// certificates and ACME challenge responses.
//
// The ingress nodes share one record per name, which they update by compare-and-swap. The
// invariants are:
//
//   - One order serves all nodes, even if the ordering node fails.
//   - Existing certificates are served whatever goes wrong.
//   - A CA's Retry-After survives restarts.
//   - Names do not wait for each other.
//   - Only the CA in the settings is contacted.
//
// The ACME client is golang.org/x/crypto/acme, and acme_api.go adds the two requests that it lacks.
// certmagic and acmez are not used because they retry on their own schedule, whatever the CA's
// Retry-After says, and their errors do not carry that header. certmagic also needs nine writes per
// certificate instead of three, and its own locks on top of the store's compare-and-swap.
package certificate
