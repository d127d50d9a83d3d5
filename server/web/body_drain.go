// This file implements draining the body of a failed streaming upload.

package web

import (
	"context"
	"io"
	"net/http"
	"strconv"
	"time"
)

// drainOnError makes sure that a client with a streaming body receives an error response, whether
// the request fails at the start or midway. Closing a connection with unread data resets it, and
// the client's next write often fails before it has read the response. So the complete response is
// sent first, and the rest of the body is discarded until the client disconnects, for at most
// bodyReadTimeout. Each agent on the request's path does this for the previous hop.
func drainOnError(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, hr *http.Request) {
		if hr.ProtoMajor != 1 || hr.ContentLength == 0 || !hasStreamingBody(hr) { // HTTP/2 can end a request without closing the connection
			next.ServeHTTP(w, hr)
			return
		}
		inner := hr.WithContext(hr.Context())
		inner.Body = io.NopCloser(hr.Body) // a forwarder would close it
		response := &bufferedResponse{responseRecorder: &responseRecorder{header: w.Header(), status: http.StatusOK}, dst: w}
		next.ServeHTTP(response, inner)

		refused := response.status >= http.StatusBadRequest
		if refused {
			w.Header().Set("Connection", "close")
		}
		w.Header().Set("Content-Length", strconv.Itoa(response.body.Len())) // tells the client that the response is complete
		w.WriteHeader(response.status)
		if _, err := response.body.WriteTo(w); err == nil && refused {
			drainBody(hr.Context(), http.NewResponseController(w), hr.Body)
		}
	})
}

// drainBody flushes the response and discards the body until it ends, the timeout passes or ctx is
// canceled.
func drainBody(ctx context.Context, control *http.ResponseController, body io.Reader) {
	if control.EnableFullDuplex() != nil || control.Flush() != nil || control.SetReadDeadline(time.Now().Add(bodyReadTimeout)) != nil {
		return
	}
	defer context.AfterFunc(ctx, func() { _ = control.SetReadDeadline(time.Now()) })()
	_, _ = io.Copy(io.Discard, body) // the response is already sent
}

// bufferedResponse buffers a response until it is complete.
type bufferedResponse struct {
	*responseRecorder
	dst http.ResponseWriter
}

// Unwrap gives access to the deadlines of the connection.
func (b *bufferedResponse) Unwrap() http.ResponseWriter { return b.dst }
