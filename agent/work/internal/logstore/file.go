// This file implements the format of the archive's files. Each block is a zstd frame with its text,
// followed by a skippable frame with its times. The last skippable frame has the manifest as JSON,
// then its CRC-32 and its length.

package logstore

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/logindex"
)

const (
	skippableMagic = 0x184d2a50
	// maxSectionBytes limits what a damaged length can make a reader allocate.
	maxSectionBytes = 16 << 20
	// diskBlockBytes is the unit in which files are counted against the size limit.
	diskBlockBytes = 4096
)

var errDamaged = errors.New("the file is damaged")

// fileName is what the name of a file says about it.
type fileName struct {
	archived    time.Time // in whole seconds
	span        Span
	createIndex uint64 // of the allocation
	bytes       int64
	part        int  // of the allocation, from 0
	isLastPart  bool // so the allocation was archived completely
	alloc       cluster.ID
}

func (n fileName) String() string {
	suffix := ".more.zst"
	if n.isLastPart {
		suffix = ".zst"
	}
	return fmt.Sprintf("%d_%d_%d_%d_%d_%d_%s%s", n.archived.Unix(), n.span.First, n.span.Last, n.createIndex, n.bytes, n.part, n.alloc, suffix)
}

func parseFileName(text string) (n fileName, ok bool) {
	rest, hasMore := strings.CutSuffix(strings.TrimSuffix(text, ".zst"), ".more")
	var numbers [6]int64
	for i := range numbers {
		var field string
		var err error
		field, rest, _ = strings.Cut(rest, "_")
		if numbers[i], err = strconv.ParseInt(field, 10, 64); err != nil {
			return n, false
		}
	}
	n = fileName{archived: time.Unix(numbers[0], 0), span: Span{numbers[1], numbers[2]}, createIndex: uint64(numbers[3]),
		bytes: numbers[4], part: int(numbers[5]), isLastPart: !hasMore}
	n.alloc, _ = cluster.ParseID(rest)
	return n, n.bytes > 0 && n.String() == text
}

func (n fileName) diskBytes() int64 {
	return (n.bytes + diskBlockBytes - 1) / diskBlockBytes * diskBlockBytes
}

// manifest describes the content of a file.
type manifest struct {
	Alloc Alloc
	Logs  []storedLog
}

// storedLog is the part of a log that one file has.
type storedLog struct {
	TaskLog
	Blocks []storedBlock
}

type storedBlock struct {
	Span
	Bytes       int // of the text, uncompressed
	Text, Times section
}

// section is a range of a file, with its checksum.
type section struct {
	Offset int64
	Length int
	CRC    uint32
}

// fileWriter builds a file in memory.
type fileWriter struct {
	content  []byte
	manifest manifest
	span     Span
}

func (w *fileWriter) sectionFrom(offset int) section {
	return section{int64(offset), len(w.content) - offset, crc32.ChecksumIEEE(w.content[offset:])}
}

func (w *fileWriter) addSkippable(payload []byte) section {
	w.content = binary.LittleEndian.AppendUint32(w.content, skippableMagic)
	w.content = append(binary.LittleEndian.AppendUint32(w.content, uint32(len(payload))), payload...)
	return w.sectionFrom(len(w.content) - len(payload))
}

// addBlock appends a block of a log. The blocks of one log follow each other.
func (w *fileWriter) addBlock(encoder *zstd.Encoder, log TaskLog, span Span, text []byte, times []logindex.Record) {
	logs := &w.manifest.Logs
	if n := len(*logs); n == 0 || (*logs)[n-1].Task != log.Task || (*logs)[n-1].Stream != log.Stream {
		*logs = append(*logs, storedLog{TaskLog: log})
	}
	offset := len(w.content)
	w.content = encoder.EncodeAll(text, w.content)
	block := storedBlock{Span: span, Bytes: len(text), Text: w.sectionFrom(offset)}
	block.Times = w.addSkippable(encodeTimes(times))
	stored := &(*logs)[len(*logs)-1]
	stored.Blocks, w.span = append(stored.Blocks, block), w.span.union(span)
	if log.Rotated { // a search for the deleted time must open the file, to report the gap
		w.span.First = min(w.span.First, w.manifest.Alloc.Started)
	}
}

// finish returns the content of the file.
func (w *fileWriter) finish() []byte {
	text, _ := json.Marshal(w.manifest) // cannot fail: only strings and numbers
	end := binary.LittleEndian.AppendUint32(nil, crc32.ChecksumIEEE(text))
	w.addSkippable(slices.Concat(text, binary.LittleEndian.AppendUint32(end, uint32(len(text)))))
	return w.content
}

// encodeTimes stores each record as its difference from the previous one.
func encodeTimes(times []logindex.Record) (encoded []byte) {
	var previous logindex.Record
	for _, record := range times {
		encoded = binary.AppendVarint(binary.AppendVarint(encoded, record.Offset-previous.Offset), record.Time-previous.Time)
		previous = record
	}
	return encoded
}

// decodeTimes accepts only what Log.Times may return for a block of that size.
func decodeTimes(encoded []byte, blockBytes int) (times []logindex.Record, err error) {
	for record := (logindex.Record{}); len(encoded) > 0 || len(times) == 0; times = append(times, record) {
		offset, n := binary.Varint(encoded)
		at, m := binary.Varint(encoded[max(n, 0):])
		if n <= 0 || m <= 0 || offset < 0 || offset >= int64(blockBytes)-record.Offset || (offset == 0) != (len(times) == 0) {
			return nil, errDamaged
		}
		record, encoded = logindex.Record{Offset: record.Offset + offset, Time: record.Time + at}, encoded[n+m:]
	}
	return times, nil
}

// fileReader reads files, one section at a time. Close it after use.
type fileReader struct {
	decoder *zstd.Decoder // nil until it is needed
	buffer  []byte
}

func (r *fileReader) Close() {
	if r.decoder != nil {
		r.decoder.Close()
	}
}

// readSection returns bytes that are valid until the next call.
func (r *fileReader) readSection(file *os.File, s section) ([]byte, error) {
	if s.Length < 0 || s.Length > maxSectionBytes {
		return nil, errDamaged
	}
	r.buffer = slices.Grow(r.buffer[:0], s.Length)[:s.Length]
	if _, err := file.ReadAt(r.buffer, s.Offset); err != nil || crc32.ChecksumIEEE(r.buffer) != s.CRC {
		return nil, errDamaged
	}
	return r.buffer, nil
}

// open returns the allocation with the parts of its logs that the file has. They read through r.
func (r *fileReader) open(path string) (*Alloc, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	var end [8]byte
	if _, err := file.ReadAt(end[:], info.Size()-int64(len(end))); err != nil {
		return nil, errDamaged
	}
	length := int(binary.LittleEndian.Uint32(end[4:]))
	text, err := r.readSection(file, section{info.Size() - int64(len(end)+length), length, binary.LittleEndian.Uint32(end[:])})
	var m manifest
	if err != nil || json.Unmarshal(text, &m) != nil {
		return nil, errDamaged
	}
	for _, stored := range m.Logs {
		stored.Log = archivedLog{r, path, stored.Blocks}
		m.Alloc.Logs = append(m.Alloc.Logs, stored.TaskLog)
	}
	return &m.Alloc, nil
}

// archivedLog is a Log in a file. It keeps no file open, because a search can merge thousands.
type archivedLog struct {
	reader *fileReader
	path   string
	blocks []storedBlock
}

func (l archivedLog) Blocks() int         { return len(l.blocks) }
func (l archivedLog) Span(block int) Span { return l.blocks[block].Span }

func (l archivedLog) read(s section) ([]byte, error) {
	file, err := os.Open(l.path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return l.reader.readSection(file, s)
}

func (l archivedLog) Text(block int, buffer []byte) ([]byte, error) {
	compressed, err := l.read(l.blocks[block].Text)
	if err == nil && l.reader.decoder == nil {
		l.reader.decoder, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxSectionBytes),
			zstd.WithDecoderLowmem(false), zstd.IgnoreChecksum(true)) // the section has one
	}
	if err != nil {
		return nil, err
	}
	text, err := l.reader.decoder.DecodeAll(compressed, buffer[:0])
	if err != nil || len(text) != l.blocks[block].Bytes {
		return nil, errDamaged
	}
	return text, nil
}

func (l archivedLog) Times(block int) ([]logindex.Record, error) {
	encoded, err := l.read(l.blocks[block].Times)
	if err != nil {
		return nil, err
	}
	return decodeTimes(encoded, l.blocks[block].Bytes)
}
