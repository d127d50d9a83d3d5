// Package load is a load generator that counts failed requests while the cluster changes a service.
//
// The generator (Main with "ask") runs as a bridge-mode task and calls the service by name. It is
// open-loop: requests are sent on schedule whether or not earlier ones have completed, so an outage
// counts with every request in it. A third of the clients resolve the name each time, a third cache
// it for its TTL, and a third use keep-alive. One download stays open throughout.
//
// The service (Main with "serve") shuts down gracefully.
//
// Trial runs both on a fleet, and subjects them to operations and failures.
package load
