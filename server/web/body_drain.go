package web

import (
	"context"
	"io"
	"net/http"
	"strconv"
	"time"
)

// drainOnError has who sends a body of any length hear why it is refused, be that at its beginning or in its middle. A connection that is closed while
// more comes is reset, and the sender's next write fails, often before he has read the answer. So the refusal is sent whole, and what still comes
// is thrown away until he hangs up, for bodyReadTimeout at most. Each agent on a request's way does that for the one before it.
func drainOnError(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, hr *http.Request) {
		if hr.ProtoMajor != 1 || hr.ContentLength == 0 || !hasStreamingBody(hr) { // HTTP/2 ends a request and keeps the connection
			next.ServeHTTP(w, hr)
			return
		}
		inner := hr.WithContext(hr.Context())
		inner.Body = io.NopCloser(hr.Body) // who passes it on closes it
		answer := &bufferedResponse{responseRecorder: &responseRecorder{header: w.Header(), status: http.StatusOK}, dst: w}
		next.ServeHTTP(answer, inner)

		refused := answer.status >= http.StatusBadRequest
		if refused {
			w.Header().Set("Connection", "close")
		}
		w.Header().Set("Content-Length", strconv.Itoa(answer.body.Len())) // by which he knows that he has all of it
		w.WriteHeader(answer.status)
		if _, err := answer.body.WriteTo(w); err == nil && refused {
			drainBody(hr.Context(), http.NewResponseController(w), hr.Body)
		}
	})
}

// drainBody sends what was written, and reads the body until it ends, the time is over or ctx has ended.
func drainBody(ctx context.Context, control *http.ResponseController, body io.Reader) {
	if control.EnableFullDuplex() != nil || control.Flush() != nil || control.SetReadDeadline(time.Now().Add(bodyReadTimeout)) != nil {
		return
	}
	defer context.AfterFunc(ctx, func() { _ = control.SetReadDeadline(time.Now()) })()
	_, _ = io.Copy(io.Discard, body) // he has been told
}

// bufferedResponse is an answer that is kept until it is whole.
type bufferedResponse struct {
	*responseRecorder
	dst http.ResponseWriter
}

// Unwrap gives access to the deadlines of the connection.
func (b *bufferedResponse) Unwrap() http.ResponseWriter { return b.dst }
