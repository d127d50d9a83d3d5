// This file implements requests from a server to a node's agent.

package web

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"

	"github.com/cluster/cluster/cluster"
)

// CallNode sends a request to a node's agent with the identity of the server self. It decodes the
// JSON response into out, unless out is nil.
func CallNode(ctx context.Context, self, node cluster.ID, reach func(cluster.ID) (ForwardFunc, error), method, url string, body []byte, out any) error {
	forward, err := reach(node)
	if err != nil {
		return cluster.Errorf(cluster.CodeUnavailable, "reach node: %w", err)
	}
	ctx = context.WithValue(ctx, http.LocalAddrContextKey, nil)
	nodeRequest, err := http.NewRequestWithContext(asServer(ctx, self), method, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	Caller{Node: self, Server: true}.setForwardHeaders(nodeRequest.Header)
	nodeRequest.Header.Set(headerNode, node.String())
	got := newRecorder()
	if err := forwardRecovering(forward, got, nodeRequest); err != nil {
		return cluster.Errorf(cluster.CodeUnavailable, "reach node: %w", err)
	}
	if got.status >= http.StatusBadRequest {
		return nodeResponseError(got.status, got.header, got.body.Bytes())
	}
	if out == nil {
		return nil
	}
	return json.Unmarshal(got.body.Bytes(), out)
}

// nodeResponseError converts a node's error response.
func nodeResponseError(status int, header http.Header, body []byte) error {
	message := string(bytes.TrimSpace(body))
	if message == "" && status == http.StatusNotFound { // how a server responds to an unknown route
		return cluster.ErrorUnknownRoute.Errorf(cluster.CodeNotFound, "404 page not found")
	}
	return cluster.ResponseReason(header, message).Errorf(cluster.Code(header.Get(cluster.HeaderError)), "%s", message)
}

// forwardRecovering returns an error if the response is cut short. forward panics then, which only an
// HTTP server would recover from.
func forwardRecovering(forward ForwardFunc, w http.ResponseWriter, r *http.Request) (err error) {
	defer func() {
		if panicValue := recover(); panicValue == http.ErrAbortHandler {
			err = errors.New("its response was interrupted")
		} else if panicValue != nil {
			panic(panicValue)
		}
	}()
	return forward(w, r)
}
