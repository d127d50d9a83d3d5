package peers

import (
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
	"github.com/cluster/cluster/server/link"
)

// StartupTimeout is how long a new agent leaves services and rules as they are until it has heard of all nodes again. One that is gone is not waited for longer.
const StartupTimeout = 3 * time.Second

// Config configures a [Directory].
type Config struct {
	File           string // the address cache
	Self           cluster.ID
	WarnDuplicates bool                  // log a warning when several nodes have the same name
	Removed        func(cluster.ID) bool // reports whether a node was removed from the cluster; may be nil
	Logger         *slog.Logger
}

// Directory is all nodes as gossip has them: what they said of themselves, decoded. It remembers on disk where they are,
// for starts at which nobody answers yet. It may be used concurrently.
type Directory struct {
	file           string
	self           cluster.ID
	warnDuplicates bool                  // it says in the log what is wrong with names: on servers
	removed        func(cluster.ID) bool // reports whether a node was removed from the cluster; nil: none was
	logger         *slog.Logger
	current        atomic.Pointer[snapshot]
	decoded        map[cluster.ID]decodedRecord // of Run alone
	saved          map[cluster.ID]savedPeer     // what the disk holds; of Run alone
	initial        map[cluster.ID]savedPeer     // what the disk held at the start; never modified
	mu             sync.Mutex                   // guards servers
	servers        map[cluster.ID]bool          // whether the certificate with which a node signs is a server's
}

// snapshot is the directory at one moment. It is never modified.
type snapshot struct {
	version        uint64
	members        []cluster.Member
	addrs          map[cluster.ID]savedPeer
	behindNAT      map[cluster.ID]bool // nobody connects to them
	catalog        *cluster.Catalog
	duplicateNames []string      // nodes of one name, in words
	next           chan struct{} // closed when there is a newer one
}

// savedPeer is where a node is, as it is kept on disk.
type savedPeer struct {
	RPC    string `json:"rpc"`
	Gossip string `json:"gossip,omitempty"`
	Server bool   `json:"server,omitempty"`
	Epoch  uint64 `json:"epoch,omitempty"` // servers: of its copy of the state
	// Servers: the newest kind of command that it understands, and what it runs. Others wait for one that is away unless they know.
	Commands int    `json:"commands,omitempty"`
	Version  string `json:"version,omitempty"`
}

type decodedRecord struct {
	registration, edition uint64
	record                cluster.Record
}

// Open reads what is remembered. Nothing else is known before gossip is given and Run runs.
func Open(c Config) (*Directory, error) {
	d := &Directory{file: c.File, self: c.Self, warnDuplicates: c.WarnDuplicates, removed: c.Removed, logger: c.Logger,
		decoded: map[cluster.ID]decodedRecord{},
		initial: map[cluster.ID]savedPeer{}, servers: map[cluster.ID]bool{}}
	text, err := os.ReadFile(c.File)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return nil, fmt.Errorf("read cached node addresses: %w", err)
	default:
		if err := json.Unmarshal(text, &d.initial); err != nil { // a copy of what gossip will tell again
			c.Logger.Warn("cannot read cached node addresses; discarding them", "file", c.File, "err", err)
			d.initial = map[cluster.ID]savedPeer{}
		}
	}
	d.saved = maps.Clone(d.initial)
	d.current.Store(&snapshot{addrs: d.initial, catalog: cluster.NewCatalog(nil), next: make(chan struct{})})
	return d, nil
}

// Members are all nodes that gossip knows.
func (d *Directory) Members() []cluster.Member { return d.current.Load().members }

// Changed is closed when Members and Catalog would answer otherwise than at this call.
func (d *Directory) Changed() <-chan struct{} { return d.current.Load().next }

// DuplicateNames are the living nodes that have one name, in a line for each name.
func (d *Directory) DuplicateNames() []string { return d.current.Load().duplicateNames }

// Catalog is the names that the members stand for.
func (d *Directory) Catalog() *cluster.Catalog { return d.current.Load().catalog }

// Address is where the node's port 4647 is, or was last.
func (d *Directory) Address(id cluster.ID) (string, bool) {
	peer, ok := d.current.Load().addrs[id]
	return peer.RPC, ok && peer.RPC != ""
}

// Relays are the servers by which others reach a node to which nobody connects; none for others.
func (d *Directory) Relays(id cluster.ID) []cluster.ID {
	if !d.current.Load().behindNAT[id] {
		return nil
	}
	return d.OtherServers()
}

// SetServer is told whether a node's certificate is a server's.
func (d *Directory) SetServer(id cluster.ID, server bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.servers[id] = server
}

// Understands is the newest kind of command that the server said it understands, and its version, now or before the start.
func (d *Directory) Understands(server cluster.ID) (commands int, version string) {
	peer := d.current.Load().addrs[server]
	return peer.Commands, peer.Version
}

// NewestEpoch is the newest that a server has announced, now or before the start.
func (d *Directory) NewestEpoch() uint64 { return newestEpoch(d.current.Load().addrs) }

func newestEpoch(addrs map[cluster.ID]savedPeer) (newest uint64) {
	for _, p := range addrs {
		newest = max(newest, p.Epoch)
	}
	return newest
}

// Servers are the nodes that keep the state, those that gossip has alive first, in the order of their IDs. Those alive whose copy is
// of an older epoch than another's are none.
func (d *Directory) Servers() []cluster.ID {
	alive, others := d.serversByLiveness()
	return append(alive, others...)
}

// OtherServers are those of Servers that gossip has alive, without this node.
func (d *Directory) OtherServers() []cluster.ID {
	alive, _ := d.serversByLiveness()
	return slices.DeleteFunc(alive, func(id cluster.ID) bool { return id == d.self })
}

// serversByLiveness are the servers that gossip has alive, and the others.
func (d *Directory) serversByLiveness() (alive, others []cluster.ID) {
	current := d.current.Load()
	newest := newestEpoch(current.addrs)
	seen := map[cluster.ID]bool{}
	for _, m := range current.members {
		seen[m.Node] = true
		switch {
		case !m.Server || m.State == cluster.MemberLeft || m.Left || m.Epoch < newest && m.State == cluster.MemberAlive:
		case m.State == cluster.MemberAlive:
			alive = append(alive, m.Node)
		default:
			others = append(others, m.Node)
		}
	}
	for id, p := range current.addrs {
		if p.Server && !seen[id] {
			others = append(others, id)
		}
	}
	slices.SortFunc(others, cluster.ID.Compare)
	return alive, others
}

// Describe is what people call the node, and where it is.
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

// awaitLoss returns when gossip, which has or had the node alive, says that it is not any more, or when ctx ends.
func (d *Directory) awaitLoss(ctx context.Context, id cluster.ID) {
	seen := false
	for {
		changed := d.Changed()
		alive := d.isAlive(id)
		if seen = seen || alive; seen && !alive {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// isAlive reports whether gossip has the node alive.
func (d *Directory) isAlive(id cluster.ID) bool {
	return slices.ContainsFunc(d.Members(), func(m cluster.Member) bool { return m.Node == id && m.State == cluster.MemberAlive })
}

// Peers are the remembered addresses of gossip.
func (d *Directory) Peers() []string {
	var all []string
	for _, p := range d.current.Load().addrs {
		if p.Gossip != "" {
			all = append(all, p.Gossip)
		}
	}
	return all
}

// Run follows gossip until ctx ends.
func (d *Directory) Run(ctx context.Context, g *gossip.Gossip) error {
	version := uint64(0)
	for {
		view, err := g.Wait(ctx, version)
		if err != nil {
			return nil // ctx has ended
		}
		version = view.Version
		d.Update(view)
	}
}

// AwaitKnown returns when all nodes that were known before the start have told again what they are, this one too, but no later than after so long.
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

// Update makes the view the newest edition.
func (d *Directory) Update(view *gossip.View) {
	before := d.current.Load()
	next := &snapshot{version: view.Version, addrs: maps.Clone(before.addrs), behindNAT: map[cluster.ID]bool{}, next: make(chan struct{})}
	known := map[cluster.ID]bool{}
	for i := range view.Members {
		m := &view.Members[i]
		known[m.ID] = true
		record := d.decodeRecord(m)
		next.members = append(next.members, cluster.Member{Record: record, State: m.State, Since: m.Since})
		if record.Behind.IsValid() && m.ID != d.self {
			next.behindNAT[m.ID] = true
		}
		gossipAddr := before.addrs[m.ID].Gossip
		if m.Address.IsValid() { // else this node has only heard of it from others
			gossipAddr = m.Address.String()
		}
		switch {
		case m.State == cluster.MemberLeft || record.Left:
			delete(next.addrs, m.ID)
		case record.RPC == "" && m.Hint != "": // so that its record can be fetched
			peer := next.addrs[m.ID]
			peer.RPC, peer.Gossip = m.Hint, gossipAddr
			next.addrs[m.ID] = peer
		case record.Server && record.RPC != "":
			next.addrs[m.ID] = savedPeer{record.RPC, gossipAddr, true, record.Epoch, record.Commands, record.Version}
		case record.RPC != "":
			next.addrs[m.ID] = savedPeer{RPC: record.RPC, Gossip: gossipAddr}
		}
	}
	for id := range d.decoded {
		if !known[id] {
			delete(d.decoded, id)
		}
	}
	for id := range next.addrs {
		if !known[id] && d.removed != nil && d.removed(id) {
			delete(next.addrs, id)
		}
	}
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

// decodeRecord is what the member said of itself last.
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

// save writes the places to disk if they changed. What fails is tried again with the next change.
func (d *Directory) save(addrs map[cluster.ID]savedPeer) {
	if maps.Equal(addrs, d.saved) {
		return
	}
	text, err := json.Marshal(addrs)
	if err == nil {
		err = link.WriteFile(d.file, text)
	}
	if err != nil {
		d.logger.Warn("cannot cache node addresses", "file", d.file, "err", err)
		return
	}
	d.saved = maps.Clone(addrs)
}

// KnownExcept are the nodes whose addresses are known, but for one, servers first.
func (d *Directory) KnownExcept(except cluster.ID) []cluster.ID {
	all := d.Servers()
	var others []cluster.ID
	for id := range d.current.Load().addrs {
		if !slices.Contains(all, id) {
			others = append(others, id)
		}
	}
	slices.SortFunc(others, cluster.ID.Compare)
	return slices.DeleteFunc(append(all, others...), func(id cluster.ID) bool { return id == except })
}

// Seed begins with the servers that an identity's directory remembers of the joining, if no node is remembered since: later some of them may have
// left. It comes before Run.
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

// GossipAddress is where the node gossips, "" if that is not known.
func (d *Directory) GossipAddress(id cluster.ID) string {
	return d.current.Load().addrs[id].Gossip
}
