package logmerge

import "bytes"

// Splitter assembles whole lines from the frames of one log stream. A line's time is that of its
// first byte.
type Splitter struct {
	// Emit receives one or more lines of the same time, each with its newline. It must not retain
	// them.
	Emit func(lines []byte, written int64) error
	// MaxPartial is the length at which an unterminated line is emitted anyway. Zero means no limit.
	MaxPartial int

	partial   []byte // the unterminated last line
	partialAt int64
}

// Add takes output that was written at one time, in Unix nanoseconds or 0 if unknown.
func (s *Splitter) Add(text []byte, written int64) error {
	end := bytes.LastIndexByte(text, '\n') + 1
	whole, rest := text[:end], text[end:]
	if len(s.partial) > 0 && end > 0 {
		first := bytes.IndexByte(whole, '\n')
		s.partial, whole = append(s.partial, whole[:first]...), whole[first+1:]
		if err := s.Flush(); err != nil {
			return err
		}
	}
	if len(whole) > 0 {
		if err := s.Emit(whole, written); err != nil {
			return err
		}
	}
	if len(s.partial) == 0 {
		s.partialAt = written
	}
	s.partial = append(s.partial, rest...)
	if s.MaxPartial > 0 && len(s.partial) >= s.MaxPartial {
		return s.Flush()
	}
	return nil
}

// Flush emits the unterminated last line, if any, with a newline added.
func (s *Splitter) Flush() error {
	if len(s.partial) == 0 {
		return nil
	}
	line := append(s.partial, '\n')
	s.partial = line[:0]
	return s.Emit(line, s.partialAt)
}
