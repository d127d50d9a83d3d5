//go:build !linux

package gateway

// Drop does nothing: gateways run only on Linux.
func Drop() error { return nil }
