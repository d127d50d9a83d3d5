// This file implements task log files with rotation.

package driver

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/logindex"
)

// Log writes one output stream of a task to the rotated files "<dir>/<name>.0", "<dir>/<name>.1"
// and so on. It keeps the newest LogConfig.MaxFiles files of at most LogConfig.MaxFileSizeMB each.
// A restarted task appends to the same files. A Log is not safe for concurrent use, but readers may
// open the files at any time. The time of each write goes to a hidden index beside the file.
type Log struct {
	dir, name string
	maxBytes  int64
	maxFiles  int

	file  *os.File // nil if logging is disabled
	pos   Position
	index logindex.Writer
}

// Position is a position in a log stream.
type Position struct {
	File   int   // the N of "<name>.N"
	Offset int64 // in bytes
}

// OpenLog opens the newest log file for appending, or creates the first one and its directory. If
// LogConfig.Disabled is set, the log discards all writes. Zero limits default to 10 files of 10 MB.
func OpenLog(dir, name string, c cluster.LogConfig) (*Log, error) {
	l := &Log{dir: dir, name: name, maxBytes: int64(c.MaxFileSizeMB) << 20, maxFiles: c.MaxFiles}
	if l.maxBytes <= 0 {
		l.maxBytes = 10 << 20
	}
	if l.maxFiles <= 0 {
		l.maxFiles = 10
	}
	if c.Disabled {
		return l, nil
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, fmt.Errorf("open log: %w", err)
	}
	numbers, err := l.fileNumbers()
	if err != nil {
		return nil, fmt.Errorf("open log: %w", err)
	}
	last := 0
	for _, n := range numbers {
		last = max(last, n)
	}
	if err := l.open(last); err != nil {
		return nil, err
	}
	return l, nil
}

// Write appends p. A write that fits in one file is never split across two.
func (l *Log) Write(p []byte) (int, error) { return l.WriteTimed(p, time.Now()) }

// WriteTimed is Write for output that the task wrote at an earlier time.
func (l *Log) WriteTimed(p []byte, at time.Time) (int, error) {
	if l.file == nil {
		return len(p), nil
	}
	written := 0
	for len(p) > 0 {
		if remaining := l.maxBytes - l.pos.Offset; remaining <= 0 || int64(len(p)) > remaining && int64(len(p)) <= l.maxBytes {
			if err := l.rotate(); err != nil {
				return written, err
			}
		}
		l.index.Mark(l.pos.Offset, at)
		n, err := l.file.Write(p[:min(int64(len(p)), l.maxBytes-l.pos.Offset)])
		l.pos.Offset += int64(n)
		written += n
		if err != nil {
			return written, fmt.Errorf("write log: %w", err)
		}
		p = p[n:]
	}
	return written, nil
}

// Position returns the position of the next byte to be written.
func (l *Log) Position() Position { return l.pos }

// Rewind discards everything written after p. If p's file has been rotated away, the log continues
// in an empty file with that number.
func (l *Log) Rewind(p Position) error {
	if l.file == nil || p == l.pos {
		return nil
	}
	numbers, err := l.fileNumbers()
	if err != nil {
		return fmt.Errorf("rewind log: %w", err)
	}
	for _, n := range numbers {
		if n > p.File {
			if err := logindex.Remove(l.path(n)); err != nil {
				return fmt.Errorf("rewind log: %w", err)
			}
		}
	}
	if err := l.open(p.File); err != nil {
		return err
	}
	if l.pos.Offset > p.Offset {
		if err := l.file.Truncate(p.Offset); err != nil {
			return fmt.Errorf("rewind log: %w", err)
		}
		l.pos.Offset = p.Offset
	}
	return nil
}

// Close closes the current file. Writes are unbuffered, so there is nothing to flush.
func (l *Log) Close() error {
	if l.file == nil {
		return nil
	}
	l.index.Close()
	return l.file.Close()
}

func (l *Log) rotate() error {
	if err := l.open(l.pos.File + 1); err != nil {
		return err
	}
	numbers, err := l.fileNumbers()
	if err != nil {
		return fmt.Errorf("rotate log: %w", err)
	}
	for _, n := range numbers {
		if n <= l.pos.File-l.maxFiles {
			if err := logindex.Remove(l.path(n)); err != nil && !errors.Is(err, os.ErrNotExist) {
				return fmt.Errorf("rotate log: %w", err)
			}
		}
	}
	return nil
}

// open makes file n the current file. It rejects a symbolic link, because tasks may have write
// access to the directory.
func (l *Log) open(n int) error {
	file, err := os.OpenFile(l.path(n), os.O_CREATE|os.O_WRONLY|os.O_APPEND|noFollow, 0o644)
	if err != nil {
		return fmt.Errorf("open log: %w", err)
	}
	size, err := file.Stat()
	if err != nil {
		file.Close()
		return fmt.Errorf("open log: %w", err)
	}
	if l.file != nil {
		l.file.Close()
	}
	l.index.Close()
	l.index = logindex.NewWriter(l.path(n), l.maxBytes)
	l.file, l.pos = file, Position{n, size.Size()}
	return nil
}

func (l *Log) path(n int) string { return filepath.Join(l.dir, l.name+"."+strconv.Itoa(n)) }

// fileNumbers returns the numbers of the existing log files, unsorted.
func (l *Log) fileNumbers() ([]int, error) {
	entries, err := os.ReadDir(l.dir)
	if err != nil {
		return nil, err
	}
	var out []int
	for _, entry := range entries {
		suffix, ok := strings.CutPrefix(entry.Name(), l.name+".")
		if n, err := strconv.Atoi(suffix); ok && err == nil && n >= 0 && strconv.Itoa(n) == suffix {
			out = append(out, n)
		}
	}
	return out, nil
}
