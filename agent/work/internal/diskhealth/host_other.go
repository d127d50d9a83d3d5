//go:build !linux

package diskhealth

// hostDisks finds no failures: agents run only on Linux.
type hostDisks struct{}

func (hostDisks) inspect(Target) (uint64, error) { return 0, nil }
func (hostDisks) probe(Target) error             { return nil }
func (hostDisks) completedWrites(uint64) uint64  { return 0 }
