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

// limits are what one client, and all of them, may take.
type limits struct {
	headerTimeout time.Duration // for the head of a request
	idleTimeout   time.Duration // between two requests of a connection
	// slowTimeout is how long a client may be waited for in the middle of a body. Each rate bytes that arrive give it a second back.
	slowTimeout time.Duration
	minRate     int

	maxConns, maxConnsPerClient int // connections, of all clients and of one; trusted proxies are not bound
}

const maxHeaderBytes = 64 << 10

func defaultLimits() limits {
	b := limits{headerTimeout: headerTimeout, idleTimeout: 3 * time.Minute, slowTimeout: 30 * time.Second, minRate: 500, maxConns: hostConnLimit()}
	b.maxConnsPerClient = max(b.maxConns/4, 100)
	return b
}

// minRateBody is a client's body that has to arrive at some speed. The time that the service takes to read it does not count.
type minRateBody struct {
	io.ReadCloser
	controller *http.ResponseController
	limits     *limits // nil: it may rest for long
	state      *requestState
	remaining  time.Duration
	eof        atomic.Bool // all of it was read
	timedOut   atomic.Bool
}

// enforceMinRate bounds how slowly a request's body may come. The request is a copy of the server's, which has to know its own body.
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
	v.body.controller.EnableFullDuplex() // else what the service has not yet read when it begins to answer would be lost
	v.onResponseHeader(func(h http.Header) {
		if !v.body.eof.Load() { // who knows where the next request begins
			h.Set("Connection", "close")
		}
	})
}

// Read waits for the client's next part.
func (m *minRateBody) Read(b []byte) (int, error) {
	if m.limits == nil {
		return m.ReadCloser.Read(b)
	}
	start := time.Now()
	if m.state.http2 { // a deadline of HTTP/2 breaks the body also while nobody reads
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
			m.controller.SetReadDeadline(time.Time{}) // what comes next on the connection has its own time
		}
	case errors.Is(err, os.ErrDeadlineExceeded):
		m.timedOut.Store(true)
	}
	return n, err
}

// Write gives a client that does not read so much time, and no more.
func (c *clientConn) Write(p []byte) (int, error) {
	slow := c.listener.process.limits.slowTimeout
	if now := time.Now(); c.writeDeadline.Load() < now.Add(slow).UnixNano() { // set anew only now and then
		until := now.Add(2 * slow)
		c.TCPConn.SetWriteDeadline(until)
		c.writeDeadline.Store(until.UnixNano())
	}
	return c.TCPConn.Write(p)
}

// ReadFrom writes all that there is to read, each part with a time of its own.
func (c *clientConn) ReadFrom(r io.Reader) (int64, error) {
	return io.Copy(struct{ io.Writer }{c}, r)
}

// SetWriteDeadline is for others than Write, which sets one anew after it.
func (c *clientConn) SetWriteDeadline(t time.Time) error {
	c.writeDeadline.Store(0)
	return c.TCPConn.SetWriteDeadline(t)
}

// disableWriteTimeout lets the client take as long as he likes for what is written to him, until the next deadline.
func (c *clientConn) disableWriteTimeout() {
	c.TCPConn.SetWriteDeadline(time.Time{})
	c.writeDeadline.Store(math.MaxInt64)
}

// SetDeadline is the same for both directions.
func (c *clientConn) SetDeadline(t time.Time) error {
	c.writeDeadline.Store(0)
	return c.TCPConn.SetDeadline(t)
}

// startWriteTimer ends an HTTP/2 stream whose client takes nothing for so long: its connection may go on.
func (r *responseRecorder) startWriteTimer() (stop func()) {
	if !r.state.http2 {
		return func() {}
	}
	return r.state.afterFunc(2*r.state.conn.listener.process.limits.slowTimeout, func() { http.NewResponseController(r.ResponseWriter).SetWriteDeadline(time.Now()) })
}

// afterFunc has do called after some time, unless stop is called or the visit is over before. It is not under way then either: do may use what the server has
// for the request, which is gone when that is answered.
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

// finish is for when the request is answered. The body may still be read.
func (s *requestState) finish() {
	s.timerMu.Lock()
	defer s.timerMu.Unlock()
	s.finished = true
}
