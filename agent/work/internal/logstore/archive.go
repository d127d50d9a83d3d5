// This file adds logs to the archive, and purges them.

package logstore

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sync/semaphore"

	"github.com/cluster/cluster/internal/files/atomicfile"
)

// maxFileBytes is the size at which an allocation's logs continue in another file. Files are the
// unit of deletion, and each costs one fsync.
const maxFileBytes = 2 << 20

// Config configures an Archive. If Retention or MaxBytes is 0, it keeps nothing.
type Config struct {
	Dir       string        // created when it is first needed
	Retention time.Duration // from when the logs were archived
	MaxBytes  int64
	// DiskExcess returns how many bytes must be freed on the disk of Dir; 0 or less if none.
	DiskExcess func() int64
}

func (c Config) isOff() bool { return c.Retention <= 0 || c.MaxBytes <= 0 }

// Archive keeps the logs of allocations whose directories were removed. It is safe for concurrent use.
type Archive struct {
	config  Config
	readers *semaphore.Weighted // see maxReaders

	changeMu sync.Mutex          // held while the directory is loaded or changed; guards services
	services map[string]*service // by directory name; nil until loaded

	mu        sync.Mutex // guards published
	published []service  // a copy of services, so that a search need not wait for a change; nil until loaded
}

// New returns an archive. It reads nothing yet.
func New(c Config) *Archive { return &Archive{config: c, readers: semaphore.NewWeighted(maxReaders)} }

// change calls edit with changeMu held and the services loaded.
func (a *Archive) change(edit func() error) error {
	a.changeMu.Lock()
	defer a.changeMu.Unlock()
	if a.services == nil {
		names, err := readNames(a.config.Dir)
		if err != nil {
			return err
		}
		a.services = map[string]*service{}
		for _, name := range names {
			a.services[name] = loadService(filepath.Join(a.config.Dir, name))
		}
	}
	err := edit()
	copied := make([]service, 0, len(a.services))
	for _, name := range slices.Sorted(maps.Keys(a.services)) {
		copied = append(copied, *a.services[name])
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.published = copied
	return err
}

// list returns the services, which the caller must not modify.
func (a *Archive) list() ([]service, error) {
	a.mu.Lock()
	published := a.published
	a.mu.Unlock()
	if published != nil {
		return published, nil
	}
	if err := a.change(func() error { return nil }); err != nil {
		return nil, fmt.Errorf("read log archive: %w", err)
	}
	return a.list()
}

// Add archives the logs of a finished allocation, unless it has done so before, and then trims the
// archive. If it cannot, or the disk is too full, later searches report the logs as missing. So the
// caller can delete them in any case.
func (a *Archive) Add(alloc *Alloc, now time.Time) error {
	if a.config.isOff() || !slices.ContainsFunc(alloc.Logs, func(l TaskLog) bool { return l.Blocks() > 0 }) {
		return nil
	}
	return a.change(func() error {
		trimErr := a.trimLocked(now)
		s, err := a.serviceLocked(alloc.serviceKey())
		if err == nil {
			err = a.addLocked(s, alloc, now)
		}
		if err == nil {
			return cmp.Or(trimErr, a.trimLocked(now))
		}
		mark := dropMark{createIndex: alloc.CreateIndex, reason: droppedForError}
		for _, log := range alloc.Logs {
			for i := max(log.Blocks()-2, 0); i < log.Blocks(); i++ { // the last can be empty
				mark.until = max(mark.until, log.Span(i).Last)
			}
		}
		if errors.Is(err, errDiskFull) {
			mark.reason, err = droppedForDisk, nil
		}
		return cmp.Or(err, s.markDropped(mark))
	})
}

// serviceLocked returns a service, even if it cannot create its directory.
func (a *Archive) serviceLocked(key serviceKey) (*service, error) {
	name := key.dirName()
	s := cmp.Or(a.services[name], &service{dir: filepath.Join(a.config.Dir, name)})
	a.services[name], s.key = s, key
	if _, err := os.Stat(filepath.Join(s.dir, keyFile)); err == nil {
		return s, nil
	}
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return s, err
	}
	return s, s.writeKey()
}

var errDiskFull = errors.New("the disk is too full")

func (a *Archive) addLocked(s *service, alloc *Alloc, now time.Time) error {
	earlier, err := s.files(alloc.ID().String())
	if err != nil || slices.ContainsFunc(earlier, func(f fileName) bool { return f.isLastPart }) {
		return err
	}
	if len(earlier) > 0 { // a crash has interrupted it
		if err := s.removeFiles("", func(f fileName) bool { return f.alloc == alloc.ID() }); err != nil {
			return err
		}
	}
	if a.config.DiskExcess() > 0 {
		return errDiskFull
	}
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
		zstd.WithWindowSize(BlockBytes), zstd.WithLowerEncoderMem(true))
	if err != nil {
		return err
	}
	w := &allocWriter{archive: a, service: s, encoder: encoder, file: fileWriter{manifest: manifest{Alloc: *alloc}, span: emptySpan},
		name: fileName{archived: time.Unix(now.Unix(), 0), createIndex: alloc.CreateIndex, alloc: alloc.ID()}}
	var errs []error // a log that cannot be read must not cost the others
	for _, log := range alloc.Logs {
		errs = append(errs, w.addLog(log))
	}
	w.name.isLastPart = true
	return cmp.Or(append(errs, w.commit())...)
}

// allocWriter writes the files of one allocation.
type allocWriter struct {
	archive *Archive
	service *service
	encoder *zstd.Encoder
	file    fileWriter
	name    fileName // of file
	text    []byte
}

func (w *allocWriter) addLog(log TaskLog) error {
	for i := range log.Blocks() {
		times, err := log.Times(i)
		if err == nil {
			w.text, err = log.Text(i, w.text)
		}
		if err != nil {
			return fmt.Errorf("read %s of task %q: %w", log.Stream, log.Task, err)
		}
		if len(w.text) == 0 {
			continue
		}
		// A full file waits for the next block, because the name of the last file must say that it is the last.
		if int64(len(w.file.content)) >= min(maxFileBytes, w.archive.config.MaxBytes/16) {
			if err := w.commit(); err != nil {
				return err
			}
			if err := w.archive.shrinkLocked(); err != nil {
				return err
			}
		}
		w.file.addBlock(w.encoder, log, log.Span(i), w.text, times)
		log.Rotated = false
	}
	return nil
}

// commit writes the file, and starts the next.
func (w *allocWriter) commit() error {
	if len(w.file.content) == 0 {
		return nil
	}
	content := w.file.finish()
	w.name.span, w.name.bytes = w.file.span, int64(len(content))
	w.file = fileWriter{content: content[:0], manifest: manifest{Alloc: w.file.manifest.Alloc}, span: emptySpan}
	if err := atomicfile.WriteVia(w.service.path(w.name), filepath.Join(w.service.dir, tempFile), content, atomicfile.SyncFile); err != nil {
		return err
	}
	w.service.count(w.name)
	w.name.part++
	return nil
}

// Purge deletes the logs of a job and its launches, or those of one launch.
func (a *Archive) Purge(namespace, job string) error {
	return a.change(func() error {
		var errs []error
		for _, s := range a.services {
			switch {
			case s.key.Namespace != namespace || !s.key.mayHave(job):
			case s.key.Job == job:
				errs = append(errs, a.removeServiceLocked(s))
			default:
				errs = append(errs, s.removeFiles("", func(file fileName) bool {
					alloc, err := new(fileReader).open(s.path(file))
					return err == nil && alloc.Source.Job == job
				}))
			}
		}
		return cmp.Or(errs...)
	})
}

func (a *Archive) removeServiceLocked(s *service) error {
	if err := os.RemoveAll(s.dir); err != nil {
		return err
	}
	delete(a.services, filepath.Base(s.dir))
	return nil
}
