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
)

const (
	dialTimeout         = 3 * time.Second // an endpoint's machine may be lost
	maxIdleConnsPerHost = 512             // connections that wait for the next request, for each endpoint
	copyBufferSize      = 32 << 10
)

// dialError is the error of a connection that did not come about: nothing was sent.
type dialError struct{ error }

// Unwrap is why.
func (e dialError) Unwrap() error { return e.error }

// tcpDialer connects to services of TCP. One may take nothing for a minute, as while its disk is busy; a machine that is lost is noticed after the same time.
var tcpDialer = &net.Dialer{Timeout: dialTimeout, Control: userTimeoutControl(stalledPeerTimeout),
	KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 10 * time.Second, Count: 5}}

// transports carry requests to endpoints, by the scheme of the service.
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
			t.TLSClientConfig = &tls.Config{InsecureSkipVerify: true} // services make their own certificates
			t.ForceAttemptHTTP2 = true
		}),
		"h2c": make(func(t *http.Transport) {
			t.Protocols = new(http.Protocols)
			t.Protocols.SetUnencryptedHTTP2(true)
		}),
	}
}()

// newReverseProxy passes requests on to an endpoint of the pool.
func (p *process) newReverseProxy(to *backendPool) http.Handler {
	c := proxyTransport{p, to}
	proxy := &httputil.ReverseProxy{
		Transport: c, BufferPool: bufferPool{}, FlushInterval: -1, ErrorHandler: writeProxyError,
		ErrorLog: slog.NewLogLogger(p.Log.Handler(), slog.LevelDebug),
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme, r.Out.URL.Host = "http", "endpoint" // the carrier knows better
			r.Out.URL.RawQuery = r.In.URL.RawQuery                // as it came, whatever the standard library thinks of it
			r.Out.Trailer = r.In.Trailer                          // it is filled at the end of the body
			copyForwardedHeaders(r)
		},
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		to.beginRequest()
		defer to.endRequest()
		if canUseFastPath(r) {
			c.serveFastPath(w, r)
			return
		}
		proxy.ServeHTTP(w, r)
	})
}

// writeProxyError answers a request that no endpoint has answered.
func writeProxyError(w http.ResponseWriter, r *http.Request, err error) {
	v := stateOf(r)
	v.failed = true
	switch {
	case v.body != nil && v.body.timedOut.Load():
		v.failed = false
		writeError(w, http.StatusRequestTimeout, "timed out reading the request")
	case errors.Is(err, errNoBackend):
		writeError(w, http.StatusServiceUnavailable, err.Error())
	case r.Context().Err() != nil:
		v.failed = false
		w.WriteHeader(statusClientClosed)
	default:
		writeError(w, http.StatusBadGateway, "the service is not responding")
	}
}

// statusClientClosed is of requests whose client has not waited for the answer.
const statusClientClosed = 499

// maxAbortedAttempts is how many instances may break off at a request: it may be what ends them.
const maxAbortedAttempts = 3

// proxyTransport sends a request to one endpoint, and to another where that is right.
type proxyTransport struct {
	process *process
	pool    *backendPool
}

var errNoBackend = errors.New("the service has no running backends")

// RoundTrip owns the request.
func (t proxyTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx, v := r.Context(), stateOf(r)
	var body *replayableBody
	if r.Body != nil {
		body = &replayableBody{ReadCloser: r.Body}
		r.Body = body
	}
	var triedBuf [maxBackendsPerRound]*backend
	retries := retryState{pool: t.pool, wake: t.process.pending.addGroup, tried: triedBuf[:0], minAttempts: v.retryAttempts, interval: v.retryInterval}
	last, aborted := errNoBackend, 0
	for {
		var sticky *backend // by the client's cookie
		set, e := retries.next(ctx, func(set *backendSet) *backend { sticky = set.stickyBackend(r); return sticky })
		if e == nil {
			return nil, last
		}
		resp, err := t.send(r, set, e)
		if err == nil {
			v.backend = e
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
		var returned sync.Mutex // locked for good when RoundTrip has returned: nothing comes early after that
		if early := v.on1xx; early != nil {
			r = r.WithContext(httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{Got1xxResponse: func(status int, h textproto.MIMEHeader) error {
				if returned.TryLock() {
					defer returned.Unlock()
					early(status, http.Header(h))
				}
				return nil
			}}))
		}
		resp, err = transports[scheme].RoundTrip(r)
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
	v.backendStart = start // it is under way until the client has all
	return resp, nil
}

// isIdempotent reports whether a request that may have arrived may be sent again.
func isIdempotent(method string) bool {
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace, http.MethodPut, http.MethodDelete:
		return true
	}
	return false
}

// replayableBody is a body that stays open for another attempt.
type replayableBody struct {
	io.ReadCloser
	consumed atomic.Bool // something of it may be gone
}

// Read is the client's next part.
func (r *replayableBody) Read(b []byte) (int, error) {
	r.consumed.Store(true)
	return r.ReadCloser.Read(b)
}

// Close does nothing: who has made the request closes its body.
func (r *replayableBody) Close() error { return nil }

// bufferPool are the buffers that answers pass through.
type bufferPool struct{}

var copyBuffers = sync.Pool{New: func() any { return new([copyBufferSize]byte) }}

// Get is a buffer.
func (bufferPool) Get() []byte { return copyBuffers.Get().(*[copyBufferSize]byte)[:] }

// Put takes one back.
func (bufferPool) Put(b []byte) { copyBuffers.Put((*[copyBufferSize]byte)(b)) }
