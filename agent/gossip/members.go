// This file tracks membership: which nodes are alive, dead or left, and at which addresses.

package gossip

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// Member is an immutable description of a node in gossip.
type Member struct {
	ID      cluster.ID
	Address netip.AddrPort // current or last gossip address; invalid if unknown
	State   cluster.MemberState
	Since   time.Time // time of the last State change, with a monotonic clock reading
	// Registration and Edition are the version of Parts.
	Registration uint64
	Edition      uint64
	Hint         string // the node's Config.Hint, or ""
	// Parts is the node's newest complete and verified record. It is nil if there is none or the
	// node left.
	Parts [][]byte
}

// View is an immutable snapshot of all members, including this node, sorted by ID.
type View struct {
	Version uint64 // grows with each change; local to one Gossip
	Members []Member
}

const (
	leftRetention = 24 * time.Hour // how long a leave record is kept for nodes that missed it
	tombstoneTTL  = 24 * time.Hour // how long a forgotten record is not relearned
	maxTombstones = 4096
	conflictDelay = 15 * time.Second // how long two addresses of one ID must be alive; longer than failure detection
	maxConflicts  = 64
)

// memberState is the mutable state of one node, guarded by Gossip.mu.
type memberState struct {
	id      cluster.ID
	rec     nodeRecord
	addrs   []memberAddr // as reported by memberlist, best first
	state   cluster.MemberState
	since   time.Time
	lastAck time.Time // last UDP ack from the member
}

// memberAddr corresponds to one memberlist name: a node at one address.
type memberAddr struct {
	at    netip.AddrPort
	run   version // the registration and start count that it claims
	hint  string
	alive bool
	since time.Time
}

func (s *memberState) address() netip.AddrPort {
	if len(s.addrs) == 0 {
		return netip.AddrPort{}
	}
	return s.addrs[0].at
}

func (s *memberState) isAlive() bool { return len(s.addrs) > 0 && s.addrs[0].alive }

// updateAddr records memberlist's report about an address. Addresses are sorted by liveness, then
// newest run, then most recent change. A dead address is kept only if none is alive, and then only
// one.
func (s *memberState) updateAddr(p memberAddr) {
	s.addrs = slices.DeleteFunc(s.addrs, func(old memberAddr) bool { return old.at == p.at })
	s.addrs = append(s.addrs, p)
	slices.SortStableFunc(s.addrs, func(a, b memberAddr) int {
		return cmp.Or(lists.CompareBool(b.alive, a.alive), b.run.compare(a.run), b.since.Compare(a.since))
	})
	keep := 1
	for keep < len(s.addrs) && s.addrs[keep].alive {
		keep++
	}
	s.addrs = s.addrs[:keep]
}

// nameOf returns the memberlist name of a node at an address: its ID, IP address and port in
// base64. It is short because each probe carries two names.
func nameOf(id cluster.ID, at netip.AddrPort) string {
	bytes := append(id[:], at.Addr().AsSlice()...)
	return base64.RawURLEncoding.EncodeToString(binary.BigEndian.AppendUint16(bytes, at.Port()))
}

func parseName(name string) (cluster.ID, netip.AddrPort, error) {
	bytes, err := base64.RawURLEncoding.DecodeString(name)
	size := len(cluster.ID{})
	if err != nil || len(bytes) < size+2 {
		return cluster.ID{}, netip.AddrPort{}, fmt.Errorf("parse member name %.80q: expected an ID, an address and a port", name)
	}
	id := cluster.ID(bytes[:size])
	addr, ok := netip.AddrFromSlice(bytes[size : len(bytes)-2])
	at := netip.AddrPortFrom(addr, binary.BigEndian.Uint16(bytes[len(bytes)-2:]))
	if !ok || id.IsZero() || nameOf(id, at) != name {
		return cluster.ID{}, netip.AddrPort{}, fmt.Errorf("parse member name %.80q: expected an ID, an address and a port", name)
	}
	return id, at, nil
}

// encodeMeta encodes a run and a hint as the metadata of memberlist's alive messages.
func (v version) encodeMeta(hint string) []byte {
	return append(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, v.registration), v.edition), hint...)
}

// maxHint is the maximum length of a hint.
const maxHint = 256

func parseMeta(b []byte) (run version, hint string) {
	if len(b) < 16 || len(b) > 16+maxHint {
		return version{}, ""
	}
	return version{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])}, string(b[16:])
}

// View returns the current view.
func (g *Gossip) View() *View {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.viewLocked()
}

// Wait blocks until the view's version is greater than after and returns it, or returns the
// context's error.
func (g *Gossip) Wait(ctx context.Context, after uint64) (*View, error) {
	for {
		g.mu.Lock()
		if g.viewVersion > after {
			defer g.mu.Unlock()
			return g.viewLocked(), nil
		}
		changed := g.changed
		g.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (g *Gossip) viewLocked() *View {
	if g.view != nil {
		return g.view
	}
	v := &View{Version: g.viewVersion, Members: make([]Member, 0, len(g.members))}
	for _, e := range g.members {
		m := Member{ID: e.id, Address: e.address(), State: e.state, Since: e.since}
		if len(e.addrs) > 0 {
			m.Hint = e.addrs[0].hint
		}
		if head, ok := e.rec.head(); ok {
			m.Registration, m.Edition, m.Parts = head.version.registration, head.version.edition, e.rec.bodies()
		}
		v.Members = append(v.Members, m)
	}
	slices.SortFunc(v.Members, func(a, b Member) int { return a.ID.Compare(b.ID) })
	g.view = v
	return v
}

// notifyViewLocked invalidates the view and wakes the callers of Wait.
func (g *Gossip) notifyViewLocked() {
	g.viewVersion++
	g.view, g.versionSum = nil, nil
	close(g.changed)
	g.changed = make(chan struct{})
}

// ensureMemberLocked returns the member and adds it if necessary. It returns nil if the table is
// full of live members.
func (g *Gossip) ensureMemberLocked(id cluster.ID) *memberState {
	if e, ok := g.members[id]; ok {
		return e
	}
	if len(g.members) >= maxMembers {
		var oldest *memberState
		for _, e := range g.members {
			if e.state != cluster.MemberAlive && (oldest == nil || e.since.Before(oldest.since)) {
				oldest = e
			}
		}
		g.stats.Dropped++
		if oldest == nil {
			return nil
		}
		g.dropLocked(oldest)
	}
	e := &memberState{id: id}
	g.members[id] = e
	return e
}

// updateStateLocked recomputes the member's state and reports whether it changed.
func (g *Gossip) updateStateLocked(e *memberState) bool {
	state := cluster.MemberDead
	if head, ok := e.rec.head(); ok && head.left {
		state = cluster.MemberLeft
	} else if e.isAlive() {
		state = cluster.MemberAlive
	}
	if state == e.state {
		return false
	}
	if e.state == cluster.MemberAlive {
		g.alive.Add(-1)
	}
	if state == cluster.MemberAlive {
		g.alive.Add(1)
	}
	e.state, e.since = state, time.Now()
	return true
}

// logState logs a member's state change.
func (g *Gossip) logState(id cluster.ID, state cluster.MemberState) {
	if id == g.config.ID {
		return
	}
	switch state {
	case cluster.MemberAlive:
		g.log.Info("member is alive", "node", id)
	case cluster.MemberDead:
		g.log.Info("member is dead", "node", id)
	case cluster.MemberLeft:
		g.log.Info("member left", "node", id)
	}
}

// handleNodeEvent processes a memberlist join, update or leave event.
func (g *Gossip) handleNodeEvent(name string, meta []byte, alive bool) {
	id, at, err := parseName(name)
	if err != nil {
		return // NotifyAlive rejects such names
	}
	g.mu.Lock()
	if g.closed {
		g.mu.Unlock()
		return
	}
	e := g.ensureMemberLocked(id)
	if e == nil {
		g.mu.Unlock()
		return
	}
	run, hint := parseMeta(meta)
	g.transport.nat.updatePeer(name, at, run, alive)
	if alive {
		delete(g.tombstones, id)
		delete(g.joinErrors, at)
	}
	if alive && len(e.addrs) > 0 && !e.isAlive() && e.addrs[0].run == run {
		g.transport.load.noteRevival()
	}
	before := e.address()
	since := time.Now()
	if i := slices.IndexFunc(e.addrs, func(p memberAddr) bool { return p.at == at && p.alive == alive }); i >= 0 {
		since = e.addrs[i].since
	}
	e.updateAddr(memberAddr{at, run, hint, alive, since})
	stateChanged := g.updateStateLocked(e)
	duplicate := id == g.config.ID && at != g.addr // the result of DuplicateHints may have changed
	if duplicate {
		wakeup.Send(g.duplicateCh)
	}
	if stateChanged || duplicate || e.address() != before {
		g.notifyViewLocked()
		wakeup.Send(g.saveCh)
	}
	state := e.state
	g.mu.Unlock()
	if stateChanged {
		g.logState(id, state)
	}
	wakeup.Send(g.fetchCh) // the available fetch sources changed
}

// DuplicateHints returns the hints of live nodes that use this node's ID at another address. They
// belong to a clone on another host, or to this node's recent previous address.
func (g *Gossip) DuplicateHints() []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	var hints []string
	if e := g.members[g.config.ID]; e != nil {
		for _, p := range e.addrs {
			if p.alive && p.at != g.addr && p.hint != "" && p.hint != g.config.Hint {
				hints = append(hints, p.hint)
			}
		}
	}
	return hints
}

// DuplicatesChanged returns a channel, for one receiver, that has a value after the result of DuplicateHints
// may have changed.
func (g *Gossip) DuplicatesChanged() <-chan struct{} { return g.duplicateCh }

// tombstone marks a forgotten member. Versions up to its own are not relearned.
type tombstone struct {
	version version
	expires time.Time
}

// Forget drops a dead or left member and its record. For a day, only the member itself can bring
// the record back; other nodes cannot. Forget reports whether the member is now absent. It does not
// drop live members.
func (g *Gossip) Forget(id cluster.ID) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	e, ok := g.members[id]
	if ok && (e.isAlive() && e.state == cluster.MemberAlive || id == g.config.ID) {
		return false
	}
	delete(g.savedAddrs, id)
	if ok {
		g.dropLocked(e)
		g.notifyViewLocked()
	}
	wakeup.Send(g.saveCh)
	return true
}

func (g *Gossip) dropLocked(e *memberState) {
	if head, ok := e.rec.newestKnown(); ok {
		if len(g.tombstones) >= maxTombstones {
			for id := range g.tombstones {
				delete(g.tombstones, id) // evict an arbitrary entry
				break
			}
		}
		g.tombstones[e.id] = tombstone{head.version, time.Now().Add(tombstoneTTL)}
	}
	if e.state == cluster.MemberAlive {
		g.alive.Add(-1)
	}
	delete(g.members, e.id)
	delete(g.pending, e.id)
}

// isTombstonedLocked reports whether this version of the node's record was forgotten.
func (g *Gossip) isTombstonedLocked(id cluster.ID, v version) bool {
	t, ok := g.tombstones[id]
	return ok && v.compare(t.version) <= 0 && time.Now().Before(t.expires)
}

// maintain runs periodic work: it republishes after a certificate change, detects duplicate IDs and
// expires members that left.
func (g *Gossip) maintain(ctx context.Context) {
	tick := time.NewTicker(rejoinInterval)
	defer tick.Stop()
	force := false
	var last time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-g.republishCh:
			force = true
		case <-tick.C:
		}
		// Two hosts with the same ID outbid each other forever, so limit the rate.
		if now := time.Now(); !force || now.Sub(last) >= rejoinInterval {
			if force {
				last = now
			}
			if err := g.republish(force); err != nil {
				g.log.Warn("cannot republish the gossip record; retrying in 10s", "err", err)
			} else {
				force = false
			}
		}
		g.reap(time.Now())
		g.logConflicts()
	}
}

// reap expires tombstones and members that left long ago, and detects IDs that are alive at two
// addresses.
func (g *Gossip) reap(now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	maps.DeleteFunc(g.tombstones, func(_ cluster.ID, t tombstone) bool { return now.After(t.expires) })
	for id, e := range g.members {
		if e.state == cluster.MemberLeft && now.Sub(e.since) > leftRetention && id != g.config.ID {
			delete(g.savedAddrs, id)
			g.dropLocked(e)
			g.notifyViewLocked()
			wakeup.Send(g.saveCh)
			continue
		}
		if len(e.addrs) > 1 && e.addrs[1].alive && now.Sub(e.addrs[0].since) > conflictDelay && now.Sub(e.addrs[1].since) > conflictDelay {
			a, b := e.addrs[0].at.String(), e.addrs[1].at.String()
			g.addConflictLocked(fmt.Sprintf("node %s is alive at two addresses, %s and %s: two hosts use the same data directory, or copies of it", id, min(a, b), max(a, b)))
		}
	}
}

// addConflictLocked counts a new conflict and queues it for logging.
func (g *Gossip) addConflictLocked(text string) {
	if g.conflicts[text] {
		return
	}
	g.stats.Conflicts++
	if len(g.conflicts) >= maxConflicts {
		for old := range g.conflicts {
			delete(g.conflicts, old) // evict an arbitrary entry
			break
		}
	}
	g.conflicts[text] = true
	g.unloggedConflicts = append(g.unloggedConflicts, text)
}

// logConflicts logs the queued conflicts.
func (g *Gossip) logConflicts() {
	g.mu.Lock()
	unlogged := g.unloggedConflicts
	g.unloggedConflicts = nil
	g.mu.Unlock()
	for _, text := range unlogged {
		g.log.Error(text)
	}
}

// Ping probes a member up to three times and returns the round-trip time. It takes at most 0.45 s,
// and returns an error if the member does not respond.
func (g *Gossip) Ping(id cluster.ID) (time.Duration, error) {
	g.mu.Lock()
	e, ok := g.members[id]
	var at netip.AddrPort
	if ok {
		at = e.address()
	}
	g.mu.Unlock()
	if !at.IsValid() {
		return 0, fmt.Errorf("ping node %s: no address known", id)
	}
	g.shutdownMu.RLock()
	defer g.shutdownMu.RUnlock()
	ml, err := g.memberlist()
	if g.stopped || err != nil {
		return 0, fmt.Errorf("ping node %s: %w", id, cmp.Or(err, errStopped))
	}
	var last error
	for range 3 {
		start := time.Now()
		_, err := ml.Ping(nameOf(id, at), net.UDPAddrFromAddrPort(at))
		if err == nil {
			return time.Since(start), nil
		}
		last = err
	}
	return 0, fmt.Errorf("ping node %s: %w", id, last)
}
