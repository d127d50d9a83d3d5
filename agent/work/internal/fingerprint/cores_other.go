//go:build !linux

package fingerprint

// usableCores returns IDs for all CPU cores of the host.
func usableCores() []int { return sequentialCores() }
