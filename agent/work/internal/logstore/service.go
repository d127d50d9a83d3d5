// This file implements the directory of a service.

package logstore

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/internal/files/atomicfile"
)

const (
	// keyFile has the serviceKey of a directory.
	keyFile = "service.json"
	// tempFile is the file that is being written.
	tempFile = "next" + atomicfile.TempSuffix
	// serviceBytes is what a directory and its keyFile count against the size limit.
	serviceBytes = 2 * diskBlockBytes
)

// serviceKey identifies a job with its launches.
type serviceKey struct{ Namespace, Project, Job string }

// dirName is a hash, because a job's ID need not be a valid file name.
func (k serviceKey) dirName() string {
	return fmt.Sprintf("%.12x", sha256.Sum256(fmt.Appendf(nil, "%q %q %q", k.Namespace, k.Project, k.Job)))
}

// mayHave reports whether the job can be the service or one of its launches.
func (k serviceKey) mayHave(job string) bool {
	return job == k.Job || strings.HasPrefix(job, k.Job+"/")
}

// dropReason is why logs were deleted, or not archived.
type dropReason string

const (
	droppedForAge   dropReason = "age"
	droppedForSize  dropReason = "size"
	droppedForDisk  dropReason = "disk"
	droppedForError dropReason = "error"
)

// dropMark records the newest logs that a service has lost. It is the name of an empty file, so
// that changing it needs neither free space nor an fsync.
type dropMark struct {
	until       int64
	createIndex uint64
	reason      dropReason // "" if it has lost none
}

const dropMarkFormat = "dropped_%d_%d_%s"

func (m dropMark) String() string {
	return fmt.Sprintf(dropMarkFormat, m.until, m.createIndex, m.reason)
}

// service summarizes a directory.
type service struct {
	key         serviceKey // zero if it is lost
	dir         string
	fileBytes   int64     // 0 if it has no files
	oldest      time.Time // when the first of its files was archived
	createIndex uint64    // of its newest allocation
	dropped     dropMark
	loadErr     error // if set, the directory may have files that are not counted
}

// loadService reads a directory, and removes what a crash has left in it.
func loadService(dir string) *service {
	s := &service{dir: dir}
	os.Remove(filepath.Join(dir, tempFile))
	names, err := readNames(dir)
	if err != nil && !errors.Is(err, syscall.ENOTDIR) {
		s.loadErr = err
	}
	for _, name := range names {
		var mark dropMark
		if _, err := fmt.Sscanf(name, dropMarkFormat, &mark.until, &mark.createIndex, &mark.reason); err == nil && mark.until >= s.dropped.until {
			s.dropped, s.createIndex = mark, max(s.createIndex, mark.createIndex)
		}
	}
	files := parseFileNames(names)
	s.summarize(files)
	if atomicfile.ReadJSON(filepath.Join(dir, keyFile), &s.key) == nil && s.key.dirName() == filepath.Base(dir) {
		return s
	}
	s.key = serviceKey{}
	for _, file := range files {
		if alloc, err := new(fileReader).open(s.path(file)); err == nil {
			s.key = alloc.serviceKey()
			s.writeKey() // if it fails, the next start finds the key again
			break
		}
	}
	return s
}

// writeKey needs no fsync, because each file has the key too.
func (s *service) writeKey() error {
	return atomicfile.WriteJSON(filepath.Join(s.dir, keyFile), s.key, atomicfile.NoSync)
}

func (s *service) path(file fileName) string { return filepath.Join(s.dir, file.String()) }

// readNames returns no names for a directory that does not exist.
func readNames(dir string) ([]string, error) {
	file, err := os.Open(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return file.Readdirnames(-1)
}

// parseFileNames returns the files in the order of their last lines.
func parseFileNames(names []string) (files []fileName) {
	for _, name := range names {
		if file, ok := parseFileName(name); ok {
			files = append(files, file)
		}
	}
	sort.Slice(files, func(i, k int) bool {
		return cmp.Or(cmp.Compare(files[i].span.Last, files[k].span.Last), files[i].part-files[k].part) < 0
	})
	return files
}

// files returns those whose names contain the text, in the order of their last lines.
func (s *service) files(containing string) ([]fileName, error) {
	names, err := readNames(s.dir)
	return parseFileNames(slices.DeleteFunc(names, func(name string) bool { return !strings.Contains(name, containing) })), err
}

// summarize takes all files of the directory.
func (s *service) summarize(files []fileName) {
	s.fileBytes = 0
	for _, file := range files {
		s.count(file)
	}
}

func (s *service) count(file fileName) {
	if s.fileBytes == 0 || file.archived.Before(s.oldest) {
		s.oldest = file.archived
	}
	s.fileBytes, s.createIndex = s.fileBytes+file.diskBytes(), max(s.createIndex, file.createIndex)
}

// removeFiles removes the selected files. If reason is not "", it records that they are lost.
func (s *service) removeFiles(reason dropReason, selected func(fileName) bool) error {
	files, err := s.files("")
	if err != nil {
		return err
	}
	var errs []error
	var lost dropMark
	s.summarize(slices.DeleteFunc(files, func(file fileName) bool {
		if !selected(file) {
			return false
		}
		err := os.Remove(s.path(file))
		errs, lost = append(errs, err), dropMark{file.span.Last, max(lost.createIndex, file.createIndex), reason}
		return err == nil
	}))
	if lost.reason != "" {
		errs = append(errs, s.markDropped(lost))
	}
	return cmp.Or(errs...)
}

// markDropped records a loss, unless a later one is known.
func (s *service) markDropped(mark dropMark) error {
	old := s.dropped
	if old.reason != "" && old.until > mark.until {
		mark.until, mark.reason = old.until, old.reason
	}
	mark.createIndex = max(mark.createIndex, old.createIndex)
	s.dropped, s.createIndex = mark, max(s.createIndex, mark.createIndex)
	path := filepath.Join(s.dir, mark.String())
	if os.Rename(filepath.Join(s.dir, old.String()), path) == nil {
		return nil
	}
	return os.WriteFile(path, nil, 0o600)
}
