// Package systemd integrates the agent with systemd: readiness notification, shutdown detection and
// restart backoff.
package systemd
