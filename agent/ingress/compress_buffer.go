// This file implements the compression and buffering middlewares.

package ingress

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"

	"github.com/klauspost/compress/gzhttp"

	"github.com/cluster/cluster/cluster/route"
)

func compress(m route.Compress, next http.Handler) (http.Handler, error) {
	compressible := func(contentType string) bool {
		if len(m.Included) > 0 {
			return hasMediaType(m.Included, contentType)
		}
		return !hasMediaType(m.Excluded, contentType) && gzhttp.DefaultContentTypeFilter(contentType)
	}
	wrapped, err := gzhttp.NewWrapper(gzhttp.MinSize(m.MinBytes), gzhttp.ContentTypeFilter(compressible), gzhttp.SetContentType(false))
	if err != nil {
		return nil, err
	}
	compressed := wrapped(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(&streamDetector{ResponseWriter: w, compressible: compressible}, r)
	}))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") != "" || strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc") {
			next.ServeHTTP(w, r)
			return
		}
		compressed.ServeHTTP(w, r)
	}), nil
}

// hasMediaType reports whether the list has the content type. Case and parameters are ignored.
func hasMediaType(list []string, contentType string) bool {
	mediaType := func(text string) string {
		text, _, _ = strings.Cut(text, ";")
		return strings.TrimSpace(text)
	}
	return slices.ContainsFunc(list, func(one string) bool { return strings.EqualFold(mediaType(one), mediaType(contentType)) })
}

// streamTypes are the content types whose headers can come long before any data.
var streamTypes = []string{"text/event-stream", "application/x-ndjson", "application/ndjson", "application/jsonl", "application/json-seq",
	"application/stream+json", "multipart/x-mixed-replace"}

// streamDetector keeps gzhttp from holding back the headers of a stream. gzhttp sends no headers
// until it has body data to decide on.
type streamDetector struct {
	http.ResponseWriter
	compressible func(contentType string) bool
	started      bool // Write was called
}

// Write sends part of the body.
func (s *streamDetector) Write(p []byte) (int, error) {
	s.started = true
	return s.ResponseWriter.Write(p)
}

// FlushError sends all buffered data. Before the body starts, it turns compression off for a stream,
// and for a response that would not be compressed anyway.
func (s *streamDetector) FlushError() error {
	if h := s.Header(); !s.started {
		contentType := h.Get("Content-Type")
		if hasMediaType(streamTypes, contentType) || strings.EqualFold(h.Get("X-Accel-Buffering"), "no") ||
			h.Get("Content-Encoding") != "" || contentType != "" && !s.compressible(contentType) {
			h.Set(gzhttp.HeaderNoCompression, "1")
			if _, err := s.Write(nil); err != nil {
				return err
			}
		}
	}
	return http.NewResponseController(s.ResponseWriter).Flush()
}

// Unwrap gives http.ResponseController access to the underlying writer.
func (s *streamDetector) Unwrap() http.ResponseWriter { return s.ResponseWriter }

var errBodyTooLarge = errors.New("larger than this route allows")

// bodySpool buffers a whole body: the first memLimit bytes in memory, the rest in an unlinked
// temporary file.
type bodySpool struct {
	memLimit, maxSize int64 // 0 means no limit
	buf               bytes.Buffer
	file              *os.File
	size              int64
}

// Write appends to the body.
func (s *bodySpool) Write(p []byte) (int, error) {
	if s.maxSize > 0 && s.size+int64(len(p)) > s.maxSize {
		return 0, errBodyTooLarge
	}
	s.size += int64(len(p))
	if s.file == nil && s.size <= s.memLimit {
		return s.buf.Write(p)
	}
	if s.file == nil {
		file, err := os.CreateTemp("", "ingress-")
		if err != nil {
			return 0, err
		}
		s.file = file
		os.Remove(file.Name())
	}
	return s.file.Write(p)
}

// reader returns an independent reader for everything written so far.
func (s *bodySpool) reader() io.Reader {
	inMemory := bytes.NewReader(s.buf.Bytes())
	if s.file == nil {
		return inMemory
	}
	return io.MultiReader(inMemory, io.NewSectionReader(s.file, 0, s.size-inMemory.Size()))
}

// readRequest spools the body of r. If that fails, it responds to the client and returns false.
func (s *bodySpool) readRequest(w http.ResponseWriter, r *http.Request) bool {
	err := errBodyTooLarge
	if s.maxSize <= 0 || r.ContentLength <= s.maxSize {
		_, err = io.Copy(s, r.Body)
	}
	if errors.Is(err, errBodyTooLarge) {
		writeBodyTooLarge(w)
	} else if err != nil {
		writeError(w, http.StatusBadRequest, "cannot read the request body")
	}
	return err == nil
}

func writeBodyTooLarge(w http.ResponseWriter) {
	writeError(w, http.StatusRequestEntityTooLarge, "the request is "+errBodyTooLarge.Error())
}

// setAsBody makes the spooled bytes the body of r.
func (s *bodySpool) setAsBody(r *http.Request) {
	r.Body, r.ContentLength, r.TransferEncoding = io.NopCloser(s.reader()), s.size, nil
}

// Close releases the temporary file.
func (s *bodySpool) Close() error {
	if s.file == nil {
		return nil
	}
	return s.file.Close()
}

func buffering(m route.Buffering, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") != "" {
			next.ServeHTTP(w, r)
			return
		}
		switch {
		case r.ContentLength == 0:
		case m.StreamRequest && m.MaxRequest > 0 && r.ContentLength > m.MaxRequest:
			writeBodyTooLarge(w)
			return
		case m.StreamRequest && m.MaxRequest > 0 && r.ContentLength < 0:
			r.Body = http.MaxBytesReader(nil, r.Body, m.MaxRequest)
		case !m.StreamRequest:
			in := &bodySpool{memLimit: m.MemRequest, maxSize: m.MaxRequest}
			defer in.Close()
			if !in.readRequest(w, r) {
				return
			}
			in.setAsBody(r)
		}
		if m.MaxResponse == 0 {
			next.ServeHTTP(w, r)
			return
		}
		out := &bufferedResponse{ResponseWriter: w, bodySpool: bodySpool{memLimit: m.MemResponse, maxSize: m.MaxResponse}, status: http.StatusOK}
		defer out.Close()
		out.capture(next, r)
		if out.tooLarge {
			clear(w.Header())
			writeError(w, http.StatusInternalServerError, "the response is "+errBodyTooLarge.Error())
			return
		}
		w.WriteHeader(out.status)
		io.Copy(w, out.reader())
	})
}

// bufferedResponse holds a response back until it is complete.
type bufferedResponse struct {
	http.ResponseWriter
	bodySpool
	status   int
	tooLarge bool
}

// capture runs the handler and buffers its response. It recovers from the abort that an oversized
// response causes.
func (b *bufferedResponse) capture(next http.Handler, r *http.Request) {
	defer func() {
		if panicValue := recover(); panicValue != nil && (panicValue != http.ErrAbortHandler || !b.tooLarge) {
			panic(panicValue)
		}
	}()
	next.ServeHTTP(b, r)
}

// WriteHeader records the final status.
func (b *bufferedResponse) WriteHeader(status int) {
	if status >= 200 {
		b.status = status
	}
}

// Write buffers a part of the body.
func (b *bufferedResponse) Write(p []byte) (int, error) {
	n, err := b.bodySpool.Write(p)
	b.tooLarge = b.tooLarge || err != nil
	return n, err
}
