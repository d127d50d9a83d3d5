// Package probe runs HTTP, TCP and gRPC health checks against an address.
package probe

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// MaxOutput is how many bytes of a check's output are kept.
const MaxOutput = 3 << 10

// Run runs an HTTP, TCP or gRPC check once. It returns the status, the HTTP status code if any,
// and the output to display.
func Run(ctx context.Context, c cluster.Check, address string) (status string, code int, output string) {
	var err error
	switch c.Type {
	case cluster.CheckHTTP:
		code, output, err = probeHTTP(ctx, c, address)
	case cluster.CheckGRPC:
		output, err = "nomad: grpc ok", probeGRPC(ctx, c, address)
	case cluster.CheckTCP:
		output, err = "nomad: tcp ok", probeTCP(ctx, address)
	default:
		err = fmt.Errorf("unsupported check type %q", c.Type)
	}
	if certErr, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		err = fmt.Errorf("cannot verify the certificate: %v: set tls_server_name to the name in the certificate, or tls_skip_verify = true", certErr.Err)
	}
	if err != nil {
		return cluster.CheckFailure, code, "nomad: " + err.Error()
	}
	if code >= 400 {
		return cluster.CheckFailure, code, output
	}
	return cluster.CheckSuccess, code, output
}

// probeDialer disables TCP keep-alive, which costs four system calls and is useless on such short
// connections.
var probeDialer = net.Dialer{KeepAlive: -1}

// Dialer opens the connections of a check.
type Dialer func(ctx context.Context, network, address string) (net.Conn, error)

type dialerKey struct{}

// WithDialer returns a context whose checks open all their connections with d.
func WithDialer(ctx context.Context, d Dialer) context.Context {
	return context.WithValue(ctx, dialerKey{}, d)
}

func dial(ctx context.Context, network, address string) (net.Conn, error) {
	if d, ok := ctx.Value(dialerKey{}).(Dialer); ok {
		return d(ctx, network, address)
	}
	return probeDialer.DialContext(ctx, network, address)
}

func probeTCP(ctx context.Context, address string) error {
	conn, err := dial(ctx, "tcp", address)
	if err != nil {
		return err
	}
	return conn.Close()
}

func probeHTTP(ctx context.Context, c cluster.Check, address string) (code int, output string, err error) {
	transport := http.RoundTripper(directTransport{})
	if c.Protocol != "" && c.Protocol != "http" {
		transport = transportFor(c)
	}
	return requestHTTP(ctx, &http.Client{Transport: transport}, c, address)
}

func requestHTTP(ctx context.Context, client *http.Client, c cluster.Check, address string) (code int, output string, err error) {
	scheme := cmp.Or(c.Protocol, "http")
	method := cmp.Or(c.Method, http.MethodGet)
	path := c.Path
	if !strings.HasPrefix(path, "/") {
		path = "/" + path
	}
	request, err := http.NewRequestWithContext(ctx, method, scheme+"://"+address+path, strings.NewReader(c.Body))
	if err != nil {
		return 0, "", err
	}
	for key, values := range c.Header {
		if strings.EqualFold(key, "Host") && len(values) > 0 {
			request.Host = values[0]
			continue
		}
		request.Header[http.CanonicalHeaderKey(key)] = values
	}
	request.Close = true
	response, err := client.Do(request)
	if err != nil {
		return 0, "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, MaxOutput))
	if response.StatusCode == http.StatusOK {
		return response.StatusCode, "nomad: http ok", nil
	}
	return response.StatusCode, string(bytes.ToValidUTF8(body, []byte("?"))), err
}

// Checks never reuse connections, because each must verify that a new one can be opened.
var (
	httpTransport     = newTransport(cluster.Check{Type: cluster.CheckHTTP})
	insecureTransport = newTransport(cluster.Check{Type: cluster.CheckHTTP, TLSSkipVerify: true})
	grpcTransport     = newTransport(cluster.Check{Type: cluster.CheckGRPC})
)

// transportFor returns the transport with the check's protocol and TLS settings.
func transportFor(c cluster.Check) *http.Transport {
	switch {
	case c.TLSServerName != "", c.Type == cluster.CheckGRPC && c.TLSSkipVerify:
		return newTransport(c)
	case c.Type == cluster.CheckGRPC:
		return grpcTransport
	case c.TLSSkipVerify:
		return insecureTransport
	}
	return httpTransport
}

func newTransport(c cluster.Check) *http.Transport {
	t := &http.Transport{DisableKeepAlives: true, DialContext: dial}
	if c.TLSSkipVerify || c.TLSServerName != "" {
		t.TLSClientConfig = &tls.Config{InsecureSkipVerify: c.TLSSkipVerify, ServerName: c.TLSServerName}
	}
	if c.Type == cluster.CheckGRPC {
		t.Protocols = new(http.Protocols)
		t.Protocols.SetHTTP2(true)
		t.Protocols.SetUnencryptedHTTP2(true)
	}
	return t
}
