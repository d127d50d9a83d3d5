// Package apiserver serves the agent's HTTP API on TCP and on a Unix socket. It detects TLS, limits
// remote connections, manages the API certificate and identifies local callers by their peer
// credentials.
package apiserver
