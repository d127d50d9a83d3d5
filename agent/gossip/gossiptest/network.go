// Package gossiptest provides an in-memory network for gossip tests, with or without
// testing/synctest. It simulates packet loss, latency, partitions, NAT and suspended processes. Use
// Bubble to run synctest under the race detector.
package gossiptest

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// Network connects the transports that are opened on it. It is safe for concurrent use. Without
// injected faults, everything arrives immediately.
type Network struct {
	mu           sync.Mutex
	random       *rand.Rand
	loss         float64
	delay        time.Duration
	jitter       time.Duration
	nodes        map[netip.AddrPort]*Transport
	cut          map[addrPair]bool
	suspended    map[netip.AddrPort]bool
	udpBlocked   map[netip.AddrPort]bool
	natAddrs     map[netip.AddrPort]netip.AddrPort // public address of each node behind NAT
	lastOutbound map[addrPair]time.Time            // when a node behind NAT last sent to each destination
	sent         uint64
	bytes        uint64
}

type addrPair struct{ from, to netip.AddrPort }

const (
	packetBuffer = 1024
	streamBuffer = 64
	synTimeout   = time.Second // initial delay before a lost dial is retried; doubles each time
)

// New returns a network without faults. The seed determines which packets are lost.
func New(seed uint64) *Network {
	return &Network{
		random: rand.New(rand.NewPCG(seed, 1)),
		nodes:  map[netip.AddrPort]*Transport{}, cut: map[addrPair]bool{}, suspended: map[netip.AddrPort]bool{}, udpBlocked: map[netip.AddrPort]bool{},
		natAddrs: map[netip.AddrPort]netip.AddrPort{}, lastOutbound: map[addrPair]time.Time{},
	}
}

// SetLoss sets the packet loss rate, from 0 to 1, in each direction. Dials are retried as in TCP, and
// established streams lose nothing.
func (n *Network) SetLoss(share float64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.loss = share
}

// Delay sets the latency of packets and dials. A random jitter is added, which reorders packets.
func (n *Network) Delay(delay, jitter time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delay, n.jitter = delay, jitter
}

// Cut drops all traffic between two addresses, like an unplugged cable. Dials time out.
func (n *Network) Cut(a, b netip.AddrPort) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut[addrPair{a, b}], n.cut[addrPair{b, a}] = true, true
}

// CutOneWay drops traffic from one address to another, but not in the opposite direction.
func (n *Network) CutOneWay(from, to netip.AddrPort) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut[addrPair{from, to}] = true
}

// Isolate cuts an address off from all currently open transports.
func (n *Network) Isolate(a netip.AddrPort) {
	n.mu.Lock()
	all := slices.Collect(maps.Keys(n.nodes))
	n.mu.Unlock()
	for _, b := range all {
		if b != a {
			n.Cut(a, b)
		}
	}
}

// Split partitions the network between two groups of addresses.
func (n *Network) Split(one, other []netip.AddrPort) {
	for _, a := range one {
		for _, b := range other {
			n.Cut(a, b)
		}
	}
}

// BlockUDP drops all UDP packets to and from the address, like a firewall. Streams still pass.
func (n *Network) BlockUDP(a netip.AddrPort) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.udpBlocked[a] = true
}

// natMappingTTL is how long a NAT admits replies.
const natMappingTTL = 30 * time.Second

// PutBehindNAT puts address a behind NAT. Its packets come from seen, and only recent destinations can
// reach it there. It cannot be dialed.
func (n *Network) PutBehindNAT(a, seen netip.AddrPort) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.natAddrs[a] = seen
}

// translateLocked returns the recipient of a packet after NAT, and whether the packet is admitted.
func (n *Network) translateLocked(from, to netip.AddrPort) (netip.AddrPort, bool) {
	if _, behindNAT := n.natAddrs[to]; behindNAT {
		return to, false
	}
	for a, seen := range n.natAddrs {
		if seen == to {
			return a, time.Since(n.lastOutbound[addrPair{a, from}]) < natMappingTTL
		}
	}
	return to, true
}

// Heal undoes all cuts and [Network.BlockUDP].
func (n *Network) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.cut)
	clear(n.udpBlocked)
}

// Suspend simulates a stopped process. Incoming packets queue up to the buffer size, and outgoing
// packets are lost.
func (n *Network) Suspend(a netip.AddrPort) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.suspended[a] = true
}

// Resume undoes Suspend and delivers the queued packets.
func (n *Network) Resume(a netip.AddrPort) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.suspended, a)
	if t := n.nodes[a]; t != nil {
		for _, p := range t.waiting {
			t.deliver(p)
		}
		t.waiting = nil
	}
}

// Sent returns the number of packets and bytes sent on the network.
func (n *Network) Sent() (packets, bytes uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.sent, n.bytes
}

// Connected reports whether a packet from a would reach b, ignoring random loss. Tests use it for
// traffic that bypasses this network but must fail with it.
func (n *Network) Connected(a, b netip.AddrPort) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return !n.cut[addrPair{a, b}] && !n.suspended[a] && !n.suspended[b] && n.nodes[a] != nil && n.nodes[b] != nil
}

// Open returns a new transport at the address, replacing any existing one.
func (n *Network) Open(at netip.AddrPort) *Transport {
	t := &Transport{network: n, at: at, packets: make(chan *memberlist.Packet, packetBuffer), streams: make(chan net.Conn, streamBuffer)}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.nodes[at] = t
	return t
}

// Transport is one node's implementation of memberlist.Transport.
type Transport struct {
	network *Network
	at      netip.AddrPort
	packets chan *memberlist.Packet
	streams chan net.Conn
	waiting []*memberlist.Packet // guarded by network.mu
}

var _ memberlist.Transport = (*Transport)(nil)

// FinalAdvertiseAddr returns the address at which the transport was opened.
func (t *Transport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return t.at.Addr().AsSlice(), int(t.at.Port()), nil
}

// WriteTo sends a packet. As with UDP, the result does not indicate delivery.
func (t *Transport) WriteTo(b []byte, addr string) (time.Time, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return time.Time{}, err
	}
	now := time.Now()
	n := t.network
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sent++
	n.bytes += uint64(len(b))
	if n.nodes[t.at] != t {
		return now, net.ErrClosed
	}
	if n.cut[addrPair{t.at, to}] || n.udpBlocked[t.at] || n.udpBlocked[to] || n.suspended[t.at] || n.random.Float64() < n.loss {
		return now, nil
	}
	from := t.at
	if seen, behindNAT := n.natAddrs[t.at]; behindNAT {
		from = seen
		n.lastOutbound[addrPair{t.at, to}] = now
	}
	to, passes := n.translateLocked(from, to)
	if !passes {
		return now, nil
	}
	packet := &memberlist.Packet{Buf: append([]byte{}, b...), From: net.UDPAddrFromAddrPort(from)}
	latency := n.latencyLocked()
	if latency == 0 {
		n.arriveLocked(packet, to)
		return now, nil
	}
	time.AfterFunc(latency, func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.arriveLocked(packet, to)
	})
	return now, nil
}

func (n *Network) latencyLocked() time.Duration {
	if n.jitter == 0 {
		return n.delay
	}
	return n.delay + time.Duration(n.random.Int64N(int64(n.jitter)))
}

func (n *Network) arriveLocked(p *memberlist.Packet, to netip.AddrPort) {
	t := n.nodes[to]
	switch {
	case t == nil:
	case n.suspended[to]:
		if len(t.waiting) < packetBuffer {
			t.waiting = append(t.waiting, p)
		}
	default:
		t.deliver(p)
	}
}

// deliver drops the packet if the receiver's buffer is full.
func (t *Transport) deliver(p *memberlist.Packet) {
	p.Timestamp = time.Now()
	select {
	case t.packets <- p:
	default:
	}
}

// PacketCh returns the channel of incoming packets.
func (t *Transport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// StreamCh returns the channel of incoming streams.
func (t *Transport) StreamCh() <-chan net.Conn { return t.streams }

// DialTimeout opens a stream. It fails immediately if nothing listens, and after the timeout if the
// path is cut.
func (t *Transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	n := t.network
	n.mu.Lock()
	latency := 2 * n.latencyLocked()
	for backoff := synTimeout; n.random.Float64() < n.loss*(2-n.loss) && latency < timeout; backoff *= 2 {
		latency += backoff
	}
	_, behindNAT := n.natAddrs[to]
	unreachable := behindNAT || n.cut[addrPair{t.at, to}] || n.cut[addrPair{to, t.at}] || n.suspended[t.at] || n.suspended[to]
	n.mu.Unlock()
	if unreachable || latency >= timeout {
		<-time.After(timeout)
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: os.ErrDeadlineExceeded}
	}
	if latency > 0 {
		<-time.After(latency)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	other := n.nodes[to]
	if other == nil || n.nodes[t.at] != t {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: errRefused}
	}
	local, remote := net.Pipe()
	ends := addrPair{t.at, to}
	select {
	case other.streams <- &stream{remote, n, ends}:
		return &stream{local, n, ends}, nil
	default:
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: fmt.Errorf("the queue of %s is full", to)}
	}
}

var errRefused = errors.New("connection refused")

// Shutdown removes the transport from the network.
func (t *Transport) Shutdown() error {
	t.network.mu.Lock()
	defer t.network.mu.Unlock()
	if t.network.nodes[t.at] == t {
		delete(t.network.nodes, t.at)
	}
	for {
		select {
		case conn := <-t.streams:
			conn.Close()
		default:
			return nil
		}
	}
}

// stream is a pipe that fails when its path is cut.
type stream struct {
	net.Conn
	network *Network
	ends    addrPair
}

func (s *stream) Write(b []byte) (int, error) {
	s.network.mu.Lock()
	broken := s.network.cut[s.ends] || s.network.suspended[s.ends.from] || s.network.suspended[s.ends.to]
	s.network.mu.Unlock()
	if broken {
		s.Close()
		return 0, &net.OpError{Op: "write", Net: "tcp", Err: os.ErrDeadlineExceeded}
	}
	return s.Conn.Write(b)
}
