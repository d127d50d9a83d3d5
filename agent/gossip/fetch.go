package gossip

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
)

const (
	maxConcurrentFetches = 4 // nodes asked at the same time
	fetchTimeout         = 5 * time.Second
	maxFetchRounds       = 64 // continuations of one answer
	maxSources           = 4
	maxAnnouncedItems    = 8 // so many records may be news to others too
	maxUnsignedTries     = 8 // of a version that nobody has signed as far as we know
	maxFetchBackoff      = 10 * time.Second
	settleDelay          = 300 * time.Millisecond // for the other parts of a publication to arrive by themselves
)

// pendingFetch is a record that somebody has and this node has not.
type pendingFetch struct {
	version  version
	signed   bool         // its owner's signature says that it exists; others only claim it
	full     bool         // another record under the version that is here: everything must be compared
	announce bool         // when it is here, tell others that it can be fetched here
	sources  []cluster.ID // who said that they have it, the newest first
	tries    int
	due      time.Time
	inFlight bool
}

// scheduleFetchLocked notes that something is missing. Whoever told of it is asked first.
func (g *Gossip) scheduleFetchLocked(id cluster.ID, want pendingFetch, after time.Duration) {
	if g.config.Fetch == nil || g.closed {
		return
	}
	due := time.Now().Add(after)
	n, ok := g.pending[id]
	if !ok {
		want.due = due
		g.pending[id] = &want
		notify(g.fetchCh)
		return
	}
	if want.version.compare(n.version) > 0 {
		n.version, n.signed, n.tries = want.version, want.signed, 0
	}
	n.signed = n.signed || want.signed && want.version == n.version
	n.full, n.announce = n.full || want.full, n.announce || want.announce
	for _, announcer := range want.sources {
		if !slices.Contains(n.sources, announcer) {
			n.sources = append([]cluster.ID{announcer}, n.sources[:min(len(n.sources), maxSources-1)]...)
			if due.Before(n.due) {
				n.due = due
			}
		}
	}
	notify(g.fetchCh)
}

// handleMessage takes in a packet's message.
func (g *Gossip) handleMessage(b []byte) {
	m, err := decodeMessage(b)
	if err != nil {
		g.count(func(s *Stats) { s.Malformed++ })
		return
	}
	fresh := g.receiveParts([]recordPart{m.part}, m.announcer)
	if m.announcer.IsZero() {
		for _, p := range fresh {
			g.queuePart(p, false)
		}
	}
}

// localSummary is what push/pull says: which records are here completely.
func (g *Gossip) localSummary() summary {
	g.mu.Lock()
	defer g.mu.Unlock()
	s := summary{sender: g.config.ID, digests: make([]recordDigest, 0, len(g.members))}
	for id, e := range g.members {
		if head, ok := e.rec.head(); ok {
			s.digests = append(s.digests, recordDigest{id, head.version, [8]byte(head.vector[:8])})
		}
	}
	return s
}

// mergeSummary takes in what another node has, and notes what is missing here.
func (g *Gossip) mergeSummary(b []byte) {
	s, err := decodeSummary(b)
	if err != nil {
		g.count(func(s *Stats) { s.Malformed++ })
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, d := range s.digests {
		if d.node.IsZero() || g.isTombstonedLocked(d.node, d.version) {
			continue
		}
		var head recordPart
		if e := g.members[d.node]; e != nil {
			head, _ = e.rec.head()
		} else if len(g.members)+len(g.pending) >= 2*maxMembers {
			g.stats.Dropped++
			continue
		}
		order := d.version.compare(head.version)
		// Of two records under one version the greater one stays; about its own the owner must know in either case.
		conflicting := order == 0 && d.vector != [8]byte(head.vector[:8]) &&
			(d.node == g.config.ID || string(d.vector[:]) > string(head.vector[:8]))
		if order > 0 || conflicting {
			g.scheduleFetchLocked(d.node, pendingFetch{version: d.version, full: conflicting, sources: []cluster.ID{s.sender}}, rand.N(50*time.Millisecond))
		}
	}
}

// receiveParts takes in parts from others, and gives those that were new and true. teller is who announced them, zero if they came
// whole. Parts of one node stand together, that with the certificate first.
func (g *Gossip) receiveParts(parts []recordPart, announcer cluster.ID) []recordPart {
	var fresh []recordPart
	for len(parts) > 0 {
		id := parts[0].node
		n := slices.IndexFunc(parts, func(p recordPart) bool { return p.node != id })
		if n < 0 {
			n = len(parts)
		}
		fresh = append(fresh, g.receiveNodeParts(id, parts[:n], announcer)...)
		parts = parts[n:]
	}
	return fresh
}

func (g *Gossip) receiveNodeParts(id cluster.ID, parts []recordPart, announcer cluster.ID) []recordPart {
	g.mu.Lock()
	if g.closed {
		g.mu.Unlock()
		return nil
	}
	var rec nodeRecord
	if e := g.members[id]; e != nil {
		rec = e.rec
	}
	parts = slices.DeleteFunc(slices.Clone(parts), func(p recordPart) bool {
		if id == g.config.ID {
			head, ok := rec.head()
			return ok && isOwnEcho(p, head)
		}
		return g.isTombstonedLocked(id, p.version) || rec.knows(p) && !rec.conflictsWith(p)
	})
	g.mu.Unlock()
	if len(parts) == 0 {
		return nil
	}
	verified, unknown := g.verifyParts(rec, parts)
	if id == g.config.ID {
		g.handleOwnParts(verified, unknown)
		return nil
	}
	return g.mergeParts(id, verified, unknown, announcer)
}

// isOwnEcho reports whether the part of this node is nothing that it does not remember.
func isOwnEcho(p, head recordPart) bool {
	order := p.version.compare(head.version)
	return order < 0 || order == 0 && p.vector == head.vector
}

// verifyParts are the parts that their node signed, and those whose certificate is not here.
func (g *Gossip) verifyParts(rec nodeRecord, parts []recordPart) (verified, unknown []recordPart) {
	certificates := map[[8]byte][]byte{}
	for _, p := range parts {
		certificate, ok := certificates[p.certificate]
		if !ok {
			certificate = rec.certificate(p.certificate)
		}
		if p.index == 0 && p.body != nil {
			if fingerprint(p.body) != p.certificate {
				g.rejectPart(p.node, fmt.Errorf("it refers to a different certificate"))
				continue
			}
			certificate = p.body
		}
		if certificate == nil {
			unknown = append(unknown, p)
			continue
		}
		digest := p.digest(g.config.Cluster)
		if err := g.config.Verify(p.node, certificate, digest[:], p.signature); err != nil {
			g.rejectPart(p.node, err)
			continue
		}
		certificates[p.certificate] = certificate
		verified = append(verified, p)
	}
	return verified, unknown
}

// rejectPart counts a part that is not its node's.
func (g *Gossip) rejectPart(id cluster.ID, cause error) {
	g.mu.Lock()
	g.stats.Refused++
	logged := g.rejectWarned[id] || len(g.rejectWarned) >= maxMembers
	if !logged {
		g.rejectWarned[id] = true
	}
	g.mu.Unlock()
	if !logged {
		g.log.Warn("rejected a gossip record part that its node did not sign (logged once per node)", "node", id, "err", cause)
	}
}

// handleOwnParts looks at what this node signed and does not remember, and goes on above it.
func (g *Gossip) handleOwnParts(verified, unknown []recordPart) {
	g.mu.Lock()
	for _, p := range unknown {
		g.scheduleFetchLocked(p.node, pendingFetch{version: p.version, full: true}, 0)
	}
	for _, p := range verified {
		switch {
		case p.version.registration > g.config.Registration:
			g.addConflictLocked(fmt.Sprintf("node %s re-registered elsewhere (registration %d, local %d): other nodes now ignore this copy", p.node, p.version.registration, g.config.Registration))
		case p.version.registration == g.config.Registration && p.version.edition >= g.edition:
			g.edition = p.version.edition
			notify(g.republishCh)
		}
	}
	g.mu.Unlock()
	g.logConflicts()
}

// mergeParts merges verified parts into the member's record, and gives those that were new.
func (g *Gossip) mergeParts(id cluster.ID, verified, unknown []recordPart, announcer cluster.ID) []recordPart {
	g.mu.Lock()
	var relay *recordPart
	stateChanged := false
	var state cluster.MemberState
	var fresh []recordPart
	if e := g.mergeTargetLocked(id, verified); e != nil {
		for _, p := range verified {
			if e.rec.conflictsWith(p) {
				g.addConflictLocked(fmt.Sprintf("node %s signed two records with version %d.%d: its disk was restored, or two hosts use the same node key", id, p.version.registration, p.version.edition))
			}
			if !e.rec.knows(p) {
				fresh = append(fresh, p)
			}
		}
		before, had := e.rec.head()
		next := e.rec.merge(verified...).promote()
		if next.partialSize() > 2*maxRecord {
			g.stats.Dropped += uint64(len(next.partial))
			next.partial = nil
		}
		e.rec = next
		head, has := e.rec.head()
		stateChanged = g.updateStateLocked(e)
		state = e.state
		if stateChanged || has != had || head.key() != before.key() {
			g.notifyViewLocked()
		}
		if stateChanged {
			notify(g.saveCh)
		}
		relay = g.updatePendingLocked(id, e.rec, announcer)
	}
	for _, p := range unknown {
		// Whoever holds the gossip key can make us ask; so nothing is remembered of it but the version.
		g.scheduleFetchLocked(id, pendingFetch{version: p.version, sources: sourceList(announcer)}, settleDelay+rand.N(settleDelay))
	}
	g.mu.Unlock()
	if stateChanged {
		g.logState(id, state)
	}
	g.logConflicts()
	if relay != nil {
		g.queuePart(*relay, true)
	}
	return fresh
}

// mergeTargetLocked is the member that verified parts belong to; nil without such parts or room.
func (g *Gossip) mergeTargetLocked(id cluster.ID, verified []recordPart) *memberState {
	if len(verified) == 0 || g.closed {
		return nil
	}
	return g.ensureMemberLocked(id)
}

func sourceList(announcer cluster.ID) []cluster.ID {
	if announcer.IsZero() {
		return nil
	}
	return []cluster.ID{announcer}
}

// updatePendingLocked notes what the record lacks, or that it lacks nothing any more; then it gives the part that shall be announced,
// nil if none.
func (g *Gossip) updatePendingLocked(id cluster.ID, rec nodeRecord, announcer cluster.ID) *recordPart {
	head, _ := rec.head()
	latest, _ := rec.newestKnown()
	if latest.key().compare(head.key()) > 0 {
		after := settleDelay + rand.N(settleDelay)
		if !announcer.IsZero() {
			after = rand.N(settleDelay / 2)
		}
		g.scheduleFetchLocked(id, pendingFetch{version: latest.version, signed: true, announce: !announcer.IsZero(), sources: sourceList(announcer)}, after)
		return nil
	}
	n := g.pending[id]
	if n == nil || n.full || n.version.compare(head.version) > 0 {
		return nil
	}
	delete(g.pending, id)
	if !n.announce {
		return nil
	}
	return &head
}

// fetchLoop asks for what is missing until it is here.
func (g *Gossip) fetchLoop(ctx context.Context) {
	var group errgroup.Group
	group.SetLimit(maxConcurrentFetches)
	for ctx.Err() == nil {
		next := g.dispatchFetches(ctx, &group)
		timer := time.NewTimer(next)
		select {
		case <-ctx.Done():
		case <-g.fetchCh:
		case <-timer.C:
		}
		timer.Stop()
	}
	group.Wait()
}

// dispatchFetches asks for what is due, and says when something else will be.
func (g *Gossip) dispatchFetches(ctx context.Context, group *errgroup.Group) time.Duration {
	now := time.Now()
	next := time.Hour
	requests := map[cluster.ID][]fetchItem{}
	g.mu.Lock()
	for id, n := range g.pending {
		if n.inFlight {
			continue
		}
		if wait := n.due.Sub(now); wait > 0 {
			next = min(next, wait)
			continue
		}
		source := g.pickSourceLocked(id, n)
		if source.IsZero() {
			n.due = now.Add(time.Second)
			next = min(next, time.Second)
			continue
		}
		if len(requests[source]) >= maxItems {
			continue // its turn comes when these are answered
		}
		n.inFlight = true
		it := fetchItem{node: id}
		if e := g.members[id]; e != nil && !n.full && id != g.config.ID {
			head, _ := e.rec.head()
			it.have = head.version
		}
		requests[source] = append(requests[source], it)
	}
	g.mu.Unlock()
	for source, items := range requests {
		g.markForAnnounce(items)
		if group.TryGo(func() error { g.runFetch(ctx, source, items); return nil }) {
			continue
		}
		g.mu.Lock()
		for _, it := range items {
			if n := g.pending[it.node]; n != nil {
				n.inFlight = false
			}
		}
		g.mu.Unlock()
	}
	return next
}

// markForAnnounce makes what is asked for be announced when it is here, so that news spread in seconds also where a broadcast did not
// reach, after a cut for example. What a node learns that has just come is news to itself alone.
func (g *Gossip) markForAnnounce(items []fetchItem) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, it := range items {
		if n := g.pending[it.node]; n != nil && (len(items) <= maxAnnouncedItems || it.have != (version{})) {
			n.announce = true
		}
	}
}

// pickSourceLocked is whom to ask: who told of it, then its owner, then anybody alive, in turn. Zero: nobody is alive.
func (g *Gossip) pickSourceLocked(id cluster.ID, n *pendingFetch) cluster.ID {
	usable := func(source cluster.ID) bool {
		e := g.members[source]
		return e != nil && e.isAlive() && source != g.config.ID
	}
	var sources []cluster.ID
	for _, source := range append(slices.Clone(n.sources), id) {
		if usable(source) && !slices.Contains(sources, source) {
			sources = append(sources, source)
		}
	}
	for other := range g.members { // in random order
		if usable(other) && !slices.Contains(sources, other) {
			sources = append(sources, other)
			break
		}
	}
	if len(sources) == 0 {
		return cluster.ID{}
	}
	return sources[n.tries%len(sources)]
}

// runFetch fetches records from one node.
func (g *Gossip) runFetch(ctx context.Context, source cluster.ID, items []fetchItem) {
	err := g.fetchAll(ctx, source, items)
	now := time.Now()
	g.mu.Lock()
	g.stats.Fetches++
	if err != nil {
		g.stats.Unfetched++
	}
	for _, it := range items {
		n := g.pending[it.node]
		if n == nil {
			continue
		}
		var head recordPart
		if e := g.members[it.node]; e != nil {
			head, _ = e.rec.head()
		}
		n.inFlight = false
		n.tries++
		wait := min(200*time.Millisecond<<min(n.tries, 6), maxFetchBackoff)
		n.due = now.Add(wait + rand.N(wait/2))
		answered := err == nil && (n.full || it.node == g.config.ID)
		if answered || !n.signed && n.tries >= maxUnsignedTries || !n.full && head.version.compare(n.version) >= 0 {
			delete(g.pending, it.node)
		}
	}
	g.mu.Unlock()
	if err != nil {
		g.log.Debug("fetch records", "peer", source, "err", err)
	}
	notify(g.fetchCh)
}

func (g *Gossip) fetchAll(ctx context.Context, source cluster.ID, items []fetchItem) error {
	for range maxFetchRounds {
		inner, cancel := context.WithTimeout(ctx, fetchTimeout)
		b, err := g.config.Fetch(inner, source, encodeRequest(items))
		cancel()
		if err != nil {
			return err
		}
		a, err := decodeResponse(b)
		if err != nil {
			g.count(func(s *Stats) { s.Malformed++ })
			return err
		}
		g.receiveParts(a.parts, cluster.ID{})
		if items = a.remaining(items); items == nil {
			return nil
		}
	}
	return nil
}

// Answer answers a request of another node's Fetch. It answers any node of the cluster; the caller has made sure that it
// is one.
func (g *Gossip) Answer(request []byte) ([]byte, error) {
	items, err := decodeRequest(request)
	if err != nil {
		g.count(func(s *Stats) { s.Malformed++ })
		return nil, cluster.Errorf(cluster.CodeInvalid, "handle gossip request: %w", err)
	}
	a := buildResponse(items, func(id cluster.ID) nodeRecord {
		g.mu.Lock()
		defer g.mu.Unlock()
		if e := g.members[id]; e != nil {
			return e.rec
		}
		return nodeRecord{}
	})
	return a.encode(), nil
}
