// This file locates and removes the scratch volumes of an allocation.

package allocfs

import (
	"errors"
	"path/filepath"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/fstree"
)

// ScratchRoot returns the path of the directory that holds the scratch volumes. No task has it mounted.
func (d Dir) ScratchRoot() string { return filepath.Join(string(d), cluster.ScratchDirName) }

// Scratch returns the path of a scratch volume.
func (d Dir) Scratch(name string) string { return filepath.Join(d.ScratchRoot(), name) }

// RemoveScratch removes the scratch volumes. Those that do not exist are skipped.
func (d Dir) RemoveScratch(all []cluster.ScratchVolume) error {
	err := d.UnmountScratch(all)
	for _, v := range all {
		err = errors.Join(err, fstree.RemoveAll(d.Scratch(v.Name)))
	}
	return err
}
