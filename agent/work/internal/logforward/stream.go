// This file reads the lines of one output stream from its rotated log files.

package logforward

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/work/internal/allocfs"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/logindex"
	"github.com/cluster/cluster/internal/container/logdriver"
)

const (
	logsDir    = "alloc/logs"
	chunkBytes = 32 << 10 // read from a stream at a time
)

// pendingLine is a line that has been read but not sent.
type pendingLine struct {
	logdriver.Line
	end driver.Position
}

// streamReader reads a task's stdout or stderr. It keeps the current file open, so it can finish a
// file that rotation has deleted.
type streamReader struct {
	tree   allocfs.Tree
	prefix string // "<task>.<stream>."
	stderr bool

	at        driver.Position // of the next byte to read
	file      *os.File        // of at; nil if it is not open
	index     *os.File        // of file; nil if it is not open
	partial   logdriver.Line  // the unfinished line before at
	lostFiles int             // deleted before they were read; the caller resets it
}

func (s *streamReader) path(number int) string {
	return logsDir + "/" + s.prefix + strconv.Itoa(number)
}

func (s *streamReader) close() {
	s.file.Close() // a nil file only returns an error
	s.index.Close()
	s.file, s.index = nil, nil
}

// numbers returns the numbers of the stream's files in ascending order.
func (s *streamReader) numbers() ([]int, error) {
	entries, err := s.tree.List(logsDir)
	if err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
		return nil, err
	}
	var all []int
	for _, entry := range entries {
		suffix, ok := strings.CutPrefix(entry.Name, s.prefix)
		if n, err := strconv.Atoi(suffix); ok && err == nil && n >= 0 && strconv.Itoa(n) == suffix {
			all = append(all, n)
		}
	}
	slices.Sort(all)
	return all, nil
}

// end returns the position after the stream's last byte.
func (s *streamReader) end() driver.Position {
	numbers, _ := s.numbers() // reading reports the error
	if len(numbers) == 0 {
		return driver.Position{}
	}
	last := numbers[len(numbers)-1]
	entry, _ := s.tree.Stat(s.path(last))
	return driver.Position{File: last, Offset: entry.Size}
}

// read returns the next complete lines. more is false at the end of the stream. There, with flush, it
// also returns a line that has no newline.
func (s *streamReader) read(flush bool) (lines []pendingLine, more bool, err error) {
	if s.file == nil {
		if err := s.open(); err != nil {
			return nil, false, err
		}
	}
	if s.file != nil {
		isComplete := s.isComplete() // before the size, so that no final output is missed
		info, err := s.file.Stat()
		if err != nil {
			return nil, false, err
		}
		s.at.Offset = min(s.at.Offset, info.Size()) // a power failure can shorten a file
		if size := info.Size() - s.at.Offset; size > 0 {
			data := make([]byte, min(size, chunkBytes))
			n, err := s.file.ReadAt(data, s.at.Offset)
			if err != nil && !errors.Is(err, io.EOF) {
				return nil, false, err
			}
			return s.split(data[:n], s.times(int64(n))), true, nil
		}
		if isComplete {
			s.close()
			s.at = driver.Position{File: s.at.File + 1}
			return nil, true, nil
		}
	}
	if flush && len(s.partial.Text) > 0 {
		lines = append(lines, s.takeLine(false))
	}
	return lines, false, nil
}

// isComplete reports whether the open file gets no more output: the next exists, or rotation has
// deleted both. It runs on every poll, so it avoids the cost of resolving paths in the tree.
func (s *streamReader) isComplete() bool {
	exists := func(number int) bool {
		_, err := os.Lstat(filepath.Join(string(s.tree), s.path(number)))
		return err == nil
	}
	return exists(s.at.File+1) || !exists(s.at.File)
}

// open opens the file of the position or, if it is gone, the next that exists. It leaves s.file nil if
// there is none yet.
func (s *streamReader) open() error {
	numbers, err := s.numbers()
	if err != nil || len(numbers) == 0 {
		return err
	}
	if last := numbers[len(numbers)-1]; last < s.at.File { // newer files were lost in a power failure
		s.at = s.end()
	}
	for _, number := range numbers {
		if number < s.at.File {
			continue
		}
		file, _, err := s.tree.Open(s.path(number))
		if cluster.CodeOf(err) == cluster.CodeNotFound {
			continue // just rotated away
		}
		if err != nil {
			return err
		}
		if number > s.at.File {
			s.lostFiles += number - s.at.File
			s.at, s.partial = driver.Position{File: number}, logdriver.Line{}
		}
		s.file = file
		return nil
	}
	return nil
}

// times returns when the next n bytes were written.
func (s *streamReader) times(n int64) []logindex.Record {
	if s.index == nil {
		s.index, _, _ = s.tree.Open(logindex.Path(s.path(s.at.File))) // without it, lines get the current time
	}
	var index logindex.Reader
	if info, err := s.index.Stat(); err == nil {
		index = logindex.NewReader(s.index, info.Size())
	}
	return index.Range(s.at.Offset, s.at.Offset+n)
}

// split consumes the data at the position, and returns the lines that it completes.
func (s *streamReader) split(data []byte, times []logindex.Record) (lines []pendingLine) {
	for len(data) > 0 {
		if len(s.partial.Text) == 0 {
			for len(times) > 1 && times[1].Offset <= s.at.Offset {
				times = times[1:]
			}
			if s.partial.Time = time.Unix(0, times[0].Time); times[0].Time == 0 {
				s.partial.Time = time.Now()
			}
		}
		text, _, hasNewline := bytes.Cut(data, []byte{'\n'})
		free := logdriver.MaxLineBytes - len(s.partial.Text)
		isSplit, used := len(text) > free, min(len(text), free)
		s.partial.Text = append(s.partial.Text, text[:used]...)
		if hasNewline && !isSplit {
			used++
			s.partial.Text = bytes.TrimSuffix(s.partial.Text, []byte{'\r'}) // from a TTY
		}
		data, s.at.Offset = data[used:], s.at.Offset+int64(used)
		if hasNewline || isSplit {
			lines = append(lines, s.takeLine(isSplit))
		}
	}
	return lines
}

func (s *streamReader) takeLine(isSplit bool) pendingLine {
	line := s.partial
	line.Stderr, line.Partial, s.partial = s.stderr, isSplit, logdriver.Line{}
	return pendingLine{line, s.at}
}
