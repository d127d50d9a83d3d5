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

// maxArrivals and maxArrivalsPerHost bound the connections of other machines to the API. What comes beyond them is closed at once: who keeps
// many open shuts out nobody but himself, and never this machine. Many people may stand behind one address, each with some blocking reads.
const maxArrivals, maxArrivalsPerHost = 4096, 512

// door is a listener of the API that answers HTTPS, and plain HTTP to this machine alone: the first byte tells which of the two it is.
type door struct {
	net.Listener
	config *tls.Config
	crowd  *link.Crowd // of arrivals from other machines
	// own reports whether an address is of this machine alone.
	own func(netip.Addr) bool
}

func newDoor(listener net.Listener, config *tls.Config) *door {
	return &door{Listener: listener, config: config, crowd: link.NewCrowd(maxArrivals, maxArrivalsPerHost), own: netip.Addr.IsLoopback}
}

// Accept waits for the next connection for which there is room. It is an *arrival.
func (d *door) Accept() (net.Conn, error) {
	for {
		conn, err := d.Listener.Accept()
		if err != nil {
			return nil, err
		}
		v := &arrival{Conn: conn, config: d.config, near: d.own(ipOf(conn.RemoteAddr())) && d.own(ipOf(conn.LocalAddr()))}
		if v.near {
			return v, nil
		}
		host := link.HostOf(conn.RemoteAddr())
		if d.crowd.Enter(host) {
			v.leave = func() { d.crowd.Leave(host) }
			return v, nil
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

// arrival is a connection through a door. What is read and written is HTTP, whatever goes over the wire: http.Server would look for its
// own protocols in a *tls.Conn.
type arrival struct {
	net.Conn // as it came in
	config   *tls.Config
	near     bool   // from this machine
	leave    func() // nil: it was not counted
	left     sync.Once

	begin  sync.Once
	inner  net.Conn  // set by begin, with the next two
	secure *tls.Conn // nil: plain HTTP
	fault  error
}

// handshakeRecord is the first byte of a TLS connection, and of no request.
const handshakeRecord = 0x16

// open finds out what the caller speaks. It waits for the first byte, as long as the connection's deadline lets it.
func (v *arrival) open() error {
	v.begin.Do(func() {
		first := make([]byte, 1)
		if _, v.fault = v.Conn.Read(first); v.fault != nil {
			return
		}
		v.inner = &begun{Conn: v.Conn, first: first}
		if first[0] == handshakeRecord {
			v.secure = tls.Server(v.inner, v.config)
			v.inner = v.secure
		}
	})
	return v.fault
}

// Read reads what the caller says.
func (v *arrival) Read(p []byte) (int, error) {
	if err := v.open(); err != nil {
		return 0, err
	}
	return v.inner.Read(p)
}

// Write answers.
func (v *arrival) Write(p []byte) (int, error) {
	if err := v.open(); err != nil {
		return 0, err
	}
	return v.inner.Write(p)
}

// CloseWrite says that nothing follows. http.Server does so before Close, that the caller can read an answer to what he is still sending.
func (v *arrival) CloseWrite() error {
	if err := v.open(); err != nil {
		return err
	}
	if v.secure != nil {
		v.secure.CloseWrite()
	}
	if half, ok := v.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// Close ends the connection and makes room for another.
func (v *arrival) Close() error {
	v.left.Do(func() {
		if v.leave != nil {
			v.leave()
		}
	})
	return v.Conn.Close()
}

// begun is a connection whose first bytes were read before.
type begun struct {
	net.Conn
	first []byte
}

// Read gives them back, and then what follows.
func (b *begun) Read(p []byte) (int, error) {
	if len(b.first) == 0 {
		return b.Conn.Read(p)
	}
	n := copy(p, b.first)
	b.first = b.first[n:]
	return n, nil
}

// arrivalKey is under which the context of a request has the *arrival that it came with, if it did.
type arrivalKey struct{}

// entrance has near answer this machine, and far others, who must speak HTTPS. People of both see pages.
func entrance(near, far http.Handler, logger *slog.Logger) http.Handler {
	near, far = ui.New(ui.Config{API: near, Logger: logger}), ui.New(ui.Config{API: web.Outside(far), Logger: logger})
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		v, _ := request.Context().Value(arrivalKey{}).(*arrival)
		switch {
		case v != nil && v.secure != nil:
			request = request.WithContext(request.Context())
			state := v.secure.ConnectionState()
			request.TLS = &state
			far.ServeHTTP(w, request)
		case v != nil && !v.near:
			w.Header().Set("Connection", "close")
			web.Refuse(w, cluster.Errorf(cluster.CodeInvalid, "remote clients must use HTTPS: connect to https://%s", request.Host))
		default:
			near.ServeHTTP(w, request)
		}
	})
}
