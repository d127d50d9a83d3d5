// This file streams files and logs to HTTP clients.

package allocfs

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/logindex"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	streamHeartbeatInterval = time.Second            // between empty frames on an idle stream
	minPollInterval         = 4 * time.Millisecond   // just after data arrived
	maxPollInterval         = 100 * time.Millisecond // after a long time without data
	maxBatchDelay           = 32 * time.Millisecond  // between consecutive partial chunks
)

// StreamOptions selects what to stream, and in which format.
type StreamOptions struct {
	Follow  bool  // wait for more data
	FromEnd bool  // Offset counts back from the end
	Plain   bool  // plain text instead of JSON frames
	Offset  int64 // where to start, in bytes
	// WholeFile starts a log at the beginning of the file that Offset falls in.
	WholeFile bool
	// File is the path of the log file from whose start Offset counts; "" is the oldest.
	File string
	// Timestamps sends a log's frames with the times from its indexes.
	Timestamps bool
	// Since skips a log's lines that are known to be older, in Unix nanoseconds.
	Since int64
}

// Stream writes the response headers, and then the source until it ends or ctx is done.
func Stream(ctx context.Context, w http.ResponseWriter, from Source, opts StreamOptions) error {
	return copyStream(ctx, from, newFrameWriter(w, opts.Plain), opts.Follow)
}

// Source is a file or log that can be streamed.
type Source interface {
	// next reads the next data into p. A chunk without data or event means that there is none yet;
	// io.EOF means that there will be no more.
	next(p []byte) (streamChunk, error)
	// Close releases the source.
	Close()
}

// streamChunk describes the result of one read.
type streamChunk struct {
	n       int
	offset  int64 // end of the chunk in file
	file    string
	event   string
	modTime int64 // of the file, in Unix nanoseconds; 0 if unknown
	// times covers the data if timestamps were requested.
	times []logindex.Record
}

// frameWriter writes a stream to a client, as JSON frames or as plain text.
type frameWriter struct {
	w     io.Writer
	flush func()
	plain bool
	file  string // the last file name sent
}

func newFrameWriter(w http.ResponseWriter, plain bool) *frameWriter {
	kind := "application/json"
	if plain {
		kind = "text/plain; charset=utf-8"
	}
	w.Header().Set("Content-Type", kind)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	controller := http.NewResponseController(w)
	s := &frameWriter{w: w, plain: plain, flush: func() { controller.Flush() }}
	w.WriteHeader(http.StatusOK)
	s.flush()
	return s
}

func (fw *frameWriter) send(p streamChunk, data []byte) error {
	if fw.plain {
		_, err := fw.w.Write(data)
		return err
	}
	f := cluster.FileFrame{Offset: p.offset, Data: data, FileEvent: p.event, Time: p.modTime}
	if p.file != fw.file || p.event != "" {
		f.File, fw.file = p.file, p.file
	}
	for i, record := range p.times {
		f.Written = record.Time
		if i+1 == len(p.times) {
			break
		}
		part, end := f, p.times[i+1].Offset
		part.Data, part.Offset = f.Data[:end-record.Offset], end
		if err := fw.write(part); err != nil {
			return err
		}
		f.Data, f.File = f.Data[len(part.Data):], ""
	}
	return fw.write(f)
}

func (fw *frameWriter) write(f cluster.FileFrame) error {
	text, err := json.Marshal(f)
	if err != nil {
		return err
	}
	_, err = fw.w.Write(text)
	return err
}

// copyStream copies the source to the client. With follow, it polls for more until ctx is done, and
// backs off while the source is idle. Continuous output is batched into larger chunks, because each
// chunk has a fixed cost on every hop.
func copyStream(ctx context.Context, from Source, to *frameWriter, follow bool) error {
	buffer := make([]byte, cluster.MaxFrameData)
	pause, gather, lastSent := minPollInterval, minPollInterval/2, time.Now()
	for ctx.Err() == nil {
		p, err := from.next(buffer)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if p.n > 0 || p.event != "" {
			if err := to.send(p, buffer[:p.n]); err != nil {
				return err
			}
			pause, lastSent = minPollInterval, time.Now()
			if follow {
				to.flush()
			}
			if follow && p.n > 0 && p.n < len(buffer) {
				gather = timeutil.Backoff{Max: maxBatchDelay}.Next(gather)
				if !timeutil.Sleep(ctx, gather) {
					return nil
				}
			}
			continue
		}
		gather = minPollInterval / 2
		if !follow {
			return nil
		}
		if time.Since(lastSent) >= streamHeartbeatInterval && !to.plain {
			if err := to.write(cluster.FileFrame{}); err != nil {
				return err
			}
			to.flush()
			lastSent = time.Now()
		}
		if !timeutil.Sleep(ctx, pause) {
			return nil
		}
		pause = timeutil.Backoff{Max: maxPollInterval}.Next(pause)
	}
	return nil
}

// fileSource streams a single file.
type fileSource struct {
	tree    Tree
	name    string
	file    *os.File
	offset  int64
	deleted bool
}

// OpenFile opens a file for streaming, at offset bytes from its start or end.
func OpenFile(t Tree, name string, offset int64, fromEnd bool) (*fileSource, error) {
	file, real, err := t.Open(name)
	if err != nil {
		return nil, err
	}
	if fromEnd {
		info, err := file.Stat()
		if err != nil {
			file.Close()
			return nil, FileError(name, err)
		}
		offset = max(info.Size()-offset, 0)
	}
	return &fileSource{tree: t, name: real, file: file, offset: offset}, nil
}

// Close closes the file.
func (s *fileSource) Close() { s.file.Close() }

func (s *fileSource) next(p []byte) (streamChunk, error) {
	if s.deleted {
		return streamChunk{}, io.EOF
	}
	n, err := s.file.ReadAt(p, s.offset)
	if n > 0 {
		s.offset += int64(n)
		return streamChunk{n: n, offset: s.offset, file: s.name}, nil
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return streamChunk{}, err
	}
	info, err := s.file.Stat()
	if err != nil {
		return streamChunk{}, err
	}
	if info.Size() < s.offset {
		s.offset = 0
		return streamChunk{file: s.name, event: cluster.FileTruncated}, nil
	}
	if current, err := s.tree.resolve(s.name); err != nil || !os.SameFile(current.info, info) {
		if err == nil {
			current.dir.Close()
		}
		s.deleted = true
		return streamChunk{offset: s.offset, file: s.name, event: cluster.FileDeleted}, nil
	} else {
		current.dir.Close()
	}
	return streamChunk{}, nil
}
