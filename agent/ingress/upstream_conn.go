package ingress

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/cluster/cluster/agent/internal/passthrough"
)

// This file implements the pooled HTTP/1.1 upstream connections of the fast path. Most requests
// have a short body or none. For those, one goroutine writes the request and then reads the
// response, which takes two thirds of the CPU time of http.Transport. All other requests use
// http.Transport.

const (
	upstreamIdleTimeout      = 30 * time.Second // idle connections are closed after this time
	nonIdempotentIdleTimeout = 3 * time.Second  // the same for non-idempotent requests: many servers close after 5 s
	maxResponseHeaderBytes   = 1 << 20
	maxIdleUpstreamConns     = 512 // per backend
)

// deadPeerTimeout is how long a host may take to acknowledge data that fits into its buffers, as
// every fast path request does. After that the host is considered dead, and idempotent requests are
// retried on another backend.
const deadPeerTimeout = 5 * time.Second

var upstreamDialer = &net.Dialer{Timeout: dialTimeout, Control: userTimeoutControl(deadPeerTimeout),
	KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 2 * time.Second, Interval: time.Second, Count: 3}}

// upstreamConn is a connection to a backend.
type upstreamConn struct {
	conn         net.Conn
	raw          syscall.RawConn
	in           *bufio.Reader
	headerBudget int       // bytes left for the response headers; -1 once they are read
	lastUsed     time.Time // when the last response finished
}

var errHeaderTooLarge = errors.New("the backend's response headers are too large")

// Read fills the buffered reader, and enforces the header size limit.
func (c *upstreamConn) Read(b []byte) (int, error) {
	if c.headerBudget == 0 {
		return 0, errHeaderTooLarge
	}
	n, err := c.conn.Read(b)
	if c.headerBudget > 0 {
		c.headerBudget = max(c.headerBudget-n, 0)
	}
	return n, err
}

// connPool holds the idle connections of a backend.
type connPool struct {
	mu     sync.Mutex
	idle   []*upstreamConn
	closed bool // the backend was removed
}

func (p *connPool) get() *upstreamConn {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == 0 {
		return nil
	}
	last := len(p.idle) - 1
	l := p.idle[last]
	p.idle[last], p.idle = nil, p.idle[:last]
	return l
}

func (p *connPool) put(l *upstreamConn) {
	l.lastUsed = time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || len(p.idle) >= maxIdleUpstreamConns {
		l.conn.Close()
		return
	}
	p.idle = append(p.idle, l)
}

// closeIdleBefore closes the connections that were last used before since.
func (p *connPool) closeIdleBefore(since time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := 0
	for n < len(p.idle) && p.idle[n].lastUsed.Before(since) { // the most recently used are last
		p.idle[n].conn.Close()
		n++
	}
	p.idle = append(p.idle[:0], p.idle[n:]...)
}

// close closes all idle connections, and those that are returned later.
func (p *connPool) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	for _, l := range p.idle {
		l.conn.Close()
	}
	p.idle = nil
}

var requestBuffers = sync.Pool{New: func() any { b := make([]byte, 0, 4<<10); return &b }}

// isSpaceOrControl reports whether c is a space or a control character, which an HTTP/1.1 request
// target must not contain.
func isSpaceOrControl(c rune) bool { return c <= ' ' || c == 127 }

// appendRequest appends r to b in HTTP/1.1 wire format.
func appendRequest(b []byte, r *http.Request, body []byte) ([]byte, error) {
	host, uri := cmp.Or(r.Host, r.URL.Host), passthrough.RequestTarget(r.URL)
	if !httpguts.ValidHostHeader(host) || strings.ContainsFunc(uri, isSpaceOrControl) {
		return nil, fmt.Errorf("invalid request URI %q or host %q", uri, host)
	}
	b = append(append(append(b, r.Method...), ' '), uri...)
	b = append(append(append(b, " HTTP/1.1\r\nHost: "...), host...), "\r\n"...)
	for name, values := range r.Header {
		switch name {
		case "Host", "Content-Length", "Transfer-Encoding", "Trailer":
			continue
		}
		for _, value := range values {
			if !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) || value == "" && name == "User-Agent" {
				continue
			}
			b = append(append(append(append(b, name...), ": "...), value...), "\r\n"...)
		}
	}
	if len(body) > 0 || r.Method != http.MethodGet && r.Method != http.MethodHead {
		b = append(strconv.AppendInt(append(b, "Content-Length: "...), int64(len(body)), 10), "\r\n"...)
	}
	return append(append(b, "\r\n"...), body...), nil
}

// roundTrip sends the request to the backend on a pooled connection. If the backend has closed that
// connection, an idempotent request is retried on a new one, whose result is final.
func (b *backend) roundTrip(r *http.Request) (*http.Response, error) {
	idempotent := isIdempotent(r.Method)
	for broken := false; ; {
		var l *upstreamConn
		if !broken {
			l = b.idleConns.get()
		}
		if l != nil && !idempotent && (time.Since(l.lastUsed) > nonIdempotentIdleTimeout || !isIdle(l.raw)) {
			l.conn.Close()
			continue
		}
		fresh := l == nil
		if fresh {
			conn, err := upstreamDialer.DialContext(r.Context(), "tcp", b.address)
			if err != nil {
				return nil, dialError{err}
			}
			l = &upstreamConn{conn: conn}
			l.in = bufio.NewReaderSize(l, 4<<10)
			if l.raw, err = conn.(*net.TCPConn).SyscallConn(); err != nil {
				conn.Close()
				return nil, err
			}
		}
		resp, err := b.roundTripOn(l, r)
		if err == nil || fresh || !idempotent || !isConnClosed(err) || r.Context().Err() != nil {
			return resp, err
		}
		broken = true
	}
}

// isConnClosed reports whether err means that the peer closed the connection.
func isConnClosed(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

func (b *backend) roundTripOn(l *upstreamConn, r *http.Request) (*http.Response, error) {
	ctx := r.Context()
	stop := context.AfterFunc(ctx, func() { l.conn.Close() }) // tells the backend that the client is gone
	resp, err := l.roundTrip(r)
	if err != nil {
		stop()
		l.conn.Close()
		return nil, err
	}
	done := func(complete bool) {
		if stop() && complete && !resp.Close && l.in.Buffered() == 0 {
			b.idleConns.put(l)
			return
		}
		l.conn.Close()
	}
	if resp.Body == http.NoBody {
		done(true)
		return resp, nil
	}
	resp.Body = &upstreamBody{ReadCloser: resp.Body, buffered: l.in.Buffered() > 0, done: done}
	return resp, nil
}

func (c *upstreamConn) roundTrip(r *http.Request) (*http.Response, error) {
	buf := requestBuffers.Get().(*[]byte)
	defer requestBuffers.Put(buf)
	text, err := appendRequest((*buf)[:0], r, stateOf(r).bufferedBody)
	if err != nil {
		return nil, err
	}
	*buf = text
	if err := c.writeAndWait(text); err != nil {
		return nil, err
	}
	c.headerBudget = maxResponseHeaderBytes
	for {
		resp, err := http.ReadResponse(c.in, r)
		if err != nil {
			return nil, err
		}
		if resp.StatusCode >= 200 {
			c.headerBudget = -1
			return resp, nil
		}
		if resp.StatusCode == http.StatusSwitchingProtocols {
			return nil, errors.New("the backend switched protocols without an upgrade request")
		}
		if v := stateOf(r); v.on1xx != nil {
			v.on1xx(resp.StatusCode, resp.Header)
		}
	}
}

// upstreamBody is a response body that returns its connection to the pool once it is fully read.
type upstreamBody struct {
	io.ReadCloser
	buffered bool            // part of the body arrived with the headers
	done     func(body bool) // nil after it has been called
}

// Read reads the body, and releases the connection at its end.
func (b *upstreamBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil && b.done != nil {
		b.done(err == io.EOF)
		b.done = nil
	}
	return n, err
}

// Close closes the connection if the body was not fully read.
func (b *upstreamBody) Close() error {
	if b.done != nil {
		b.done(false)
		b.done = nil
	}
	return nil
}
