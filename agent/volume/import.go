// This file supports volumes on a file system of their own, and conversions to and from it.

package volume

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
)

// DataPath returns the directory that tasks mount, for a volume that the Manager of dir has created.
func DataPath(dir string, id cluster.ID) string { return filepath.Join(dir, id.String(), dataDirName) }

// OpenMounted returns a Manager for the volumes on the file system that is mounted at dir. It keeps its
// temporary copies in the directory of m, and shares no lock with it.
func (m *Manager) OpenMounted(dir string) (*Manager, error) {
	if mountPoint(dir) != dir {
		return nil, fmt.Errorf("open volumes: %s is not mounted", dir)
	}
	mounted, problems, err := Open(dir)
	if err != nil {
		return nil, err
	}
	if len(problems) > 0 && len(mounted.volumes)+len(mounted.damaged) == 0 {
		return nil, errors.Join(problems...)
	}
	mounted.scratchDir = m.scratchDir
	return mounted, nil
}

// Import copies an unused volume from another Manager, and compares the copy with it. Only then does the
// copy appear, in place of an earlier one. The original is not changed.
func (m *Manager) Import(ctx context.Context, from *Manager, id cluster.ID) error {
	release, err := from.Hold(id, "it is being converted")
	if err != nil {
		return err
	}
	defer release()
	source, err := from.lookup(id)
	if err != nil {
		return err
	}
	if err := source.checkUsable(); err != nil {
		return err
	}
	dir, staging := filepath.Join(m.dir, id.String()), filepath.Join(m.dir, newPrefix+id.String())
	if err := fstree.RemoveAll(staging); err != nil {
		return err
	}
	defer fstree.RemoveAll(staging)
	if err := copyVerified(ctx, source.Volume.HostPath, filepath.Join(staging, dataDirName)); err != nil {
		return fmt.Errorf("copy volume %q: %w", source.Volume.Name, err)
	}
	r := volumeMeta{Volume: source.Volume, Mount: mountPoint(staging), Owned: source.Owned}
	r.Volume.HostPath = DataPath(m.dir, id)
	if err := errors.Join(r.write(staging), context.Cause(ctx)); err != nil {
		return err
	}
	m.changeMu.Lock()
	defer m.changeMu.Unlock()
	if err = os.Rename(staging, dir); errors.Is(err, fs.ErrExist) {
		err = swapDirs(staging, dir)
	}
	if err != nil {
		return err
	}
	m.put(r)
	return atomicfile.SyncDir(m.dir)
}

func copyVerified(ctx context.Context, from, to string) error {
	if err := os.MkdirAll(to, 0o711); err != nil {
		return err
	}
	skipped, err := treecopy.CopyTree(ctx, from, to)
	if err != nil {
		return err
	}
	if len(skipped) > 0 {
		return cluster.Errorf(cluster.CodeRejected, "the agent may not create the device files %.200s: remove them", strings.Join(skipped, ", "))
	}
	return treecopy.Verify(ctx, from, to)
}
