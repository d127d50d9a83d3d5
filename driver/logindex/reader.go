// This file looks up times in an index.

package logindex

import (
	"bufio"
	"io"
	"iter"
	"sort"
)

// Reader reads an index, whose content is untrusted. The zero value is an empty index.
type Reader struct {
	file    io.ReaderAt
	records int64
}

// NewReader reads the first size bytes of an index.
func NewReader(file io.ReaderAt, size int64) Reader { return Reader{file, size / recordSize} }

func (r Reader) record(i int64) (Record, bool) {
	var b [recordSize]byte
	if _, err := r.file.ReadAt(b[:], i*recordSize); err != nil {
		return Record{}, false
	}
	return decode(b[:])
}

// countBelow returns the number of records with an offset below the given one.
func (r Reader) countBelow(offset int64) int64 {
	return int64(sort.Search(int(r.records), func(i int) bool {
		record, ok := r.record(int64(i))
		return !ok || record.Offset >= offset
	}))
}

// from iterates from the i-th record, while the records are valid and their offsets increase.
func (r Reader) from(i int64) iter.Seq[Record] {
	return func(yield func(Record) bool) {
		if i >= r.records {
			return
		}
		in := bufio.NewReader(io.NewSectionReader(r.file, i*recordSize, (r.records-i)*recordSize))
		var b [recordSize]byte
		for previous := int64(-1); ; {
			if _, err := io.ReadFull(in, b[:]); err != nil {
				return
			}
			record, ok := decode(b[:])
			if !ok || record.Offset <= previous || !yield(record) {
				return
			}
			previous = record.Offset
		}
	}
}

// Range returns the times of the log file's bytes from begin to end. The first record has the offset
// begin, and the offsets of the others increase and are below end.
func (r Reader) Range(begin, end int64) []Record {
	found := []Record{{Offset: begin}}
	for record := range r.from(max(r.countBelow(begin+1)-1, 0)) {
		switch {
		case record.Offset <= begin:
			found[0].Time = record.Time
		case record.Offset < end:
			found = append(found, record)
		default:
			return found
		}
	}
	return found
}

// Before returns how many of the log file's first logBytes bytes are known to be older than the
// given time, in Unix nanoseconds. It scans the index, because the clock may have been set back.
func (r Reader) Before(at, logBytes int64) int64 {
	older, lastIsOlder := int64(0), false
	for record := range r.from(0) {
		if lastIsOlder {
			older = record.Offset
		}
		if record.Time >= at || record.Offset >= logBytes {
			return min(older, logBytes)
		}
		lastIsOlder = record.Time > 0
	}
	if lastIsOlder {
		return logBytes
	}
	return older
}
