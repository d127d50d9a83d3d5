// This file writes a backup through a stub mirror.

package restic

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/diskio"
	"github.com/cluster/cluster/internal/files/treecopy"
	"github.com/cluster/cluster/internal/text/bytesize"
)

// BackupRequest describes one backup.
type BackupRequest struct {
	Dir     string // the volume's directory
	Exclude func(name string) bool
	// Pause calls update once, while nothing writes to Dir. It can call catchUp before.
	Pause    func(catchUp, update func(context.Context) error) error
	Cluster  cluster.ID
	At       time.Time
	Progress func(bytes int64) // of the volume's content, so far
}

const (
	// maxBatchSize limits the copies that wait for their upload, in bytes. One file can exceed it.
	maxBatchSize = 8 << 30
	// packSpace is about the most that restic keeps in temporary files until it has uploaded them, in bytes.
	packSpace = 128 << 20
	// slowPrecopy is the duration after which the changes since its start are also copied before the pause.
	slowPrecopy = 2 * time.Second
)

// backupWriter is one backup.
type backupWriter struct {
	BackupRequest
	repository *Repository
	dir        string // the mirror's
	mirror     *treecopy.StubMirror
	free       int64 // the free space in dir at the start
	pending    int64 // the space of the copies that are not uploaded yet
	paused     bool
}

// Backup backs up a directory, and creates the repository if necessary. l is the repository's current
// listing. Only one backup of a volume can run at a time.
func (r *Repository) Backup(ctx context.Context, l Listing, req BackupRequest) (Snapshot, error) {
	return r.write(ctx, l, req, func(w *backupWriter) (s Snapshot, err error) {
		if w.mirror, err = treecopy.OpenStubMirror(req.Dir, w.dir); err != nil {
			return s, err
		}
		defer w.mirror.Close() // if it fails, the next backup frees the space
		if !slices.ContainsFunc(l.Snapshots, func(s Snapshot) bool { return s.ID == w.mirror.Base() }) {
			if err := w.mirror.Reset(); err != nil {
				return s, err
			}
		}
		if err := w.copyVolume(ctx); err != nil {
			return s, err
		}
		return w.upload(ctx, tagComplete, w.At)
	})
}

// BackUpDump is like Backup for a directory named [treecopy.StubTreeName] with one file, which nothing
// changes. It uses neither Exclude nor Pause.
func (r *Repository) BackUpDump(ctx context.Context, l Listing, req BackupRequest) (Snapshot, error) {
	return r.write(ctx, l, req, func(w *backupWriter) (Snapshot, error) {
		s := Snapshot{Time: w.At, Tags: append(snapshotTags(tagComplete, w.Cluster, treecopy.FileCount{Copied: 1}), tagDump)}
		_, err := w.store(ctx, &s, filepath.Dir(req.Dir), "")
		return s, err
	})
}

func (r *Repository) write(ctx context.Context, l Listing, req BackupRequest, run func(*backupWriter) (Snapshot, error)) (s Snapshot, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("write backup to %s: %w", r.Location(), err)
		}
	}()
	req.At = req.At.Truncate(time.Second)
	w := &backupWriter{BackupRequest: req, repository: r, dir: r.Dir.volume(r.Volume)}
	lock, err := lockDir(w.dir)
	if err != nil {
		return s, err
	}
	defer lock.Close()
	defer r.trimCache() // if it fails, the next backup tries again
	if !l.Exists {
		if err := r.register(ctx); err != nil {
			return s, err
		}
		if err := r.create(ctx); err != nil {
			return s, err
		}
	}
	return run(w)
}

// lockDir creates and locks a directory. A canceled backup can still be blocked on a dead share.
func lockDir(dir string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	file, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB); errors.Is(err, unix.EWOULDBLOCK) {
		file.Close()
		return nil, errors.New("an earlier backup is still waiting for the volume's disk")
	}
	return file, nil
}

func (w *backupWriter) copyVolume(ctx context.Context) error {
	w.free, w.mirror.Exclude = freeBytes(w.dir), w.Exclude
	w.mirror.Reserve = func(name string, bytes int64) error { return w.reserve(ctx, name, bytes) }
	start := time.Now()
	err := w.mirror.Precopy(ctx)
	if err == nil && time.Since(start) > slowPrecopy {
		err = w.mirror.Precopy(ctx)
	}
	if err != nil {
		return err
	}
	return w.Pause(w.mirror.Precopy, func(ctx context.Context) error {
		w.paused = true
		return w.mirror.Update(ctx)
	})
}

// reserve makes space for the copy of a file. restic can need as much again for a small batch, and a
// tenth of the free space always stays for the tasks.
func (w *backupWriter) reserve(ctx context.Context, name string, bytes int64) error {
	if !w.paused && w.pending > 0 && w.pending+bytes > min(maxBatchSize, w.free/3) {
		if _, err := w.upload(ctx, tagPartial, partialTime); err != nil {
			return err
		}
		_ = treecopy.SyncFilesystem(w.dir) // some file systems free blocks only then
		w.pending = 0
	}
	w.pending += bytes
	if available := freeBytes(w.dir) - w.free/10 - min(w.pending, packSpace); bytes > available {
		return cluster.Errorf(cluster.CodeRejected, "%.200q has changed, and its temporary copy needs %s, but %s has space for only %s: "+
			"free up disk space, exclude the file, or use archives", name, bytesize.Format(bytes), w.repository.Dir, bytesize.Format(max(0, available)))
	}
	return nil
}

// freeBytes returns the space for unprivileged users, or 0 if it is unknown.
func freeBytes(dir string) int64 {
	usage, _ := diskio.ReadUsage(dir)
	return int64(usage.Free)
}

// upload stores the mirror as a snapshot, and frees its copies. If the mirror does not fit the
// repository, it is emptied.
func (w *backupWriter) upload(ctx context.Context, kind string, at time.Time) (s Snapshot, err error) {
	s.Time, s.Tags = at, snapshotTags(kind, w.Cluster, w.mirror.Count())
	unreadable, err := w.store(ctx, &s, w.dir, w.mirror.Base())
	switch {
	case err == nil:
		return s, w.mirror.Commit(s.ID)
	case unreadable:
		return s, fmt.Errorf("%w: the next backup reads all files; if it fails too, run restic check", errors.Join(err, w.mirror.Reset()))
	}
	return s, err
}

// store makes the snapshot s of the tree in dir, and deletes it again if it is not good. parent can be "".
func (w *backupWriter) store(ctx context.Context, s *Snapshot, dir, parent string) (unreadable bool, err error) {
	unreadable, err = w.runBackup(ctx, s, dir, parent)
	if err == nil {
		err = s.checkCounts()
		unreadable = err != nil
	}
	if err != nil && s.ID != "" && !w.repository.Destination.AppendOnly {
		err = errors.Join(err, w.repository.forget(ctx, []string{s.ID}))
	}
	return unreadable, err
}

// runBackup sets the ID and summary of s if restic stores it. It interrupts restic at the first file that
// it cannot process, so that it stores none.
func (w *backupWriter) runBackup(ctx context.Context, s *Snapshot, dir, parent string) (unreadable bool, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	args := []string{"backup", "--json", "--no-scan", "--ignore-ctime", "--time", s.Time.UTC().Format(time.DateTime),
		"--tag", strings.Join(s.Tags, ","), "--force", treecopy.StubTreeName}
	if parent != "" {
		args[len(args)-2] = "--parent=" + parent
	}
	err = w.repository.runLocked(ctx, invocation{args: args, dir: dir,
		onFileError: func() { unreadable = true; cancel(errors.New("the backup was stopped")) },
		stdout: &lineWriter{each: func(line []byte) {
			var event struct {
				Summary
				Done int64  `json:"bytes_done"`
				ID   string `json:"snapshot_id"`
			}
			if json.Unmarshal(line, &event) == nil && event.ID != "" {
				s.ID, s.Summary = event.ID, event.Summary
			}
			if done := cmp.Or(event.Bytes, event.Done); done > 0 {
				w.Progress(done)
			}
		}}})
	return unreadable || exitCode(err) == exitIncomplete, err
}
