// This file implements the subpath of a volume mount.

package work

import (
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/cluster/cluster/agent/work/internal/nodevolumes"
	"github.com/cluster/cluster/agent/work/internal/subpath"
)

// subpathDir, in the node's state directory, holds the pins of starting tasks. It is outside the
// allocation directories, because those are removed recursively.
const subpathDir = "subpaths"

// pinSubpath returns a host path for a file or directory in a volume, which is valid until
// unpinSubpaths. A missing one is created as a directory if the group may write to the volume. With
// likeRoot, it gets the mode and the group of the volume's root.
func (s *taskSetup) pinSubpath(v nodevolumes.TaskVolume, name string, writable, likeRoot bool) (string, error) {
	pins, err := filepath.Abs(filepath.Join(s.client.config.Dir, subpathDir))
	if err != nil {
		return "", err
	}
	source, err := subpath.Pin(pins, v.Path, name)
	if errors.Is(err, fs.ErrNotExist) && !writable {
		return "", errors.New("it does not exist, and the volume is read-only: create it first")
	}
	if errors.Is(err, fs.ErrNotExist) {
		if err = v.Files.MakeSubpath(v.HostVolume, name, likeRoot); err == nil {
			source, err = subpath.Pin(pins, v.Path, name)
		}
	}
	if err == nil {
		s.pins = append(s.pins, source)
	}
	return source, err
}

// unpinSubpaths releases the sources of the task's subpath mounts, once the driver has used them.
func (s *taskSetup) unpinSubpaths() {
	for _, source := range s.pins {
		if err := subpath.Unpin(source); err != nil {
			s.client.log.Warn("cannot remove a temporary volume mount; it is removed when the agent restarts", "task", s.spec.Name, "err", err)
		}
	}
	s.pins = nil
}
