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

// localClient is who looks at a page: his requests to the API are made in his name, without leaving the process. It is for one request.
type localClient struct {
	*api.Client
	api            http.Handler
	browserRequest *http.Request // that the browser has sent
	token          string        // "": he is known by his connection, or nobody knows him
}

func newLocalClient(handler http.Handler, from *http.Request, token string) (*localClient, error) {
	p := &localClient{api: handler, browserRequest: from, token: token}
	client, err := api.New(api.Config{Address: "http://agent", Token: token, HTTP: &http.Client{Transport: p}})
	p.Client = client
	return p, err
}

// RoundTrip answers a request by the API, whole.
func (c *localClient) RoundTrip(req *http.Request) (_ *http.Response, err error) {
	answer := &responseBuffer{header: http.Header{}}
	defer func() { // several requests of a page are made at once, and http.Server looks after one alone
		if fault := recover(); fault != nil {
			err = fmt.Errorf("request %s: the API handler aborted the response", req.URL.Path)
		}
	}()
	c.serve(req.Context(), answer, req)
	if err := req.Context().Err(); err != nil {
		return nil, err
	}
	if answer.status == 0 {
		answer.status = http.StatusOK
	}
	return &http.Response{StatusCode: answer.status, Status: http.StatusText(answer.status), Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, Header: answer.header,
		Body: io.NopCloser(&answer.body), ContentLength: int64(answer.body.Len()), Request: req}, nil
}

// stream has the API answer a GET to w, as it comes, until ctx ends. The named headers are those of the browser.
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

// serve has the API answer as if the browser had asked it: over the same connection, from the same place, with what the request says itself.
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

// responseBuffer keeps what the API says.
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

// Flush does nothing: the answer is read when it is whole.
func (b *responseBuffer) Flush() {}
