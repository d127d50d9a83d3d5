package agent

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/cluster/cluster/agent/gossip/gossiptest"
)

// fleetNetwork is an in-memory network with TCP-like connections and gossip. A cut link affects
// both. A cut connection loses no data: it is delivered when the link returns, unless one end has
// timed out.
type fleetNetwork struct {
	gossip *gossiptest.Network

	mu        sync.Mutex // guards the fields below and all connections
	rng       *rand.Rand
	listeners map[netip.AddrPort]*fleetListener
	conns     map[*fleetConn]bool // the open ones
	cut       map[fleetLink]bool
	loss      float64
	delay     time.Duration
	ports     uint16
}

// fleetLink is one direction between two hosts.
type fleetLink struct{ from, to netip.Addr }

const (
	fleetDialerAckTimeout   = 5 * time.Second        // TCP_USER_TIMEOUT of the dialing side
	fleetDialerKeepalive    = 11 * time.Second       // until the dialing side detects a silent peer
	fleetListenerKeepalive  = 150 * time.Second      // until the accepting side does
	fleetListenerAckTimeout = 15 * time.Minute       // until the accepting side gives up on unacknowledged data
	fleetRetransmit         = 200 * time.Millisecond // first retransmission; doubles each time
	fleetMaxRetransmit      = 2 * time.Minute        // maximum between retransmissions
	fleetWindow             = 256 << 10              // bytes in flight between writer and reader
)

func newFleetNetwork(seed uint64) *fleetNetwork {
	return &fleetNetwork{gossip: gossiptest.New(seed), rng: rand.New(rand.NewPCG(seed, 2)), listeners: map[netip.AddrPort]*fleetListener{},
		conns: map[*fleetConn]bool{}, cut: map[fleetLink]bool{}, ports: 30000}
}

// gossipAddr returns the gossip address of a host.
func gossipAddr(host netip.Addr) netip.AddrPort { return netip.AddrPortFrom(host, 4648) }

// cutLink drops all traffic from one host to the other.
func (n *fleetNetwork) cutLink(from, to netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut[fleetLink{from, to}] = true
	n.gossip.CutOneWay(gossipAddr(from), gossipAddr(to))
	for e := range n.conns {
		if (fleetLink{e.host, e.peer.host}) != (fleetLink{from, to}) && (fleetLink{e.peer.host, e.host}) != (fleetLink{from, to}) {
			continue
		}
		silence := fleetListenerKeepalive
		if e.dialed {
			silence = fleetDialerKeepalive
		}
		n.afterFunc(silence, func() {
			if !n.connected(e.host, e.peer.host) {
				e.failLocked(syscall.ETIMEDOUT)
			}
		})
	}
}

// afterFunc calls f after d, with the network's lock held.
func (n *fleetNetwork) afterFunc(d time.Duration, f func()) {
	time.AfterFunc(d, func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		f()
	})
}

// connected reports whether both directions between two hosts work.
func (n *fleetNetwork) connected(a, b netip.Addr) bool {
	return !n.cut[fleetLink{a, b}] && !n.cut[fleetLink{b, a}]
}

// heal restores the links for which keep is false. Connections retransmit after a delay.
func (n *fleetNetwork) heal(keep func(fleetLink) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for line := range n.cut {
		if !keep(line) {
			delete(n.cut, line)
		}
	}
	n.gossip.Heal()
	for line := range n.cut {
		n.gossip.CutOneWay(gossipAddr(line.from), gossipAddr(line.to))
	}
	for e := range n.conns {
		if !n.connected(e.host, e.peer.host) {
			continue
		}
		e.unacked = false
		if len(e.outbox) > 0 || e.closing {
			delay := min(time.Since(e.since)/2+fleetRetransmit, fleetMaxRetransmit)
			n.afterFunc(time.Duration(n.rng.Int64N(int64(delay))), e.flushLocked)
		} else if e.peer.failure != nil && e.failure == nil {
			n.afterFunc(fleetDialerAckTimeout, func() { e.failLocked(syscall.ECONNRESET) })
		}
	}
}

// setLoss drops a share of all packets. Connections retransmit them, and gossip does not.
func (n *fleetNetwork) setLoss(share float64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.loss = share
	n.gossip.SetLoss(share)
}

// setDelay sets the latency of all traffic.
func (n *fleetNetwork) setDelay(delay time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delay = delay
	n.gossip.Delay(delay, delay/2)
}

// latencyLocked returns the delay of the next TCP segment, including retransmissions.
func (n *fleetNetwork) latencyLocked() time.Duration {
	latency := n.delay
	for backoff := fleetRetransmit; n.loss > 0 && n.rng.Float64() < n.loss && backoff < fleetMaxRetransmit; backoff *= 2 {
		latency += backoff
	}
	return latency
}

// fleetListener is a net.Listener on the simulated network.
type fleetListener struct {
	network *fleetNetwork
	at      netip.AddrPort
	conns   chan net.Conn
	closed  chan struct{}
	once    sync.Once
}

func (n *fleetNetwork) listen(at netip.AddrPort) (net.Listener, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.listeners[at] != nil {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: syscall.EADDRINUSE}
	}
	n.listeners[at] = &fleetListener{network: n, at: at, conns: make(chan net.Conn, 64), closed: make(chan struct{})}
	return n.listeners[at], nil
}

// Accept implements net.Listener.
func (l *fleetListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close unblocks Accept and resets the pending connections.
func (l *fleetListener) Close() error {
	l.once.Do(func() {
		close(l.closed)
		l.network.mu.Lock()
		defer l.network.mu.Unlock()
		delete(l.network.listeners, l.at)
		for {
			select {
			case conn := <-l.conns:
				conn.(*fleetConn).failLocked(net.ErrClosed)
				conn.(*fleetConn).peer.failLocked(syscall.ECONNRESET)
			default:
				return
			}
		}
	})
	return nil
}

// Addr implements net.Listener.
func (l *fleetListener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.at) }

// dial connects a host to a listener, retrying like TCP while the link is cut.
func (n *fleetNetwork) dial(ctx context.Context, from netip.Addr, address string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second) // as in link.Dialer
	defer cancel()
	for delay := time.Second; ; delay *= 2 {
		n.mu.Lock()
		latency, connected := n.latencyLocked()+n.latencyLocked(), n.connected(from, to.Addr())
		n.mu.Unlock()
		if connected {
			delay = latency
		}
		if delay > 0 {
			select {
			case <-time.After(delay):
			case <-ctx.Done():
				return nil, &net.OpError{Op: "dial", Net: "tcp", Err: context.Cause(ctx)}
			}
		}
		if connected {
			return n.connect(from, to)
		}
	}
}

func (n *fleetNetwork) connect(from netip.Addr, to netip.AddrPort) (net.Conn, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	listener := n.listeners[to]
	n.ports++
	local := &fleetConn{network: n, host: from, at: netip.AddrPortFrom(from, n.ports), dialed: true, changed: make(chan struct{})}
	remote := &fleetConn{network: n, host: to.Addr(), at: to, peer: local, changed: make(chan struct{})}
	local.peer = remote
	if listener == nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	select {
	case listener.conns <- remote:
		n.conns[local], n.conns[remote] = true, true
		return local, nil
	default:
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: errors.New("the queue is full")}
	}
}

// fleetConn is one end of a connection. network.mu guards all its fields.
type fleetConn struct {
	network       *fleetNetwork
	host          netip.Addr
	at            netip.AddrPort
	peer          *fleetConn
	dialed        bool
	inbox         []byte    // received and not yet read
	outbox        []byte    // sent and not yet delivered
	unacked       bool      // delivered data was not acknowledged
	since         time.Time // since when sent data has been unacknowledged
	peerClosed    bool      // the peer has closed, and all its data has arrived
	closing       bool      // this end has closed, and its data may be in flight
	failure       error     // returned by reads and writes; nil while open
	readDeadline  time.Time
	writeDeadline time.Time
	changed       chan struct{}
	flushPending  bool // a flush is scheduled
}

// notifyLocked wakes blocked readers and writers.
func (c *fleetConn) notifyLocked() {
	close(c.changed)
	c.changed = make(chan struct{})
}

// failLocked fails this end without notifying the peer.
func (c *fleetConn) failLocked(why error) {
	if c.failure == nil {
		c.failure = why
		delete(c.network.conns, c)
		c.notifyLocked()
	}
}

// flushLocked delivers the outbox if the link is up.
func (c *fleetConn) flushLocked() {
	c.flushPending = false
	n := c.network
	if n.cut[fleetLink{c.host, c.peer.host}] || c.failure != nil && !c.closing {
		return
	}
	c.unacked = n.cut[fleetLink{c.peer.host, c.host}]
	if c.closing {
		delete(n.conns, c)
	}
	if c.peer.failure != nil {
		if len(c.outbox) > 0 {
			c.failLocked(syscall.ECONNRESET)
		}
		return
	}
	c.peer.inbox = append(c.peer.inbox, c.outbox...)
	c.outbox = nil
	c.peer.peerClosed = c.peer.peerClosed || c.closing
	c.peer.notifyLocked()
	c.notifyLocked()
}

// sendLocked schedules the delivery of the outbox.
func (c *fleetConn) sendLocked() {
	n := c.network
	if !n.connected(c.host, c.peer.host) {
		timeout := fleetListenerAckTimeout
		if c.dialed {
			timeout = fleetDialerAckTimeout
		}
		since := c.since
		n.afterFunc(timeout, func() {
			if (len(c.outbox) > 0 || c.unacked) && c.since.Equal(since) && !n.connected(c.host, c.peer.host) {
				c.failLocked(syscall.ETIMEDOUT)
				delete(n.conns, c)
			}
		})
	}
	if c.flushPending {
		return
	}
	if latency := n.latencyLocked(); latency > 0 {
		c.flushPending = true
		n.afterFunc(latency, c.flushLocked)
		return
	}
	c.flushLocked()
}

// Write queues b. It blocks while the window is full.
func (c *fleetConn) Write(b []byte) (int, error) {
	n := c.network
	n.mu.Lock()
	defer n.mu.Unlock()
	for {
		switch {
		case c.failure != nil:
			return 0, &net.OpError{Op: "write", Net: "tcp", Err: c.failure}
		case !c.writeDeadline.IsZero() && !time.Now().Before(c.writeDeadline):
			return 0, os.ErrDeadlineExceeded
		case len(c.outbox)+len(c.peer.inbox) < fleetWindow:
			if len(c.outbox) == 0 && !c.unacked {
				c.since = time.Now()
			}
			c.outbox = append(c.outbox, b...)
			c.sendLocked()
			return len(b), nil
		}
		c.waitLocked(c.writeDeadline, c.peer)
	}
}

// Read implements net.Conn.
func (c *fleetConn) Read(b []byte) (int, error) {
	n := c.network
	n.mu.Lock()
	defer n.mu.Unlock()
	for {
		switch {
		case c.failure != nil:
			return 0, &net.OpError{Op: "read", Net: "tcp", Err: c.failure}
		case !c.readDeadline.IsZero() && !time.Now().Before(c.readDeadline):
			return 0, os.ErrDeadlineExceeded
		case len(c.inbox) > 0:
			count := copy(b, c.inbox)
			c.inbox = c.inbox[count:]
			c.notifyLocked()
			return count, nil
		case c.peerClosed:
			return 0, io.EOF
		}
		c.waitLocked(c.readDeadline, c)
	}
}

// waitLocked releases the lock until either end changes or the deadline passes.
func (c *fleetConn) waitLocked(until time.Time, other *fleetConn) {
	changed, otherChanged := c.changed, other.changed
	c.network.mu.Unlock()
	defer c.network.mu.Lock()
	var due <-chan time.Time
	if !until.IsZero() {
		timer := time.NewTimer(time.Until(until))
		defer timer.Stop()
		due = timer.C
	}
	select {
	case <-changed:
	case <-otherChanged:
	case <-due:
	}
}

// Close closes the connection. Written data is still delivered.
func (c *fleetConn) Close() error {
	n := c.network
	n.mu.Lock()
	defer n.mu.Unlock()
	if c.failure == nil {
		c.closing = true
		c.failLocked(net.ErrClosed)
		n.conns[c] = true // until the peer is notified
		c.sendLocked()
	}
	return nil
}

// LocalAddr implements net.Conn.
func (c *fleetConn) LocalAddr() net.Addr { return net.TCPAddrFromAddrPort(c.at) }

// RemoteAddr implements net.Conn.
func (c *fleetConn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.peer.at) }

// SetDeadline implements net.Conn.
func (c *fleetConn) SetDeadline(at time.Time) error { return c.setDeadlines(&at, &at) }

// SetReadDeadline implements net.Conn.
func (c *fleetConn) SetReadDeadline(at time.Time) error { return c.setDeadlines(&at, nil) }

// SetWriteDeadline implements net.Conn.
func (c *fleetConn) SetWriteDeadline(at time.Time) error { return c.setDeadlines(nil, &at) }

func (c *fleetConn) setDeadlines(read, write *time.Time) error {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	if read != nil {
		c.readDeadline = *read
	}
	if write != nil {
		c.writeDeadline = *write
	}
	c.notifyLocked()
	return nil
}

// resetHost aborts all connections of a host, as when its agent or the host itself dies. With
// notifyPeers, the kernel is still up and sends resets.
func (n *fleetNetwork) resetHost(host netip.Addr, notifyPeers bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for e := range n.conns {
		if e.host != host {
			continue
		}
		e.failLocked(syscall.ECONNABORTED)
		if notifyPeers && n.connected(host, e.peer.host) {
			e.peer.failLocked(syscall.ECONNRESET)
		}
	}
}
