// This file restores a volume whose file system cannot hold both its data and the backup.
//
//  1. The backup is stored on the node's disk, and verified.
//  2. The data is copied to the node's disk. That is the rollback copy.
//  3. The data directory gets the name of the rollback copy, which needs no free space, and is emptied.
//     It is now the marker of an unfinished restore. Without a data directory, no task can start.
//  4. The backup is extracted, and renamed to the data directory.
//
// A failure after step 3 is rolled back, at once or by RecoverRestores. The marker is on the volume, so
// it follows a failover, and a rollback copy without its marker is known to be stale.

package volume

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/files/fstree"
)

// rollbackPrefix starts the name of a rollback copy and of its marker.
const rollbackPrefix = "before-restore-"

// RecoverRestores rolls back an interrupted restore of the volume, and lets later ones keep the
// previous data in rollbackDir, on another file system. If it cannot roll back, the volume awaits a
// restore. Call it before any other use of a Manager from OpenMounted.
func (m *Manager) RecoverRestores(ctx context.Context, id cluster.ID, rollbackDir string) error {
	m.rollbackDir = rollbackDir
	r, err := m.lookup(id)
	if err != nil { // it has yet to be created
		return nil
	}
	return m.settleRestore(ctx, r.Volume)
}

// restoreSpooled replaces the data of a volume with a fixed size. It works in place only if it must.
func (m *Manager) restoreSpooled(ctx context.Context, v cluster.Volume, from io.Reader) (Sum, error) {
	spool, err := os.CreateTemp(m.scratchDir, removedPrefix+"restore-*") // Open removes it after a crash
	if err != nil {
		return m.restoreStaged(ctx, v.ID, from, true)
	}
	defer os.Remove(spool.Name())
	defer spool.Close()
	spooled := func() io.Reader { return io.NewSectionReader(spool, 0, maxFileSize) }
	space := freeBytes(m.scratchDir) - diskUsage(v.HostPath) - spoolReserve
	head := &io.LimitedReader{R: from, N: space}
	backup, err := Verify(ctx, io.TeeReader(head, spool))
	if head.N <= 0 {
		sum, err := m.restoreStaged(ctx, v.ID, io.MultiReader(spooled(), from), true)
		if errors.Is(err, syscall.ENOSPC) {
			err = cluster.Errorf(cluster.CodeRejected, "restore volume %q: the volume is unchanged: neither it nor %s on its node has space "+
				"for both the backup and the current data: free up disk space there, or grow the volume", v.Name, m.scratchDir)
		}
		return sum, err
	}
	if err != nil {
		return Sum{}, fmt.Errorf("restore volume %q: the volume is unchanged: %w", v.Name, err)
	}
	if backup.Bytes < freeBytes(v.HostPath) {
		if sum, err := m.restoreStaged(ctx, v.ID, spooled(), true); !errors.Is(err, syscall.ENOSPC) {
			return sum, err
		}
	}
	sum, err := m.restoreInPlace(ctx, v, spooled())
	if err != nil {
		return Sum{}, fmt.Errorf("restore volume %q: %w", v.Name, err)
	}
	return sum, nil
}

func (m *Manager) restoreInPlace(ctx context.Context, v cluster.Volume, backup io.Reader) (sum Sum, err error) {
	parent, err := os.OpenRoot(filepath.Dir(v.HostPath)) // while it is open, a fenced replica is not mounted again
	if err != nil {
		return sum, err
	}
	defer parent.Close()
	if err := m.settleRestore(ctx, v); err != nil { // there must be only one marker
		return sum, err
	}
	if err = m.setDataAside(ctx, v, parent); err == nil {
		sum, err = m.extractData(ctx, v, backup)
	}
	if failure := m.settleRestore(context.WithoutCancel(ctx), v); failure != nil || err == nil {
		return sum, errors.Join(err, failure)
	}
	return sum, fmt.Errorf("the volume is unchanged: %w", err)
}

// setDataAside makes the rollback copy and its marker.
func (m *Manager) setDataAside(ctx context.Context, v cluster.Volume, parent *os.Root) error {
	name := rollbackPrefix + rand.Text()
	if err := copyVerified(ctx, v.HostPath, filepath.Join(m.rollbackDir, name)); err != nil {
		return fmt.Errorf("copy its data to the node's disk: %v", err) // ENOSPC would be taken for the volume's
	}
	if err := fstree.Rename(parent, dataDirName, name); err != nil {
		return err
	}
	if err := atomicfile.SyncDir(parent.Name()); err != nil {
		return err
	}
	return shrinkMarker(parent, name)
}

// shrinkMarker frees the space of a marker and of the staging directory.
func shrinkMarker(parent *os.Root, name string) error {
	if err := makeWritable(parent, name); err != nil {
		return err
	}
	marker, err := parent.OpenRoot(name)
	if err != nil {
		return err
	}
	defer marker.Close()
	// ext4 reuses freed blocks only after a commit.
	return errors.Join(removeContents(marker), fstree.RemoveAllIn(parent, stagingDirName), SyncFilesystem(parent.Name()))
}

// extractData creates the missing data directory from a backup.
func (m *Manager) extractData(ctx context.Context, v cluster.Volume, backup io.Reader) (Sum, error) {
	staging, _ := m.stagingDir(v)
	if err := os.Mkdir(staging, defaultMode); err != nil {
		return Sum{}, err
	}
	sum, err := m.writer.ExtractBackup(ctx, backup, staging)
	if err != nil {
		return Sum{}, err
	}
	return sum, os.Rename(staging, v.HostPath)
}

// settleRestore rolls back an unfinished restore, and then removes the marker and the rollback copies.
// It writes nothing if there are none.
func (m *Manager) settleRestore(ctx context.Context, v cluster.Volume) error {
	parent, err := os.OpenRoot(filepath.Dir(v.HostPath))
	if err != nil {
		return err
	}
	defer parent.Close()
	markers, markersErr := listRollbacks(parent.Name())
	copies, copiesErr := listRollbacks(m.rollbackDir)
	if err := errors.Join(markersErr, copiesErr); err != nil || len(markers)+len(copies) == 0 {
		return err
	}
	_, err = parent.Lstat(dataDirName)
	if len(markers) > 0 && (errors.Is(err, fs.ErrNotExist) || m.AwaitsRestore(v.ID)) {
		err = errors.New("another node has its previous data: restore a backup, or move the volume back to that node")
		if slices.Contains(copies, markers[0]) {
			err = m.rollBack(ctx, v, parent, markers[0])
		}
		if err != nil {
			return errors.Join(fmt.Errorf("roll back the restore: %w", err), m.markIncomplete(v, parent, markers[0]))
		}
	}
	// When a replica is fenced, one sync can succeed without reaching the other replica.
	for range 2 {
		err = errors.Join(err, parent.Chtimes(".", time.Time{}, time.Now()), atomicfile.SyncDir(parent.Name()))
	}
	if err != nil {
		return err
	}
	for _, name := range markers {
		err = errors.Join(err, fstree.RemoveAllIn(parent, name))
	}
	for _, name := range copies {
		err = errors.Join(err, fstree.RemoveAll(filepath.Join(m.rollbackDir, name)))
	}
	return err
}

// rollBack fills the marker and makes it the data directory again, so a full volume needs no extra block.
func (m *Manager) rollBack(ctx context.Context, v cluster.Volume, parent *os.Root, name string) error {
	saved := filepath.Join(m.rollbackDir, name)
	err := errors.Join(fstree.RemoveAllIn(parent, dataDirName), shrinkMarker(parent, name))
	if err == nil {
		err = m.updateMetadata(v.ID, func(r *volumeMeta) { r.Half = false })
	}
	if err == nil {
		err = copyVerified(ctx, saved, filepath.Join(parent.Name(), name))
	}
	if err == nil {
		err = fstree.Rename(parent, name, dataDirName)
	}
	if err != nil {
		return fmt.Errorf("its previous data stays in %s on its node: %w", saved, err)
	}
	return nil
}

// markIncomplete makes the volume await a restore. The marker stays, for a later rollback.
func (m *Manager) markIncomplete(v cluster.Volume, parent *os.Root, marker string) error {
	if err := shrinkMarker(parent, marker); err != nil {
		return err
	}
	if err := m.updateMetadata(v.ID, func(r *volumeMeta) { r.Half = true }); err != nil {
		return err
	}
	return parent.MkdirAll(dataDirName, defaultMode)
}

// listRollbacks returns the names of the markers or rollback copies in dir.
func listRollbacks(dir string) (names []string, err error) {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), rollbackPrefix) {
			names = append(names, entry.Name())
		}
	}
	return names, err
}
