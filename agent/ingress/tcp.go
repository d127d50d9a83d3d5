// This file implements the TCP proxy, with routing by TLS server name (SNI).

package ingress

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/pires/go-proxyproto"

	"github.com/cluster/cluster/agent/internal/passthrough"
	"github.com/cluster/cluster/cluster/route"
)

// greetingDelay is how long a port with both TLS and plain routes waits for a ClientHello before it
// takes the plain route.
const greetingDelay = time.Second

// serve routes a new connection to a TCP backend or to the HTTP server.
func (c *clientConn) serve(ctx context.Context) {
	p, e := c.listener.process, c.listener
	t := p.table.Load()
	if (e.Proxied || e.Protocol == route.HTTP) && containsAddr(t.trustedProxies, c.peer.Addr()) {
		if err := c.readProxyHeader(); err != nil {
			c.Close()
			return
		}
	}
	plain := t.matcher.TCP(e.Name, "", c.peer.Addr())
	if plain != nil && (plain.TLS != nil || e.TLS) {
		plain = nil
	}
	if !t.needsSNI[e.Name] {
		c.dispatch(ctx, t, plain)
		return
	}
	if plain != nil && !c.sendsWithin(greetingDelay) { // it waits for a greeting, as in SMTP and MySQL
		c.dispatch(ctx, t, plain)
		return
	}
	h, err := c.peekClientHello()
	if err != nil {
		c.Close()
		return
	}
	if h == nil {
		c.dispatch(ctx, t, plain)
		return
	}
	if slices.Equal(h.protocols, []string{acmeALPNProtocol}) && t.challengeCerts[h.serverName] != nil { // an ACME challenge, which the ingress answers itself
		p.queue.add(tls.Server(c, p.tlsConfig))
		return
	}
	r := t.matcher.TCP(e.Name, h.serverName, c.peer.Addr(), h.protocols...)
	switch {
	case plain != nil && (r == nil || r.TLS == nil):
		c.proxyTCP(ctx, t.routes[plain.Name], c, h.postgres)
	case r == nil || r.TLS == nil && !e.TLS:
		c.dispatch(ctx, t, plain)
	case r.TLS != nil && r.TLS.Passthrough:
		c.proxyTCP(ctx, t.routes[r.Name], c, h.postgres)
	default:
		config := p.tlsConfig.Clone()
		config.NextProtos = slices.DeleteFunc(slices.Clone(h.protocols), func(s string) bool { return s == "h2" || s == acmeALPNProtocol }) // accept the client's protocols; they concern only the backend
		inner := tls.Server(c, config)
		handshakeCtx, cancel := context.WithTimeout(ctx, headerTimeout)
		err := inner.HandshakeContext(handshakeCtx)
		cancel()
		if err != nil {
			c.Close()
			return
		}
		c.proxyTCP(ctx, t.routes[r.Name], inner, false)
	}
}

// dispatch serves a connection that is not routed by SNI.
func (c *clientConn) dispatch(ctx context.Context, t *routingTable, plain *route.Router) {
	switch {
	case plain != nil:
		c.proxyTCP(ctx, t.routes[plain.Name], c, false)
	case c.listener.Protocol != route.HTTP:
		c.reset()
	case c.listener.TLS:
		c.listener.process.queue.add(tls.Server(c, c.listener.process.tlsConfig))
	default:
		c.listener.process.queue.add(c)
	}
}

// reset closes the connection with a TCP reset, so that the client sees a refusal instead of an
// empty response.
func (c *clientConn) reset() {
	c.TCPConn.SetLinger(0)
	c.Close()
}

var errPostgresWithoutTLS = errors.New("PostgreSQL refused TLS, which the ingress offers on a port with TLS routes: enable TLS on the server, or connect with sslmode=disable")

// proxyTCP relays data between the client and a backend until both directions are closed. client is
// either c or the TLS connection on top of it.
func (c *clientConn) proxyTCP(ctx context.Context, l *compiledRoute, client passthrough.HalfCloseConn, postgres bool) {
	start := time.Now()
	l.stats.begin()
	release, ok := l.admit(c.peer.Addr())
	defer release()
	if !ok {
		l.stats.end(0, false, time.Since(start))
		c.reset()
		return
	}
	l.pool.beginRequest()
	defer l.pool.endRequest()
	e, service, err := l.pool.dial(ctx, c.listener.process.pending.addGroup, c)
	if err != nil {
		l.stats.end(0, true, time.Since(start))
		c.reset()
		return
	}
	failed := false
	defer func() {
		client.Close()
		c.Close()
		service.Close()
		e.end(0, failed, time.Since(start))
		l.stats.end(0, failed, time.Since(start))
	}()
	defer context.AfterFunc(ctx, func() { c.Close(); service.Close() })()
	if postgres { // replay the SSLRequest, which the ingress has already answered
		reply := make([]byte, 1)
		if _, err := service.Write(postgresSSLRequest); err != nil {
			return
		}
		if _, err := io.ReadFull(service, reply); err != nil || reply[0] != postgresSSLAccept {
			failed = true
			e.lastError.Store(&backendError{time.Now(), errPostgresWithoutTLS})
			return
		}
	}
	c.disableWriteTimeout() // the backend has no write timeout either
	passthrough.Relay(client, service, copyStream)
}

// copyStream copies one direction. It unwraps plain TCP connections, so that the kernel can splice
// the data.
func copyStream(to, from passthrough.HalfCloseConn) (int64, error) {
	if c, ok := to.(*clientConn); ok {
		to = c.TCPConn
	}
	c, ok := from.(*clientConn)
	if !ok {
		return io.Copy(to, from)
	}
	if head := c.peeked; len(head) > 0 {
		c.peeked = nil
		if _, err := to.Write(head); err != nil {
			return 0, err
		}
	}
	return io.Copy(to, c.TCPConn)
}

// dial connects to a backend on behalf of the client, and fails over to other backends.
func (p *backendPool) dial(ctx context.Context, wake func(route.Group), client net.Conn) (*backend, passthrough.HalfCloseConn, error) {
	retries := retryState{pool: p, wake: wake}
	for {
		set, e := retries.next(ctx, func(*backendSet) *backend { return nil })
		if e == nil {
			return nil, nil, errNoBackend
		}
		e.begin()
		c, err := tcpDialer.DialContext(ctx, "tcp", e.address)
		if err == nil && set.ProxyProtocol != 0 { // the header comes first, even before a TLS handshake
			if _, err = proxyproto.HeaderProxyFromAddrs(byte(set.ProxyProtocol), client.RemoteAddr(), client.LocalAddr()).WriteTo(c); err != nil {
				c.Close()
			}
		}
		if err == nil {
			e.lastSuccess.Store(time.Now().UnixNano())
			if set.Scheme == "https" {
				return e, tls.Client(c, &tls.Config{InsecureSkipVerify: true}), nil // backends use self-signed certificates
			}
			return e, c.(*net.TCPConn), nil
		}
		e.end(0, !errors.Is(err, context.Canceled), 0)
		if ctx.Err() != nil {
			return nil, nil, err
		}
		e.lastError.Store(&backendError{time.Now(), err})
		e.eject()
	}
}

// tcpMiddleware is a middleware of a TCP router.
type tcpMiddleware struct {
	route.Middleware
	limiter *inflightLimiter
}

// admit reports whether the TCP middlewares accept the client. The caller must call release when
// the connection closes, even if ok is false.
func (r *compiledRoute) admit(client netip.Addr) (release func(), ok bool) {
	var releases []func()
	release = func() {
		for _, f := range releases {
			f()
		}
	}
	for _, b := range r.tcpMiddlewares {
		switch {
		case b.AllowFrom != nil && !isAllowed(*b.AllowFrom, client):
			return release, false
		case b.InFlight != nil && b.InFlight.Amount > 0:
			source := clientKeyForAddr(client)
			if !b.limiter.acquire(source, b.InFlight.Amount) {
				return release, false
			}
			releases = append(releases, func() { b.limiter.release(source) })
		}
	}
	return release, true
}

// tcpMiddlewares resolves the middlewares of a TCP router. A missing middleware rejects all
// clients.
func (p *process) tcpMiddlewares(t route.Table, router string, names []string, depth int) []tcpMiddleware {
	var all []tcpMiddleware
	for _, name := range names {
		m, ok := t.Middlewares[name]
		switch {
		case !ok || depth > maxChainDepth:
			all = append(all, tcpMiddleware{Middleware: route.Middleware{AllowFrom: &route.AllowFrom{}}})
		case m.Chain != nil:
			all = append(all, p.tcpMiddlewares(t, router, m.Chain, depth+1)...)
		default:
			all = append(all, tcpMiddleware{m, p.inflightLimiterFor(router + "\n" + name)})
		}
	}
	return all
}
