// This file removes a container's writable layer.

package container

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
)

// scratchSubdirs are the entries of every container's Scratch directory.
var scratchSubdirs = []string{"root", "upper", "work"}

// scratchVolumes is the only other entry. It holds the container's Volumes.
const scratchVolumes = "volumes"

// Clear removes the writable layer. Call it after the container has exited. It refuses to remove a
// Scratch directory with unexpected entries, which is not a container's.
func (b *Spec) Clear() error {
	entries, err := os.ReadDir(b.Scratch)
	if b.Scratch == "" || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if !entry.IsDir() || !slices.Contains(scratchSubdirs, entry.Name()) && entry.Name() != scratchVolumes {
			return fmt.Errorf("found %s in %s, so it is not a container's scratch directory: use a directory that does not exist yet", entry.Name(), b.Scratch)
		}
	}
	return os.RemoveAll(b.Scratch)
}
