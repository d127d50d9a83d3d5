package web

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

const (
	// writeTimeout is how long a caller may take for the next piece of an answer.
	writeTimeout = time.Minute
	// minGzipSize is the size of an answer in bytes from which compressing it is worth the work.
	minGzipSize = 1024
)

// responseWriter is an answer under way. It remembers whether it has begun, and gives up on callers that do not read.
type responseWriter struct {
	http.ResponseWriter
	control   *http.ResponseController
	status    int           // 0 before the answer has begun
	waited    time.Duration // for a change, before the answer
	errorBody []byte        // the first maxAuditResult bytes of an answer whose status is that of an error
}

// WriteHeader begins the answer.
func (w *responseWriter) WriteHeader(status int) {
	if w.status == 0 && status >= http.StatusOK {
		w.status = status
	}
	w.extendDeadline()
	w.ResponseWriter.WriteHeader(status)
}

// Write writes a piece of the answer.
func (w *responseWriter) Write(p []byte) (int, error) {
	if w.status == 0 {
		w.status = http.StatusOK
	}
	if w.status >= http.StatusBadRequest {
		w.errorBody = append(w.errorBody, p[:min(len(p), maxAuditResult-len(w.errorBody))]...)
	}
	w.extendDeadline()
	return w.ResponseWriter.Write(p)
}

// Unwrap lets http.ResponseController find Flush and Hijack.
func (w *responseWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// Flush sends what has been written.
func (w *responseWriter) Flush() { _ = w.control.Flush() }

// extendDeadline renews the time that the caller has to take what is written. Not every writer can do that.
func (w *responseWriter) extendDeadline() {
	_ = w.control.SetWriteDeadline(time.Now().Add(writeTimeout))
}

// statusCode is the status that was answered.
func (w *responseWriter) statusCode() int {
	if w.status == 0 {
		return http.StatusOK
	}
	return w.status
}

var bufferPool = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// maxPooledBuffer is the largest buffer that is kept for the next answer.
const maxPooledBuffer = 1 << 20

// writeJSON answers 200 with the value. An error means that nothing has been written yet.
func (w *responseWriter) writeJSON(r *request, value any) error {
	buffer := bufferPool.Get().(*bytes.Buffer)
	buffer.Reset()
	defer func() {
		if buffer.Cap() <= maxPooledBuffer {
			bufferPool.Put(buffer)
		}
	}()
	encoder := json.NewEncoder(buffer)
	encoder.SetEscapeHTML(false)
	if r.pretty {
		encoder.SetIndent("", "    ")
	}
	if err := encoder.Encode(value); err != nil {
		return fmt.Errorf("encode response: %w", err)
	}
	text := buffer.Bytes()
	if !r.pretty {
		text = bytes.TrimSuffix(text, []byte("\n"))
	}
	w.Header().Set("Content-Type", "application/json")
	w.writeBody(r.Request, text)
	return nil
}

// writeBody writes the answer, compressed where the caller can read that and it is worth it. That the caller has gone
// away meanwhile is no error of anybody's.
func (w *responseWriter) writeBody(hr *http.Request, text []byte) {
	w.Header().Add("Vary", "Accept-Encoding")
	if len(text) < minGzipSize || !acceptsGzip(hr.Header.Get("Accept-Encoding")) {
		w.Header().Set("Content-Length", strconv.Itoa(len(text)))
		w.WriteHeader(http.StatusOK)
		w.Write(text)
		return
	}
	w.Header().Set("Content-Encoding", "gzip")
	w.WriteHeader(http.StatusOK)
	z := gzipPool.Get().(*gzip.Writer)
	defer gzipPool.Put(z)
	z.Reset(w)
	z.Write(text)
	z.Close()
}

var gzipPool = sync.Pool{New: func() any {
	z, _ := gzip.NewWriterLevel(io.Discard, gzip.BestSpeed) // the level is valid
	return z
}}

func acceptsGzip(header string) bool {
	for part := range strings.SplitSeq(header, ",") {
		name, quality, _ := strings.Cut(strings.TrimSpace(part), ";")
		if strings.TrimSpace(name) == "gzip" {
			q := strings.TrimSpace(quality)
			return q != "q=0" && q != "q=0.0" && q != "q=0.00" && q != "q=0.000"
		}
	}
	return false
}

// statusError is an error that is answered with a status other than its code's. A nil err has no text.
type statusError struct {
	status int
	err    error
}

func (e *statusError) Error() string {
	if e.err == nil {
		return ""
	}
	return e.err.Error()
}

func (e *statusError) Unwrap() error { return e.err }

// writeError answers with an error: its text alone, in the status and the header of its code.
func (h *apiHandler) writeError(w *responseWriter, hr *http.Request, err error) {
	if w.status != 0 {
		panic(http.ErrAbortHandler) // half an answer must not look like a whole one
	}
	code := cluster.CodeOf(err)
	status := code.Status()
	if s, ok := errors.AsType[*statusError](err); ok {
		status = s.status
	} else if code == cluster.CodeInternal && hr.Context().Err() == nil {
		h.Logger.Warn("request failed", "method", hr.Method, "path", hr.URL.Path, "err", err)
	}
	text, kind := err.Error(), "text/plain; charset=utf-8"
	if conflict, ok := errors.AsType[*api.VariableConflict](err); ok {
		shown, _ := json.Marshal(conflict.Variable) // of strings and numbers
		text, kind = string(shown), "application/json"
		w.Header().Set(api.HeaderIndex, formatIndex(conflict.Variable.ModifyIndex))
	}
	w.Header().Set("Content-Type", kind)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if code != cluster.CodeInternal {
		w.Header().Set(cluster.HeaderError, string(code))
	}
	w.WriteHeader(status)
	io.WriteString(w, text)
}

func formatIndex(index uint64) string { return strconv.FormatUint(index, 10) }
