// This file implements in-process API requests whose responses are too large to buffer.

package ui

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"

	"github.com/cluster/cluster/server/api"
)

// streamingClient returns a client whose responses can be read while the API writes them. Closing a
// response cancels its handler, and waits for it.
func (c *localClient) streamingClient() (*api.Client, error) {
	return api.New(api.Config{Address: "http://agent", Token: c.token, HTTP: &http.Client{Transport: streamingTransport{c}}})
}

type streamingTransport struct{ client *localClient }

// RoundTrip runs the API handler in a goroutine, and returns once it has sent its headers.
func (t streamingTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancel(req.Context())
	r, w := io.Pipe()
	body := &pipedBody{PipeReader: r, cancel: cancel}
	out := &pipedResponse{PipeWriter: w, header: http.Header{}, started: make(chan *http.Response, 1)}
	body.handler.Go(func() {
		defer func() {
			status, err := http.StatusOK, ctx.Err()
			if recover() != nil { // http.Server does not recover panics on this goroutine
				status, err = http.StatusInternalServerError, errors.New("the API handler aborted the response")
			}
			out.WriteHeader(status)
			w.CloseWithError(err)
		}()
		t.client.serve(ctx, out, req)
	})
	response := <-out.started
	response.Body, response.Request = body, req
	return response, nil
}

// pipedResponse is the handler's end of a streamed response.
type pipedResponse struct {
	*io.PipeWriter
	header  http.Header
	once    sync.Once
	started chan *http.Response
}

func (p *pipedResponse) Header() http.Header { return p.header }

func (p *pipedResponse) WriteHeader(status int) {
	p.once.Do(func() {
		p.started <- &http.Response{StatusCode: status, Status: statusLine(status), Header: p.header.Clone(), ContentLength: -1}
	})
}

func (p *pipedResponse) Write(data []byte) (int, error) {
	p.WriteHeader(http.StatusOK)
	return p.PipeWriter.Write(data)
}

// Flush only sends the headers, because the pipe has no buffer.
func (p *pipedResponse) Flush() { p.WriteHeader(http.StatusOK) }

// pipedBody is the client's end of a streamed response.
type pipedBody struct {
	*io.PipeReader
	cancel  context.CancelFunc
	handler sync.WaitGroup
}

// Close ends the handler.
func (b *pipedBody) Close() error {
	b.cancel()
	defer b.handler.Wait()
	return b.PipeReader.Close()
}
