// This file implements the userspace TCP and UDP proxy for port forwarding that nftables cannot do.

package network

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/internal/rawfd"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/netrule"
)

const (
	maxConnections  = 4096 // concurrent connections per proxy; more wait
	maxUDPFlows     = 256  // per proxy; more evict the longest idle flow
	udpIdleTimeout  = 90 * time.Second
	dialTimeout     = 10 * time.Second
	maxDialAttempts = 3
)

var errNoBackend = errors.New("no backend that the caller may connect to")

// portProxy forwards TCP connections and UDP datagrams from a port of the node to an allocation.
type portProxy struct {
	tcp *net.TCPListener // nil if only UDP is published
	udp *net.UDPConn     // nil if only TCP is published
	to  atomic.Pointer[proxyTarget]
	// choose, if not nil, overrides to. It returns the target for traffic from a client to an
	// address, or false if there is none. last is the client's previous target, if any.
	choose func(from netip.Addr, at, last netip.AddrPort) (proxyTarget, bool)
	// membership, if not nil, has the network policy of the allocation behind a published port.
	membership atomic.Pointer[Membership]

	dialNamespace string // the namespace to dial from; "" for the agent's own

	started bool // Run has started it; guarded by Networks.mu

	mu     sync.Mutex              // guards the fields below
	conns  map[net.Conn]cluster.ID // open connections and their allocations
	flows  map[udpClient]*udpFlow
	closed bool // no new connections are accepted
}

// udpClient identifies a UDP sender and the host address that it sends to. Replies must come from
// that address.
type udpClient struct {
	from    netip.AddrPort
	pktInfo string // control message to send with replies
}

// dstAddr returns the address that the client sends to, or zero if it is unknown.
func (c udpClient) dstAddr(to *net.UDPConn) netip.AddrPort {
	messages, _ := unix.ParseSocketControlMessage([]byte(c.pktInfo))
	for _, m := range messages {
		if m.Header.Level == unix.IPPROTO_IP && m.Header.Type == unix.IP_PKTINFO && len(m.Data) >= unix.SizeofInet4Pktinfo {
			return netip.AddrPortFrom(netip.AddrFrom4([4]byte(m.Data[8:12])), to.LocalAddr().(*net.UDPAddr).AddrPort().Port())
		}
	}
	return netip.AddrPort{}
}

// udpFlow carries the datagrams of one client and the replies.
type udpFlow struct {
	conn       *net.UDPConn // to the allocation
	to         netip.AddrPort
	lastActive atomic.Int64 // in Unix nanoseconds
}

// newPortProxy binds a port. Incoming traffic waits until serve is called.
func newPortProxy(at proxySocket, to proxyTarget) (*portProxy, error) {
	tcp, udp := "tcp4", "udp4"
	if at.Addr().Is6() {
		tcp, udp = "tcp6", "udp6"
	}
	f := &portProxy{conns: map[net.Conn]cluster.ID{}, flows: map[udpClient]*udpFlow{}}
	f.to.Store(&to)
	var err error
	if at.protocol != "udp" {
		f.tcp, err = net.ListenTCP(tcp, net.TCPAddrFromAddrPort(at.AddrPort))
	}
	if err == nil && at.protocol != "tcp" {
		if f.udp, err = net.ListenUDP(udp, net.UDPAddrFromAddrPort(at.AddrPort)); err == nil {
			err = enablePktInfo(f.udp, at.Addr().Is6())
		}
	}
	if err != nil {
		f.closeListeners()
		return nil, fmt.Errorf("bind port %s: %w", at.AddrPort, err)
	}
	return f, nil
}

// inDialNamespace runs open in the namespace that the proxy dials from.
func (p *portProxy) inDialNamespace(open func() error) error {
	if p.dialNamespace == "" {
		return open()
	}
	return InNamespace(p.dialNamespace, open)
}

// closeListeners releases the port. Open connections continue, and serve waits for them.
func (p *portProxy) closeListeners() {
	if p.tcp != nil {
		p.tcp.Close()
	}
	if p.udp != nil {
		p.udp.Close()
	}
}

// closeConns closes the connections to an allocation, which would not notice that it is gone. The
// zero ID closes all connections and prevents new ones.
func (p *portProxy) closeConns(alloc cluster.ID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = p.closed || alloc.IsZero()
	for c, to := range p.conns {
		if p.closed || to == alloc {
			c.Close()
		}
	}
}

// serve forwards traffic until the listeners and all connections are closed.
func (p *portProxy) serve() {
	var all sync.WaitGroup
	if p.udp != nil {
		all.Go(func() { p.serveUDP(&all) })
	}
	slots := make(chan struct{}, maxConnections)
	for p.tcp != nil {
		slots <- struct{}{}
		c, err := p.tcp.AcceptTCP()
		if errors.Is(err, net.ErrClosed) {
			break
		}
		if err != nil { // for example, out of file descriptors: retry when some are closed
			<-slots
			time.Sleep(50 * time.Millisecond)
			continue
		}
		all.Go(func() {
			defer func() { <-slots }()
			p.proxyTCP(c)
		})
	}
	all.Wait()
}

// trackConn registers a connection for closeConns. It reports whether the connection may be used.
func (p *portProxy) trackConn(c net.Conn, to cluster.ID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.closed {
		p.conns[c] = to
	}
	return !p.closed
}

func (p *portProxy) untrackConn(c net.Conn) {
	c.Close()
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.conns, c)
}

// target returns the current target for traffic from a client to an address.
func (p *portProxy) target(from netip.Addr, at, last netip.AddrPort) (proxyTarget, bool) {
	if p.choose != nil {
		return p.choose(from, at, last)
	}
	return *p.to.Load(), true
}

// allows reports whether the allocation's network policy allows a client. Its firewall rules cannot tell,
// because the proxy is a host process.
func (p *portProxy) allows(from netip.Addr, to cluster.TransportPort) bool {
	m := p.membership.Load()
	if m == nil || from.IsLoopback() {
		return true
	}
	ranges, restricted := m.Policy.ExternalClients(to)
	return !restricted || netrule.Contains(ranges, from.WithZone(""))
}

// dialBackend opens the backend connection for outer. If a service has several backends and one
// fails, it tries another.
func (p *portProxy) dialBackend(outer *net.TCPConn) (to proxyTarget, c net.Conn, err error) {
	from, at := outer.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap(), outer.LocalAddr().(*net.TCPAddr).AddrPort()
	for range maxDialAttempts {
		next, ok := p.target(from, netip.AddrPortFrom(at.Addr().Unmap(), at.Port()), netip.AddrPort{})
		if !ok || !p.allows(from, cluster.TransportPort{Port: next.To.Port()}) {
			return to, nil, errNoBackend
		}
		if next == to {
			break
		}
		to = next
		if err = p.inDialNamespace(func() (err error) { c, err = net.DialTimeout("tcp", to.To.String(), dialTimeout); return err }); err == nil {
			break
		}
	}
	return to, c, err
}

// proxyTCP forwards one connection in both directions and propagates half-closes.
func (p *portProxy) proxyTCP(outer *net.TCPConn) {
	defer p.untrackConn(outer)
	if !p.trackConn(outer, p.to.Load().Alloc) {
		return
	}
	to, c, err := p.dialBackend(outer)
	if err != nil {
		_ = outer.SetLinger(0) // send a reset, not an empty response
		return
	}
	defer p.untrackConn(c)
	if !p.trackConn(c, to.Alloc) {
		return
	}
	inner := c.(*net.TCPConn)
	var back sync.WaitGroup
	back.Go(func() { copyStream(outer, inner) })
	copyStream(inner, outer)
	back.Wait()
}

func copyStream(to, from *net.TCPConn) {
	if _, err := io.Copy(to, from); err != nil { // one side failed: reset both
		_ = to.SetLinger(0)
		_ = from.SetLinger(0)
		to.Close()
		from.Close()
		return
	}
	_ = to.CloseWrite()
}

// serveUDP forwards each client's datagrams through a separate socket, so that replies can be
// routed back.
func (p *portProxy) serveUDP(all *sync.WaitGroup) {
	buffer, control := make([]byte, 1<<16), make([]byte, 64)
	for {
		n, m, _, from, err := p.udp.ReadMsgUDPAddrPort(buffer, control)
		if errors.Is(err, net.ErrClosed) {
			p.mu.Lock()
			defer p.mu.Unlock()
			for _, flow := range p.flows {
				flow.conn.Close()
			}
			return
		}
		if err != nil {
			continue // an error caused by an earlier reply
		}
		sender := udpClient{from, replyPktInfo(control[:m])}
		flow, fresh := p.flowFor(sender)
		if flow == nil {
			continue
		}
		if fresh {
			all.Go(func() { p.copyUDPReplies(flow, sender) })
		}
		flow.lastActive.Store(time.Now().UnixNano())
		_, _ = flow.conn.Write(buffer[:n])
	}
}

// enablePktInfo makes the kernel report the destination address of each datagram.
func enablePktInfo(c *net.UDPConn, ipv6 bool) error {
	level, option := unix.IPPROTO_IP, unix.IP_PKTINFO
	if ipv6 {
		level, option = unix.IPPROTO_IPV6, unix.IPV6_RECVPKTINFO
	}
	return rawfd.Do(c, func(fd int) error { return unix.SetsockoptInt(fd, level, option, 1) })
}

// replyPktInfo converts a received control message into one that sends the reply from the address
// that the datagram arrived at. Routing picks the interface, unless the address is link-local.
func replyPktInfo(control []byte) string {
	messages, _ := unix.ParseSocketControlMessage(control)
	for _, m := range messages {
		switch {
		case m.Header.Level == unix.IPPROTO_IP && m.Header.Type == unix.IP_PKTINFO && len(m.Data) >= unix.SizeofInet4Pktinfo:
			clear(m.Data[:4])
		case m.Header.Level == unix.IPPROTO_IPV6 && m.Header.Type == unix.IPV6_PKTINFO && len(m.Data) >= unix.SizeofInet6Pktinfo:
			if m.Data[0] != 0xfe {
				clear(m.Data[16:20])
			}
		default:
			continue
		}
		return string(control) // m.Data points into control
	}
	return ""
}

// flowFor returns the client's flow. It creates one if there is none to the port's current target,
// and returns nil if that is not possible.
func (p *portProxy) flowFor(sender udpClient) (flow *udpFlow, fresh bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var last netip.AddrPort
	if flow = p.flows[sender]; flow != nil {
		last = flow.to
	}
	target, ok := p.target(sender.from.Addr().Unmap(), sender.dstAddr(p.udp), last)
	to := target.To
	if flow != nil {
		if ok && flow.to == to {
			return flow, false
		}
		p.closeFlowLocked(sender, flow)
		flow = nil
	}
	if !ok || !p.allows(sender.from.Addr().Unmap(), cluster.TransportPort{Port: to.Port(), UDP: true}) {
		return nil, false
	}
	if len(p.flows) >= maxUDPFlows {
		var oldest udpClient
		for at, other := range p.flows {
			if flow == nil || other.lastActive.Load() < flow.lastActive.Load() {
				oldest, flow = at, other
			}
		}
		p.closeFlowLocked(oldest, flow)
	}
	var conn *net.UDPConn
	err := p.inDialNamespace(func() (err error) { conn, err = net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(to)); return err })
	if err != nil {
		return nil, false
	}
	flow = &udpFlow{conn: conn, to: to}
	flow.lastActive.Store(time.Now().UnixNano())
	p.flows[sender] = flow
	return flow, true
}

func (p *portProxy) closeFlowLocked(at udpClient, flow *udpFlow) {
	flow.conn.Close()
	if p.flows[at] == flow {
		delete(p.flows, at)
	}
}

// copyUDPReplies forwards the allocation's replies to a client until the flow has been idle for
// udpIdleTimeout.
func (p *portProxy) copyUDPReplies(flow *udpFlow, sender udpClient) {
	for {
		_ = flow.conn.SetReadDeadline(time.Unix(0, flow.lastActive.Load()).Add(udpIdleTimeout))
		err := readDatagram(flow.conn, func(datagram []byte) {
			flow.lastActive.Store(time.Now().UnixNano())
			_, _, _ = p.udp.WriteMsgUDPAddrPort(datagram, []byte(sender.pktInfo), sender.from)
		})
		switch {
		case err == nil:
		case errors.Is(err, net.ErrClosed), time.Since(time.Unix(0, flow.lastActive.Load())) >= udpIdleTimeout:
			p.mu.Lock()
			defer p.mu.Unlock()
			p.closeFlowLocked(sender, flow)
			return
		}
	}
}

// datagramPool holds buffers large enough for any datagram.
var datagramPool = sync.Pool{New: func() any { return new([1 << 16]byte) }}

// readDatagram waits for a datagram and passes it to f. It holds no buffer while waiting, because
// thousands of flows can be idle.
func readDatagram(c *net.UDPConn, f func([]byte)) error {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	var opErr error
	err = raw.Read(func(fd uintptr) bool {
		buffer := datagramPool.Get().(*[1 << 16]byte)
		defer datagramPool.Put(buffer)
		n, err := unix.Read(int(fd), buffer[:])
		if errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EINTR) {
			return false
		}
		if opErr = err; err == nil {
			f(buffer[:n])
		}
		return true
	})
	return errors.Join(err, opErr)
}
