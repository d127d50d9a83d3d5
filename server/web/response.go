// This file implements writing JSON and error responses.

package web

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

const (
	// writeTimeout is how long a caller may take to read each part of a response.
	writeTimeout = time.Minute
	// minGzipSize is the smallest response that is compressed, in bytes.
	minGzipSize = 1024
)

// responseWriter records the status of a response, and times out callers that do not read.
type responseWriter struct {
	http.ResponseWriter
	control   *http.ResponseController
	status    int           // 0 until the response has started
	waited    time.Duration // time spent blocking
	untimed   atomic.Bool   // see allowPauses
	errorBody []byte        // the first maxAuditResult bytes of an error response
}

// WriteHeader records and sends the status.
func (w *responseWriter) WriteHeader(status int) {
	if w.status == 0 && status >= http.StatusOK {
		w.status = status
	}
	w.extendDeadline()
	w.ResponseWriter.WriteHeader(status)
}

// Write extends the write deadline and sends p.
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

// extendDeadline renews the write deadline, if the underlying writer supports one.
func (w *responseWriter) extendDeadline() {
	_ = w.control.SetWriteDeadline(w.deadline(writeTimeout))
}

// allowPauses lets an authorized caller pause for any time while it transfers a volume's content,
// as a pipe from or to another program does. TCP still detects a caller that is gone.
func (w *responseWriter) allowPauses(route api.Route) {
	w.untimed.Store(route.Streams() || route == api.VolumeDataRead || route == api.VolumeFilesList || route == api.NodeArchiveRead ||
		route == api.VolumeFileRead || route == api.NodeArchiveFiles || route == api.NodeArchiveExtract)
}

// deadline returns the deadline of the next read or write; zero means none.
func (w *responseWriter) deadline(timeout time.Duration) time.Time {
	if w.untimed.Load() {
		return time.Time{}
	}
	return time.Now().Add(timeout)
}

// statusCode returns the response's status.
func (w *responseWriter) statusCode() int {
	return cmp.Or(w.status, http.StatusOK)
}

var bufferPool = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// maxPooledBuffer is the largest buffer that is returned to the pool.
const maxPooledBuffer = 1 << 20

// writeJSON sends value with status 200. If it returns an error, nothing has been written.
func (w *responseWriter) writeJSON(r *request, value any) error {
	status := http.StatusOK
	if body, ok := value.(statusBody); ok {
		status, value = body.status, body.value
	}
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
	w.writeBody(r.Request, status, text)
	return nil
}

// statusBody is a response value that is sent with a status other than 200.
type statusBody struct {
	status int
	value  any
}

// writeBody sends the body, compressed if it is large and the caller accepts gzip. Write errors
// mean that the caller has disconnected, and are ignored.
func (w *responseWriter) writeBody(hr *http.Request, status int, text []byte) {
	w.Header().Add("Vary", "Accept-Encoding")
	if len(text) < minGzipSize || !acceptsGzip(hr.Header.Get("Accept-Encoding")) {
		w.Header().Set("Content-Length", strconv.Itoa(len(text)))
		w.WriteHeader(status)
		w.Write(text)
		return
	}
	w.Header().Set("Content-Encoding", "gzip")
	w.WriteHeader(status)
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

// statusError overrides the HTTP status that the error's code implies. A nil err gives an empty
// body.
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

func statusOf(err error) int {
	if s, ok := errors.AsType[*statusError](err); ok {
		return s.status
	}
	return cluster.StatusOf(err)
}

// writeError sends the error's text, with the status and header of its code.
func (h *apiHandler) writeError(w *responseWriter, hr *http.Request, err error) {
	if w.status != 0 {
		panic(http.ErrAbortHandler) // a partial response must not look complete
	}
	code, status := cluster.CodeOf(err), statusOf(err)
	if !errors.As(err, new(*statusError)) && code == cluster.CodeInternal && hr.Context().Err() == nil {
		h.Logger.Warn("request failed", "method", hr.Method, "path", hr.URL.Path, "err", err)
	}
	text, kind := err.Error(), "text/plain; charset=utf-8"
	if conflict, ok := errors.AsType[*api.VariableConflict](err); ok {
		shown, _ := json.Marshal(conflict.Variable) // cannot fail: only strings and numbers
		text, kind = string(shown), "application/json"
		w.Header().Set(api.HeaderIndex, formatIndex(conflict.Variable.ModifyIndex))
	}
	w.Header().Set("Content-Type", kind)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	cluster.SetErrorHeaders(w.Header(), err)
	w.WriteHeader(status)
	io.WriteString(w, text)
}

func formatIndex(index uint64) string { return strconv.FormatUint(index, 10) }
