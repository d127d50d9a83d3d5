// This file implements the wire format of a search's response. Each line is one of:
//
//	{"Source":{…}}      declares the next log; the first has the number 0
//	NUMBER TIME TEXT    a line of that log, with its bytes unchanged
//	{"Gap":{…}}
//	{"Position":{…}}
//	{"End":true}        the last line; without it, the response was cut off
//
// An empty line is a keepalive. Log lines are not JSON, because they need not be UTF-8, and because
// encoding them would take longer than the search.

package logsearch

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
)

// record is a JSON line of a response. One field is set.
type record struct {
	Source   *Source   `json:",omitempty"`
	Gap      *Gap      `json:",omitempty"`
	Position *Position `json:",omitempty"`
	End      bool      `json:",omitempty"`
}

const (
	bufferBytes = 32 << 10
	// maxRecordBytes is above the longest line that a node sends.
	maxRecordBytes = 1 << 20
	// flushInterval is how long a Writer holds lines back during a slow search.
	flushInterval = 200 * time.Millisecond
)

// Writer writes a response. After a write has failed, all methods return that error.
type Writer struct {
	out     *bufio.Writer
	control *http.ResponseController
	numbers map[*Source]int
	flushed time.Time
}

// NewWriter starts a response.
func NewWriter(w http.ResponseWriter) *Writer {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	return &Writer{out: bufio.NewWriterSize(w, bufferBytes), control: http.NewResponseController(w), numbers: map[*Source]int{}}
}

func (w *Writer) record(r record) error { return json.NewEncoder(w.out).Encode(r) }

// Line writes a line, whose text has no newline.
func (w *Writer) Line(l Line) error {
	number, declared := w.numbers[l.Source]
	if !declared {
		number = len(w.numbers)
		w.numbers[l.Source] = number
		w.record(record{Source: l.Source})
	}
	head := append(strconv.AppendInt(w.out.AvailableBuffer(), int64(number), 10), ' ')
	w.out.Write(append(strconv.AppendInt(head, l.Time, 10), ' '))
	w.out.WriteString(l.Text)
	return w.out.WriteByte('\n')
}

// Gap writes a gap.
func (w *Writer) Gap(g Gap) error { return w.record(record{Gap: &g}) }

// Position writes a position.
func (w *Writer) Position(p Position) error { return w.record(record{Position: &p}) }

// Keepalive sends what is buffered, unless it has just done so. Call it often.
func (w *Writer) Keepalive() error {
	if time.Since(w.flushed) < flushInterval {
		return nil
	}
	w.flushed = time.Now()
	w.out.WriteByte('\n')
	err := w.out.Flush()
	w.control.Flush() // not every writer supports it, and the next write reports a lost connection
	return err
}

// End completes the response.
func (w *Writer) End() error {
	w.record(record{End: true})
	return w.out.Flush()
}

// Reader reads a response.
type Reader struct {
	// Gaps and Positions have those that were read so far. All positions, and the gaps of nodes that
	// could not be asked, precede the first line.
	Gaps      []Gap
	Positions []Position

	in      *bufio.Scanner
	sources []*Source
	ended   bool
}

// NewReader reads a response from its start.
func NewReader(from io.Reader) *Reader {
	in := bufio.NewScanner(from)
	in.Buffer(make([]byte, bufferBytes), maxRecordBytes)
	in.Split(func(data []byte, _ bool) (int, []byte, error) { // unlike bufio.ScanLines, it keeps \r and drops a torn line
		if i := bytes.IndexByte(data, '\n'); i >= 0 {
			return i + 1, data[:i], nil
		}
		return 0, nil, nil
	})
	return &Reader{in: in}
}

// Next returns the next line, or io.EOF after the last. If the response was cut off, the error has
// cluster.CodeUnavailable.
func (r *Reader) Next() (Line, error) {
	for !r.ended {
		if !r.in.Scan() {
			return Line{}, cluster.Errorf(cluster.CodeUnavailable, "search logs: the response was interrupted: %w", cmp.Or(r.in.Err(), io.ErrUnexpectedEOF))
		}
		switch text := r.in.Bytes(); {
		case len(text) == 0:
		case text[0] != '{':
			return r.parseLine(string(text))
		default:
			if err := r.addRecord(text); err != nil {
				return Line{}, err
			}
		}
	}
	return Line{}, io.EOF
}

func (r *Reader) addRecord(text []byte) error {
	var rec record
	if err := json.Unmarshal(text, &rec); err != nil {
		return fmt.Errorf("search logs: read response: %w", err)
	}
	switch {
	case rec.Source != nil:
		r.sources = append(r.sources, rec.Source)
	case rec.Gap != nil:
		r.Gaps = append(r.Gaps, *rec.Gap)
	case rec.Position != nil:
		r.Positions = append(r.Positions, *rec.Position)
	}
	r.ended = rec.End
	return nil
}

func (r *Reader) parseLine(line string) (Line, error) {
	first, rest, _ := strings.Cut(line, " ")
	second, text, complete := strings.Cut(rest, " ")
	number, numberErr := strconv.Atoi(first)
	at, timeErr := strconv.ParseInt(second, 10, 64)
	if !complete || errors.Join(numberErr, timeErr) != nil || number < 0 || number >= len(r.sources) {
		return Line{}, fmt.Errorf("search logs: read response: unexpected line %.40q", line)
	}
	return Line{Source: r.sources[number], Time: at, Text: text}, nil
}
