// This file opens the listening ports (entry points) and accepts connections.

package ingress

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cluster/cluster/cluster/route"
)

const (
	headerTimeout = 10 * time.Second // for reading request headers and for handshakes
	// shutdownTimeout is how long in-flight requests may take when the process exits without a
	// handover.
	shutdownTimeout = 10 * time.Second
)

// portListener listens on one address and port of an [Listener].
type portListener struct {
	Listener
	process *process
	address netip.AddrPort

	mu     sync.Mutex
	socket socket // nil if the port is not open
	err    error

	open    atomic.Int64  // open connections
	refused atomic.Uint64 // connections rejected because of a limit
}

// setListeners opens new ports and closes removed ones. Established connections on a closed port
// continue.
func (p *process) setListeners(all []Listener) {
	var next []*portListener
	for _, e := range all {
		addresses := e.Addresses
		if len(addresses) == 0 {
			addresses = []netip.Addr{{}}
		}
		for _, a := range addresses {
			next = append(next, &portListener{Listener: e, process: p, address: netip.AddrPortFrom(a, e.Port)})
		}
	}
	for _, old := range p.listeners {
		i := slices.IndexFunc(next, func(e *portListener) bool {
			return e.Name == old.Name && e.Protocol == old.Protocol && e.address == old.address && e.TLS == old.TLS && e.Proxied == old.Proxied
		})
		if i < 0 {
			old.close()
			continue
		}
		next[i] = old
	}
	for _, e := range next {
		e.listen()
	}
	p.listeners = next
	firstPort := map[bool]uint32{} // by TLS
	for _, e := range next {
		if firstPort[e.TLS] == 0 && e.Protocol == route.HTTP {
			firstPort[e.TLS] = uint32(e.port())
		}
	}
	p.httpPort.Store(firstPort[false])
	p.httpsPort.Store(firstPort[true])
}

// socket is a *net.TCPListener or a *net.UDPConn.
type socket interface{ io.Closer }

// listen opens the port, unless it is already open. It prefers a socket inherited from the old
// process.
func (l *portListener) listen() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.socket != nil {
		return
	}
	p := l.process
	if s := p.inherited[l.socketKey()]; s != nil {
		delete(p.inherited, l.socketKey())
		l.serveLocked(s)
		return
	}
	ip := net.IP(l.address.Addr().AsSlice())
	if l.Protocol == route.UDP {
		packets, err := net.ListenUDP("udp", &net.UDPAddr{IP: ip, Port: int(l.Port)})
		if l.err = addListenHint(err); err == nil {
			enablePacketInfo(packets)
			l.serveLocked(packets)
		}
		return
	}
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: ip, Port: int(l.Port)})
	if l.err = addListenHint(err); err == nil {
		l.serveLocked(listener)
	}
}

// addListenHint adds a remedy to an error from opening a port.
func addListenHint(err error) error {
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("%w: stop the process that uses the port, or choose another port with `cluster ingress enable` or in the node's own ingress block", err)
	case errors.Is(err, syscall.EACCES):
		return fmt.Errorf("%w: choose a port above 1023 with `cluster ingress enable` or in the node's own ingress block, or run the agent as root", err)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("%w: this host does not have that address: check bind_addr in the ingress block", err)
	}
	return err
}

// serveLocked starts serving clients on the socket.
func (l *portListener) serveLocked(s socket) {
	p := l.process
	l.socket = s
	switch s := s.(type) {
	case *net.UDPConn:
		t := &udpProxy{listener: l, socket: s, sessions: map[netip.AddrPort]*udpSession{}}
		p.conns.Go(func() { t.receive(p.connCtx) })
	case *net.TCPListener:
		allowLostAddress(s)
		p.conns.Go(func() { l.accept(s) })
	}
}

// addrLocked returns the listen address. The caller must hold mu.
func (l *portListener) addrLocked() netip.AddrPort {
	switch s := l.socket.(type) {
	case *net.TCPListener:
		return s.Addr().(*net.TCPAddr).AddrPort()
	case *net.UDPConn:
		return s.LocalAddr().(*net.UDPAddr).AddrPort()
	}
	if !l.address.Addr().IsValid() {
		return netip.AddrPortFrom(netip.IPv6Unspecified(), l.Port)
	}
	return l.address
}

// port returns the bound port, or the configured one if the port is not open.
func (l *portListener) port() uint16 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.addrLocked().Port()
}

func (l *portListener) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.socket != nil {
		l.socket.Close()
		l.socket = nil
	}
}

func (l *portListener) accept(listener *net.TCPListener) {
	for {
		c, err := listener.AcceptTCP()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // for example, out of file descriptors
			time.Sleep(50 * time.Millisecond)
			continue
		}
		conn := newClientConn(c, l)
		if !l.admit(conn) {
			c.SetLinger(0)
			c.Close()
			continue
		}
		l.process.conns.Go(func() { conn.serve(l.process.connCtx) })
	}
}

// admit counts a new connection. It reports false if the total or per-client limit is reached.
func (l *portListener) admit(c *clientConn) bool {
	p := l.process
	if p.open.Add(1) > int64(p.limits.maxConns) {
		p.open.Add(-1)
		l.refused.Add(1)
		return false
	}
	if !containsAddr(p.table.Load().trustedProxies, c.peer.Addr()) {
		c.clientKey = clientKeyForAddr(c.peer.Addr())
		if !p.clientConns.acquire(c.clientKey, p.limits.maxConnsPerClient) {
			p.open.Add(-1)
			l.refused.Add(1)
			return false
		}
	}
	l.open.Add(1)
	return true
}

// release must be called exactly once when an admitted connection closes.
func (l *portListener) release(c *clientConn) {
	l.open.Add(-1)
	l.process.open.Add(-1)
	if c.clientKey != "" {
		l.process.clientConns.release(c.clientKey)
	}
}

func (l *portListener) scheme() string { return schemes[l.TLS][0] }

// connQueue is a net.Listener that passes accepted connections to the HTTP server.
type connQueue struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func newConnQueue() *connQueue {
	return &connQueue{conns: make(chan net.Conn), closed: make(chan struct{})}
}

func (q *connQueue) add(c net.Conn) {
	select {
	case q.conns <- c:
	case <-q.closed:
		c.Close()
	}
}

// Accept returns the next connection.
func (q *connQueue) Accept() (net.Conn, error) {
	select {
	case c := <-q.conns:
		return c, nil
	case <-q.closed:
		return nil, http.ErrServerClosed
	}
}

// Close unblocks Accept.
func (q *connQueue) Close() error { q.once.Do(func() { close(q.closed) }); return nil }

// Addr returns a placeholder, because the connections come from several ports.
func (q *connQueue) Addr() net.Addr { return &net.UnixAddr{Name: "ingress"} }

func (l *portListener) state() EntryState {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := EntryState{Name: l.Name, Protocol: l.Protocol, Address: l.addrLocked().String(), Open: int(l.open.Load()), Refused: l.refused.Load()}
	if l.err != nil {
		s.Error = l.err.Error()
	}
	return s
}
