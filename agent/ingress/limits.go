// This file implements connection limits and the timeouts for slow clients.

package ingress

import (
	"errors"
	"io"
	"math"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"time"
)

// limits are the timeouts and connection limits that apply to clients.
type limits struct {
	headerTimeout time.Duration // for reading the request headers
	idleTimeout   time.Duration // between two requests on a connection
	// slowTimeout is the time budget for waiting on a client in the middle of a body. Every minRate
	// bytes received add one second back to the budget.
	slowTimeout time.Duration
	minRate     int

	maxConns, maxConnsPerClient int // in total and per client; trusted proxies have no per-client limit
}

const maxHeaderBytes = 64 << 10

func defaultLimits() limits {
	b := limits{headerTimeout: headerTimeout, idleTimeout: 3 * time.Minute, slowTimeout: 30 * time.Second, minRate: 500, maxConns: hostConnLimit()}
	b.maxConnsPerClient = max(b.maxConns/4, 100)
	return b
}

// minRateBody is a request body that must arrive at a minimum rate. Time spent waiting for the
// backend does not count.
type minRateBody struct {
	io.ReadCloser
	controller *http.ResponseController
	limits     *limits // nil disables the minimum rate
	state      *requestState
	remaining  time.Duration
	eof        atomic.Bool // the whole body was read
	timedOut   atomic.Bool
}

// enforceMinRate wraps the request body in a minRateBody. r must be a copy of the server's request,
// because the server needs its original body.
func (l *limits) enforceMinRate(w http.ResponseWriter, r *http.Request, v *requestState) {
	if r.ContentLength == 0 {
		return
	}
	v.body = &minRateBody{ReadCloser: r.Body, controller: http.NewResponseController(w), limits: l, state: v, remaining: l.slowTimeout}
	if r.ProtoMajor == 2 && strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc") {
		v.body.limits = nil
	}
	r.Body = v.body
	if r.ProtoMajor > 1 {
		return
	}
	v.body.controller.EnableFullDuplex() // otherwise the unread body is discarded when the response starts
	v.onResponseHeader(func(h http.Header) {
		if !v.body.eof.Load() { // the start of the next request is unknown
			h.Set("Connection", "close")
		}
	})
}

// Read reads from the client within the remaining time budget.
func (m *minRateBody) Read(b []byte) (int, error) {
	if m.limits == nil {
		return m.ReadCloser.Read(b)
	}
	start := time.Now()
	if m.state.http2 { // an HTTP/2 deadline also fires between reads, so use a timer
		defer m.state.afterFunc(m.remaining, func() { m.controller.SetReadDeadline(time.Now()) })()
	} else {
		m.controller.SetReadDeadline(start.Add(m.remaining))
	}
	n, err := m.ReadCloser.Read(b)
	m.remaining = min(m.remaining-time.Since(start)+time.Duration(n)*time.Second/time.Duration(m.limits.minRate), m.limits.slowTimeout)
	switch {
	case err == io.EOF:
		m.eof.Store(true)
		if !m.state.http2 {
			m.controller.SetReadDeadline(time.Time{}) // the next request has its own timeout
		}
	case errors.Is(err, os.ErrDeadlineExceeded):
		m.timedOut.Store(true)
	}
	return n, err
}

// Write writes to the client, and times out if the client stops reading.
func (c *clientConn) Write(p []byte) (int, error) {
	slow := c.listener.process.limits.slowTimeout
	if now := time.Now(); c.writeDeadline.Load() < now.Add(slow).UnixNano() { // avoid resetting the deadline on every write
		until := now.Add(2 * slow)
		c.TCPConn.SetWriteDeadline(until)
		c.writeDeadline.Store(until.UnixNano())
	}
	return c.TCPConn.Write(p)
}

// ReadFrom copies r to the client through Write, so that each chunk has its own timeout.
func (c *clientConn) ReadFrom(r io.Reader) (int64, error) {
	return io.Copy(struct{ io.Writer }{c}, r)
}

// SetWriteDeadline sets the deadline on behalf of other code. The next Write replaces it.
func (c *clientConn) SetWriteDeadline(t time.Time) error {
	c.writeDeadline.Store(0)
	return c.TCPConn.SetWriteDeadline(t)
}

// disableWriteTimeout lets the client read arbitrarily slowly, until a deadline is set again.
func (c *clientConn) disableWriteTimeout() {
	c.TCPConn.SetWriteDeadline(time.Time{})
	c.writeDeadline.Store(math.MaxInt64)
}

// SetDeadline is like SetWriteDeadline, but for both directions.
func (c *clientConn) SetDeadline(t time.Time) error {
	c.writeDeadline.Store(0)
	return c.TCPConn.SetDeadline(t)
}

// startWriteTimer resets an HTTP/2 stream if the client stops reading it. The connection stays
// open.
func (r *responseRecorder) startWriteTimer() (stop func()) {
	if !r.state.http2 {
		return func() {}
	}
	return r.state.afterFunc(2*r.state.conn.listener.process.limits.slowTimeout, func() { http.NewResponseController(r.ResponseWriter).SetWriteDeadline(time.Now()) })
}

// afterFunc calls do after wait, unless stop or finish is called first. Once either has returned,
// do is not running. This matters because do may use the server's per-request state, which is
// invalid after the handler returns.
func (s *requestState) afterFunc(wait time.Duration, do func()) (stop func()) {
	stopped := false
	timer := time.AfterFunc(wait, func() {
		s.timerMu.Lock()
		defer s.timerMu.Unlock()
		if !stopped && !s.finished {
			do()
		}
	})
	return func() {
		if timer.Stop() {
			return
		}
		s.timerMu.Lock()
		defer s.timerMu.Unlock()
		stopped = true
	}
}

// finish marks the request as answered and disables its timers. The body may still be read.
func (s *requestState) finish() {
	s.timerMu.Lock()
	defer s.timerMu.Unlock()
	s.finished = true
}
