package web

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"time"
)

// failoverTimeout is how long a reader of events waits for another server, when the one that told them is lost.
const failoverTimeout = time.Minute

// KeepEvents has servers tell events to a reader, one after the other: where one is lost, the next goes on after the last event that the reader has got.
// ask has any server answer a request. Some existing clients never ask again once their stream has ended.
func KeepEvents(w http.ResponseWriter, hr *http.Request, forward Carry) error {
	k := &resumingStream{ResponseWriter: w, header: w.Header()}
	query := hr.URL.Query()
	k.wantsSeen = query.Get("seen") != ""
	query.Set("seen", "true")
	follow, parseErr := strconv.ParseBool(query.Get("follow"))
	once := !follow && parseErr == nil
	lastContact := time.Now()
	for {
		next := hr.Clone(hr.Context())
		next.URL.RawQuery = query.Encode()
		err := k.streamOnce(forward, next)
		switch {
		case !k.started, hr.Context().Err() != nil:
			return err
		case k.finished, once && err == nil && !k.interrupted:
			return nil
		case k.received:
			lastContact = time.Now()
		case time.Since(lastContact) > failoverTimeout:
			fmt.Fprintf(w, "stream closed: no server is reachable: %v\n", err)
			return nil
		}
		if k.lastIndex > 0 {
			query.Del("since")
			query.Set("index", formatIndex(k.lastIndex+1))
		}
		select {
		case <-time.After(maxPollInterval):
		case <-hr.Context().Done():
			return nil
		}
	}
}

// resumingStream passes on the whole lines of what several servers answer, as one answer.
type resumingStream struct {
	http.ResponseWriter
	header      http.Header // of the server that answers now
	started     bool        // the reader has got the beginning of an answer
	finished    bool        // he has got all of it
	interrupted bool        // the server that answered last was lost in the middle
	received    bool        // it said something
	unsupported bool        // it knows no events
	failed      bool        // it answers with an error, after others told events
	wantsSeen   bool        // the reader wants to know what Seen says
	lastIndex   uint64      // the index up to which he has got everything
	partial     []byte      // of a line that has not ended
}

// streamOnce has one server tell events for as long as it does.
func (s *resumingStream) streamOnce(forward Carry, hr *http.Request) (err error) {
	s.interrupted, s.received, s.failed, s.unsupported, s.partial = false, false, false, false, s.partial[:0]
	defer func() {
		if panicValue := recover(); panicValue == http.ErrAbortHandler { // as the way to a node says that it was lost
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

// Header is the header of the first answer; of later ones nothing is passed on.
func (s *resumingStream) Header() http.Header { return s.header }

// Unwrap lets http.ResponseController find Flush.
func (s *resumingStream) Unwrap() http.ResponseWriter { return s.ResponseWriter }

// WriteHeader begins the answer of a server.
func (s *resumingStream) WriteHeader(status int) {
	if !s.started {
		s.started, s.finished, s.header = true, status != http.StatusOK, http.Header{}
		s.ResponseWriter.WriteHeader(status)
		return
	}
	switch status {
	case http.StatusOK:
	case http.StatusNotFound, http.StatusNotImplemented: // a server of an older version, which has no such stream: the next one may
		s.unsupported = true
	default:
		s.failed = true
	}
}

// Write passes on the lines that have ended.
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

// trackIndex notes how far the reader is after these lines, and returns them as he gets them.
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
	s.finished = len(last) > 0 && last[0] != '{' // what ends the stream is said in words
	return lines
}
