// This file implements the in-process API client.

package ui

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"

	"github.com/cluster/cluster/server/api"
)

// localClient calls the API in-process with the credentials of one browser request.
type localClient struct {
	*api.Client
	api            http.Handler
	browserRequest *http.Request
	token          string // "" if the user is anonymous or identified by the connection
}

func newLocalClient(handler http.Handler, from *http.Request, token string) (*localClient, error) {
	p := &localClient{api: handler, browserRequest: from, token: token}
	client, err := api.New(api.Config{Address: "http://agent", Token: token, HTTP: &http.Client{Transport: p}})
	p.Client = client
	return p, err
}

// RoundTrip serves a request with the API handler and buffers the response.
func (c *localClient) RoundTrip(req *http.Request) (_ *http.Response, err error) {
	response := &responseBuffer{header: http.Header{}}
	defer func() { // a page makes requests on other goroutines, where http.Server does not recover panics
		if fault := recover(); fault != nil {
			err = fmt.Errorf("request %s: the API handler aborted the response", req.URL.Path)
		}
	}()
	c.serve(req.Context(), response, req)
	if err := req.Context().Err(); err != nil {
		return nil, err
	}
	if response.status == 0 {
		response.status = http.StatusOK
	}
	return &http.Response{StatusCode: response.status, Status: statusLine(response.status), Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, Header: response.header,
		Body: io.NopCloser(&response.body), ContentLength: int64(response.body.Len()), Request: req}, nil
}

// statusLine returns the Status of a response. The API client recognizes by it that an older server lacks a route.
func statusLine(status int) string { return fmt.Sprintf("%d %s", status, http.StatusText(status)) }

// stream streams a GET response from the API to w until ctx is canceled. The named headers are
// copied from the browser's request.
func (c *localClient) stream(ctx context.Context, w http.ResponseWriter, path string, q url.Values, headers ...string) {
	req := &http.Request{Method: http.MethodGet, URL: &url.URL{Path: path, RawQuery: q.Encode()}, Header: http.Header{}}
	for _, name := range headers {
		if values := c.browserRequest.Header.Values(name); len(values) > 0 {
			req.Header[name] = values
		}
	}
	if c.token != "" {
		req.Header.Set(api.HeaderToken, c.token)
	}
	c.serve(ctx, w, req)
}

// serve calls the API handler with req, as if it had arrived on the browser's connection.
func (c *localClient) serve(ctx context.Context, w http.ResponseWriter, req *http.Request) {
	inner := &http.Request{Method: req.Method, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, Header: maps.Clone(req.Header), Body: req.Body, ContentLength: req.ContentLength,
		Host: c.browserRequest.Host, RemoteAddr: c.browserRequest.RemoteAddr, TLS: c.browserRequest.TLS}
	inner.URL = &url.URL{Path: req.URL.Path, RawPath: req.URL.RawPath, RawQuery: req.URL.RawQuery}
	inner.RequestURI = inner.URL.RequestURI()
	if inner.Body == nil {
		inner.Body = http.NoBody
	}
	c.api.ServeHTTP(w, inner.WithContext(ctx))
}

// responseBuffer buffers an in-process response.
type responseBuffer struct {
	header http.Header
	status int
	body   bytes.Buffer
}

func (b *responseBuffer) Header() http.Header { return b.header }

func (b *responseBuffer) WriteHeader(status int) {
	if b.status == 0 {
		b.status = status
	}
}

func (b *responseBuffer) Write(p []byte) (int, error) {
	b.WriteHeader(http.StatusOK)
	return b.body.Write(p)
}

// Flush does nothing, because the response is read only when it is complete.
func (b *responseBuffer) Flush() {}
