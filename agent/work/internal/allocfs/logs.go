package allocfs

import (
	"errors"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
)

// logSource reads a task's stdout or stderr across the rotated log files "<task>.<stream>.N", which
// may be created and removed at any time. All attempts of the task write to the same files, so the
// stream ends only when the task is dead.
type logSource struct {
	tree   Tree
	prefix string      // "<task>.<stream>."
	done   func() bool // reports whether the task has stopped writing permanently

	file   *os.File // nil until the next file is opened
	number int      // of file; the next file has a higher one
	path   string
	offset int64 // in file

	timestamps    bool
	index         *os.File // of file; nil until it is needed and exists
	inSkippedLine bool     // offset is in a line that began before StreamOptions.Since

	dir        *os.Root  // the log directory, if listed is still usable; otherwise nil
	dirModTime time.Time // of dir when it was listed
	listed     []int     // cached result of fileNumbers
}

const logsDir = "alloc/logs"

// OpenLogs opens a task's log at offset bytes from the start of the oldest file, or from the end of
// the newest, counted across files. The offset is clamped to the available data. stream is "stdout"
// or "stderr".
func OpenLogs(t Tree, task, stream string, at StreamOptions, done func() bool) (*logSource, error) {
	s := &logSource{tree: t, prefix: task + "." + stream + ".", done: done, number: -1, timestamps: at.Timestamps}
	err := s.seek(at)
	if err == nil && at.Since > 0 {
		err = s.skipBefore(at.Since)
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// seek opens the file that the offset falls in.
func (s *logSource) seek(at StreamOptions) error {
	numbers, err := s.fileNumbers()
	if err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
		return err
	}
	first, hasFirst := logNumber(at.File, logsDir+"/"+s.prefix)
	if at.File != "" && (!hasFirst || at.FromEnd) {
		return cluster.Errorf(cluster.CodeInvalid, "parameter file must be a file of this log, such as %s/%s0, and needs origin=start", logsDir, s.prefix)
	}
	if at.FromEnd {
		numbers = slices.Clone(numbers)
		slices.Reverse(numbers)
	}
	offset := max(at.Offset, 0)
	for _, n := range numbers {
		if hasFirst && n < first {
			continue
		}
		if hasFirst && n > first {
			offset = 0
		}
		file, path, err := s.tree.Open(logsDir + "/" + s.prefix + strconv.Itoa(n))
		if cluster.CodeOf(err) == cluster.CodeNotFound {
			continue // just rotated away
		}
		if err != nil {
			return err
		}
		info, err := file.Stat()
		if err != nil {
			file.Close()
			return FileError(path, err)
		}
		s.closeFile()
		s.file, s.number, s.path = file, n, path
		if size := info.Size(); size >= offset {
			s.offset = offset
			if at.FromEnd {
				s.offset = size - offset
			}
			if at.WholeFile {
				s.offset = 0
			}
			return nil
		} else {
			offset -= size
			s.offset = size
			if at.FromEnd {
				s.offset = 0
			}
		}
	}
	return nil
}

// Close closes the open file and directory.
func (s *logSource) Close() {
	s.closeFile()
	if s.dir != nil {
		s.dir.Close()
		s.dir = nil
	}
}

func (s *logSource) closeFile() {
	if s.file != nil {
		s.file.Close()
		s.file = nil
	}
	if s.index != nil {
		s.index.Close()
		s.index = nil
	}
}

// modTimeResolution is how long a directory must be unchanged before its next change is sure to
// alter its modification time, which has a granularity of a few milliseconds.
const modTimeResolution = 100 * time.Millisecond

// fileNumbers returns the numbers of the existing log files in ascending order.
func (s *logSource) fileNumbers() ([]int, error) {
	if s.dir != nil {
		if info, err := s.dir.Stat("."); err == nil && info.ModTime().Equal(s.dirModTime) {
			return s.listed, nil
		}
		s.dir.Close()
		s.dir = nil
	}
	found, err := s.tree.resolve(logsDir)
	if err != nil {
		return nil, err
	}
	defer found.dir.Close()
	dir, err := openSubdir(found.dir, found.base, found.info)
	if err != nil {
		return nil, FileError(logsDir, err)
	}
	now, before := time.Now(), time.Time{}
	if info, err := dir.Stat("."); err == nil {
		before = info.ModTime()
	}
	names, err := readDirNames(dir)
	if err != nil {
		dir.Close()
		return nil, FileError(logsDir, err)
	}
	var all []int
	for _, name := range names {
		if n, ok := logNumber(name, s.prefix); ok {
			all = append(all, n)
		}
	}
	slices.Sort(all)
	if !before.IsZero() && now.Sub(before) >= modTimeResolution {
		s.dir, s.dirModTime, s.listed = dir, before, all
	} else {
		dir.Close()
	}
	return all, nil
}

// logNumber parses the N of "<prefix>N".
func logNumber(name, prefix string) (int, bool) {
	suffix, ok := strings.CutPrefix(name, prefix)
	n, err := strconv.Atoi(suffix)
	if !ok || err != nil || n < 0 || strconv.Itoa(n) != suffix {
		return 0, false
	}
	return n, true
}

func (s *logSource) next(p []byte) (streamChunk, error) {
	done := s.done() // check before reading, so that no final output is missed
	for {
		if s.file == nil {
			opened, err := s.openNext()
			if err != nil || !opened {
				return streamChunk{}, orEOF(err, done)
			}
		}
		got, err := s.read(p)
		if err != nil || got.n > 0 || got.event != "" {
			return got, err
		}
		numbers, err := s.fileNumbers()
		if err != nil {
			return streamChunk{}, orEOF(err, true)
		}
		if len(numbers) == 0 || numbers[len(numbers)-1] <= s.number {
			return streamChunk{}, orEOF(nil, done)
		}
		// A newer file exists, so this one is complete. Read what was written since the last read.
		if got, err := s.read(p); err != nil || got.n > 0 {
			return got, err
		}
		s.closeFile()
	}
}

// orEOF returns io.EOF if no more data can arrive, and otherwise err.
func orEOF(err error, done bool) error {
	if done && (err == nil || cluster.CodeOf(err) == cluster.CodeNotFound) {
		return io.EOF
	}
	return err
}

// read continues reading the open file.
func (s *logSource) read(p []byte) (streamChunk, error) {
	if s.finishSkippedLine(p); s.inSkippedLine {
		return streamChunk{}, nil
	}
	n, err := s.file.ReadAt(p, s.offset)
	if n > 0 {
		s.offset += int64(n)
		got := streamChunk{n: n, offset: s.offset, file: s.path}
		if s.timestamps {
			got.times = s.readIndex().Range(s.offset-int64(n), s.offset)
		}
		if info, err := s.file.Stat(); err == nil {
			got.modTime = info.ModTime().UnixNano()
		}
		return got, nil
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return streamChunk{}, err
	}
	if info, err := s.file.Stat(); err == nil && info.Size() < s.offset {
		s.offset = 0
		return streamChunk{file: s.path, event: cluster.FileTruncated}, nil
	}
	return streamChunk{}, nil
}

// openNext opens the oldest file that is newer than the previous one. It reports false if there is
// none yet.
func (s *logSource) openNext() (bool, error) {
	numbers, err := s.fileNumbers()
	if err != nil {
		if cluster.CodeOf(err) == cluster.CodeNotFound && s.number < 0 && !s.done() {
			return false, nil // the task has not written anything yet
		}
		return false, err
	}
	for _, n := range numbers {
		if n <= s.number {
			continue
		}
		file, path, err := s.tree.Open(logsDir + "/" + s.prefix + strconv.Itoa(n))
		if cluster.CodeOf(err) == cluster.CodeNotFound {
			continue // just rotated away
		}
		if err != nil {
			return false, err
		}
		s.file, s.path, s.number, s.offset = file, path, n, 0
		return true, nil
	}
	return false, nil
}
