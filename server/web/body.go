// This file implements reading and decoding request bodies, with size limits and timeouts.

package web

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

const (
	// bodyReadTimeout is how long a caller may take to send a body.
	bodyReadTimeout = 30 * time.Second
	// maxDrainBytes is how much of a rejected body is read anyway, so that the caller sees the
	// error.
	maxDrainBytes = 16 << 20
)

// decode decodes a JSON body of at most api.MaxBody bytes into value. Errors call the body what. An
// empty body fails with CodeInvalid.
func (r *request) decode(what string, value any) error {
	return r.decodeUpTo(api.MaxBody, what, value)
}

func (r *request) decodeUpTo(limit int64, what string, value any) error {
	text, err := r.readBody(what, limit)
	if err != nil {
		return err
	}
	if len(text) == 0 {
		return cluster.Errorf(cluster.CodeInvalid, "Request body is empty")
	}
	return r.decodeBody(what, text, value)
}

// decodeOptional is like decode, but accepts an empty body.
func (r *request) decodeOptional(what string, value any) error {
	text, err := r.readBody(what, api.MaxBody)
	if err != nil || len(text) == 0 {
		return err
	}
	return r.decodeBody(what, text, value)
}

// decodeBody is like decodeJSON, but warns of unknown keys, except in the frequent requests between
// nodes.
func (r *request) decodeBody(what string, text []byte, value any) error {
	if strings.HasPrefix(r.route.Path, "/v1/internal/") {
		return decodeJSON(what, text, value)
	}
	text, err := cluster.DecodeText(text)
	var unknown []cluster.UnknownKey
	if err == nil {
		unknown, err = cluster.DecodeJSON(text, value)
	}
	if err != nil {
		return cluster.Errorf(cluster.CodeInvalid, "read %s: %w", what, err)
	}
	r.warnUnknownKeys(unknown)
	return nil
}

func decodeJSON(what string, text []byte, value any) error {
	text, err := cluster.DecodeText(text)
	if err == nil {
		err = json.Unmarshal(text, value)
	}
	if err != nil {
		return cluster.Errorf(cluster.CodeInvalid, "read %s: %w", what, err)
	}
	return nil
}

// readBody reads the whole body. The read deadline was set when the request started. After a
// timeout the connection is unusable, so the deadline is left in place.
func (r *request) readBody(what string, limit int64) ([]byte, error) {
	if r.ContentLength > limit {
		return nil, r.bodyTooLarge(what, limit)
	}
	text, err := io.ReadAll(io.LimitReader(r.Body, limit+1))
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "read %s: %w", what, err)
	}
	if int64(len(text)) > limit {
		io.CopyN(io.Discard, r.Body, maxDrainBytes)
		return nil, cluster.Errorf(cluster.CodeTooLarge, "read %s: it exceeds the limit of %d MB", what, limit>>20)
	}
	r.clearBodyDeadline()
	return text, nil
}

// bodyTooLarge drains the body and returns the error for a Content-Length over the limit.
func (r *request) bodyTooLarge(what string, limit int64) error {
	io.CopyN(io.Discard, r.Body, maxDrainBytes)
	return cluster.Errorf(cluster.CodeTooLarge, "read %s: %.1f MB exceeds the limit of %d MB", what, float64(r.ContentLength)/(1<<20), limit>>20)
}

// setBodyDeadline gives the caller bodyReadTimeout to send the body, if there is one. In-process
// connections have no deadlines and need none.
func (w *responseWriter) setBodyDeadline(hr *http.Request) {
	if hr.ContentLength == 0 {
		return
	}
	_ = w.control.SetReadDeadline(time.Now().Add(bodyReadTimeout))
	if hasStreamingBody(hr) {
		hr.Body = &deadlineBody{hr.Body, w}
	}
}

// deadlineBody applies bodyReadTimeout to each read of a streaming body.
type deadlineBody struct {
	io.ReadCloser
	w *responseWriter
}

// Read renews the deadline and reads. It clears the deadline at the end of the body.
func (b *deadlineBody) Read(p []byte) (int, error) {
	_ = b.w.control.SetReadDeadline(b.w.deadline(bodyReadTimeout))
	n, err := b.ReadCloser.Read(p)
	if err == io.EOF {
		_ = b.w.control.SetReadDeadline(time.Time{})
	}
	return n, err
}

// clearBodyDeadline removes the read deadline once the body is read. Otherwise it would cancel the
// request.
func (r *request) clearBodyDeadline() {
	if r.ContentLength != 0 {
		_ = r.control.SetReadDeadline(time.Time{})
	}
}
