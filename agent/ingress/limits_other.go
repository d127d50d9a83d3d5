//go:build !linux

package ingress

// hostConnLimit returns the number of client connections that the host can support.
func hostConnLimit() int { return 1000 }

// memoryLimit returns the soft memory limit of the process.
func memoryLimit() int64 { return 1 << 30 }
