// Package discovery tests service discovery with Traefik's Nomad provider and Prometheus' Nomad
// discovery, unmodified and configured as in docs/guides/external-proxies.md. It is a separate
// module, so that the product depends on neither.
package discovery
