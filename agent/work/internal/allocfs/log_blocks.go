// This file reads a task's log files as blocks of whole lines, to search and to archive them.

package allocfs

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strconv"

	"github.com/cluster/cluster/agent/work/internal/logstore"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/logindex"
)

// LogSnapshot is a [logstore.Log] of the bytes that a log's files had when it was taken. Offsets count
// across the files, because rotation splits lines. Close it after use.
type LogSnapshot struct {
	tree     Tree
	lifetime logstore.Span
	files    []snapshotFile
	begin    int64 // of the first block
	end      int64
	rotated  bool
	bounds   map[int]int64 // where blocks begin, as far as known

	open        *snapshotFile // whose files are open, or nil
	text, index *os.File      // index may be nil
}

type snapshotFile struct {
	path       string
	begin, end int64
}

// SnapshotLog lists the files of a log. A task can put anything there, so only regular files count, and
// no more than the limits allow. lifetime stands for the times that are unknown.
func SnapshotLog(t Tree, task, stream string, limits cluster.LogConfig, lifetime logstore.Span) (*LogSnapshot, error) {
	s := &LogSnapshot{tree: t, lifetime: lifetime, bounds: map[int]int64{}}
	source := logSource{tree: t, prefix: task + "." + stream + "."}
	defer source.Close()
	numbers, err := source.fileNumbers()
	if err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
		return nil, err
	}
	maxFiles := max(limits.MaxFiles, 1) + 1 // one more during a rotation
	for _, n := range numbers[max(len(numbers)-maxFiles, 0):] {
		path := logsDir + "/" + source.prefix + strconv.Itoa(n)
		found, err := t.resolve(path)
		if err != nil {
			continue // just rotated away, or a link
		}
		found.dir.Close()
		if found.path == path && found.info.Mode().IsRegular() {
			s.rotated = s.rotated || len(s.files) == 0 && n > 0
			s.files = append(s.files, snapshotFile{path, s.end, s.end + found.info.Size()})
			s.end += found.info.Size()
		}
	}
	s.begin = max(s.end-int64(maxFiles)*int64(max(limits.MaxFileSizeMB, 1))<<20, 0)
	s.rotated = s.rotated || s.begin > 0
	return s, nil
}

// IsRotated reports whether the beginning of the log is missing.
func (s *LogSnapshot) IsRotated() bool { return s.rotated }

// CutAtLastLine leaves out an incomplete last line. Call it before any other method.
func (s *LogSnapshot) CutAtLastLine() {
	last := make([]byte, min(s.end-s.begin, logstore.MaxLineBytes))
	if s.readAt(last, s.end-int64(len(last))) == nil {
		if partial := len(last) - bytes.LastIndexByte(last, '\n') - 1; partial < logstore.MaxLineBytes {
			s.end -= int64(partial)
		}
	}
}

// End returns the position after the last block. file is "" if the log has no file yet.
func (s *LogSnapshot) End() (file string, offset int64) {
	for _, f := range slices.Backward(s.files) {
		if f.begin <= s.end {
			return f.path, s.end - f.begin
		}
	}
	return "", 0
}

// Blocks implements [logstore.Log]. The last block can be empty.
func (s *LogSnapshot) Blocks() int {
	return int((s.end - s.begin + logstore.BlockBytes - 1) / logstore.BlockBytes)
}

// bound returns where a block begins: at the first start of a line from its nominal offset.
func (s *LogSnapshot) bound(block int) int64 {
	nominal := s.begin + int64(block)*logstore.BlockBytes
	if block == 0 || nominal >= s.end {
		return min(nominal, s.end)
	}
	if bound, known := s.bounds[block]; known {
		return bound
	}
	s.bounds[block] = nominal
	var buffer [4096]byte
	for at := nominal - 1; at < nominal-1+logstore.MaxLineBytes; at += int64(len(buffer)) {
		text := buffer[:min(int64(len(buffer)), s.end-at)]
		if s.readAt(text, at) != nil {
			break // Text reports it
		}
		if i := bytes.IndexByte(text, '\n'); i >= 0 {
			s.bounds[block] = at + int64(i) + 1
			break
		}
		if at+int64(len(text)) == s.end {
			s.bounds[block] = s.end
			break
		}
	}
	return s.bounds[block]
}

// Span implements [logstore.Log].
func (s *LogSnapshot) Span(block int) logstore.Span {
	times, err := s.Times(block)
	if err != nil {
		return s.lifetime // so that the block is read, and the error reported
	}
	return logstore.SpanOf(times, s.lifetime)
}

// Text implements [logstore.Log].
func (s *LogSnapshot) Text(block int, buffer []byte) ([]byte, error) {
	begin := s.bound(block)
	size := int(s.bound(block+1) - begin)
	buffer = slices.Grow(buffer[:0], size)[:size]
	return buffer, s.readAt(buffer, begin)
}

// Times implements [logstore.Log].
func (s *LogSnapshot) Times(block int) (times []logindex.Record, err error) {
	begin := s.bound(block)
	err = s.eachFile(begin, s.bound(block+1), func(from, to int64) error {
		var index logindex.Reader
		if info, err := s.index.Stat(); err == nil { // it fails for nil
			index = logindex.NewReader(s.index, info.Size())
		}
		for _, record := range index.Range(from, to) {
			times = append(times, logindex.Record{Offset: s.open.begin + record.Offset - begin, Time: record.Time})
		}
		return nil
	})
	return times, err
}

func (s *LogSnapshot) readAt(p []byte, offset int64) error {
	return s.eachFile(offset, offset+int64(len(p)), func(from, to int64) error {
		n, err := s.text.ReadAt(p[:to-from], from)
		if p = p[n:]; err == io.EOF {
			return fmt.Errorf("%s was truncated: %w", s.open.path, fs.ErrNotExist)
		}
		return err
	})
}

// eachFile opens each file that has bytes from begin to end, and calls read with their offsets in it.
func (s *LogSnapshot) eachFile(begin, end int64, read func(from, to int64) error) error {
	for i := range s.files {
		f := &s.files[i]
		from, to := max(begin, f.begin)-f.begin, min(end, f.end)-f.begin
		if from >= to {
			continue
		}
		if err := s.openFile(f); err != nil {
			return err
		}
		if err := read(from, to); err != nil {
			return err
		}
	}
	return nil
}

func (s *LogSnapshot) openFile(f *snapshotFile) (err error) {
	if s.open == f {
		return nil
	}
	s.Close()
	if s.text, err = s.tree.openUnlinked(f.path); err != nil {
		return err
	}
	s.open = f
	s.index, _ = s.tree.openUnlinked(logindex.Path(f.path)) // without it, the times are unknown
	return nil
}

// openUnlinked is Open for a path that must not have a symlink.
func (t Tree) openUnlinked(path string) (*os.File, error) {
	file, resolved, err := t.Open(path)
	if err == nil && resolved != path {
		file.Close()
		return nil, FileError(path, fs.ErrNotExist)
	}
	return file, err
}

// Close closes the open files.
func (s *LogSnapshot) Close() {
	s.text.Close() // both may be nil
	s.index.Close()
	s.open, s.text, s.index = nil, nil, nil
}
