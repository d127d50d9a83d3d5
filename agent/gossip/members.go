package gossip

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Member is a node as gossip knows it. It is never modified.
type Member struct {
	ID      cluster.ID
	Address netip.AddrPort // of its gossip, now or last; invalid if never heard of
	State   cluster.MemberState
	Since   time.Time // when State became so; Sub of it does not care whether the machine's clock was set meanwhile
	// Registration and Edition are the version of Parts.
	Registration uint64
	Edition      uint64
	Hint         string // of the node, see Config; "" if it gave none
	// Parts are the node's newest complete and verified record; nil if there is none, or it left.
	Parts [][]byte
}

// View is all members at one moment, this node among them, in the order of their IDs. It is never modified.
type View struct {
	Version uint64 // grows with each change, within one Gossip
	Members []Member
}

const (
	leftRetention = 24 * time.Hour // how long a goodbye is kept for those who missed it
	tombstoneTTL  = 24 * time.Hour // how long what was forgotten is not learned again
	maxTombstones = 4096
	conflictDelay = 15 * time.Second // for two addresses of one ID to be alive; a dead one is found earlier
	maxConflicts  = 64
)

// memberState is what is known of one node. It is modified, under Gossip.mu.
type memberState struct {
	id      cluster.ID
	rec     nodeRecord
	addrs   []memberAddr // where it is or was, by what memberlist says; the best first
	state   cluster.MemberState
	since   time.Time
	lastAck time.Time // when a packet to it last came back as one
}

// memberAddr is one name in memberlist: a node at an address.
type memberAddr struct {
	at    netip.AddrPort
	run   version // the registration and start that it says it is
	hint  string
	alive bool
	since time.Time
}

func (e *memberState) address() netip.AddrPort {
	if len(e.addrs) == 0 {
		return netip.AddrPort{}
	}
	return e.addrs[0].at
}

func (e *memberState) isAlive() bool { return len(e.addrs) > 0 && e.addrs[0].alive }

// updateAddr takes in what memberlist says of a place: the alive ones come first, of these the one of the newest run, then the
// newest. Of dead places only one is kept, if none is alive.
func (e *memberState) updateAddr(p memberAddr) {
	e.addrs = slices.DeleteFunc(e.addrs, func(old memberAddr) bool { return old.at == p.at })
	e.addrs = append(e.addrs, p)
	slices.SortStableFunc(e.addrs, func(a, b memberAddr) int {
		if order := compareBool(b.alive, a.alive); order != 0 {
			return order
		}
		if order := b.run.compare(a.run); order != 0 {
			return order
		}
		return b.since.Compare(a.since)
	})
	keep := 1
	for keep < len(e.addrs) && e.addrs[keep].alive {
		keep++
	}
	e.addrs = e.addrs[:keep]
}

// nameOf is the name in memberlist of a node at an address. Each probe carries two of them, so it is short: the bytes of
// the ID, of the IP address and of the port, in base64.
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

// A run travels with memberlist's word that a node is alive, and so does its hint.
func (v version) encodeMeta(hint string) []byte {
	return append(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, v.registration), v.edition), hint...)
}

// maxHint is the longest hint that is taken.
const maxHint = 256

func parseMeta(b []byte) (run version, hint string) {
	if len(b) < 16 || len(b) > 16+maxHint {
		return version{}, ""
	}
	return version{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])}, string(b[16:])
}

// View is the newest view.
func (g *Gossip) View() *View {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.viewLocked()
}

// Wait returns a view newer than the version as soon as there is one, or the context's error.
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

// notifyViewLocked makes waiters look again.
func (g *Gossip) notifyViewLocked() {
	g.viewVersion++
	g.view = nil
	close(g.changed)
	g.changed = make(chan struct{})
}

// ensureMemberLocked is the member, a new one if need be; nil if there are too many, none of them dead.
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

// updateStateLocked updates the member's state, and reports whether it is another.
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

// logState writes a change of state into the log.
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

// handleNodeEvent takes in that memberlist sees a node at an address, or does not any more.
func (g *Gossip) handleNodeEvent(name string, meta []byte, alive bool) {
	id, at, err := parseName(name)
	if err != nil {
		return // heard allows no such name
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
	before := e.address()
	since := time.Now()
	if i := slices.IndexFunc(e.addrs, func(p memberAddr) bool { return p.at == at && p.alive == alive }); i >= 0 {
		since = e.addrs[i].since
	}
	e.updateAddr(memberAddr{at, run, hint, alive, since})
	stateChanged := g.updateStateLocked(e)
	duplicate := id == g.config.ID && at != g.addr // Twins may be others now
	if stateChanged || duplicate || e.address() != before {
		g.notifyViewLocked()
		notify(g.saveCh)
	}
	state := e.state
	g.mu.Unlock()
	if stateChanged {
		g.logState(id, state)
	}
	notify(g.fetchCh) // somebody to ask, or one fewer
}

// Twins are the hints of nodes that gossip sees alive under this node's own ID, at other addresses than this one's: those of
// another machine, or of this one until lately.
func (g *Gossip) Twins() []string {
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

// tombstone is what was forgotten: nothing up to the version is learned again.
type tombstone struct {
	version version
	expires time.Time
}

// Forget drops a member that is dead or left, with all that it said; for a day, others who still know it cannot bring it
// back, only itself can. It reports whether there is no such member now: one that is alive is not forgotten.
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
	notify(g.saveCh)
	return true
}

func (g *Gossip) dropLocked(e *memberState) {
	if head, ok := e.rec.newestKnown(); ok {
		if len(g.tombstones) >= maxTombstones {
			for id := range g.tombstones {
				delete(g.tombstones, id) // any one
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

// isTombstonedLocked reports whether this was forgotten.
func (g *Gossip) isTombstonedLocked(id cluster.ID, v version) bool {
	t, ok := g.tombstones[id]
	return ok && v.compare(t.version) <= 0 && time.Now().Before(t.expires)
}

// maintain looks after what changes with time alone: the certificate, claims of one ID by two, and goodbyes that all have heard.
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
		// Two machines with one ID outdo one another for ever: not faster than this.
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

// reap forgets those who left long ago, and finds IDs with two addresses.
func (g *Gossip) reap(now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	maps.DeleteFunc(g.tombstones, func(_ cluster.ID, t tombstone) bool { return now.After(t.expires) })
	for id, e := range g.members {
		if e.state == cluster.MemberLeft && now.Sub(e.since) > leftRetention && id != g.config.ID {
			delete(g.savedAddrs, id)
			g.dropLocked(e)
			g.notifyViewLocked()
			notify(g.saveCh)
			continue
		}
		if len(e.addrs) > 1 && e.addrs[1].alive && now.Sub(e.addrs[0].since) > conflictDelay && now.Sub(e.addrs[1].since) > conflictDelay {
			a, b := e.addrs[0].at.String(), e.addrs[1].at.String()
			g.addConflictLocked(fmt.Sprintf("node %s is alive at two addresses, %s and %s: two hosts use the same data directory, or copies of it", id, min(a, b), max(a, b)))
		}
	}
}

// addConflictLocked counts a conflict, and tells of it if it is new.
func (g *Gossip) addConflictLocked(text string) {
	if g.conflicts[text] {
		return
	}
	g.stats.Conflicts++
	if len(g.conflicts) >= maxConflicts {
		for old := range g.conflicts {
			delete(g.conflicts, old) // any one
			break
		}
	}
	g.conflicts[text] = true
	g.unloggedConflicts = append(g.unloggedConflicts, text)
}

// logConflicts writes new conflicts into the log.
func (g *Gossip) logConflicts() {
	g.mu.Lock()
	unlogged := g.unloggedConflicts
	g.unloggedConflicts = nil
	g.mu.Unlock()
	for _, text := range unlogged {
		g.log.Error(text)
	}
}

// Ping asks a member afresh whether it is there, up to three times, and reports how long the answer took. It takes at
// most 0.4 s. The error says that there was no answer.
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
	if g.stopped {
		return 0, fmt.Errorf("ping node %s: gossip has stopped", id)
	}
	var last error
	for range 3 {
		start := time.Now()
		_, err := g.ml.Ping(nameOf(id, at), udpAddress(at))
		if err == nil {
			return time.Since(start), nil
		}
		last = err
	}
	return 0, fmt.Errorf("ping node %s: %w", id, last)
}
