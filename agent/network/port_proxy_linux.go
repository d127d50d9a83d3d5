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

	"github.com/cluster/cluster/cluster"
)

const (
	maxConnections  = 4096             // through one forwarder at a time; more wait
	maxUDPFlows     = 256              // of datagrams from different clients through one forwarder; more push out the one that was quiet longest
	udpIdleTimeout  = 90 * time.Second // after which a flow of datagrams is over
	dialTimeout     = 10 * time.Second
	maxDialAttempts = 3
)

// errNoBackend is why what somebody sends is not carried.
var errNoBackend = errors.New("no backend that the caller may connect to")

// portProxy carries what reaches a port of the node to an allocation: connections and datagrams.
type portProxy struct {
	tcp *net.TCPListener
	udp *net.UDPConn
	to  atomic.Pointer[proxyTarget]
	// choose says instead of to where what somebody sends to an address goes; false: nowhere. last is where he was led before, if he was. nil: to says it.
	choose func(from netip.Addr, at, last netip.AddrPort) (proxyTarget, bool)

	dialNamespace string // the namespace that it calls from; "": where this process is

	started bool // Run has started it; guarded by the lock of Networks

	mu     sync.Mutex              // guards what follows
	conns  map[net.Conn]cluster.ID // and to which allocation
	flows  map[udpClient]*udpFlow
	closed bool // no more are opened
}

// udpClient is who sends datagrams, and to which of the machine's addresses: answers come from there.
type udpClient struct {
	from    netip.AddrPort
	pktInfo string // as the kernel wants it with an answer
}

// dstAddr is where he sends them, zero if that was not told.
func (c udpClient) dstAddr(to *net.UDPConn) netip.AddrPort {
	messages, _ := unix.ParseSocketControlMessage([]byte(c.pktInfo))
	for _, m := range messages {
		if m.Header.Level == unix.IPPROTO_IP && m.Header.Type == unix.IP_PKTINFO && len(m.Data) >= unix.SizeofInet4Pktinfo {
			return netip.AddrPortFrom(netip.AddrFrom4([4]byte(m.Data[8:12])), to.LocalAddr().(*net.UDPAddr).AddrPort().Port())
		}
	}
	return netip.AddrPort{}
}

// udpFlow is what one client sends, and its answers.
type udpFlow struct {
	conn       *net.UDPConn // to the allocation
	to         netip.AddrPort
	lastActive atomic.Int64 // when something passed, in Unix nanoseconds
}

// newPortProxy takes a port for TCP and UDP. What comes waits until serve is called.
func newPortProxy(at netip.AddrPort, to proxyTarget) (*portProxy, error) {
	tcp, udp := "tcp4", "udp4"
	if at.Addr().Is6() {
		tcp, udp = "tcp6", "udp6"
	}
	listener, err := net.ListenTCP(tcp, net.TCPAddrFromAddrPort(at))
	if err != nil {
		return nil, fmt.Errorf("bind port %s: %w", at, err)
	}
	conn, err := net.ListenUDP(udp, net.UDPAddrFromAddrPort(at))
	if err != nil {
		return nil, errors.Join(fmt.Errorf("bind port %s: %w", at, err), listener.Close())
	}
	f := &portProxy{tcp: listener, udp: conn, conns: map[net.Conn]cluster.ID{}, flows: map[udpClient]*udpFlow{}}
	f.to.Store(&to)
	if err := enablePktInfo(conn, at.Addr().Is6()); err != nil {
		f.closeListeners()
		return nil, fmt.Errorf("bind port %s: %w", at, err)
	}
	return f, nil
}

// inDialNamespace runs what opens a connection, where the forwarder is to open it.
func (p *portProxy) inDialNamespace(open func() error) error {
	if p.dialNamespace == "" {
		return open()
	}
	return Inside(p.dialNamespace, open)
}

// closeListeners gives the port back. Connections that are open go on until serve ends.
func (p *portProxy) closeListeners() {
	p.tcp.Close()
	p.udp.Close()
}

// closeConns ends the open connections to an allocation, which would not notice that it is gone. With the zero ID all end, and there will be no more.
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

// serve carries until the port is released and all connections have ended.
func (p *portProxy) serve() {
	var all sync.WaitGroup
	all.Go(func() { p.serveUDP(&all) })
	slots := make(chan struct{}, maxConnections)
	for {
		slots <- struct{}{}
		c, err := p.tcp.AcceptTCP()
		if errors.Is(err, net.ErrClosed) {
			break
		}
		if err != nil { // too many files are open, for one: what waits is served when some are closed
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

// trackConn notes a connection, so that closeConn finds it. It reports whether it may be used.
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

// target is where what somebody sends to an address goes now.
func (p *portProxy) target(from netip.Addr, at, last netip.AddrPort) (proxyTarget, bool) {
	if p.choose != nil {
		return p.choose(from, at, last)
	}
	return *p.to.Load(), true
}

// dialBackend opens the connection that is to go on from outer. Of several instances that there are another is tried when one does not answer.
func (p *portProxy) dialBackend(outer *net.TCPConn) (to proxyTarget, c net.Conn, err error) {
	from, at := outer.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap(), outer.LocalAddr().(*net.TCPAddr).AddrPort()
	for range maxDialAttempts {
		next, ok := p.target(from, netip.AddrPortFrom(at.Addr().Unmap(), at.Port()), netip.AddrPort{})
		if !ok {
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

// proxyTCP carries one to the allocation and back. Each side's end is told to the other.
func (p *portProxy) proxyTCP(outer *net.TCPConn) {
	defer p.untrackConn(outer)
	if !p.trackConn(outer, p.to.Load().Alloc) {
		return
	}
	to, c, err := p.dialBackend(outer)
	if err != nil {
		_ = outer.SetLinger(0) // it hears a refusal, not an empty answer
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
	if _, err := io.Copy(to, from); err != nil { // one of the two is broken: so is the whole
		_ = to.SetLinger(0)
		_ = from.SetLinger(0)
		to.Close()
		from.Close()
		return
	}
	_ = to.CloseWrite()
}

// serveUDP carries each client's by a socket of its own, so that answers find back.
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
			continue // what came back of an answer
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

// enablePktInfo has the kernel tell with each datagram to which address it came.
func enablePktInfo(c *net.UDPConn, ipv6 bool) error {
	level, option := unix.IPPROTO_IP, unix.IP_PKTINFO
	if ipv6 {
		level, option = unix.IPPROTO_IPV6, unix.IPV6_RECVPKTINFO
	}
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	var opErr error
	err = raw.Control(func(fd uintptr) { opErr = unix.SetsockoptInt(int(fd), level, option, 1) })
	return errors.Join(err, opErr)
}

// replyPktInfo is what must go with an answer so that it comes from the address that a datagram came to, made of what came with that one. The interface is left to
// the routes, unless the address means nothing without it.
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
		return string(control) // which the data is a part of
	}
	return ""
}

// flowFor is the one of a client, which is new if there was none to the allocation that has the port now. It is nil if there can be none.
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
	if !ok {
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

// copyUDPReplies carries what the allocation sends to a client, until both were quiet for long.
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

// datagramPool hold a datagram of any size each.
var datagramPool = sync.Pool{New: func() any { return new([1 << 16]byte) }}

// readDatagram waits for a datagram and passes it on. Thousands of flows may wait: none has a buffer meanwhile.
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
