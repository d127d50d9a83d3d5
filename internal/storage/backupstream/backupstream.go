// Package backupstream carries the result of reading a backup in an HTTP response. Finding one file can
// take hours, and can fail at the very end, so progress and the outcome travel between the data.
//
// A stream is a sequence of frames. Each is a line of JSON, followed by as many bytes as its Size says.
package backupstream

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
)

const (
	// progressInterval is the least time between frames that have only progress.
	progressInterval = 500 * time.Millisecond
	// bufferSize is the size of most frames' data, and the limit of a frame's JSON.
	bufferSize = 64 << 10
)

type frame struct {
	Size int64 `json:",omitempty"`
	Read int64 `json:",omitempty"` // the bytes of the backup that have been read so far

	Done    bool                `json:",omitempty"` // only the last frame has this and the following
	Warning string              `json:",omitempty"`
	Error   string              `json:",omitempty"`
	Code    cluster.Code        `json:",omitempty"`
	Reason  cluster.ErrorReason `json:",omitempty"`
}

// Producer writes a result. It calls progress, from any goroutine, with the bytes of the backup that it
// has read so far. The warning is for the user, and can be "".
type Producer func(to io.Writer, progress func(int64)) (warning string, err error)

// Send starts the response at once, and then sends the producer's result and outcome.
func Send(w http.ResponseWriter, produce Producer) {
	w.Header().Set("Content-Type", "application/octet-stream")
	s := &sender{to: w}
	s.progress(0)
	data := bufio.NewWriterSize(s, bufferSize)
	warning, err := produce(data, s.progress)
	if err == nil {
		err = data.Flush()
	}
	last := frame{Done: true, Warning: fmt.Sprintf("%.4000s", warning)}
	if err != nil {
		last.Error, last.Code, last.Reason = fmt.Sprintf("%.4000s", err), cluster.CodeOf(err), cluster.ReasonOf(err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	_ = s.sendLocked(last, nil) // fails only if the receiver is gone
}

type sender struct {
	mu   sync.Mutex
	to   http.ResponseWriter
	read int64
	sent time.Time
}

func (s *sender) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(p), s.sendLocked(frame{Size: int64(len(p))}, p)
}

func (s *sender) progress(read int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.read = read; time.Since(s.sent) >= progressInterval {
		_ = s.sendLocked(frame{}, nil) // if the receiver is gone, the request's context ends
		_ = http.NewResponseController(s.to).Flush()
	}
}

func (s *sender) sendLocked(f frame, data []byte) error {
	f.Read, s.sent = s.read, time.Now()
	if err := json.NewEncoder(s.to).Encode(f); err != nil {
		return err
	}
	_, err := s.to.Write(data)
	return err
}

// Reader reads the result in a stream. It returns io.EOF only if the producer has succeeded, and
// otherwise the producer's error.
type Reader struct {
	// Warning is the producer's. It is set once Read has returned io.EOF.
	Warning string

	from     *bufio.Reader
	progress func(int64)
	left     int64 // of the current frame's data
	end      error
}

// NewReader returns a Reader whose Read calls progress, which may be nil.
func NewReader(from io.Reader, progress func(int64)) *Reader {
	return &Reader{from: bufio.NewReaderSize(from, bufferSize), progress: progress}
}

// Read implements io.Reader.
func (r *Reader) Read(p []byte) (int, error) {
	for r.left == 0 && r.end == nil {
		r.end = r.nextFrame()
	}
	if r.end != nil {
		return 0, r.end
	}
	n, err := r.from.Read(p[:min(int64(len(p)), r.left)])
	if r.left -= int64(n); err != nil {
		r.end = interrupted(err)
	}
	return n, r.end
}

func (r *Reader) nextFrame() error {
	line, err := r.from.ReadSlice('\n')
	if err != nil {
		return interrupted(err)
	}
	var f frame
	if json.Unmarshal(line, &f) != nil || f.Size < 0 {
		return errors.New("read backup: the node's response is malformed")
	}
	if r.progress != nil {
		r.progress(f.Read)
	}
	switch {
	case f.Error != "":
		return f.Reason.Errorf(cmp.Or(f.Code, cluster.CodeInternal), "%s", f.Error)
	case f.Done:
		r.Warning = f.Warning
		return io.EOF
	}
	r.left = f.Size
	return nil
}

// interrupted does not wrap its cause, which could pass for the end of the result.
func interrupted(cause error) error {
	return fmt.Errorf("read backup: the transfer was interrupted (%v): try again", cause)
}
