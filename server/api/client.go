// This file implements the HTTP client and its error handling.

package api

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
)

// DefaultAddress is the address of the local agent.
const DefaultAddress = "http://127.0.0.1:4646"

// Config configures a Client's address and credentials.
type Config struct {
	Address   string       // http://host:port, https://host:port or unix:///path; "" is DefaultAddress
	Token     string       // sent with every request if not empty
	Namespace string       // default for requests; "" uses the server's default
	Region    string       // "" uses the server's default
	HTTP      *http.Client // nil creates a client without a timeout; ignored for unix addresses
	TLS       *tls.Config  // for https if HTTP is nil; nil uses the system's CAs
}

// Client calls the API of one agent. It is safe for concurrent use. Methods have no timeout of
// their own, so set one on the context. Server errors are returned as *cluster.Error with their
// original code and text.
type Client struct {
	config Config
	base   *url.URL
	http   *http.Client
}

// New returns a client. It does not connect.
func New(c Config) (*Client, error) {
	c.Address = cmp.Or(c.Address, DefaultAddress)
	base, err := url.Parse(c.Address)
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "read address %q: %w", c.Address, err)
	}
	client := &Client{config: c, base: base, http: c.HTTP}
	switch {
	case base.Scheme == "unix" && base.Host+base.Path != "":
		client.base = &url.URL{Scheme: "http", Host: "localhost"}
		client.http = &http.Client{Transport: unixTransport(base.Host + base.Path)}
	case (base.Scheme == "http" || base.Scheme == "https") && base.Host != "":
		base.Path = strings.TrimSuffix(base.Path, "/")
		if client.http == nil {
			client.http = &http.Client{Transport: &http.Transport{Proxy: http.ProxyFromEnvironment,
				DialContext: dialer.DialContext, TLSClientConfig: c.TLS, ForceAttemptHTTP2: true, MaxIdleConnsPerHost: 8, IdleConnTimeout: idleConnTimeout}}
		}
	default:
		return nil, cluster.Errorf(cluster.CodeInvalid,
			"read address %q: expected http://host:port, https://host:port or unix:///path", c.Address)
	}
	return client, nil
}

const idleConnTimeout = 90 * time.Second

var dialer = &net.Dialer{Timeout: 10 * time.Second}

func unixTransport(path string) *http.Transport {
	return &http.Transport{MaxIdleConnsPerHost: 8, IdleConnTimeout: idleConnTimeout,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return dialer.DialContext(ctx, "unix", path) }}
}

// Close closes idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// HasToken reports whether the client sends a token.
func (c *Client) HasToken() bool { return c.config.Token != "" }

// Get reads path, which must be escaped and start with /v1/. It decodes the response into out,
// unless out is nil.
func (c *Client) Get(ctx context.Context, path string, q Query, out any) (Meta, error) {
	return c.do(ctx, http.MethodGet, path, q, nil, out)
}

// Put sends in to path, or no body if in is nil. It decodes the response into out, unless out is
// nil.
func (c *Client) Put(ctx context.Context, path string, q Query, in, out any) (Meta, error) {
	return c.do(ctx, http.MethodPut, path, q, in, out)
}

// Delete deletes path. It decodes the response into out, unless out is nil.
func (c *Client) Delete(ctx context.Context, path string, q Query, out any) (Meta, error) {
	return c.do(ctx, http.MethodDelete, path, q, nil, out)
}

// Stream returns the response body of path. The caller closes it; canceling ctx also ends it.
func (c *Client) Stream(ctx context.Context, path string, q Query) (io.ReadCloser, error) {
	resp, err := c.send(ctx, http.MethodGet, path, q, nil)
	if err != nil {
		return nil, err
	}
	return resp.Body, nil
}

// do sends in as JSON, or unchanged if it is an io.Reader, and decodes the response.
func (c *Client) do(ctx context.Context, method, path string, q Query, in, out any) (Meta, error) {
	var body io.Reader
	switch in := in.(type) {
	case nil:
	case io.Reader:
		body = in
	default:
		text, err := json.Marshal(in)
		if err != nil {
			return Meta{}, fmt.Errorf("encode request to %s: %w", path, err)
		}
		body = bytes.NewReader(text)
	}
	resp, err := c.send(ctx, method, path, q, body)
	if err != nil {
		return Meta{}, err
	}
	defer resp.Body.Close()
	meta := readMeta(resp.Header)
	if out == nil || resp.StatusCode == http.StatusNoContent {
		_, err = io.Copy(io.Discard, resp.Body)
	} else {
		err = json.NewDecoder(resp.Body).Decode(out)
	}
	if err != nil {
		return meta, fmt.Errorf("read response to %s %s: %w", method, path, err)
	}
	return meta, nil
}

// send returns a 2xx response, whose body the caller closes, or an error.
func (c *Client) send(ctx context.Context, method, path string, q Query, body io.Reader) (*http.Response, error) {
	return c.sendWith(ctx, method, path, q, body, nil)
}

// sendWith is like send, with additional headers.
func (c *Client) sendWith(ctx context.Context, method, path string, q Query, body io.Reader, headers http.Header) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, c.requestURL(path, q), body)
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "build request %s %s: %w", method, path, err)
	}
	if body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	req.Header.Set(HeaderCheckNamespace, "true")
	if q.requestID != "" {
		req.Header.Set(HeaderRequestID, q.requestID)
	}
	if q.registryAuth != nil {
		q.registryAuth.SetHeader(req.Header)
	}
	maps.Copy(req.Header, headers)
	if c.config.Token != "" {
		req.Header.Set(HeaderToken, c.config.Token)
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, c.connectionError(ctx, err)
	}
	if resp.StatusCode >= 200 && resp.StatusCode < 300 {
		return resp, nil
	}
	defer resp.Body.Close()
	return nil, responseError(resp)
}

func (c *Client) requestURL(path string, q Query) string {
	q.Namespace = cmp.Or(q.Namespace, c.config.Namespace)
	values := q.values()
	if c.config.Region != "" {
		values.Set("region", c.config.Region)
	}
	target := c.base.Scheme + "://" + c.base.Host + c.base.EscapedPath() + path
	if len(values) > 0 {
		target += "?" + values.Encode()
	}
	return target
}

// connectionError explains why a request got no response.
func (c *Client) connectionError(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	if u, ok := err.(*url.Error); ok {
		err = u.Err // drop the URL; the message names the address
	}
	return cluster.Errorf(cluster.CodeUnavailable, "reach agent at %s: %w (is it running? set CLUSTER_ADDR or -address)",
		c.config.Address, err)
}

// responseError converts an error response to a *cluster.Error.
func responseError(resp *http.Response) error {
	text, err := io.ReadAll(io.LimitReader(resp.Body, MaxBody))
	message := strings.TrimSpace(string(text))
	if err != nil || message == "" {
		message = "server returned " + resp.Status
	}
	reason := cluster.ResponseReason(resp.Header, message)
	return reason.Errorf(codeOf(resp.StatusCode, resp.Header), "%w", &responseText{resp.StatusCode, message})
}

// responseText is the cause of an error response.
type responseText struct {
	status  int
	message string
}

func (t *responseText) Error() string { return t.message }

// read sends a GET request and decodes the response.
func read[T any](ctx context.Context, c *Client, path string, q Query) (T, Meta, error) {
	var out T
	meta, err := c.Get(ctx, path, q, &out)
	return out, meta, err
}

// put sends a write and decodes the response. The result is never nil, even after an error.
func put[T any](ctx context.Context, c *Client, path string, q Query, in any) (*T, error) {
	out := new(T)
	_, err := c.Put(ctx, path, q, in, out)
	return out, err
}

// write is Put for callers that need no response.
func (c *Client) write(ctx context.Context, path string, q Query, in any) error {
	_, err := c.Put(ctx, path, q, in, nil)
	return err
}

// remove is Delete for callers that need no response.
func (c *Client) remove(ctx context.Context, path string, q Query) error {
	_, err := c.Delete(ctx, path, q, nil)
	return err
}
