//go:build !linux

package work

// usableCores are numbers for the machine's cores.
func usableCores() []int { return sequentialCores() }
