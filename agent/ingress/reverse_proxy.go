// This file implements the HTTP reverse proxy, which forwards requests to backends and retries
// them.

package ingress

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"
	"net/textproto"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/agent/internal/passthrough"
)

const (
	dialTimeout         = 3 * time.Second // the backend's host may be down
	maxIdleConnsPerHost = 512             // idle connections per backend
	copyBufferSize      = 32 << 10
)

// dialError is a failure to connect, which means that nothing was sent.
type dialError struct{ error }

// Unwrap returns the cause.
func (e dialError) Unwrap() error { return e.error }

// tcpDialer connects to TCP backends. A backend may stop reading for a minute, for example while
// its disk is busy. Detecting a dead host takes equally long.
var tcpDialer = &net.Dialer{Timeout: dialTimeout, Control: userTimeoutControl(stalledPeerTimeout),
	KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 10 * time.Second, Count: 5}}

// httpsHTTP1 is the key in transports for HTTPS without HTTP/2.
const httpsHTTP1 = "https/1.1"

// transports holds the HTTP transport for each backend scheme.
var transports = func() map[string]http.RoundTripper {
	make := func(change func(*http.Transport)) *http.Transport {
		t := &http.Transport{MaxIdleConnsPerHost: maxIdleConnsPerHost, IdleConnTimeout: time.Minute, DisableCompression: true, ReadBufferSize: 4 << 10, WriteBufferSize: 4 << 10,
			TLSHandshakeTimeout: headerTimeout, ExpectContinueTimeout: time.Second, MaxResponseHeaderBytes: 1 << 20, DialContext: dialBackend}
		change(t)
		return t
	}
	return map[string]http.RoundTripper{
		"http": make(func(*http.Transport) {}),
		"https": make(func(t *http.Transport) {
			t.TLSClientConfig = &tls.Config{InsecureSkipVerify: true} // backends use self-signed certificates
			t.ForceAttemptHTTP2 = true
		}),
		httpsHTTP1: make(func(t *http.Transport) {
			t.TLSClientConfig = &tls.Config{InsecureSkipVerify: true}
		}),
		"h2c": make(func(t *http.Transport) {
			t.Protocols = new(http.Protocols)
			t.Protocols.SetUnencryptedHTTP2(true)
		}),
	}
}()

// transportFor returns the transport for a request to a backend with the scheme. HTTP/2 has no
// Upgrade header, so upgrades always use HTTP/1.1.
func transportFor(scheme string, r *http.Request) http.RoundTripper {
	switch {
	case r.Header["Upgrade"] == nil:
		return transports[scheme]
	case scheme == "https":
		return transports[httpsHTTP1]
	}
	return transports["http"]
}

// newReverseProxy returns a handler that forwards requests to a backend of the pool.
func (p *process) newReverseProxy(to *backendPool) http.Handler {
	c := proxyTransport{p, to}
	proxy := &httputil.ReverseProxy{
		Transport: c, BufferPool: bufferPool{}, FlushInterval: -1, ErrorHandler: writeProxyError,
		ErrorLog: slog.NewLogLogger(p.Log.Handler(), slog.LevelDebug),
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme, r.Out.URL.Host = "http", "endpoint" // placeholder; proxyTransport sets the backend
			r.Out.URL.RawQuery = r.In.URL.RawQuery                // unchanged, even if net/http considers it invalid
			r.Out.Trailer = r.In.Trailer                          // populated at the end of the body
			copyForwardedHeaders(r)
			if r.Out.Header["Upgrade"] != nil {
				passthrough.MoveWebSocketHeaders(r.Out.Header, r.Out.Header)
			}
		},
		ModifyResponse: func(resp *http.Response) error {
			if to := stateOf(resp.Request).upgradeHeader; to != nil && resp.StatusCode == http.StatusSwitchingProtocols {
				passthrough.MoveWebSocketHeaders(to, resp.Header) // httputil.ReverseProxy would respell them
			}
			return nil
		},
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		to.beginRequest()
		defer to.endRequest()
		if canUseFastPath(r) {
			c.serveFastPath(w, r)
			return
		}
		if r.Header["Upgrade"] != nil {
			stateOf(r).upgradeHeader = w.Header()
		}
		proxy.ServeHTTP(w, r)
	})
}

// writeProxyError responds to a request that no backend answered.
func writeProxyError(w http.ResponseWriter, r *http.Request, err error) {
	v := stateOf(r)
	v.failed = true
	switch {
	case v.body != nil && v.body.timedOut.Load():
		v.failed = false
		writeError(w, http.StatusRequestTimeout, "timed out reading the request")
	case errors.As(err, new(*http.MaxBytesError)):
		v.failed = false
		writeBodyTooLarge(w)
	case errors.Is(err, errNoBackend):
		writeError(w, http.StatusServiceUnavailable, err.Error())
	case r.Context().Err() != nil:
		v.failed = false
		w.WriteHeader(statusClientClosed)
	default:
		writeError(w, http.StatusBadGateway, "the service is not responding")
	}
}

// statusClientClosed is the status recorded when the client disconnects before the response.
const statusClientClosed = 499

// maxAbortedAttempts limits how many backends may fail in the middle of one request, because the
// request may be what crashes them.
const maxAbortedAttempts = 3

// proxyTransport sends a request to a backend, and retries on another one when that is safe.
type proxyTransport struct {
	process *process
	pool    *backendPool
}

var errNoBackend = errors.New("the service has no running backends")

// RoundTrip implements http.RoundTripper. It takes ownership of r.
func (t proxyTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx, v := r.Context(), stateOf(r)
	var body *replayableBody
	if r.Body != nil {
		body = &replayableBody{ReadCloser: r.Body}
		if v.http2 && v.body != nil {
			body.stream = v.body
		}
		r.Body = body
	}
	var triedBuf [maxBackendsPerRound]*backend
	retries := retryState{pool: t.pool, wake: t.process.pending.addGroup, tried: triedBuf[:0], minAttempts: v.retryAttempts, interval: v.retryInterval}
	last, aborted := errNoBackend, 0
	for {
		var sticky *backend // the backend that the client's cookie selects
		set, e := retries.next(ctx, func(set *backendSet) *backend { sticky = set.stickyBackend(r); return sticky })
		if e == nil {
			return nil, last
		}
		resp, err := t.send(r, set, e)
		if err == nil {
			v.backend, v.headersOnly = e, resp.ContentLength == 0
			if body != nil && body.stream != nil && resp.ProtoMajor == 2 {
				body.response = streamResponse{resp.Body, body.stream}
				resp.Body = &body.response
			}
			if set.Sticky != nil && e != sticky {
				set.setStickyCookie(resp.Header, e)
			}
			return resp, nil
		}
		last = err
		var dialErr dialError
		switch {
		case ctx.Err() != nil:
			return nil, err
		case errors.As(err, &dialErr):
			e.eject()
		case !isIdempotent(r.Method) || body != nil && body.consumed.Load():
			return nil, err
		default:
			if aborted++; aborted == maxAbortedAttempts {
				return nil, err
			}
		}
	}
}

func (t proxyTransport) send(r *http.Request, set *backendSet, e *backend) (*http.Response, error) {
	scheme := cmp.Or(set.Scheme, "http")
	r.URL.Scheme, r.URL.Host = scheme, e.address
	if scheme == "h2c" {
		r.URL.Scheme = "http"
	}
	if set.OwnHost {
		r.Host = ""
	}
	start := time.Now()
	e.begin()
	var resp *http.Response
	var err error
	v := stateOf(r)
	if scheme == "http" && v.fastPath {
		resp, err = e.roundTrip(r)
	} else {
		if v.bufferedBody != nil {
			r.Body = io.NopCloser(bytes.NewReader(v.bufferedBody))
		}
		var returned sync.Mutex // locked permanently after RoundTrip, to drop late 1xx responses
		if on1xx := v.on1xx; on1xx != nil {
			r = r.WithContext(httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{Got1xxResponse: func(status int, h textproto.MIMEHeader) error {
				if returned.TryLock() {
					defer returned.Unlock()
					on1xx(status, http.Header(h))
				}
				return nil
			}}))
		}
		passthrough.PinRawPath(r.URL)
		resp, err = transportFor(scheme, r).RoundTrip(r)
		returned.Lock()
	}
	if err != nil {
		clientWaiting := r.Context().Err() == nil
		if clientWaiting {
			e.lastError.Store(&backendError{time.Now(), err})
		}
		e.end(0, clientWaiting, time.Since(start))
		return nil, err
	}
	e.lastSuccess.Store(time.Now().UnixNano())
	v.backendStart = start // in flight until the client has the whole response
	return resp, nil
}

// isIdempotent reports whether a request may be resent after it may have reached a backend.
func isIdempotent(method string) bool {
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace, http.MethodPut, http.MethodDelete:
		return true
	}
	return false
}

// replayableBody is a request body that stays open for a retry.
type replayableBody struct {
	io.ReadCloser
	consumed atomic.Bool    // Read was called, so the body cannot be sent again
	stream   io.Closer      // the body of an HTTP/2 client, whose Close interrupts Read; otherwise nil
	response streamResponse // allocated with the request body
}

// Read reads from the client and marks the body as consumed.
func (r *replayableBody) Read(b []byte) (int, error) {
	r.consumed.Store(true)
	return r.ReadCloser.Read(b)
}

// Close keeps the body open while a retry can use it. Otherwise it interrupts Read, because the
// HTTP/2 transport reports a failed backend only after Read has returned.
func (r *replayableBody) Close() error {
	if r.stream != nil && r.consumed.Load() {
		return r.stream.Close()
	}
	return nil
}

// streamResponse is the response body of an HTTP/2 stream whose request may still be open, as in a
// bidirectional gRPC call.
type streamResponse struct {
	io.ReadCloser
	request io.Closer
}

// Close closes the request first. Otherwise the transport would hold the trailers back until the
// client sends more.
func (s *streamResponse) Close() error {
	s.request.Close()
	return s.ReadCloser.Close()
}

// bufferPool is an httputil.BufferPool for copying response bodies.
type bufferPool struct{}

var copyBuffers = sync.Pool{New: func() any { return new([copyBufferSize]byte) }}

// Get returns a buffer.
func (bufferPool) Get() []byte { return copyBuffers.Get().(*[copyBufferSize]byte)[:] }

// Put returns a buffer to the pool.
func (bufferPool) Put(b []byte) { copyBuffers.Put((*[copyBufferSize]byte)(b)) }
