// This file defines the WireGuard tunnel's configuration, published record and status.

package tunnel

import (
	"cmp"
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
)

// MTU is the maximum packet size inside the tunnel. It is the IPv6 minimum, so nearly every path
// carries the packets whole. On other paths they are fragmented, and if fragments are lost the MTU
// is lowered; see Peer.MTU.
const MTU = 1280

// MinMTU is the lower limit for a path's MTU. It is what remains of the 576 bytes that every IPv4
// path carries.
const MinMTU = 512

// reconcileInterval is the period of routine reconciles, which reset the endpoints of silent peers.
const reconcileInterval = 15 * time.Second

// Config configures a tunnel. Services, Behind, Port, Linger and Log are optional.
type Config struct {
	Self cluster.ID
	Dir  string // holds the key and the control socket; created on first use
	// Link is the interface name. The interfaces of allocations must start with the same two letters.
	Link string
	// Services is the range of service virtual IPs. While the NAT rules that translate them are
	// missing, their packets are routed into the tunnel, which drops them.
	Services netip.Prefix
	// Port is the UDP port at which other nodes reach this one. If 0, a free port is picked and
	// saved. It is also the number of the routing table.
	Port uint16
	// Members returns all gossip members. Changed returns a channel that is closed when they
	// change.
	Members func() []cluster.Member
	Changed func() <-chan struct{}
	// Behind returns this node's public address if it is behind NAT, and otherwise the zero Addr.
	// If nil, the node is not behind NAT.
	Behind func() netip.Addr
	// Start runs this binary with the arguments, in a process that outlives the agent. It returns
	// once the process has started.
	Start func(ctx context.Context, arguments []string) error
	// Linger is how long the tunnel remains after the last allocation is gone. It defaults to 5
	// minutes.
	Linger time.Duration
	Log    *slog.Logger
}

// Tunnel connects to the allocations of other nodes. It is safe for concurrent use.
type Tunnel struct {
	config          Config
	sessionLifetime time.Duration // shorter in tests
	pollInterval    time.Duration // reconcileInterval, but longer in tests
	guard           guardState

	mu          sync.Mutex
	subnet      cluster.Subnet    // zero if no local allocation has a network
	record      *cluster.Tunnel   // nil if there is no tunnel
	key         cluster.TunnelKey // private key, loaded on first use
	changed     chan struct{}     // closed when subnet, record or replication changes
	lastErr     error             // result of the last reconcile
	overlaps    []netip.Prefix    // host networks that overlap the cluster's range
	warnedTable int               // routing table whose failed save was logged; used only by Run
	replication replicationState
}

// New returns a tunnel that does nothing until [Tunnel.SetSubnet] and Run are called.
func New(config Config) *Tunnel {
	config.Linger = cmp.Or(config.Linger, 5*time.Minute)
	if config.Log == nil {
		config.Log = slog.New(slog.DiscardHandler)
	}
	return &Tunnel{config: config, sessionLifetime: sessionLifetime, pollInterval: reconcileInterval, changed: make(chan struct{})}
}

// SetSubnet sets the subnet of this node's allocations. The zero Subnet means that none has a
// network any more. Repeating a call has no effect. It fails if the node's key or port can be
// neither loaded nor created.
func (t *Tunnel) SetSubnet(subnet cluster.Subnet) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if subnet == t.subnet {
		return nil
	}
	if subnet != (cluster.Subnet{}) {
		if t.key.IsZero() {
			key, err := loadOrCreateKey(t.config.Dir)
			if err != nil {
				return err
			}
			t.key = key
		}
		if t.config.Port == 0 {
			port, err := loadOrPickPort(t.config.Dir)
			if err != nil {
				return err
			}
			t.config.Port = port // Run reads the port only after this
		}
		next := cluster.Tunnel{Subnet: subnet, Key: publicKey(t.key), Port: t.config.Port}
		if t.record == nil {
			next.Seen, next.Heard = loadNATState(t.config.Dir)
		} else {
			next.Seen, next.Heard = t.record.Seen, t.record.Heard
		}
		t.record = &next
	}
	t.subnet = subnet
	t.notifyLocked()
	return nil
}

// Record returns the tunnel information for this node to publish, or nil if it has no tunnel.
func (t *Tunnel) Record() *cluster.Tunnel {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.record
}

// Changed returns a channel that is closed when the result of Record changes. Spurious wakeups are
// possible.
func (t *Tunnel) Changed() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.changed
}

// SetObservedAddr sets the address from which other nodes see this node's packets arrive.
func (t *Tunnel) SetObservedAddr(at netip.AddrPort) {
	t.updateRecord(func(r *cluster.Tunnel) { r.Seen = at })
}

// updateRecord modifies the published record and persists its NAT state.
func (t *Tunnel) updateRecord(change func(*cluster.Tunnel)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.record == nil {
		return
	}
	next := *t.record
	change(&next)
	if next.Seen == t.record.Seen && slices.Equal(next.Heard, t.record.Heard) && next.Replicates == t.record.Replicates {
		return
	}
	t.record = &next
	t.notifyLocked()
	if err := saveNATState(t.config.Dir, next.Seen, next.Heard); err != nil { // the next agent rediscovers it
		t.config.Log.Debug("cannot save the list of reachable peers", "err", err)
	}
}

func (t *Tunnel) notifyLocked() {
	close(t.changed)
	t.changed = make(chan struct{})
}

// State is a snapshot of a tunnel's status.
type State struct {
	Link    string
	There   bool   // the interface exists; it is not created until another node has allocation networks
	Kernel  bool   // kernel WireGuard is in use, not the userspace process
	Port    uint16 // UDP
	Subnet  cluster.Subnet
	Problem string // the last error, which is being retried; "" if healthy
	// InTheWay lists host networks that overlap the cluster's range. They take precedence, so
	// remote allocations with these addresses are unreachable.
	InTheWay []netip.Prefix
	Peers    []Peer // sorted by name
}

// Peer is the status of the tunnel to another node.
type Peer struct {
	Node     cluster.ID
	Name     string
	Subnet   cluster.AddressRange
	Via      string         // name of the relay node; "" if direct
	Hidden   bool           // the peer is behind NAT
	MTU      int            // lower than the constant MTU if the path drops larger packets
	Endpoint netip.AddrPort // the last address that it sent from, or the one being tried
	Heard    time.Time      // last handshake, normally every two minutes; zero if none since the last reset
	Sent     uint64         // bytes
	Received uint64
}

// Address returns the peer's own address in the tunnel, at which its kernel responds.
func (p Peer) Address() netip.Addr { return addressOf(p.Subnet) }

// addressOf returns a node's own address in the first prefix of its subnet.
func addressOf(subnet cluster.AddressRange) netip.Addr {
	all := subnet.Prefixes()
	if len(all) == 0 {
		return netip.Addr{}
	}
	return firstAddr(all[0])
}

// Overhead returns the number of bytes that encapsulation adds to each packet for the peer.
func (p Peer) Overhead() int {
	if p.Endpoint.Addr().Is4() {
		return 60
	}
	return 80
}

// firstAddr returns the node's own address in a prefix, which is never given to an allocation.
func firstAddr(p netip.Prefix) netip.Addr { return p.Masked().Addr().Next() }

// Alive reports whether the peer completed a handshake recently.
func (p Peer) Alive(now time.Time) bool { return !isSilent(p.Heard, now) }
