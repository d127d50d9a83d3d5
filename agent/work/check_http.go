package work

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
)

// directTransport puts plain questions of HTTP over a connection each, from the goroutine that asks. A http.Transport starts others for each connection,
// which is a third of what a check costs, and checks are asked every second. What is encrypted, or leads elsewhere, is left to one.
type directTransport struct{}

// RoundTrip implements http.RoundTripper. Of the answer's text it returns the beginning.
func (directTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Scheme != "http" || r.URL.Port() == "" {
		return httpTransport.RoundTrip(r)
	}
	ctx := r.Context()
	conn, err := probeDialer.DialContext(ctx, "tcp", r.URL.Host)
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
	const limit = 64 << 10 // with the head
	resp := bufio.NewReaderSize(io.LimitReader(conn, limit), 1<<10)
	response, err := http.ReadResponse(resp, r)
	for err == nil && response.StatusCode < http.StatusOK && response.StatusCode != http.StatusSwitchingProtocols {
		response, err = http.ReadResponse(resp, r) // that was a word on the way
	}
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(io.LimitReader(response.Body, maxCheckOutput))
	if err != nil && response.StatusCode != http.StatusOK {
		return nil, err
	}
	response.Body = io.NopCloser(bytes.NewReader(text))
	return response, nil
}
