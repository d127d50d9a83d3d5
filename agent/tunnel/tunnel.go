package tunnel

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
)

// MTU is how large packets in the tunnel are at most: the least that IPv6 allows, so that nearly every path takes them whole. On one that does not they
// go in fragments, and where these are lost they are made smaller: see Peer.MTU.
const MTU = 1280

// LeastMTU is the smallest that they are made: what is left of the 576 bytes that every path of IPv4 takes.
const LeastMTU = 512

// Config says whose tunnel it is. All but Port, Linger and Log must be set.
type Config struct {
	Self cluster.ID
	Dir  string // for the key and the socket of the process; made when the first is needed
	Link string // what the interface is called
	// Port is where other nodes reach this one, UDP; 0: a free one, which it keeps. It is the number of the table of routes, too.
	Port uint16
	// Members are all nodes as gossip has them, and Changed is closed when they would be others.
	Members func() []cluster.Member
	Changed func() <-chan struct{}
	// Behind is as which address others see this node if nobody connects to it, else none; nil: others do.
	Behind func() netip.Addr
	// Start has this program run with the arguments, in a process that outlives this one. It returns as soon as that has begun.
	Start func(ctx context.Context, arguments []string) error
	// Linger is how long the tunnel stays after the last allocation has gone; 0: 5 minutes.
	Linger time.Duration
	Log    *slog.Logger
}

// Tunnel leads to the allocations of other nodes. All methods may be called concurrently.
type Tunnel struct {
	config          Config
	sessionLifetime time.Duration // shorter in tests

	mu          sync.Mutex
	subnet      cluster.Subnet    // of this node; zero: none of its allocations has a network
	record      *cluster.Tunnel   // nil: as long as there was none
	key         cluster.TunnelKey // the private one, once it was needed
	changed     chan struct{}     // closed when subnet or record change
	lastErr     error             // of the last try to have all as it should be
	overlaps    []netip.Prefix    // of the machine that are in the way
	warnedTable int               // the table of routes of which it was told that its number cannot be written down; Run's
}

// New is a tunnel that does nothing before Use and Run.
func New(config Config) *Tunnel {
	if config.Linger == 0 {
		config.Linger = 5 * time.Minute
	}
	if config.Log == nil {
		config.Log = slog.New(slog.DiscardHandler)
	}
	return &Tunnel{config: config, sessionLifetime: sessionLifetime, changed: make(chan struct{})}
}

// Use says which addresses the allocations of this node have; the zero Subnet: none has a network any more. The same again changes nothing. An error
// means that the key of this node can neither be read nor made.
func (t *Tunnel) Use(subnet cluster.Subnet) error {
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
			t.config.Port = port // Run looks at it after this alone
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

// Record is what this node is to say of its tunnel to others, nil if it has none.
func (t *Tunnel) Record() *cluster.Tunnel {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.record
}

// Changed is closed when Record would answer otherwise than at this call, and sometimes without need.
func (t *Tunnel) Changed() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.changed
}

// Seen takes in where others see this node's packets come from.
func (t *Tunnel) Seen(at netip.AddrPort) { t.updateRecord(func(r *cluster.Tunnel) { r.Seen = at }) }

// updateRecord changes what others are told.
func (t *Tunnel) updateRecord(change func(*cluster.Tunnel)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.record == nil {
		return
	}
	next := *t.record
	change(&next)
	if next.Seen == t.record.Seen && slices.Equal(next.Heard, t.record.Heard) {
		return
	}
	t.record = &next
	t.notifyLocked()
	if err := saveNATState(t.config.Dir, next.Seen, next.Heard); err != nil { // the next agent finds out again
		t.config.Log.Debug("cannot save the list of reachable peers", "err", err)
	}
}

func (t *Tunnel) notifyLocked() {
	close(t.changed)
	t.changed = make(chan struct{})
}

// State is how a tunnel is at one moment.
type State struct {
	Link    string
	There   bool   // the interface is; it is not while no other node has allocations with networks
	Kernel  bool   // the kernel encrypts, no process
	Port    uint16 // UDP
	Subnet  cluster.Subnet
	Problem string // why it is not as it should be, "" if it is; it is tried again
	// InTheWay are networks of this machine with addresses of the cluster's range: they are reached, allocations of other nodes with these addresses are not.
	InTheWay []netip.Prefix
	Peers    []Peer // by name
}

// Peer is another node at the other end.
type Peer struct {
	Node     cluster.ID
	Name     string
	Subnet   cluster.AddressRange
	Via      string         // the node that carries what is for this one, "": nobody does, packets go there themselves
	Hidden   bool           // nobody connects to it
	MTU      int            // of packets to it; less than MTU where the path was found to lose larger ones
	Endpoint netip.AddrPort // where it was heard from last, or is looked for
	Heard    time.Time      // when both agreed on keys last, which they do every two minutes; zero: not since it was last greeted as a stranger
	Sent     uint64         // bytes
	Received uint64
}

// Address is the node's own at the other end. Its kernel answers there.
func (p Peer) Address() netip.Addr { return addressOf(p.Subnet) }

// addressOf is the first of a node's own addresses in its subnet.
func addressOf(subnet cluster.AddressRange) netip.Addr {
	all := subnet.Prefixes()
	if len(all) == 0 {
		return netip.Addr{}
	}
	return firstAddr(all[0])
}

// Overhead is how much larger packets are on their way to the peer than in the tunnel, in bytes.
func (p Peer) Overhead() int {
	if p.Endpoint.Addr().Is4() {
		return 60
	}
	return 80
}

// firstAddr is a node's own address in its subnet, which no allocation has.
func firstAddr(p netip.Prefix) netip.Addr { return p.Masked().Addr().Next() }

// Alive reports whether the peer was heard of lately.
func (p Peer) Alive(now time.Time) bool { return !isSilent(p.Heard, now) }
