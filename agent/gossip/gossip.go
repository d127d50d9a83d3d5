// This file configures, starts and stops memberlist.

package gossip

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
)

// Config configures a node's gossip. Its functions can be called concurrently, and are never called
// with a lock held.
type Config struct {
	ID      cluster.ID
	Cluster string   // cluster ID; nodes of other clusters are ignored
	Keys    [][]byte // 32 bytes each; the first encrypts, all decrypt

	Bind      string    // host:port for TCP and UDP; port 0 picks a free one
	Advertise string    // IP:port for other nodes; the address and port default to those of Bind
	Transport Transport // nil for real sockets; Open takes ownership

	// Hint is a text of at most 256 bytes that other nodes learn together with liveness, before the
	// record arrives. It tells them where Fetch reaches this node. It is not signed.
	Hint string
	// Registration grows each time that the node registers with the cluster. It is the first half
	// of a version.
	Registration uint64
	// Sign signs with the key of the node's certificate.
	Sign func(digest []byte) ([]byte, error)
	// Certificate returns the node's certificate in DER form. It is called on each publication and
	// every 10 s.
	Certificate func() []byte
	// Verify checks that the certificate belongs to the node in this cluster and that its key made
	// the signature. It must ignore expiry: a record stays valid after its certificate expires.
	Verify func(node cluster.ID, certificate, digest, signature []byte) error

	// Fetch sends a request of at most MaxRequest bytes to a node's [Gossip.HandleFetch] and
	// returns the response of at most MaxAnswer bytes. It must return when ctx is done. If nil,
	// only parts that fit into packets are received.
	Fetch func(ctx context.Context, from cluster.ID, request []byte) ([]byte, error)
	// Near reports whether an address is reachable without a router. If nil, all addresses are.
	Near func(netip.Addr) bool
	// Peers returns additional addresses (IP:port) to join. It can be nil.
	Peers func() []string
	// Dir is the directory in which member addresses are saved. If "", nothing is saved.
	Dir string
	// Logger can be nil to discard logs.
	Logger *slog.Logger
}

// Measured memberlist settings. A crash is detected everywhere after 2 s, as fast as a lease
// expires. Probes make up most idle traffic. Probing every 300 ms with the same suspicion timeout
// cost 50 % more and was no faster, because memberlist waits for fewer confirmations below
// suspicionMult 3.
const (
	probeInterval    = 500 * time.Millisecond
	probeTimeout     = 150 * time.Millisecond
	gossipInterval   = 100 * time.Millisecond
	pushPullInterval = 30 * time.Second
	streamTimeout    = 2 * time.Second
	retransmitMult   = 8 // together with gossipNodes, gets refutations through packet loss
	gossipNodes      = 4
	// recordRetransmits is how often each node sends a new part, in a cluster of any size. About one node in
	// 3,000 misses it, or one in 270 at 30 % packet loss; see repair.go.
	recordRetransmits = 8
	// A failed probe lowers a node's health score and slows its probes by up to this factor. With
	// two or three nodes, no other node can confirm that the peer is at fault, so each crash delays
	// detection of the next: 8 allows 3.5 s and more, while 2 limits it to a second per probe. The
	// value is fixed at creation, when the cluster size is unknown. Larger clusters had no more
	// false positives with 2 or 3.
	awarenessMaxMult = 2
	// The suspicion timeout is suspicionMult × probeInterval × max(1, log10(nodes)): 1 s, or 2 s
	// with 100 nodes.
	suspicionMult    = 2
	suspicionMaxMult = 4
	packetSize       = 1300 // fits a tunnel MTU (WireGuard: 1420) with UDP and IPv6 headers
	maxQueued        = 512  // queued broadcasts; push/pull recovers any that are dropped
	maxMembers       = 8192
)

// Gossip is a node's gossip instance. Its methods are safe for concurrent use before, during and
// after Run.
type Gossip struct {
	config    Config
	log       *slog.Logger
	name      string // memberlist name
	addr      netip.AddrPort
	transport *transportShim
	ml        atomic.Pointer[memberlist.Memberlist] // nil until the first call of memberlist
	// memberlist returns the memberlist, and creates it at the first contact with another node. Its timers
	// would cause most of the CPU use of a node that is alone.
	memberlist func() (*memberlist.Memberlist, error)
	keyring    *memberlist.Keyring
	rekeyMu    sync.Mutex // serializes Rekey
	queue      *memberlist.TransmitLimitedQueue
	startCount uint64          // number of previous starts
	alive      atomic.Int64    // number of live members
	repairCh   chan cluster.ID // tells repairLoop of a peer that is ahead
	fetchCh    chan struct{}   // wakes fetchLoop
	saveCh     chan struct{}   // wakes saveLoop when addresses change
	stateFile  stateFile
	shutdownMu sync.RWMutex // read-locked to keep memberlist from being shut down
	stopped    bool         // guarded by shutdownMu; memberlist is shutting down or has shut down

	republishCh chan struct{} // requests a full republish
	duplicateCh chan struct{} // see DuplicatesChanged
	contacted   chan struct{} // closed once memberlist was created

	publishMu sync.Mutex // serializes publications; acquired before mu
	left      bool       // guarded by publishMu; the leave record was published

	mu                sync.Mutex   // acquired after memberlist's lock; never call memberlist while holding it
	closed            bool         // delegates are no-ops
	edition           uint64       // this node's highest edition, published or seen
	unsent            []*broadcast // broadcasts of the newest publication
	members           map[cluster.ID]*memberState
	tombstones        map[cluster.ID]tombstone
	savedAddrs        map[cluster.ID]netip.AddrPort // loaded from disk
	pending           map[cluster.ID]*pendingFetch
	lastJoinAttempt   map[netip.AddrPort]time.Time
	joinErrors        map[netip.AddrPort]string // last join error per address
	conflicts         map[string]bool           // conflict messages
	unloggedConflicts []string
	rejectWarned      map[cluster.ID]bool // nodes for which a forged part was logged
	stats             Stats
	viewVersion       uint64
	view              *View // cached; nil if stale
	changed           chan struct{}
	versionSum        *version // cached; nil if stale
	lag               lagDetector
}

// Stats holds gossip counters, mostly of errors.
type Stats struct {
	Refused    uint64 // parts with an invalid signature
	Malformed  uint64 // unparsable packets, summaries and responses
	Conflicts  uint64 // duplicate node IDs, and different parts with the same version
	Fetches    uint64
	Unfetched  uint64 // failed fetches
	Dropped    uint64 // members or parts over the limits
	Streams    uint64 // TCP connections closed because too many were open
	Unjoined   uint64 // failed attempts to join a missing member
	Unsaved    uint64 // failed writes of the saved addresses
	Queued     int    // broadcasts currently queued
	Needed     int    // records that are known but incomplete
	HealthLoss int    // memberlist's health score: 0 is healthy; higher, up to 2, means slow or partitioned
}

// Open binds the sockets. It contacts no other node before Run. The
// caller must call Run to release the sockets, if only with a canceled context.
func Open(config Config) (*Gossip, error) {
	if err := config.validate(); err != nil {
		return nil, err
	}
	g := &Gossip{
		config: config, log: cmp.Or(config.Logger, slog.New(slog.DiscardHandler)),
		fetchCh: make(chan struct{}, 1), saveCh: make(chan struct{}, 1), republishCh: make(chan struct{}, 1), changed: make(chan struct{}),
		repairCh: make(chan cluster.ID), duplicateCh: make(chan struct{}, 1), contacted: make(chan struct{}),
		members: map[cluster.ID]*memberState{}, tombstones: map[cluster.ID]tombstone{}, pending: map[cluster.ID]*pendingFetch{},
		lastJoinAttempt: map[netip.AddrPort]time.Time{}, joinErrors: map[netip.AddrPort]string{},
		conflicts: map[string]bool{}, rejectWarned: map[cluster.ID]bool{},
	}
	g.loadState()
	ring, err := memberlist.NewKeyring(nil, config.Keys[0])
	if err != nil {
		return nil, err
	}
	g.keyring = ring
	if err := setKeys(ring, config.Keys); err != nil {
		return nil, err
	}
	inner := config.Transport
	if inner == nil {
		if inner, err = listen(config.Bind); err != nil {
			return nil, err
		}
	}
	g.queue = &memberlist.TransmitLimitedQueue{NumNodes: func() int { return 1 }, RetransmitMult: recordRetransmits}
	nat := newNATRoutes(ring, config.Near, inner.WriteTo, g.natChanged)
	if err := g.resolveAdvertiseAddr(inner); err != nil {
		return nil, errors.Join(err, inner.Shutdown())
	}
	nat.addr, nat.name = g.addr, g.name
	g.memberlist = sync.OnceValues(g.createMemberlist)
	g.transport = newTransportShim(inner, nat)
	g.transport.isSmall = g.isSmall
	g.handleNodeEvent(g.name, delegate{g}.NodeMeta(0), true)
	g.transport.start(func() { g.memberlist() }) // a later call reports the error
	return g, nil
}

func (c Config) validate() error {
	switch {
	case c.ID.IsZero():
		return errors.New("open gossip: no node ID")
	case c.Cluster == "" || len(c.Cluster) > 64:
		return errors.New("open gossip: the cluster label must be 1 to 64 bytes long")
	case c.Sign == nil || c.Certificate == nil || c.Verify == nil:
		return errors.New("open gossip: Sign, Certificate and Verify are required")
	}
	if len(c.Hint) > maxHint {
		return fmt.Errorf("open gossip: the hint has %d bytes, which exceeds the limit of %d", len(c.Hint), maxHint)
	}
	return checkKeys(c.Keys)
}

// loadState loads the saved state and persists the incremented start count.
func (g *Gossip) loadState() {
	if g.config.Dir != "" {
		g.stateFile.path = filepath.Join(g.config.Dir, stateFileName)
	}
	m, err := g.stateFile.load()
	if err != nil {
		g.log.Warn("cannot read cached member addresses; discarding them", "file", g.stateFile.path, "err", err)
	}
	g.startCount, g.savedAddrs = m.Starts&0x7fffffff, m.Members
	delete(g.savedAddrs, g.config.ID)
	g.edition = g.startCount << 32
	if err := g.stateFile.save(savedState{Starts: g.startCount + 1, Members: g.savedAddrs}); err != nil {
		// The next start will reuse this start count. It will begin below this run's editions and
		// move above them once it sees them.
		g.edition += 1 << 31
		g.log.Warn("cannot cache member addresses; free up disk space or make the disk writable", "file", g.stateFile.path, "err", err)
	}
}

// resolveAdvertiseAddr determines the node's advertised address and memberlist name.
func (g *Gossip) resolveAdvertiseAddr(inner Transport) error {
	host, port, err := splitHostPort(g.config.Advertise)
	if err != nil {
		return fmt.Errorf("advertise gossip: %q is not IP:port: %w", g.config.Advertise, err)
	}
	ip, port, err := inner.FinalAdvertiseAddr(host, port)
	if err != nil {
		return err
	}
	addr, ok := netip.AddrFromSlice(ip)
	if !ok || port <= 0 || port > 0xffff {
		return fmt.Errorf("advertise gossip: %v:%d is not a valid address", ip, port)
	}
	g.addr = netip.AddrPortFrom(addr.Unmap(), uint16(port))
	g.name = nameOf(g.config.ID, g.addr)
	return nil
}

func (g *Gossip) createMemberlist() (*memberlist.Memberlist, error) {
	g.mu.Lock()
	closed := g.closed
	g.mu.Unlock()
	if closed {
		return nil, errStopped
	}
	c := memberlist.DefaultLANConfig()
	c.Name, c.Label, c.Keyring = g.name, labelOf(g.config.Cluster), g.keyring
	c.AdvertiseAddr, c.AdvertisePort = g.addr.Addr().String(), int(g.addr.Port())
	c.BindAddr, c.BindPort = c.AdvertiseAddr, c.AdvertisePort
	c.ProbeInterval, c.ProbeTimeout, c.GossipInterval, c.PushPullInterval = probeInterval, probeTimeout, gossipInterval, pushPullInterval
	c.IndirectChecks, c.RetransmitMult, c.GossipNodes = 3, retransmitMult, gossipNodes
	c.SuspicionMult, c.SuspicionMaxTimeoutMult, c.AwarenessMaxMultiplier = suspicionMult, suspicionMaxMult, awarenessMaxMult
	c.TCPTimeout, c.UDPBufferSize, c.EnableCompression = streamTimeout, packetSize, false
	c.LogOutput, c.Logger = nil, memberlistLogger(g.log)
	c.Transport = g.transport
	c.Delegate, c.Events, c.Alive, c.Ping = delegate{g}, delegate{g}, delegate{g}, delegate{g}
	ml, err := memberlist.Create(c)
	g.ml.Store(ml)
	close(g.contacted)
	return ml, err
}

var errStopped = errors.New("gossip has stopped")

// labelOf returns the label that identifies the cluster in every packet: a short hash of its ID.
func labelOf(cluster string) string {
	digest := sha256.Sum256([]byte(cluster))
	return base64.RawURLEncoding.EncodeToString(digest[:6])
}

// Address returns this node's advertised address.
func (g *Gossip) Address() netip.AddrPort { return g.addr }

// Run participates in gossip until ctx is done. It returns after all its goroutines have stopped.
func (g *Gossip) Run(ctx context.Context) error {
	group, inner := errgroup.WithContext(ctx)
	group.Go(func() error { g.rejoinLoop(inner); return nil })
	group.Go(func() error { g.fetchLoop(inner); return nil })
	group.Go(func() error { g.repairLoop(inner); return nil })
	group.Go(func() error { g.transport.nat.run(inner); return nil })
	group.Go(func() error {
		select {
		case <-inner.Done():
			return nil
		case <-g.contacted:
		}
		if _, err := g.memberlist(); err != nil {
			return fmt.Errorf("start gossip: %w", err)
		}
		group.Go(func() error { g.pollWithoutUDP(inner); return nil })
		g.transport.load.run(inner, g.cpuTimes)
		return nil
	})
	group.Go(func() error { g.saveLoop(inner); return nil })
	group.Go(func() error { g.maintain(inner); return nil })
	group.Go(func() error {
		<-inner.Done()
		return g.shutdown() // also aborts dials in the other goroutines
	})
	return group.Wait()
}

// shutdown stops memberlist and waits for it. memberlist's Shutdown does not wait for a running
// probe, which lasts at most the probe interval scaled by the health score. The transport shim
// closes streams and aborts dials.
func (g *Gossip) shutdown() error {
	g.shutdownMu.Lock()
	defer g.shutdownMu.Unlock()
	g.stopped = true
	g.mu.Lock()
	g.closed = true
	g.mu.Unlock()
	ml, err := g.memberlist()
	if err != nil { // it does not exist, and now never will
		return g.transport.Shutdown()
	}
	probeWait := probeInterval*time.Duration(min(ml.GetHealthScore()+2, awarenessMaxMult)) + probeTimeout/2
	err = ml.Shutdown()
	<-time.After(probeWait)
	return err
}

// saveLoop persists member addresses when they change, at most every two seconds.
func (g *Gossip) saveLoop(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-g.saveCh:
			select {
			case <-ctx.Done(): // still save the last change
			case <-time.After(2*time.Second + g.fetchPause()):
			}
			if err := g.stateFile.save(g.stateToSave()); err != nil {
				g.count(func(s *Stats) { s.Unsaved++ })
				g.log.Warn("cannot cache member addresses; retrying at the next change", "file", g.stateFile.path, "err", err)
			}
		}
	}
}

// stateToSave returns the state to persist, with all members that have not left.
func (g *Gossip) stateToSave() savedState {
	g.mu.Lock()
	defer g.mu.Unlock()
	m := savedState{Starts: g.startCount + 1, Members: map[cluster.ID]netip.AddrPort{}}
	for id, at := range g.savedAddrs {
		if e, known := g.members[id]; !known || e.state != cluster.MemberLeft && !e.address().IsValid() {
			m.Members[id] = at
		}
	}
	for id, e := range g.members {
		if at := e.address(); id != g.config.ID && e.state != cluster.MemberLeft && at.IsValid() && len(m.Members) < maxSavedAddrs {
			m.Members[id] = at
		}
	}
	return m
}

// Stats returns the current counters.
func (g *Gossip) Stats() Stats {
	health := 0
	if ml := g.ml.Load(); ml != nil {
		health = ml.GetHealthScore()
	}
	queued := g.queue.NumQueued()
	g.transport.mu.Lock()
	streams := g.transport.refused
	g.transport.mu.Unlock()
	g.mu.Lock()
	defer g.mu.Unlock()
	s := g.stats
	s.Streams, s.Queued, s.Needed, s.HealthLoss = streams, queued, len(g.pending), health
	return s
}

// Conflicts returns up to 64 messages about node IDs that were claimed by two nodes.
func (g *Gossip) Conflicts() []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	all := slices.AppendSeq([]string{}, maps.Keys(g.conflicts))
	slices.Sort(all)
	return all
}

func (g *Gossip) count(add func(*Stats)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	add(&g.stats)
}
