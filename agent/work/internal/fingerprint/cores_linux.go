package fingerprint

import "golang.org/x/sys/unix"

// usableCores returns the IDs of the CPU cores that this process, and so its tasks, may use.
func usableCores() []int {
	var set unix.CPUSet
	if unix.SchedGetaffinity(0, &set) != nil {
		return sequentialCores()
	}
	var all []int
	for i := range len(set) * 64 {
		if set.IsSet(i) {
			all = append(all, i)
		}
	}
	return all
}
