//go:build !linux

package gateway

// DropPrivileges does nothing: gateways run only on Linux.
func DropPrivileges() error { return nil }
