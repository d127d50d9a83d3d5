// This file streams a log from the archive, as if it were one log file.

package allocfs

import (
	"bytes"
	"io"

	"github.com/cluster/cluster/agent/work/internal/logstore"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/logindex"
)

type archivedSource struct {
	log     *logstore.WholeLog
	path    string
	options StreamOptions

	offset int64 // of the next byte to send
	block  int   // the next one to read
	begin  int64 // of text
	text   []byte
	times  []logindex.Record // of text
}

// OpenArchivedLog is OpenLogs for an archived log, which the source closes.
func OpenArchivedLog(log *logstore.WholeLog, task, stream string, at StreamOptions) (Source, error) {
	if at.File != "" {
		log.Close()
		return nil, cluster.Errorf(cluster.CodeNotFound, "open %q: the allocation was garbage collected: read its log from the start", at.File)
	}
	s := &archivedSource{log: log, path: logsDir + "/" + task + "." + stream + ".0", options: at, offset: at.Offset}
	if at.FromEnd {
		var size int64
		for i := range log.Blocks() {
			size += log.Bytes(i)
		}
		if s.offset = max(size-at.Offset, 0); at.WholeFile {
			s.offset = 0
		}
	}
	return s, nil
}

// Close closes the log.
func (s *archivedSource) Close() { s.log.Close() }

func (s *archivedSource) next(p []byte) (streamChunk, error) {
	for s.offset >= s.begin+int64(len(s.text)) {
		if err := s.readBlock(); err != nil {
			return streamChunk{}, err
		}
	}
	from := s.offset - s.begin
	n := copy(p, s.text[from:])
	s.offset += int64(n)
	chunk := streamChunk{n: n, offset: s.offset, file: s.path}
	for _, record := range s.times {
		switch {
		case !s.options.Timestamps, record.Offset >= from+int64(n):
		case record.Offset <= from:
			chunk.times = append(chunk.times[:0], logindex.Record{Offset: s.begin + from, Time: record.Time})
		default:
			chunk.times = append(chunk.times, logindex.Record{Offset: s.begin + record.Offset, Time: record.Time})
		}
	}
	return chunk, nil
}

// readBlock reads the next block that has bytes to send.
func (s *archivedSource) readBlock() (err error) {
	s.begin, s.text = s.begin+int64(len(s.text)), s.text[:0]
	for ; s.block < s.log.Blocks(); s.block++ {
		end := s.begin + s.log.Bytes(s.block)
		if end > s.offset && s.log.Span(s.block).Last >= s.options.Since {
			break
		}
		s.begin, s.offset = end, max(s.offset, end)
	}
	if s.block == s.log.Blocks() {
		return io.EOF
	}
	if s.text, err = s.log.Text(s.block, s.text); err == nil {
		s.times, err = s.log.Times(s.block)
	}
	if s.block++; err == nil && s.options.Since > 0 {
		s.skipOlderLines()
	}
	return err
}

// skipOlderLines advances past the block's first lines that began before StreamOptions.Since.
func (s *archivedSource) skipOlderLines() {
	for _, record := range s.times {
		if record.Time > 0 && record.Time < s.options.Since {
			continue
		}
		start := int(record.Offset)
		if start > 0 {
			before, _, _ := bytes.Cut(s.text[start-1:], []byte{'\n'})
			start = min(start+len(before), len(s.text))
		}
		s.offset, s.options.Since = max(s.offset, s.begin+int64(start)), 0
		return
	}
}
