//go:build !linux

package gateway

// Drop does nothing: gateways run on Linux alone.
func Drop() error { return nil }
