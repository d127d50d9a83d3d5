// This file encodes and decodes the records of a metrics file.

package metricarchive

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"math"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// A record holds the series of one source. Integers are big-endian, and a string has a length
// prefix of one byte.
//
//	header:  magic, the payload's length (2 bytes), the payload's CRC-32 (4)
//	payload: start in Unix seconds (8), step in minutes (1), number of points (1), volume ID (16),
//	         the strings kind, namespace, job, name and project, and then each series
//	series:  the metric's name, and for each point its weight, mean and peak (2 bytes each)
const (
	magic      = "\xffMH1"
	headerSize = len(magic) + 6
	fixedSize  = 10 + len(cluster.ID{})
	pointSize  = 6
)

// record is a decoded record. Its encoded series are valid only until the next record is read.
type record struct {
	source
	grid    api.MetricsGrid
	encoded []byte
}

// appendRecords appends one record for each source of the table.
func appendRecords(b []byte, t *table) []byte {
	for of, row := range t.rows {
		header := len(b)
		b = append(append(b, magic...), make([]byte, headerSize-len(magic))...)
		b = binary.BigEndian.AppendUint64(b, uint64(t.grid.Start.Unix()))
		b = append(append(b, byte(t.grid.Step/time.Minute), byte(t.grid.Points)), of.VolumeID[:]...)
		for _, text := range []string{string(of.Kind), of.Namespace, of.Job, of.Name, of.project} {
			b = appendString(b, text)
		}
		for _, s := range row {
			b = appendString(b, string(s.metric))
			for _, p := range s.points {
				for _, value := range [...]float32{p.weight, p.mean, p.peak} {
					b = binary.BigEndian.AppendUint16(b, packFloat(value))
				}
			}
		}
		payload := b[header+headerSize:]
		binary.BigEndian.PutUint16(b[header+len(magic):], uint16(len(payload)))
		binary.BigEndian.PutUint32(b[header+len(magic)+2:], crc32.ChecksumIEEE(payload))
	}
	return b
}

// appendString truncates the text to 255 bytes. Only a route's name can be longer.
func appendString(b []byte, text string) []byte {
	text = text[:min(len(text), math.MaxUint8)]
	return append(append(b, byte(len(text))), text...)
}

func cutString(b []byte) (text string, rest []byte, ok bool) {
	if len(b) == 0 || len(b) <= int(b[0]) {
		return "", nil, false
	}
	end := 1 + int(b[0])
	return string(b[1:end]), b[end:], true
}

// readRecords calls visit for each intact record, and reports whether it skipped damaged bytes.
func readRecords(from io.Reader, visit func(record)) (damaged bool, err error) {
	in := bufio.NewReaderSize(from, 2*(headerSize+math.MaxUint16))
	for {
		data, err := in.Peek(headerSize)
		if err == nil && bytes.HasPrefix(data, []byte(magic)) {
			data, err = in.Peek(headerSize + int(binary.BigEndian.Uint16(data[len(magic):])))
		}
		if err != nil && !errors.Is(err, io.EOF) {
			return damaged, err
		}
		if len(data) == 0 {
			return damaged, nil
		}
		length := len(data)
		if r, ok := decodeRecord(data); ok {
			visit(r)
		} else {
			damaged, length = true, 1
		}
		in.Discard(length) // cannot fail after Peek
	}
}

func decodeRecord(data []byte) (r record, ok bool) {
	if len(data) < headerSize+fixedSize {
		return r, false
	}
	payload := data[headerSize:]
	if crc32.ChecksumIEEE(payload) != binary.BigEndian.Uint32(data[len(magic)+2:]) {
		return r, false
	}
	r.grid = api.MetricsGrid{Start: time.Unix(int64(binary.BigEndian.Uint64(payload)), 0),
		Step: time.Duration(payload[8]) * time.Minute, Points: int(payload[9])}
	r.VolumeID, r.encoded = cluster.ID(payload[10:fixedSize]), payload[fixedSize:]
	for _, text := range []*string{(*string)(&r.Kind), &r.Namespace, &r.Job, &r.Name, &r.project} {
		if *text, r.encoded, ok = cutString(r.encoded); !ok {
			return r, false
		}
	}
	return r, true
}

// addRecord merges the record's series as those of the given source.
func (t *table) addRecord(of source, r record) {
	points := make([]point, r.grid.Points)
	for rest := r.encoded; ; {
		metric, values, ok := cutString(rest)
		if !ok || len(values) < len(points)*pointSize {
			return
		}
		for i := range points {
			value := func(n int) float32 { return unpackFloat(binary.BigEndian.Uint16(values[i*pointSize+2*n:])) }
			points[i] = point{value(0), value(1), value(2)}
		}
		t.addSeries(of, r.grid, series{cluster.Metric(metric), points})
		rest = values[len(points)*pointSize:]
	}
}

// A packed float is a float32 without its sign, with 7 bits of exponent and 9 of mantissa. It
// covers 2^-63 to 2^65 with a relative error of 0.1 %. The format of package history cannot hold
// small values, such as the rate of one request per hour.
const (
	droppedBits    = 23 - 9
	exponentOffset = 64 << 9
)

func packFloat(value float32) uint16 {
	if !(value > 0) {
		return 0
	}
	rounded := int(math.Float32bits(value)+1<<(droppedBits-1)) >> droppedBits
	return uint16(min(max(rounded-exponentOffset, 0), math.MaxUint16))
}

func unpackFloat(packed uint16) float32 {
	if packed == 0 {
		return 0
	}
	return math.Float32frombits((uint32(packed) + exponentOffset) << droppedBits)
}
