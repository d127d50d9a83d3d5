// Package daemon starts and stops the agent's helper processes, such as the ingress proxy and the
// userspace WireGuard tunnel. They run under the supervisor, so they survive agent restarts.
package daemon
