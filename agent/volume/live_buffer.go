// This file buffers the end of a stream on disk.

package volume

import (
	"context"
	"io"
	"os"
)

// tailBuffer passes a stream on, and holds a part of it back in a file on request.
type tailBuffer struct {
	ctx  context.Context // writes fail once it is done, also within a large file
	to   io.Writer
	file *os.File // may be nil

	direct int64 // bytes to pass on before spooling starts
	limit  int64 // of the file's size; 0 while nothing is spooled
	held   int64
}

// spoolLast holds back the last limit of the next expected bytes.
func (s *tailBuffer) spoolLast(expected, limit int64) { s.direct, s.limit = expected-limit, limit }

// Write ends the spooling if the limit is reached or the disk is full.
func (s *tailBuffer) Write(p []byte) (int, error) {
	if err := context.Cause(s.ctx); err != nil {
		return 0, err
	}
	if s.direct <= 0 && s.limit > 0 {
		if s.held+int64(len(p)) <= s.limit {
			if n, err := s.file.Write(p); err == nil {
				s.held += int64(n)
				return n, nil
			}
		}
		if err := s.flush(); err != nil {
			return 0, err
		}
	}
	s.direct -= int64(len(p))
	return s.to.Write(p)
}

// flush passes on what is held back, frees its disk space, and ends the spooling.
func (s *tailBuffer) flush() error {
	held := s.held
	s.limit, s.held = 0, 0
	defer s.file.Close()
	_, err := io.CopyN(s, io.NewSectionReader(s.file, 0, held), held)
	return err
}
