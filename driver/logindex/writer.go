// This file writes an index and limits its size.

package logindex

import (
	"os"
	"time"
)

// Writer writes the index of one log file. It creates the index with the first record, and reports
// no errors: logging must continue without times. It is not safe for concurrent use. The zero value
// records nothing.
type Writer struct {
	path        string
	maxLogBytes int64

	file *os.File // nil until the first record
	size int64    // of the valid records
	last Record   // the newest record that this Writer wrote
}

// NewWriter returns the writer for a log file that is rotated at maxLogBytes.
func NewWriter(logFile string, maxLogBytes int64) Writer {
	return Writer{path: Path(logFile), maxLogBytes: max(maxLogBytes, 1<<20)}
}

// resolution returns the minimum time between two records. It becomes coarser when many short
// writes make the index large, and is 0 when the index has reached half of the log file's limit.
func resolution(indexBytes, logBytes, maxLogBytes int64) time.Duration {
	switch {
	case indexBytes >= maxLogBytes/2:
		return 0
	case indexBytes >= maxLogBytes/8*3:
		return time.Minute
	case indexBytes >= 64<<10+logBytes/4:
		return time.Second
	}
	return time.Millisecond
}

// Mark records the time of the bytes that are about to be written at offset, the end of the log
// file.
func (w *Writer) Mark(offset int64, at time.Time) {
	if w.path == "" || w.file == nil && !w.open(offset) {
		return
	}
	next, step := Record{offset, at.UnixNano()}, resolution(w.size, offset, w.maxLogBytes)
	switch {
	case w.last.Time > 0 && time.Duration(next.Time-w.last.Time).Abs() < step:
		return
	case step == 0:
		w.forgetLast()
		return
	case w.last.Time != 0 && w.last.Offset == offset: // no bytes followed the last record
		w.size -= recordSize
	}
	if next.Time <= 0 {
		next.Time = unknownTime
	}
	if _, err := w.file.WriteAt(next.encode(), w.size); err != nil {
		w.forgetLast()
		return
	}
	w.size, w.last = w.size+recordSize, next
}

// forgetLast clears the time of the last record, which would otherwise apply to all later bytes.
// That needs no disk space.
func (w *Writer) forgetLast() {
	if w.size == 0 || w.last.Time == unknownTime {
		return
	}
	last, _ := NewReader(w.file, w.size).record(w.size/recordSize - 1)
	w.last = Record{last.Offset, unknownTime}
	w.file.WriteAt(w.last.encode(), w.size-recordSize)
}

// open continues an existing index. It drops a torn end, and the records of bytes that the log file
// does not have.
func (w *Writer) open(logBytes int64) bool {
	file, err := os.OpenFile(w.path, os.O_RDWR|os.O_CREATE|openFlags, 0o600)
	if err != nil {
		os.Remove(w.path) // its last time must not apply to the new bytes
		return false
	}
	info, err := file.Stat()
	if err == nil {
		if w.size = NewReader(file, info.Size()).countBelow(logBytes) * recordSize; w.size < info.Size() {
			err = file.Truncate(w.size)
		}
	}
	if err != nil || !info.Mode().IsRegular() {
		file.Close()
		os.Remove(w.path)
		return false
	}
	w.file = file
	return true
}

// Close closes the index. Later calls of Mark record nothing.
func (w *Writer) Close() {
	if w.file != nil {
		w.file.Close()
	}
	*w = Writer{}
}

// Remove deletes a log file and its index. The index goes first, so that a crash leaves none behind.
func Remove(logFile string) error {
	os.Remove(Path(logFile))
	return os.Remove(logFile)
}
