// This file implements the API's TCP listener, with TLS detection and connection limits.

package apiserver

import (
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/ui"
	"github.com/cluster/cluster/server/web"
)

// maxConns and maxConnsPerHost limit remote connections to the API. Excess connections are closed
// immediately, so a host that holds many open blocks only itself, never local callers. The limit
// per host allows for many users behind one address, each with several blocking queries.
const maxConns, maxConnsPerHost = 4096, 512

// apiListener accepts HTTPS and plain HTTP on one port, and tells them apart by the first byte.
// Plain HTTP is served only to local callers.
type apiListener struct {
	net.Listener
	config  *tls.Config
	limiter *link.ConnLimiter // counts remote connections
	// isLocal reports whether only this host can use an address.
	isLocal func(netip.Addr) bool
}

func newAPIListener(listener net.Listener, config *tls.Config) *apiListener {
	return &apiListener{Listener: listener, config: config, limiter: link.NewConnLimiter(maxConns, maxConnsPerHost), isLocal: netip.Addr.IsLoopback}
}

// Accept returns the next connection within the limits, as an *apiConn.
func (l *apiListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		ac := &apiConn{Conn: conn, config: l.config, local: l.isLocal(ipOf(conn.RemoteAddr())) && l.isLocal(ipOf(conn.LocalAddr()))}
		if ac.local {
			return ac, nil
		}
		host := link.HostOf(conn.RemoteAddr())
		if l.limiter.Enter(host) {
			ac.release = func() { l.limiter.Leave(host) }
			return ac, nil
		}
		conn.Close()
	}
}

// ipOf returns the IP of a TCP address, and the zero Addr for other addresses.
func ipOf(address net.Addr) netip.Addr {
	tcp, ok := address.(*net.TCPAddr)
	if !ok {
		return netip.Addr{}
	}
	return tcp.AddrPort().Addr().Unmap()
}

// apiConn is a connection from an apiListener. Read and Write carry plain HTTP even over TLS, which
// hides the *tls.Conn from http.Server's own protocol negotiation.
type apiConn struct {
	net.Conn    // the raw connection
	config      *tls.Config
	local       bool   // from this host
	release     func() // frees the slot in the limiter; nil if not counted
	releaseOnce sync.Once

	sniffOnce sync.Once
	inner     net.Conn  // set by sniff, like the next two fields
	tlsConn   *tls.Conn // nil for plain HTTP
	sniffErr  error
}

// tlsHandshakeByte starts every TLS connection and no HTTP request.
const tlsHandshakeByte = 0x16

// sniff detects TLS. It waits for the first byte until the connection's deadline.
func (c *apiConn) sniff() error {
	c.sniffOnce.Do(func() {
		first := make([]byte, 1)
		if _, c.sniffErr = c.Conn.Read(first); c.sniffErr != nil {
			return
		}
		c.inner = &peekedConn{Conn: c.Conn, peeked: first}
		if first[0] == tlsHandshakeByte {
			c.tlsConn = tls.Server(c.inner, c.config)
			c.inner = c.tlsConn
		}
	})
	return c.sniffErr
}

// Read implements net.Conn.
func (c *apiConn) Read(p []byte) (int, error) {
	if err := c.sniff(); err != nil {
		return 0, err
	}
	return c.inner.Read(p)
}

// Write implements net.Conn.
func (c *apiConn) Write(p []byte) (int, error) {
	if err := c.sniff(); err != nil {
		return 0, err
	}
	return c.inner.Write(p)
}

// CloseWrite shuts down the sending side. http.Server calls it before Close, so that a caller that
// is still sending can read the response.
func (c *apiConn) CloseWrite() error {
	if err := c.sniff(); err != nil {
		return err
	}
	if c.tlsConn != nil {
		c.tlsConn.CloseWrite()
	}
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// Close closes the connection and frees its slot in the limiter.
func (c *apiConn) Close() error {
	c.releaseOnce.Do(func() {
		if c.release != nil {
			c.release()
		}
	})
	return c.Conn.Close()
}

// peekedConn is a connection whose first bytes were already read.
type peekedConn struct {
	net.Conn
	peeked []byte
}

// Read returns the peeked bytes first.
func (c *peekedConn) Read(p []byte) (int, error) {
	if len(c.peeked) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.peeked)
	c.peeked = c.peeked[n:]
	return n, nil
}

// connKey is the context key for the *apiConn of a request, if it has one.
type connKey struct{}

// routeByOrigin sends HTTPS requests to remote and local plain HTTP requests to local. It rejects
// remote plain HTTP. Both handlers get the web UI.
func routeByOrigin(local, remote http.Handler, logger *slog.Logger) http.Handler {
	local, remote = ui.New(ui.Config{API: local, Logger: logger}), ui.New(ui.Config{API: web.RemoteAuth(remote), Logger: logger})
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		conn, _ := request.Context().Value(connKey{}).(*apiConn)
		switch {
		case conn != nil && conn.tlsConn != nil:
			request = request.WithContext(request.Context())
			state := conn.tlsConn.ConnectionState()
			request.TLS = &state
			remote.ServeHTTP(w, request)
		case conn != nil && !conn.local:
			w.Header().Set("Connection", "close")
			web.WriteError(w, cluster.Errorf(cluster.CodeInvalid, "remote clients must use HTTPS: connect to https://%s", request.Host))
		default:
			local.ServeHTTP(w, request)
		}
	})
}
