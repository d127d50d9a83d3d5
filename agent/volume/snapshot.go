// This file implements local snapshots of a volume that is in use.

package volume

import (
	"context"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"syscall"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
)

// Copy is a local snapshot of a volume, which can be read while tasks keep writing to the volume.
// It is first made while tasks run, and then updated while they are briefly paused. The update
// copies only what has changed.
type Copy struct {
	dir    string
	mirror *treecopy.Mirror
}

// Copy prepares an empty snapshot of the volume. Update fills it, and Close removes it. The error
// matches syscall.ENOSPC if the snapshot would not fit.
func (m *Manager) Copy(v cluster.Volume) (*Copy, error) { return m.CopyWithout(v, nil) }

// CopyWithout is like Copy, and leaves out what exclude selects; see [Tree].
func (m *Manager) CopyWithout(v cluster.Volume, exclude func(name string) bool) (*Copy, error) {
	if free, used := freeBytes(m.scratchDir), diskUsageWithout(v.HostPath, ".", exclude); free >= 0 && free < used+used/10 {
		return nil, cluster.Errorf(cluster.CodeRejected, "copy volume %q: it needs %d MB, but only %d MB are free in %s: %w",
			v.Name, used>>20, free>>20, m.scratchDir, syscall.ENOSPC)
	}
	to, err := os.MkdirTemp(m.scratchDir, removedPrefix+"copy-*") // Open removes this prefix after a crash
	if err != nil {
		return nil, fmt.Errorf("copy volume %q: %w", v.Name, err)
	}
	mirror := treecopy.NewMirror(v.HostPath, to)
	mirror.Exclude = exclude
	return &Copy{dir: to, mirror: mirror}, nil
}

// diskUsage returns the disk space that the files in dir use, in bytes.
func diskUsage(dir string) int64 { return diskUsageWithout(dir, ".", nil) }

// diskUsageWithout is diskUsage for the directory with that name in top.
func diskUsageWithout(top, name string, exclude func(string) bool) (used int64) {
	dir := filepath.Join(top, name)
	_ = fstree.AsOwner(dir, func() error { // the copy reports unreadable files
		entries, err := os.ReadDir(dir)
		for _, entry := range entries {
			child := path.Join(name, entry.Name())
			if skipExcluded(exclude, child) != nil {
				continue
			}
			if entry.IsDir() {
				used += diskUsageWithout(top, child, exclude)
			} else if info, err := entry.Info(); err == nil && info.Mode().IsRegular() {
				used += allocatedBytes(info)
			}
		}
		return err
	})
	return used
}

// Dir returns the directory of the snapshot.
func (c *Copy) Dir() string { return c.dir }

// Close removes the snapshot.
func (c *Copy) Close() error { return fstree.RemoveAll(c.dir) }

// Update synchronizes the snapshot with the volume. While tasks write, a file in the snapshot can
// mix old and new data. Another Update after the writes have stopped corrects that.
func (c *Copy) Update(ctx context.Context) error { return c.mirror.Update(ctx) }

// Precopy reduces the work of a later Update.
func (c *Copy) Precopy(ctx context.Context) error { return c.mirror.Precopy(ctx) }

// Skipped returns the device files that the snapshot lacks, because this process may not create
// them.
func (c *Copy) Skipped() []string { return c.mirror.Skipped() }
