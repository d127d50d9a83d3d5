// This file looks up the times of a task's log in the indexes of its files.

package allocfs

import (
	"bytes"
	"time"

	"github.com/cluster/cluster/driver/logindex"
)

// readIndex returns the current index of the open log file. It is empty if there is none.
func (s *logSource) readIndex() logindex.Reader {
	if s.index == nil {
		file, _, err := s.tree.Open(logindex.Path(s.path))
		if err != nil {
			return logindex.Reader{}
		}
		s.index = file
	}
	info, err := s.index.Stat()
	if err != nil {
		return logindex.Reader{}
	}
	return logindex.NewReader(s.index, info.Size())
}

// skipBefore advances to the first line that is not known to be older than since, in Unix
// nanoseconds.
func (s *logSource) skipBefore(since int64) error {
	for s.file != nil {
		numbers, err := s.fileNumbers() // first, because a file is complete once a newer one exists
		if err != nil {
			return err
		}
		info, err := s.file.Stat()
		if err != nil {
			return FileError(s.path, err)
		}
		older := info.Size()
		if info.ModTime().Add(time.Second).UnixNano() >= since { // the file system's clock is coarse
			older = s.readIndex().Before(since, info.Size())
		}
		if older > s.offset {
			var last [1]byte
			_, err := s.file.ReadAt(last[:], older-1)
			s.offset, s.inSkippedLine = older, err == nil && last[0] != '\n'
		}
		if s.offset < info.Size() || len(numbers) == 0 || numbers[len(numbers)-1] <= s.number {
			return nil
		}
		s.closeFile()
		if _, err := s.openNext(); err != nil {
			return err
		}
	}
	return nil
}

// finishSkippedLine advances past the rest of a line whose beginning was skipped, as far as the open
// file has it. It uses p as a buffer.
func (s *logSource) finishSkippedLine(p []byte) {
	for s.inSkippedLine {
		n, _ := s.file.ReadAt(p, s.offset)
		if n == 0 {
			return
		}
		if end := bytes.IndexByte(p[:n], '\n'); end >= 0 {
			n, s.inSkippedLine = end+1, false
		}
		s.offset += int64(n)
	}
}
