// This file implements event stream failover between servers.

package events

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/cluster/cluster/internal/timeutil"
)

// failoverTimeout is how long a stream waits for another server after losing one.
const failoverTimeout = time.Minute

// retryDelay is the delay before the next server is tried.
const retryDelay = 50 * time.Millisecond

// StreamWithFailover streams events to a client with failover: if a server is lost, the next one
// resumes after the last event that the client received. forward sends a request to any server.
// Failover is needed because some existing clients never reconnect after their stream ends.
func StreamWithFailover(w http.ResponseWriter, hr *http.Request, forward func(http.ResponseWriter, *http.Request) error) error {
	s := &resumingStream{ResponseWriter: w, header: w.Header()}
	query := hr.URL.Query()
	s.wantsSeen = query.Get("seen") != ""
	query.Set("seen", "true")
	follow, parseErr := strconv.ParseBool(query.Get("follow"))
	once := !follow && parseErr == nil
	lastContact := time.Now()
	for {
		next := hr.Clone(hr.Context())
		next.URL.RawQuery = query.Encode()
		err := s.streamOnce(forward, next)
		switch {
		case !s.started, hr.Context().Err() != nil:
			return err
		case s.finished, once && err == nil && !s.interrupted:
			return nil
		case s.received:
			lastContact = time.Now()
		case time.Since(lastContact) > failoverTimeout:
			fmt.Fprintf(w, "stream closed: no server is reachable: %v\n", err)
			return nil
		}
		if s.lastIndex > 0 {
			query.Del("since")
			query.Set("index", strconv.FormatUint(s.lastIndex+1, 10))
		}
		if !timeutil.Sleep(hr.Context(), retryDelay) {
			return nil
		}
	}
}

// resumingStream joins the responses of several servers into one. It forwards only complete lines.
type resumingStream struct {
	http.ResponseWriter
	header      http.Header // of the current server's response
	started     bool        // the client has received the response headers
	finished    bool        // the response is complete
	interrupted bool        // the current server was lost mid-response
	received    bool        // the current server has sent data
	unsupported bool        // the current server has no event stream
	failed      bool        // the current server returned an error after the stream had started
	wantsSeen   bool        // the client asked for Seen heartbeats
	lastIndex   uint64      // the client has all events up to this index
	partial     []byte      // an incomplete line
}

// streamOnce streams from one server until its response ends.
func (s *resumingStream) streamOnce(forward func(http.ResponseWriter, *http.Request) error, hr *http.Request) (err error) {
	s.interrupted, s.received, s.failed, s.unsupported, s.partial = false, false, false, false, s.partial[:0]
	defer func() {
		if panicValue := recover(); panicValue == http.ErrAbortHandler { // how a forwarder reports a lost connection
			s.interrupted = true
		} else if panicValue != nil {
			panic(panicValue)
		}
		if s.failed {
			fmt.Fprintf(s.ResponseWriter, "stream closed: %s\n", bytes.TrimSpace(s.partial))
			s.finished = true
		}
	}()
	return forward(s, hr)
}

// Header returns the client's headers for the first response. Later responses' headers are
// discarded.
func (s *resumingStream) Header() http.Header { return s.header }

// Unwrap lets http.ResponseController find Flush.
func (s *resumingStream) Unwrap() http.ResponseWriter { return s.ResponseWriter }

// WriteHeader forwards the first server's status, and records that of later servers.
func (s *resumingStream) WriteHeader(status int) {
	if !s.started {
		s.started, s.finished, s.header = true, status != http.StatusOK, http.Header{}
		s.ResponseWriter.WriteHeader(status)
		return
	}
	switch status {
	case http.StatusOK:
	case http.StatusNotFound, http.StatusNotImplemented: // an older server without event streams; try the next
		s.unsupported = true
	default:
		s.failed = true
	}
}

// Write forwards complete lines and buffers the rest.
func (s *resumingStream) Write(p []byte) (int, error) {
	if !s.started {
		s.WriteHeader(http.StatusOK)
	}
	if s.finished {
		return s.ResponseWriter.Write(p)
	}
	if s.unsupported {
		return len(p), nil
	}
	s.received = true
	s.partial = append(s.partial, p...)
	end := bytes.LastIndexByte(s.partial, '\n') + 1
	if s.failed || end == 0 {
		return len(p), nil
	}
	if _, err := s.ResponseWriter.Write(s.trackIndex(s.partial[:end])); err != nil {
		return 0, err
	}
	s.partial = append(s.partial[:0], s.partial[end:]...)
	return len(p), nil
}

// trackIndex records the last index in lines, and returns the lines to send to the client.
func (s *resumingStream) trackIndex(lines []byte) []byte {
	last := lines[:len(lines)-1]
	last = last[bytes.LastIndexByte(last, '\n')+1:]
	if bytes.HasPrefix(last, []byte(`{"Seen":`)) {
		var heartbeat struct{ Seen uint64 }
		if json.Unmarshal(last, &heartbeat) == nil {
			s.lastIndex = max(s.lastIndex, heartbeat.Seen)
		}
		if !s.wantsSeen {
			return append(lines[:len(lines)-1-len(last):len(lines)-1-len(last)], "{}\n"...)
		}
		return lines
	}
	if rest, ok := bytes.CutPrefix(last, []byte(`{"Index":`)); ok {
		digits := bytes.IndexFunc(rest, func(c rune) bool { return c < '0' || c > '9' })
		if index, err := strconv.ParseUint(string(rest[:max(0, digits)]), 10, 64); err == nil {
			s.lastIndex = index
		}
		return lines
	}
	s.finished = len(last) > 0 && last[0] != '{' // a plain text line ends the stream
	return lines
}
