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
// The ACME client is golang.org/x/crypto/acme. certmagic is not used because it does too much: it
// has its own retry schedule (it orders again one minute after a 429 with a Retry-After of one
// hour), needs nine writes per certificate instead of three, and uses its own locks on top of the
// store's compare-and-swap. Without those parts, only the protocol would remain.
package certificate
