// This file lets the nodes of one process take turns at reading their allocations.

package main

import (
	"io"
	"net/http"
	"sync"
)

// concurrentReads limits the nodes of a process that read and decode a response at once. A real
// node has its own CPU. Here, each heartbeat would wait behind the work of a thousand others.
const concurrentReads = 4

// turnTransport delays the response to a GET request until one of the process's turns is free.
type turnTransport struct {
	http.RoundTripper
	turns chan struct{}
}

// RoundTrip holds a turn until the response's body is closed.
func (t turnTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := t.RoundTripper.RoundTrip(r)
	if err == nil && r.Method == http.MethodGet {
		t.turns <- struct{}{}
		response.Body = turnBody{response.Body, sync.OnceFunc(func() { <-t.turns })}
	}
	return response, err
}

type turnBody struct {
	io.ReadCloser
	release func()
}

// Close ends the turn.
func (b turnBody) Close() error {
	defer b.release()
	return b.ReadCloser.Close()
}
