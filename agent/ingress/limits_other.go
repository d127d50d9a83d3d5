//go:build !linux

package ingress

// hostConnLimit is how many clients' connections fit into the machine.
func hostConnLimit() int { return 1000 }

// memoryLimit is what the process tries to stay below.
func memoryLimit() int64 { return 1 << 30 }
