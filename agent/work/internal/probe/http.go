package probe

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"net"
	"net/http"

	"github.com/cluster/cluster/cluster"
)

// directTransport sends plain HTTP health checks on the calling goroutine, one connection each. An
// http.Transport starts goroutines per connection, which is a third of the cost of a check, and
// checks may run every second. HTTPS URLs and URLs without a port, which redirects can produce,
// fall back to an http.Transport.
type directTransport struct{ skipVerify bool }

// RoundTrip implements http.RoundTripper. It truncates the response body.
func (t directTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Scheme != "http" || r.URL.Port() == "" {
		return transportFor(cluster.Check{TLSSkipVerify: t.skipVerify}).RoundTrip(r)
	}
	ctx := r.Context()
	conn, err := dial(ctx, "tcp", r.URL.Host)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	response, err := roundTripOn(conn, r)
	if err != nil && ctx.Err() != nil {
		return nil, ctx.Err()
	}
	return response, err
}

func roundTripOn(conn net.Conn, r *http.Request) (*http.Response, error) {
	if err := r.Write(conn); err != nil {
		return nil, err
	}
	const limit = 64 << 10 // including headers
	resp := bufio.NewReaderSize(io.LimitReader(conn, limit), 1<<10)
	response, err := http.ReadResponse(resp, r)
	for err == nil && response.StatusCode < http.StatusOK && response.StatusCode != http.StatusSwitchingProtocols {
		response, err = http.ReadResponse(resp, r) // skip a 1xx response
	}
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(io.LimitReader(response.Body, MaxOutput))
	if err != nil && response.StatusCode != http.StatusOK {
		return nil, err
	}
	response.Body = io.NopCloser(bytes.NewReader(text))
	return response, nil
}
