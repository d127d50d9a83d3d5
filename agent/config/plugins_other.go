//go:build !linux

package config

// checkPlugins does nothing: drivers exist only on Linux.
func (c *Agent) checkPlugins() error { return nil }
