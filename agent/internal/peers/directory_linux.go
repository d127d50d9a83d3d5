// This file implements the peer directory and its address cache.

package peers

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/agent/gossip"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/diskio"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/link"
)

// StartupTimeout is how long a new agent leaves services and rules unchanged while it waits for
// gossip about all known nodes. It bounds the wait for nodes that are down.
const StartupTimeout = 3 * time.Second

// Config configures a [Directory].
type Config struct {
	File           string // the address cache
	Self           cluster.ID
	WarnDuplicates bool                  // log a warning when several nodes have the same name
	Removed        func(cluster.ID) bool // reports whether a node was removed from the cluster; may be nil
	Logger         *slog.Logger
}

// Directory holds the decoded gossip records of all nodes. It caches their addresses on disk, for
// starts at which no node responds yet. It is safe for concurrent use.
type Directory struct {
	file           string
	self           cluster.ID
	warnDuplicates bool
	removed        func(cluster.ID) bool // may be nil
	logger         *slog.Logger
	current        atomic.Pointer[snapshot]
	source         atomic.Pointer[gossip.Gossip] // nil before Run
	decoded        map[cluster.ID]decodedRecord  // used only by Run
	cache          diskio.Cache
	saved          map[cluster.ID]savedPeer // what is on disk; used only by Run
	initial        map[cluster.ID]savedPeer // what was on disk at the start; immutable after Seed
	mu             sync.Mutex               // guards the fields below
	servers        map[cluster.ID]bool      // whether a node signs with a server certificate
	gossipHints    map[cluster.ID]string    // see [ServerList.Add]
}

// snapshot is an immutable state of the directory.
type snapshot struct {
	version        uint64
	members        []cluster.Member
	addrs          map[cluster.ID]savedPeer
	behindNAT      map[cluster.ID]bool   // nodes that accept no inbound connections
	leaving        map[cluster.ID]string // RPC addresses of the servers that are in the process of leaving
	catalog        *cluster.Catalog
	duplicateNames []string      // warnings about nodes with the same name
	next           chan struct{} // closed when a newer snapshot replaces this one

	// Every heartbeat and forwarded request needs the servers, so they are computed only once.
	serversOnce               sync.Once
	liveServers, otherServers []cluster.ID
}

// savedPeer is a node's entry in the address cache.
type savedPeer struct {
	RPC    string `json:"rpc"`
	Gossip string `json:"gossip,omitempty"`
	Server bool   `json:"server,omitempty"`
	Epoch  uint64 `json:"epoch,omitempty"` // servers only: the epoch of the server's state
	// Commands and Version are set for servers: the newest Raft command type that the server
	// supports, and its version. Without them, the other servers would have to wait for a server
	// that is down.
	Commands int    `json:"commands,omitempty"`
	Version  string `json:"version,omitempty"`
}

type decodedRecord struct {
	registration, edition uint64
	record                cluster.Record
}

// Open loads the address cache. The directory knows nothing else until Run is called.
func Open(c Config) (*Directory, error) {
	d := &Directory{file: c.File, self: c.Self, warnDuplicates: c.WarnDuplicates, removed: c.Removed, logger: c.Logger,
		decoded: map[cluster.ID]decodedRecord{},
		initial: map[cluster.ID]savedPeer{}, servers: map[cluster.ID]bool{}, gossipHints: map[cluster.ID]string{}}
	text, err := os.ReadFile(c.File)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return nil, fmt.Errorf("read cached node addresses: %w", err)
	default:
		if err := json.Unmarshal(text, &d.initial); err != nil { // gossip will provide the addresses again
			c.Logger.Warn("cannot read cached node addresses; discarding them", "file", c.File, "err", err)
			d.initial = map[cluster.ID]savedPeer{}
		}
	}
	d.saved = maps.Clone(d.initial)
	d.current.Store(&snapshot{addrs: d.initial, catalog: cluster.NewCatalog(nil), next: make(chan struct{})})
	return d, nil
}

// Members returns all nodes that gossip knows.
func (d *Directory) Members() []cluster.Member { return d.current.Load().members }

// Changed returns a channel that is closed at the next update of Members and Catalog.
func (d *Directory) Changed() <-chan struct{} { return d.current.Load().next }

// DuplicateNames returns one warning for each name that several live nodes share.
func (d *Directory) DuplicateNames() []string { return d.current.Load().duplicateNames }

// Catalog returns the service catalog of the members.
func (d *Directory) Catalog() *cluster.Catalog { return d.current.Load().catalog }

// Address returns the last known RPC address of a node. A leaving server has one until it leaves
// gossip, because the others may need its vote to elect the leader that removes it from Raft.
func (d *Directory) Address(id cluster.ID) (string, bool) {
	current := d.current.Load()
	address := cmp.Or(current.addrs[id].RPC, current.leaving[id])
	return address, address != ""
}

// Relays returns the servers through which a node behind NAT is reached, and nil for other nodes.
func (d *Directory) Relays(id cluster.ID) []cluster.ID {
	if !d.current.Load().behindNAT[id] {
		return nil
	}
	return d.OtherServers()
}

// SetServer records whether a node's certificate has the server role.
func (d *Directory) SetServer(id cluster.ID, server bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.servers[id] = server
}

// Understands returns the newest Raft command type that a server supports, and its version. The
// values may come from the cache.
func (d *Directory) Understands(server cluster.ID) (commands int, version string) {
	peer := d.current.Load().addrs[server]
	return peer.Commands, peer.Version
}

// NewestEpoch returns the highest epoch that a server has announced, including cached ones.
func (d *Directory) NewestEpoch() uint64 { return newestEpoch(d.current.Load().addrs) }

func newestEpoch(addrs map[cluster.ID]savedPeer) (newest uint64) {
	for _, p := range addrs {
		newest = max(newest, p.Epoch)
	}
	return newest
}

// Servers returns the servers, live ones first, each group ordered by ID. Live servers whose state
// is from an older epoch than another server's are left out.
func (d *Directory) Servers() []cluster.ID {
	return slices.Concat(d.current.Load().serversByLiveness())
}

// OtherServers returns the live servers except this node.
func (d *Directory) OtherServers() []cluster.ID {
	alive, _ := d.current.Load().serversByLiveness()
	return slices.DeleteFunc(slices.Clone(alive), func(id cluster.ID) bool { return id == d.self })
}

// serversByLiveness returns the servers that gossip reports alive, and the remaining ones. The
// results must not be modified.
func (s *snapshot) serversByLiveness() (alive, others []cluster.ID) {
	s.serversOnce.Do(func() { s.liveServers, s.otherServers = s.findServers() })
	return s.liveServers, s.otherServers
}

func (s *snapshot) findServers() (alive, others []cluster.ID) {
	newest := newestEpoch(s.addrs)
	seen := map[cluster.ID]bool{}
	for _, m := range s.members {
		seen[m.Node] = m.Server || m.RPC != "" // until its record has arrived, the cache tells its role
		switch {
		case !m.Server || m.State == cluster.MemberLeft || m.Left || m.Epoch < newest && m.State == cluster.MemberAlive:
		case m.State == cluster.MemberAlive:
			alive = append(alive, m.Node)
		default:
			others = append(others, m.Node)
		}
	}
	for id, p := range s.addrs {
		if p.Server && !seen[id] {
			others = append(others, id)
		}
	}
	lists.Sort(others, cluster.ID.Compare)
	return alive, others
}

// Describe returns a node's name and address for messages.
func (d *Directory) Describe(id cluster.ID) string {
	name := id.String()
	for _, m := range d.Members() {
		if m.Node == id && m.Name != "" {
			name = m.Name
		}
	}
	if peer, known := d.Address(id); known {
		return name + " at " + peer
	}
	return name
}

// isAlive reports whether gossip considers the node alive.
func (d *Directory) isAlive(id cluster.ID) bool {
	return slices.ContainsFunc(d.Members(), func(m cluster.Member) bool { return m.Node == id && m.State == cluster.MemberAlive })
}

// Peers returns the known gossip addresses.
func (d *Directory) Peers() []string {
	all := d.pendingHints()
	for _, p := range d.current.Load().addrs {
		if p.Gossip != "" {
			all = append(all, p.Gossip)
		}
	}
	return all
}

// Extension returns [gossip.Gossip.Extension], or 0 before Run.
func (d *Directory) Extension() time.Duration {
	if g := d.source.Load(); g != nil {
		return g.Extension()
	}
	return 0
}

// Run updates the directory from g until ctx is done.
func (d *Directory) Run(ctx context.Context, g *gossip.Gossip) error {
	d.source.Store(g)
	version, spent := uint64(0), time.Time{}
	for {
		view, err := g.Wait(ctx, version)
		if err != nil {
			return nil // ctx is done
		}
		version = view.Version
		d.Update(view)
		var pause time.Duration
		spent, pause = paceUpdates(spent, time.Now(), updateInterval(len(view.Members), g.Overloaded()))
		timeutil.Sleep(ctx, pause)
	}
}

// AwaitKnown waits until gossip has the records of this node and of all nodes that were known
// before the start, at most for timeout.
func (d *Directory) AwaitKnown(ctx context.Context, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		current, missing := d.current.Load(), maps.Clone(d.initial)
		missing[d.self] = savedPeer{}
		for _, m := range current.members {
			if m.RPC != "" {
				delete(missing, m.Node)
			}
		}
		if len(missing) == 0 {
			return
		}
		select {
		case <-current.next:
		case <-ctx.Done():
			return
		}
	}
}

// An update costs time in proportion to the cluster's size, here and in all that follow the directory. After
// a burst, the changes of an interval are therefore merged.
const updateBurst = 10

// In a cluster of up to smallCluster members, updates are cheap, and a pause would only slow its start.
const smallCluster = 16

// updateInterval is well below the second for which a stopping task keeps serving, unless the node is overloaded.
func updateInterval(members int, overloaded bool) time.Duration {
	switch {
	case overloaded:
		return time.Second
	case members <= smallCluster:
		return 0
	}
	return 250 * time.Millisecond
}

// paceUpdates charges an update to a budget that is spent until the given time. It returns the new such
// time, and the pause before the next update.
func paceUpdates(spent, now time.Time, interval time.Duration) (time.Time, time.Duration) {
	spent = now.Add(min(max(spent.Sub(now), 0), updateBurst*interval) + interval)
	return spent, max(spent.Sub(now)-updateBurst*interval, 0)
}

// Update replaces the current snapshot with view. It must not be called while Run is running.
func (d *Directory) Update(view *gossip.View) {
	before := d.current.Load()
	next := &snapshot{version: view.Version, addrs: maps.Clone(before.addrs), behindNAT: map[cluster.ID]bool{},
		leaving: map[cluster.ID]string{}, next: make(chan struct{})}
	next.members = make([]cluster.Member, 0, len(view.Members))
	known := make(map[cluster.ID]bool, len(view.Members))
	for i := range view.Members {
		m := &view.Members[i]
		known[m.ID] = true
		record := d.decodeRecord(m)
		next.members = append(next.members, cluster.Member{Record: record, State: m.State, Since: m.Since})
		if record.Behind.IsValid() && m.ID != d.self {
			next.behindNAT[m.ID] = true
		}
		gossipAddr := before.addrs[m.ID].Gossip
		if m.Address.IsValid() { // otherwise the member is only known through other nodes
			gossipAddr = m.Address.String()
		}
		switch {
		case m.State == cluster.MemberLeft || record.Left:
			delete(next.addrs, m.ID)
			if record.Server && m.State != cluster.MemberLeft {
				next.leaving[m.ID] = record.RPC
			}
		case record.RPC == "" && m.Hint != "": // the hint is needed to fetch the record
			peer := next.addrs[m.ID]
			peer.RPC, peer.Gossip = m.Hint, gossipAddr
			next.addrs[m.ID] = peer
		case record.Server && record.RPC != "":
			next.addrs[m.ID] = savedPeer{record.RPC, gossipAddr, true, record.Epoch, record.Commands, record.Version}
		case record.RPC != "":
			next.addrs[m.ID] = savedPeer{RPC: record.RPC, Gossip: gossipAddr}
		}
	}
	maps.DeleteFunc(d.decoded, func(id cluster.ID, _ decodedRecord) bool { return !known[id] })
	maps.DeleteFunc(next.addrs, func(id cluster.ID, _ savedPeer) bool {
		return !known[id] && d.removed != nil && d.removed(id)
	})
	next.catalog, next.duplicateNames = cluster.NewCatalog(next.members), duplicateMemberNames(next.members)
	for _, text := range next.duplicateNames {
		if d.warnDuplicates && !slices.Contains(before.duplicateNames, text) {
			d.logger.Warn(text)
		}
	}
	d.current.Store(next)
	close(before.next)
	d.save(next.addrs)
}

// decodeRecord returns the member's latest record. Server fields are cleared unless the member has
// a server certificate.
func (d *Directory) decodeRecord(m *gossip.Member) cluster.Record {
	if m.Parts == nil {
		return cluster.Record{Node: m.ID}
	}
	if known, ok := d.decoded[m.ID]; ok && known.registration == m.Registration && known.edition == m.Edition {
		return known.record
	}
	record, err := cluster.DecodeRecord(m.ID, m.Parts)
	if err != nil {
		d.logger.Warn("cannot decode a node's gossip record", "node", m.ID, "err", err)
		record = cluster.Record{Node: m.ID}
	}
	d.mu.Lock()
	server := d.servers[m.ID]
	d.mu.Unlock()
	if !server && m.ID != d.self {
		record.Server, record.Epoch, record.Down = false, 0, nil
	}
	d.decoded[m.ID] = decodedRecord{m.Registration, m.Edition, record}
	return record
}

// save writes the addresses to disk if they have changed. A failed write is retried at the next
// update.
func (d *Directory) save(addrs map[cluster.ID]savedPeer) {
	if maps.Equal(addrs, d.saved) {
		return
	}
	text, err := json.Marshal(addrs)
	if err == nil {
		err = d.cache.Write(d.file, text)
	}
	if err != nil {
		d.logger.Warn("cannot cache node addresses", "file", d.file, "err", err)
		return
	}
	d.saved = maps.Clone(addrs)
}

// KnownExcept returns the nodes with a known address, servers first, without the given node.
func (d *Directory) KnownExcept(except cluster.ID) []cluster.ID {
	all := d.Servers()
	var others []cluster.ID
	for id := range d.current.Load().addrs {
		if !slices.Contains(all, id) {
			others = append(others, id)
		}
	}
	lists.Sort(others, cluster.ID.Compare)
	return slices.DeleteFunc(append(all, others...), func(id cluster.ID) bool { return id == except })
}

// Seed initializes an empty directory with the servers that were saved in the identity directory at
// join time. It does nothing if addresses are cached, because those servers may have left since. It
// must be called before Run.
func (d *Directory) Seed(dir string) error {
	if len(d.initial) > 0 {
		return nil
	}
	servers, err := link.ReadServers(dir)
	if err != nil {
		return err
	}
	addrs := map[cluster.ID]savedPeer{}
	for _, s := range servers {
		addrs[s.ID] = savedPeer{RPC: s.Address, Gossip: s.Gossip, Server: !s.Client}
	}
	d.initial = addrs
	d.current.Store(&snapshot{addrs: addrs, catalog: cluster.NewCatalog(nil), next: make(chan struct{})})
	return nil
}

// GossipAddress returns a node's gossip address, or "" if it is unknown.
func (d *Directory) GossipAddress(id cluster.ID) string {
	return d.current.Load().addrs[id].Gossip
}
