// Package logindex records when the bytes of a task's log file were written, in an index file
// beside it. The supervisor and the drivers write it, and the client reads it.
//
// An index is a sequence of 16-byte records: an offset in the log file and a time in Unix
// nanoseconds, both little-endian. A record gives the time of the bytes from its offset to that of
// the next record. Bytes before the first record have no time. A record is written before its
// bytes, so a reader that has seen a byte also finds its record, even if the writer was killed.
//
// The log never depends on its index. A missing, torn or corrupt index only loses times.
package logindex

import (
	"encoding/binary"
	"path/filepath"
	"strings"
)

// Record gives the time of a log file's bytes from Offset on.
type Record struct {
	Offset int64
	Time   int64 // Unix nanoseconds; 0 if unknown
}

const recordSize = 16

// unknownTime is stored for bytes without a time. It is not 0, because a power failure can leave
// records of zeros.
const unknownTime = -1

func (r Record) encode() []byte {
	b := binary.LittleEndian.AppendUint64(make([]byte, 0, recordSize), uint64(r.Offset))
	return binary.LittleEndian.AppendUint64(b, uint64(r.Time))
}

// decode returns false for a record that was never completely written.
func decode(b []byte) (Record, bool) {
	offset, at := int64(binary.LittleEndian.Uint64(b)), int64(binary.LittleEndian.Uint64(b[8:]))
	return Record{offset, max(at, 0)}, offset >= 0 && at != 0
}

// Path returns the path of a log file's index: logs/.web-stdout-0.idx for logs/web.stdout.0. The
// name is hidden, and does not match the patterns that log shippers use, such as *.stdout.*.
func Path(logFile string) string {
	name := []byte(filepath.Base(logFile))
	for i, dots := len(name)-1, 0; i >= 0 && dots < 2; i-- {
		if name[i] == '.' {
			name[i] = '-'
			dots++
		}
	}
	return logFile[:len(logFile)-len(name)] + "." + string(name) + ".idx"
}

// IsIndex reports whether a file in a log directory is an index.
func IsIndex(name string) bool {
	return strings.HasPrefix(name, ".") && strings.HasSuffix(name, ".idx")
}
