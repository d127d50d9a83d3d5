package fstree

import (
	"bytes"
	"io"
	"os"
)

// pageSize is the size of the smallest hole.
const pageSize = 4 << 10

var zeroPage [pageSize]byte

// SparseWriter writes to a new file, and leaves a hole for every page of zeros. The caller must
// set the file's final size with Truncate, because the file may end in a hole.
type SparseWriter struct{ File *os.File }

// Write implements io.Writer.
func (w SparseWriter) Write(p []byte) (int, error) {
	offset, err := w.File.Seek(0, io.SeekCurrent)
	if err != nil {
		return 0, err
	}
	data := 0 // the start of the bytes that are neither written nor skipped
	for at := 0; at < len(p); {
		end := min(len(p), at+pageSize-int((offset+int64(at))%pageSize))
		if bytes.Equal(p[at:end], zeroPage[:end-at]) {
			if _, err := w.File.WriteAt(p[data:at], offset+int64(data)); err != nil {
				return data, err
			}
			data = end
		}
		at = end
	}
	if _, err := w.File.WriteAt(p[data:], offset+int64(data)); err != nil {
		return data, err
	}
	_, err = w.File.Seek(int64(len(p)), io.SeekCurrent)
	return len(p), err
}
