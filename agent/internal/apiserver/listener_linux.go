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

// maxConns and maxConnsPerHost bound the connections of other machines to the API. What comes beyond them is closed at once: who keeps
// many open shuts out nobody but himself, and never this machine. Many people may stand behind one address, each with some blocking reads.
const maxConns, maxConnsPerHost = 4096, 512

// apiListener is a listener of the API that answers HTTPS, and plain HTTP to this machine alone: the first byte tells which of the two it is.
type apiListener struct {
	net.Listener
	config  *tls.Config
	limiter *link.Crowd // of arrivals from other machines
	// isLocal reports whether an address is of this machine alone.
	isLocal func(netip.Addr) bool
}

func newAPIListener(listener net.Listener, config *tls.Config) *apiListener {
	return &apiListener{Listener: listener, config: config, limiter: link.NewCrowd(maxConns, maxConnsPerHost), isLocal: netip.Addr.IsLoopback}
}

// Accept waits for the next connection for which there is room. It is an *arrival.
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

// ipOf is the IP address of a TCP address, the zero Addr if it has none.
func ipOf(address net.Addr) netip.Addr {
	tcp, ok := address.(*net.TCPAddr)
	if !ok {
		return netip.Addr{}
	}
	return tcp.AddrPort().Addr().Unmap()
}

// apiConn is a connection through a door. What is read and written is HTTP, whatever goes over the wire: http.Server would look for its
// own protocols in a *tls.Conn.
type apiConn struct {
	net.Conn    // as it came in
	config      *tls.Config
	local       bool   // from this machine
	release     func() // nil: it was not counted
	releaseOnce sync.Once

	sniffOnce sync.Once
	inner     net.Conn  // set by begin, with the next two
	tlsConn   *tls.Conn // nil: plain HTTP
	sniffErr  error
}

// tlsHandshakeByte is the first byte of a TLS connection, and of no request.
const tlsHandshakeByte = 0x16

// sniff finds out what the caller speaks. It waits for the first byte, as long as the connection's deadline lets it.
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

// Read reads what the caller says.
func (c *apiConn) Read(p []byte) (int, error) {
	if err := c.sniff(); err != nil {
		return 0, err
	}
	return c.inner.Read(p)
}

// Write answers.
func (c *apiConn) Write(p []byte) (int, error) {
	if err := c.sniff(); err != nil {
		return 0, err
	}
	return c.inner.Write(p)
}

// CloseWrite says that nothing follows. http.Server does so before Close, that the caller can read an answer to what he is still sending.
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

// Close ends the connection and makes room for another.
func (c *apiConn) Close() error {
	c.releaseOnce.Do(func() {
		if c.release != nil {
			c.release()
		}
	})
	return c.Conn.Close()
}

// peekedConn is a connection whose first bytes were read before.
type peekedConn struct {
	net.Conn
	peeked []byte
}

// Read gives them back, and then what follows.
func (c *peekedConn) Read(p []byte) (int, error) {
	if len(c.peeked) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.peeked)
	c.peeked = c.peeked[n:]
	return n, nil
}

// connKey is under which the context of a request has the *arrival that it came with, if it did.
type connKey struct{}

// routeByOrigin has near answer this machine, and far others, who must speak HTTPS. People of both see pages.
func routeByOrigin(local, remote http.Handler, logger *slog.Logger) http.Handler {
	local, remote = ui.New(ui.Config{API: local, Logger: logger}), ui.New(ui.Config{API: web.Outside(remote), Logger: logger})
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
			web.Refuse(w, cluster.Errorf(cluster.CodeInvalid, "remote clients must use HTTPS: connect to https://%s", request.Host))
		default:
			local.ServeHTTP(w, request)
		}
	})
}
