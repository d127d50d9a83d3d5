package ingress

import (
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

	"github.com/cluster/cluster/cluster/route"
)

const (
	acmeChallengePath = "/.well-known/acme-challenge/" // where authorities look (http-01)
	// challengeTimeout is how long an authority waits for an answer that another node has just been given.
	challengeTimeout = 3 * time.Second
)

// newServer is the server of all entries' requests.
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

// ServeHTTP answers a client's request.
func (p *process) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c := r.Context().Value(connKey{}).(*clientConn)
	t := p.table.Load()
	if hasAmbiguousFraming(r) {
		w.Header().Set("Connection", "close")
	}
	if token, ok := strings.CutPrefix(r.URL.Path, acmeChallengePath); ok {
		if keyAuth := p.challengeResponse(r.Context(), token); keyAuth != "" {
			w.Header().Set("Content-Type", "text/plain")
			io.WriteString(w, keyAuth)
			return
		}
		t = p.table.Load()
	}
	if r.Method == http.MethodConnect { // this is no way out
		writeError(w, http.StatusMethodNotAllowed, "the CONNECT method is not supported")
		return
	}
	if strings.Contains(strings.ToLower(r.Header.Get("Upgrade")), "h2c") { // else later requests of the connection would pass all rules by
		r.Header.Del("Upgrade")
		r.Header.Del("Http2-Settings")
	}
	if r.URL.Opaque != "" || strings.ContainsFunc(r.URL.RawQuery, isSpaceOrControl) { // rules would judge another path than the service is asked for
		writeError(w, http.StatusBadRequest, "invalid request URI")
		return
	}
	if !httpguts.ValidHeaderFieldName(r.Method) { // the same with a path in the method, which HTTP/2 allows
		writeError(w, http.StatusBadRequest, "invalid request method")
		return
	}
	if !httpguts.ValidHostHeader(r.Host) { // which HTTP/2 allows, too, and services are not asked for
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
	if hasAmbiguousFraming(r) { // again: a head that comes before the answer takes all others away
		state.onResponseHeader(func(h http.Header) { h.Set("Connection", "close") })
	}
	rec := &responseRecorder{ResponseWriter: w, state: state}
	completed := false
	defer func() {
		now := time.Now()
		state.failed = state.failed || !completed && r.Context().Err() == nil // the service has broken off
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
		redirectToScheme(rec, r, "https", port, false)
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

// hasAmbiguousFraming reports whether a proxy in front may see the request end elsewhere, so that its connection must carry no other (RFC 9112, section 6.1). It may if
// it has chunks and a length, or chunks by HTTP/1.0. The server takes away the header that it does not follow, so all count that might have had one.
func hasAmbiguousFraming(r *http.Request) bool {
	return len(r.TransferEncoding) > 0 || !r.ProtoAtLeast(1, 1)
}

// challengeResponse is what an authority is to read for the token; "" if it is none of ours. What another node was told a moment ago is waited for.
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

// shouldRedirectToHTTPS reports whether the client is to come back by HTTPS: where the service wants that, or nobody has chosen an entry point and the client will
// trust the certificate.
func (p *process) shouldRedirectToHTTPS(t *routingTable, router *route.Router, r *http.Request, c *clientConn) bool {
	if c.listener.TLS || p.httpsPort.Load() == 0 || clientScheme(r) == "https" {
		return false
	}
	return router.TLS != nil || len(router.Entries) == 0 && t.bestCert(requestHost(r)).isTrusted(time.Now())
}

// httpsPortFor is that of HTTPS for a client of another entry; 0 is the scheme's own. A client that has asked for another port than it came to was led here by
// somebody who leads the scheme's own port here, too.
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

// requestHost is the name that a request is for.
func requestHost(r *http.Request) string {
	host := r.Host
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

// redirectToScheme sends the client to the same place by another scheme; port "" is the scheme's own.
func redirectToScheme(w http.ResponseWriter, r *http.Request, scheme, port string, permanent bool) {
	host := requestHost(r)
	if strings.Contains(host, ":") {
		host = "[" + host + "]"
	}
	if port != "" && port != defaultPorts[scheme == "https"][0] {
		host += ":" + port
	}
	writeRedirect(w, r, scheme+"://"+host+r.URL.RequestURI(), permanent)
}

// writeRedirect sends the client elsewhere, with the same method and body.
func writeRedirect(w http.ResponseWriter, r *http.Request, to string, permanent bool) {
	simple := r.Method == http.MethodGet || r.Method == http.MethodHead
	status := http.StatusTemporaryRedirect
	switch {
	case simple && permanent:
		status = http.StatusMovedPermanently
	case simple:
		status = http.StatusFound
	case permanent:
		status = http.StatusPermanentRedirect
	}
	w.Header().Set("Location", to)
	writeError(w, status, http.StatusText(status))
}

// requestState is what is known of a request on its way.
type requestState struct {
	context.Context
	route        *compiledRoute
	conn         *clientConn
	client       netip.Addr
	user         string    // who has said a right password
	backend      *backend  // that has answered; nil: none has
	backendStart time.Time // when it was
	failed       bool      // no endpoint has
	http2        bool      // the connection has other requests beside it (HTTP/2)

	body          *minRateBody                    // nil: there is none
	bufferedBody  []byte                          // the body, if it was read whole
	fastPath      bool                            // it may go on a link
	on1xx         func(status int, h http.Header) // passes on what comes before the answer; nil: somebody else does
	headerHooks   []func(http.Header)             // change the answer's head before it is sent
	retryAttempts int                             // 0: each endpoint once
	retryInterval time.Duration                   // before the second attempt at the same endpoint

	timerMu  sync.Mutex // held while one does something; guards what follows
	finished bool       // the request is answered
}

// onResponseHeader has the function change the head of the answer. Those that come last are the first.
func (s *requestState) onResponseHeader(change func(http.Header)) {
	s.headerHooks = append(s.headerHooks, change)
}

type requestStateKey struct{}

// Value is the visit itself, or what its connection has.
func (s *requestState) Value(key any) any {
	if key == (requestStateKey{}) {
		return s
	}
	return s.Context.Value(key)
}

// responseRecorder notes what a client is told.
type responseRecorder struct {
	http.ResponseWriter
	state  *requestState
	status int // 0 before the head
	bytes  int64
}

// WriteHeader sends the head.
func (r *responseRecorder) WriteHeader(status int) {
	if status == http.StatusContinue { // the server says so by itself, when the body is read
		return
	}
	if r.status == 0 && (status >= 200 || status == http.StatusSwitchingProtocols) {
		r.status = status
		if status != http.StatusSwitchingProtocols && r.state.conn.listener.process.replaced.Load() {
			r.Header().Set("Connection", "close") // the client's next request reaches the process that has the place of this one
		}
		for i := len(r.state.headerHooks) - 1; i >= 0 && status != http.StatusSwitchingProtocols; i-- {
			r.state.headerHooks[i](r.Header())
		}
	}
	if _, ok := r.Header()["Content-Type"]; !ok {
		r.Header()["Content-Type"] = nil // nobody guesses what the service has not said
	}
	r.ResponseWriter.WriteHeader(status)
}

// Write sends a part of the body.
func (r *responseRecorder) Write(p []byte) (int, error) {
	if r.status == 0 {
		r.WriteHeader(http.StatusOK)
	}
	defer r.startWriteTimer()()
	n, err := r.ResponseWriter.Write(p)
	r.bytes += int64(n)
	return n, err
}

// FlushError sends what was written, the head first.
func (r *responseRecorder) FlushError() error {
	if r.status == 0 {
		r.WriteHeader(http.StatusOK)
	}
	defer r.startWriteTimer()()
	return http.NewResponseController(r.ResponseWriter).Flush()
}

// Unwrap lets http.ResponseController do what only the server's own writer can.
func (r *responseRecorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }

func formatPort(port uint16) string { return strconv.Itoa(int(port)) }

// writeError answers in the place of a service.
func writeError(w http.ResponseWriter, status int, text string) {
	h := w.Header()
	h.Set("Content-Type", "text/plain; charset=utf-8")
	h.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	io.WriteString(w, text+"\n")
}
