// This file handles HTTP requests: validation, routing, HTTPS redirects and ACME http-01
// challenges.

package ingress

import (
	"cmp"
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/cluster/cluster/agent/internal/passthrough"
	"github.com/cluster/cluster/cluster/route"
)

const (
	acmeChallengePath = "/.well-known/acme-challenge/" // path prefix of http-01 challenges
	// challengeTimeout is how long a CA's request waits for a challenge response to propagate from
	// the node that placed the order.
	challengeTimeout = 3 * time.Second
)

// newServer returns the HTTP server that all listeners share.
func (p *process) newServer() *http.Server {
	s := &http.Server{
		Handler: p, ReadHeaderTimeout: p.limits.headerTimeout, IdleTimeout: p.limits.idleTimeout, MaxHeaderBytes: maxHeaderBytes, Protocols: new(http.Protocols),
		ErrorLog: slog.NewLogLogger(p.Log.Handler(), slog.LevelDebug),
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			if encrypted, ok := c.(*tls.Conn); ok {
				c = encrypted.NetConn()
			}
			return context.WithValue(ctx, connKey{}, c)
		},
	}
	s.Protocols.SetHTTP1(true)
	s.Protocols.SetHTTP2(true)
	s.Protocols.SetUnencryptedHTTP2(true)
	return s
}

type connKey struct{}

// ServeHTTP validates, routes and proxies a client's request.
func (p *process) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c := r.Context().Value(connKey{}).(*clientConn)
	t := p.table.Load()
	if hasAmbiguousFraming(r) {
		w.Header().Set("Connection", "close")
	}
	if token, ok := strings.CutPrefix(r.URL.Path, acmeChallengePath); ok {
		keyAuth := t.challenges[token]
		if keyAuth == "" && t.expectsChallenge(r, c) {
			keyAuth = p.challengeResponse(r.Context(), token)
		}
		if keyAuth != "" {
			w.Header().Set("Content-Type", "text/plain")
			io.WriteString(w, keyAuth)
			return
		}
		t = p.table.Load()
	}
	if r.Method == http.MethodConnect { // this is not a forward proxy
		writeError(w, http.StatusMethodNotAllowed, "the CONNECT method is not supported")
		return
	}
	if strings.Contains(strings.ToLower(r.Header.Get("Upgrade")), "h2c") { // after an h2c upgrade, later requests would bypass all rules
		r.Header.Del("Upgrade")
		r.Header.Del("Http2-Settings")
	}
	if r.URL.Opaque != "" || strings.ContainsFunc(r.URL.RawQuery, isSpaceOrControl) { // the rules would match a different path than the backend sees
		writeError(w, http.StatusBadRequest, "invalid request URI")
		return
	}
	if !httpguts.ValidHeaderFieldName(r.Method) { // likewise for a path in the method, which HTTP/2 permits
		writeError(w, http.StatusBadRequest, "invalid request method")
		return
	}
	if !httpguts.ValidHostHeader(r.Host) { // HTTP/2 permits this too, but it cannot be forwarded
		writeError(w, http.StatusBadRequest, "invalid Host header")
		return
	}
	removeConnectionHeaders(r.Header)
	origReq := r
	client := setForwardedHeaders(r, c, t)
	router := t.matcher.HTTP(c.listener.Name, r, client)
	if router == nil {
		p.unmatched.begin()
		writeError(w, http.StatusNotFound, "no route matches this request")
		p.unmatched.end(http.StatusNotFound, false, 0)
		p.accessLog.write(c, r, nil, http.StatusNotFound, 0, time.Now(), 0)
		return
	}
	compiled := t.routes[router.Name]
	start := time.Now()
	compiled.stats.begin()
	state := &requestState{Context: r.Context(), route: compiled, conn: c, client: client, http2: r.ProtoMajor == 2}
	defer state.finish()
	if hasAmbiguousFraming(r) { // set it again, because a 1xx response clears the headers
		state.onResponseHeader(func(h http.Header) { h.Set("Connection", "close") })
	}
	rec := &responseRecorder{ResponseWriter: w, state: state}
	completed := false
	defer func() {
		now := time.Now()
		state.failed = state.failed || !completed && r.Context().Err() == nil // the backend aborted the response
		if state.backend != nil {
			state.backend.end(rec.status, state.failed, now.Sub(state.backendStart))
		}
		compiled.stats.end(rec.status, state.failed, now.Sub(start))
		p.accessLog.write(c, origReq, state, rec.status, rec.bytes, now, now.Sub(start))
	}()
	if p.shouldRedirectToHTTPS(t, router, r, c) {
		port := ""
		if httpsPort := p.httpsPortFor(r, c); httpsPort != 0 {
			port = formatPort(httpsPort)
		}
		status := redirectStatus(r, false)
		if router.TLS != nil {
			status = cmp.Or(router.TLS.RedirectStatus, status)
		}
		redirectToScheme(rec, r, "https", port, status)
		completed = true
		return
	}
	r = r.WithContext(state)
	p.limits.enforceMinRate(w, r, state)
	compiled.handler.ServeHTTP(rec, r)
	if rec.status == 0 {
		rec.WriteHeader(http.StatusOK)
	}
	completed = true
}

// hasAmbiguousFraming reports whether a proxy in front could disagree about where the request ends
// (request smuggling), so that the connection must not be reused (RFC 9112, section 6.1). That
// applies to chunked encoding combined with Content-Length or with HTTP/1.0. net/http removes the
// header that it ignores, so every request that could have had one counts.
func hasAmbiguousFraming(r *http.Request) bool {
	return len(r.TransferEncoding) > 0 || !r.ProtoAtLeast(1, 1)
}

// expectsChallenge reports whether an http-01 request with an unknown token may be for an order of
// the cluster. Other requests are for a service's own ACME client, and must not be delayed.
func (t *routingTable) expectsChallenge(r *http.Request, c *clientConn) bool {
	return t.validating[requestHost(r)] || t.matcher.HTTP(c.listener.Name, r, c.peer.Addr()) == nil // the route may not have arrived either
}

// challengeResponse returns the http-01 response for the token, or "" if the token is unknown. It
// waits briefly, because another node may have just placed the order.
func (p *process) challengeResponse(ctx context.Context, token string) string {
	deadline := time.After(challengeTimeout)
	for {
		t := p.table.Load()
		if keyAuth := t.challenges[token]; keyAuth != "" {
			return keyAuth
		}
		select {
		case <-t.replaced:
		case <-deadline:
			return ""
		case <-ctx.Done():
			return ""
		}
	}
}

// shouldRedirectToHTTPS reports whether to redirect the request to HTTPS. That is the case if the
// router requires TLS, or if it names no entry point and the host has a publicly trusted
// certificate.
func (p *process) shouldRedirectToHTTPS(t *routingTable, router *route.Router, r *http.Request, c *clientConn) bool {
	if c.listener.TLS || p.httpsPort.Load() == 0 || clientScheme(r) == "https" {
		return false
	}
	return router.TLS != nil || len(router.Entries) == 0 && t.bestCert(requestHost(r)).isTrusted(time.Now())
}

// httpsPortFor returns the port for a redirect to HTTPS, or 0 for the default port. If the client
// requested a different port than it arrived on, port forwarding is in use and is assumed to cover
// the default HTTPS port too.
func (p *process) httpsPortFor(r *http.Request, c *clientConn) uint16 {
	_, hostPort, _ := net.SplitHostPort(r.Host)
	if hostPort == "" {
		hostPort = defaultPorts[c.listener.TLS][0]
	}
	if _, localPort, _ := net.SplitHostPort(c.LocalAddr().String()); localPort != hostPort {
		return 0
	}
	return uint16(p.httpsPort.Load())
}

// requestHost returns the request's host name in lower case, without port, brackets or trailing
// dot.
func requestHost(r *http.Request) string {
	host := r.Host
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	return strings.ToLower(strings.TrimSuffix(strings.Trim(host, "[]"), "."))
}

// bracketedHost is requestHost for a URL.
func bracketedHost(r *http.Request) string {
	host := requestHost(r)
	if strings.Contains(host, ":") {
		return "[" + host + "]"
	}
	return host
}

// redirectToScheme redirects to the same URL with another scheme. An empty port selects the
// scheme's default.
func redirectToScheme(w http.ResponseWriter, r *http.Request, scheme, port string, status int) {
	host := bracketedHost(r)
	if port != "" && port != defaultPorts[scheme == "https"][0] {
		host += ":" + port
	}
	writeRedirect(w, scheme+"://"+host+passthrough.RequestTarget(r.URL), status)
}

// redirectStatus returns the status of a redirect that preserves the method and body.
func redirectStatus(r *http.Request, permanent bool) int {
	isGetOrHead := r.Method == http.MethodGet || r.Method == http.MethodHead
	switch {
	case isGetOrHead && permanent:
		return http.StatusMovedPermanently
	case isGetOrHead:
		return http.StatusFound
	case permanent:
		return http.StatusPermanentRedirect
	}
	return http.StatusTemporaryRedirect
}

func writeRedirect(w http.ResponseWriter, to string, status int) {
	w.Header().Set("Location", to)
	writeError(w, status, http.StatusText(status))
}

// requestState is the proxy's state for one request. It is also the request's context.
type requestState struct {
	context.Context
	route        *compiledRoute
	conn         *clientConn
	client       netip.Addr
	user         string    // the user authenticated by basic auth
	backend      *backend  // the backend that responded; nil if none did
	backendStart time.Time // when the request was sent to backend
	failed       bool      // no backend responded completely
	http2        bool      // the connection multiplexes requests
	headersOnly  bool      // the backend's response has no body

	body          *minRateBody                    // nil if the request has no body
	bufferedBody  []byte                          // the whole body, on the fast path
	fastPath      bool                            // the request may use an upstreamConn
	on1xx         func(status int, h http.Header) // forwards 1xx responses; nil if httputil.ReverseProxy does
	headerHooks   []func(http.Header)             // modify the response headers before they are sent
	upgradeHeader http.Header                     // the response headers, if the request asks for an upgrade
	retryAttempts int                             // 0 tries each backend once
	retryInterval time.Duration                   // delay before the same backend is tried again

	timerMu  sync.Mutex // held while a timer function runs; guards finished
	finished bool       // the handler has returned
}

// onResponseHeader registers a function that modifies the response headers. Functions run in
// reverse order of registration.
func (s *requestState) onResponseHeader(change func(http.Header)) {
	s.headerHooks = append(s.headerHooks, change)
}

type requestStateKey struct{}

// Value returns s for requestStateKey, and otherwise the parent context's value.
func (s *requestState) Value(key any) any {
	if key == (requestStateKey{}) {
		return s
	}
	return s.Context.Value(key)
}

// responseRecorder records the status and size of a response, and runs the header hooks.
type responseRecorder struct {
	http.ResponseWriter
	state  *requestState
	status int // 0 until the headers are written
	bytes  int64
}

// WriteHeader runs the header hooks and sends the headers.
func (r *responseRecorder) WriteHeader(status int) {
	if status == http.StatusContinue { // net/http sends 100 Continue itself when the body is read
		return
	}
	if r.status == 0 && (status >= 200 || status == http.StatusSwitchingProtocols) {
		r.status = status
		if status != http.StatusSwitchingProtocols && r.state.conn.listener.process.replaced.Load() {
			r.Header().Set("Connection", "close") // make the client reconnect to the new process
		}
		for i := len(r.state.headerHooks) - 1; i >= 0 && status != http.StatusSwitchingProtocols; i-- {
			r.state.headerHooks[i](r.Header())
		}
	}
	if _, ok := r.Header()["Content-Type"]; !ok {
		r.Header()["Content-Type"] = nil // disable content type sniffing
	}
	if r.state.headersOnly && r.state.http2 && r.Header()["Content-Length"] == nil {
		r.Header()["Content-Length"] = nil // gRPC clients would report an added one as metadata
	}
	r.ResponseWriter.WriteHeader(status)
}

// Write sends part of the body.
func (r *responseRecorder) Write(p []byte) (int, error) {
	if r.status == 0 {
		r.WriteHeader(http.StatusOK)
	}
	defer r.startWriteTimer()()
	n, err := r.ResponseWriter.Write(p)
	r.bytes += int64(n)
	return n, err
}

// FlushError sends the headers, if necessary, and all buffered data.
func (r *responseRecorder) FlushError() error {
	if r.status == 0 {
		r.WriteHeader(http.StatusOK)
	}
	if r.state.headersOnly { // a gRPC error (Trailers-Only) must be in the frame that ends the stream
		return nil
	}
	defer r.startWriteTimer()()
	return http.NewResponseController(r.ResponseWriter).Flush()
}

// Unwrap gives http.ResponseController access to the underlying writer.
func (r *responseRecorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }

func formatPort(port uint16) string { return strconv.Itoa(int(port)) }

// writeError sends a plain text response from the proxy itself.
func writeError(w http.ResponseWriter, status int, text string) {
	h := w.Header()
	h.Set("Content-Type", "text/plain; charset=utf-8")
	h.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	io.WriteString(w, text+"\n")
}
