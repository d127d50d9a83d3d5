// This file implements the TCP and UDP transport for memberlist, with resource limits.

package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/cluster/cluster/internal/timeutil"
)

// Transport carries packets and streams between nodes, over real sockets or an in-memory network.
type Transport = memberlist.Transport

// Packet is a datagram received by a Transport.
type Packet = memberlist.Packet

const (
	maxStreams     = 128     // concurrent inbound streams
	maxStreamRead  = 8 << 20 // bytes per stream; enough for push/pull with tens of thousands of nodes
	streamLifetime = 10 * time.Second
)

// transportShim wraps the transport for memberlist. It adds NAT traversal and limits the resources
// that peers can consume. Unlike memberlist, its Shutdown closes all streams and waits for its
// goroutines.
type transportShim struct {
	inner   Transport
	nat     *natRoutes
	load    overloadMonitor
	isSmall func() bool // whether the cluster is small; nil means that it is not
	packets chan *Packet
	streams chan net.Conn
	ctx     context.Context
	cancel  context.CancelFunc
	wg      sync.WaitGroup

	mu      sync.Mutex
	open    map[*limitedConn]bool
	inbound int
	refused uint64
	closed  bool
}

func newTransportShim(inner Transport, nat *natRoutes) *transportShim {
	ctx, cancel := context.WithCancel(context.Background())
	return &transportShim{inner: inner, nat: nat, packets: make(chan *Packet), streams: make(chan net.Conn), ctx: ctx, cancel: cancel, open: map[*limitedConn]bool{}}
}

// start begins to receive. It calls onContact before it passes on a packet or stream.
func (t *transportShim) start(onContact func()) {
	t.wg.Go(func() { t.acceptStreams(onContact) })
	t.wg.Go(func() { t.routePackets(onContact) })
}

// routePackets handles NAT packets and passes all others to memberlist.
func (t *transportShim) routePackets(onContact func()) {
	for {
		select {
		case <-t.ctx.Done():
			return
		case packet := <-t.inner.PacketCh():
			if t.nat.handlePacket(packet.Buf, addressOf(packet.From)) {
				continue
			}
			onContact()
			select {
			case t.packets <- packet:
			case <-t.ctx.Done():
				return
			}
		}
	}
}

// addressOf returns the address of a packet's sender.
func addressOf(from net.Addr) netip.AddrPort {
	udp, ok := from.(*net.UDPAddr)
	if !ok {
		return netip.AddrPort{}
	}
	at := udp.AddrPort()
	return netip.AddrPortFrom(at.Addr().Unmap(), at.Port())
}

// acceptStreams passes inbound streams to memberlist, or closes them if too many are open.
func (t *transportShim) acceptStreams(onContact func()) {
	for {
		select {
		case <-t.ctx.Done():
			return
		case conn := <-t.inner.StreamCh():
			s := t.track(conn, true)
			if s == nil {
				continue
			}
			onContact()
			select {
			case t.streams <- s:
			case <-t.ctx.Done():
				s.Close()
			}
		}
	}
}

// track registers and wraps a connection. At the limit or after shutdown, it closes the connection
// and returns nil.
func (t *transportShim) track(conn net.Conn, inbound bool) *limitedConn {
	t.mu.Lock()
	if t.closed || inbound && t.inbound >= maxStreams {
		t.refused++
		t.mu.Unlock()
		conn.Close()
		return nil
	}
	s := &limitedConn{Conn: conn, shim: t, inbound: inbound, readBudget: maxStreamRead}
	t.open[s] = true
	if inbound {
		t.inbound++
	}
	s.expiry = time.AfterFunc(streamLifetime, func() { s.Close() })
	t.mu.Unlock()
	return s
}

// FinalAdvertiseAddr and WriteTo delegate to the inner transport.
func (t *transportShim) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	return t.inner.FinalAdvertiseAddr(ip, port)
}

func (t *transportShim) WriteTo(b []byte, addr string) (time.Time, error) {
	return t.inner.WriteTo(b, addr)
}

// WriteToAddress sends a packet to a member, through a NAT mapping or relay if necessary. On an
// overloaded node, it blocks memberlist's broadcast loop afterwards. That loses no broadcast, and packets
// get fuller.
func (t *transportShim) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	sent, err := t.nat.write(b, a.Name, a.Addr)
	t.load.notePacket()
	if pace := t.pace(); pace > 0 && isBroadcastPacket(b, t.nat.keyring.GetPrimaryKey()) {
		timeutil.Sleep(t.ctx, pace)
	}
	return sent, err
}

// pace returns the pause after a broadcast packet. A small cluster has none: its bursts are cheap, and the pauses
// would use most of the second in which other nodes must learn that a task is stopping.
func (t *transportShim) pace() time.Duration {
	if t.isSmall != nil && t.isSmall() {
		return 0
	}
	return t.load.pace()
}

// PacketCh returns the packets for memberlist.
func (t *transportShim) PacketCh() <-chan *Packet { return t.packets }

func (t *transportShim) StreamCh() <-chan net.Conn { return t.streams }

// DialTimeout waits longer on an overloaded node, and so does the connection. memberlist suspects a member
// only once its probe over TCP has failed too, and starts no other probe meanwhile.
func (t *transportShim) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	conn, err := t.inner.DialTimeout(addr, timeout+t.load.extension())
	if err != nil {
		return nil, err
	}
	s := t.track(conn, false)
	if s == nil {
		return nil, net.ErrClosed
	}
	// memberlist writes its label before it sets a deadline.
	s.SetDeadline(time.Now().Add(timeout))
	return s, nil
}

// DialAddressTimeout connects to a member. It fails immediately if the member is behind NAT.
func (t *transportShim) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	if t.nat.isBehindNAT(a.Name) {
		return nil, errBehindNAT
	}
	return t.DialTimeout(a.Addr, timeout)
}

var errBehindNAT = errors.New("the node is behind NAT and accepts no inbound connections")

// Shutdown stops the transport and closes all streams.
func (t *transportShim) Shutdown() error {
	t.mu.Lock()
	t.closed = true
	open := slices.Collect(maps.Keys(t.open))
	t.mu.Unlock()
	for _, s := range open {
		s.Close()
	}
	err := t.inner.Shutdown()
	t.cancel()
	t.wg.Wait()
	return err
}

// limitedConn is a connection with limits on its lifetime and on the bytes read.
type limitedConn struct {
	net.Conn
	shim       *transportShim
	inbound    bool
	readBudget int
	expiry     *time.Timer
}

func (c *limitedConn) Read(b []byte) (int, error) {
	if c.readBudget <= 0 {
		return 0, fmt.Errorf("read stream of %s: over %d bytes", c.RemoteAddr(), maxStreamRead)
	}
	n, err := c.Conn.Read(b[:min(len(b), c.readBudget)])
	c.readBudget -= n
	return n, err
}

// SetDeadline extends the deadline on an overloaded node.
func (c *limitedConn) SetDeadline(t time.Time) error {
	if !t.IsZero() {
		t = t.Add(c.shim.load.extension())
	}
	return c.Conn.SetDeadline(t)
}

func (c *limitedConn) Close() error {
	c.shim.mu.Lock()
	if c.shim.open[c] {
		delete(c.shim.open, c)
		if c.inbound {
			c.shim.inbound--
		}
	}
	c.shim.mu.Unlock()
	c.expiry.Stop()
	return c.Conn.Close()
}

// netTransport is the real transport, with TCP and UDP on the same port.
type netTransport struct {
	tcp     *net.TCPListener
	udp     *net.UDPConn
	packets chan *Packet
	streams chan net.Conn
	ctx     context.Context
	cancel  context.CancelFunc
	wg      sync.WaitGroup
}

const (
	receiveBuffer = 1 << 20
	maxBindTries  = 10 // for port 0: a free TCP port can be in use for UDP
)

// listen opens both sockets. Port 0 picks a port that is free for both.
func listen(bind string) (*netTransport, error) {
	var last error
	for range maxBindTries {
		tcp, err := net.Listen("tcp", bind)
		if err != nil {
			return nil, fmt.Errorf("listen for gossip: %w", err)
		}
		at := tcp.Addr().(*net.TCPAddr)
		udp, err := net.ListenUDP("udp", &net.UDPAddr{IP: at.IP, Port: at.Port, Zone: at.Zone})
		if err != nil {
			tcp.Close()
			last = err
			continue
		}
		udp.SetReadBuffer(receiveBuffer) // best effort, up to the system limit
		s := &netTransport{tcp: tcp.(*net.TCPListener), udp: udp, packets: make(chan *Packet, 256), streams: make(chan net.Conn)}
		s.ctx, s.cancel = context.WithCancel(context.Background())
		s.wg.Go(s.accept)
		s.wg.Go(s.receive)
		return s, nil
	}
	return nil, fmt.Errorf("listen for gossip: %w", last)
}

func (t *netTransport) accept() {
	for {
		conn, err := t.tcp.Accept()
		if err != nil {
			if t.backOff() {
				continue
			}
			return
		}
		select {
		case t.streams <- conn:
		case <-t.ctx.Done():
			conn.Close()
			return
		}
	}
}

func (t *netTransport) receive() {
	buffer := make([]byte, 64<<10)
	for {
		n, from, err := t.udp.ReadFromUDPAddrPort(buffer)
		if err != nil {
			if t.backOff() {
				continue
			}
			return
		}
		if n == 0 {
			continue
		}
		packet := &Packet{Buf: append([]byte{}, buffer[:n]...), From: net.UDPAddrFromAddrPort(from), Timestamp: time.Now()}
		select {
		case t.packets <- packet:
		case <-t.ctx.Done():
			return
		}
	}
}

// backOff waits briefly after a socket error, such as too many open files, and reports whether to
// continue.
func (t *netTransport) backOff() bool {
	return timeutil.Sleep(t.ctx, 50*time.Millisecond)
}

// FinalAdvertiseAddr returns the given address and port, with the bound ones as defaults.
func (t *netTransport) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	bound := t.tcp.Addr().(*net.TCPAddr)
	port = cmp.Or(port, bound.Port)
	if ip == "" {
		if bound.IP.IsUnspecified() {
			return nil, 0, fmt.Errorf("advertise gossip: bound to all addresses: set advertise.serf to an address that other nodes can reach")
		}
		return bound.IP, port, nil
	}
	addr, err := netip.ParseAddr(ip)
	if err != nil {
		return nil, 0, fmt.Errorf("advertise gossip: %q is not an IP address", ip)
	}
	return net.IP(addr.Unmap().AsSlice()), port, nil
}

func (t *netTransport) WriteTo(b []byte, addr string) (time.Time, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return time.Time{}, err
	}
	_, err = t.udp.WriteToUDPAddrPort(b, netip.AddrPortFrom(to.Addr().Unmap(), to.Port()))
	return time.Now(), err
}

func (t *netTransport) PacketCh() <-chan *Packet { return t.packets }

func (t *netTransport) StreamCh() <-chan net.Conn { return t.streams }

func (t *netTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	dialer := net.Dialer{Timeout: timeout}
	return dialer.DialContext(t.ctx, "tcp", addr)
}

// Shutdown closes the sockets and waits for their readers.
func (t *netTransport) Shutdown() error {
	t.cancel()
	t.tcp.Close()
	t.udp.Close()
	t.wg.Wait()
	return nil
}

// splitHostPort parses IP:port with a numeric port, or a bare IP. For "" it returns zero values.
func splitHostPort(address string) (string, int, error) {
	if address == "" {
		return "", 0, nil
	}
	if _, err := netip.ParseAddr(address); err == nil {
		return address, 0, nil
	}
	host, text, err := net.SplitHostPort(address)
	if err != nil {
		return "", 0, err
	}
	port, err := strconv.ParseUint(text, 10, 16)
	return host, int(port), err
}
