// This file backs up a volume that is in use, on a disk without space for a copy of it.

package volume

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
)

// ErrRemovedEarly matches the error of a [LiveBackup] during which a task removed or renamed a file
// that WriteSettled had written.
var ErrRemovedEarly = errors.New("was removed or renamed after the backup had read it")

// LiveBackup writes a backup in three steps, and tasks must be paused only for the second:
//
//  1. WriteSettled, which is optional, writes the files that have not changed for a while.
//  2. WriteRest writes all others, and again those that have changed since. As much as fits goes to a
//     temporary file, so that the pause does not wait for the destination.
//  3. Finish sends that file.
//
// In tar, the last entry of a name wins, so the result is the volume as it was during the pause.
type LiveBackup struct {
	// Exclude can be set before the first step; see [Tree].
	Exclude func(name string) bool

	root    *os.Root
	info    Info
	out     *tailBuffer
	w       *streamWriter
	synced  treecopy.SyncPoint
	written map[string]treecopy.Stamp // the regular files that WriteSettled has written

	now        time.Time
	spoolLimit func() int64

	restStart, restBytes   int64 // the stream's length before WriteRest, and about how much that adds
	compared, compareBytes int64 // the bytes that compareWritten has read, and has to
}

// NewLiveBackup prepares a backup of the volume. The caller must close it.
func (m *Manager) NewLiveBackup(to io.Writer, v cluster.Volume) (*LiveBackup, error) {
	root, err := fstree.OpenRoot(v.HostPath)
	if err != nil {
		return nil, fmt.Errorf("read volume: %w", err)
	}
	out := &tailBuffer{to: to}
	b := &LiveBackup{
		root: root, info: InfoOf(v, cluster.ID{}),
		out: out, w: newStreamWriter(out), written: map[string]treecopy.Stamp{}, now: time.Now(),
		spoolLimit: func() int64 { return max(0, freeBytes(m.scratchDir)/2) }, // the other half stays free for tasks
	}
	if out.file, err = os.CreateTemp(m.scratchDir, removedPrefix+"spool-*"); err == nil { // otherwise nothing is spooled
		os.Remove(out.file.Name()) // so that a crash frees the space; if this fails, Open removes the file
	}
	return b, nil
}

// RecordCluster names the cluster in the backup's header. It must be called before the first step.
func (b *LiveBackup) RecordCluster(id cluster.ID) { b.info.Cluster = id }

// Close releases the temporary file.
func (b *LiveBackup) Close() {
	b.root.Close()
	b.out.file.Close()
}

// WriteSettled is the first step. Tasks may write meanwhile.
func (b *LiveBackup) WriteSettled(ctx context.Context) (err error) {
	if b.synced, err = treecopy.NewSyncPoint(b.root.Name()); err != nil {
		return err
	}
	files, err := b.scanTree(ctx)
	if err != nil {
		return err
	}
	settled := chooseSettled(files, b.now, min(maxDeferredCost, b.spoolLimit()))
	if err := b.begin(ctx, files, len(settled) > 0); err != nil {
		return err
	}
	b.w.PadTruncated = true
	for _, f := range settled {
		if now, err := b.statFile(f.name); err != nil || now.stamp != f.stamp {
			continue // WriteRest sees what became of it
		}
		if err := b.w.writeParents(b.root, f.name); err != nil {
			return err
		}
		b.written[f.name], err = b.w.withDigest(f.stamp, func() error { return b.w.WriteEntry(b.root, f.name) })
		if errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%.200q %w", f.name, ErrRemovedEarly)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// begin starts a step, and writes the stream's header unless that is done.
func (b *LiveBackup) begin(ctx context.Context, files []scannedFile, repeats bool) error {
	b.out.ctx, b.w.sentDirs, b.w.PadTruncated = ctx, map[string]bool{}, false
	if b.w.Written() > 0 {
		return nil
	}
	b.info.Size = totalBytes(files)
	records := b.info.records()
	if repeats {
		records[paxRepeats] = "true"
	}
	return b.w.WriteGlobalHeader(records)
}

// WriteRest is the second step. It fails if a file changes meanwhile.
func (b *LiveBackup) WriteRest(ctx context.Context) error {
	files, err := b.scanTree(ctx)
	if err != nil {
		return err
	}
	if err := b.compareWritten(ctx, files); err != nil {
		return err
	}
	rest, linked, err := remainingFiles(files, b.written)
	if err != nil {
		return err
	}
	if err := b.begin(ctx, files, false); err != nil {
		return err
	}
	const headerSize = 4 * blockSize
	b.restStart, b.restBytes, b.w.Linked = b.w.Written(), totalBytes(rest)+int64(len(rest))*headerSize, linked
	b.out.spoolLast(b.restBytes, b.spoolLimit())
	for _, f := range rest {
		if err := b.w.WriteEntry(b.root, f.name); err != nil {
			return err
		}
	}
	for _, f := range rest { // a pause does not stop the host's processes, or commands of `cluster exec`
		if now, err := b.statFile(f.name); err != nil || now.stamp != f.stamp {
			return fmt.Errorf("%.200q changed while the volume's tasks were paused: stop the process that writes to it", f.name)
		}
	}
	return nil
}

// compareWritten clears the stamps of the written files whose content has changed without their metadata.
func (b *LiveBackup) compareWritten(ctx context.Context, files []scannedFile) error {
	files = slices.DeleteFunc(slices.Clone(files), func(f scannedFile) bool {
		return !f.stamp.NeedsDigest || !b.written[f.name].SameMetadata(f.stamp)
	})
	b.compareBytes = totalBytes(files)
	same := map[treecopy.Inode]bool{} // only the first name of a file has its digest
	for _, f := range files {
		if _, compared := same[f.stamp.ID]; !compared || !f.multiLink {
			same[f.stamp.ID] = b.written[f.name].SameContent(ctx, b.root, f.name)
		}
		if err := context.Cause(ctx); err != nil {
			return err
		}
		if b.compared += f.bytes; !same[f.stamp.ID] {
			b.written[f.name] = treecopy.Stamp{}
		}
	}
	return nil
}

// remainingFiles returns the files that are not written in their current state, with all directories,
// whose times tar must set last. linked has the written names that hard links can refer to.
func remainingFiles(files []scannedFile, written map[string]treecopy.Stamp) (rest []scannedFile, linked map[treecopy.Inode]string, err error) {
	missing, linked := maps.Clone(written), map[treecopy.Inode]string{}
	for _, f := range files {
		if f.regular {
			delete(missing, f.name)
		}
		if stamp, ok := written[f.name]; !ok || !stamp.SameMetadata(f.stamp) {
			rest = append(rest, f)
		} else if f.multiLink {
			linked[stamp.ID] = f.name
		}
	}
	if len(missing) > 0 {
		return nil, nil, fmt.Errorf("%.200q %w", slices.Min(slices.Collect(maps.Keys(missing))), ErrRemovedEarly)
	}
	return rest, linked, nil
}

// RestProgress returns how many bytes WriteRest has compared or written, and about how many it has to.
func (b *LiveBackup) RestProgress() (done, total int64) {
	return b.compared + min(b.w.Written()-b.restStart, b.restBytes), b.compareBytes + b.restBytes
}

// Finish is the last step. It does not read the volume.
func (b *LiveBackup) Finish(ctx context.Context) error {
	b.out.ctx = ctx
	if err := b.out.flush(); err != nil {
		return err
	}
	_, err := b.w.writeTrailer()
	return err
}
