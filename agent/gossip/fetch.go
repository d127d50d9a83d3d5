// This file verifies and merges received record parts, and fetches missing ones (anti-entropy).

package gossip

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

const (
	maxConcurrentFetches = 4
	fetchTimeout         = 5 * time.Second
	maxFetchRounds       = 64 // follow-up requests per fetch
	maxSources           = 4
	maxAnnouncedItems    = 8                      // a fetch this small is probably new to other nodes too
	maxUnsignedTries     = 8                      // for a version that is not backed by a verified signature
	settleDelay          = 300 * time.Millisecond // lets the other parts of a publication arrive by broadcast
)

// fetchBackoff is the delay before a failed fetch is repeated.
var fetchBackoff = timeutil.Backoff{Min: 200 * time.Millisecond, Max: 10 * time.Second}

// pendingFetch is a record version that another node has and this node lacks.
type pendingFetch struct {
	version  version
	signed   bool         // the owner's signature proves that it exists; otherwise it is only claimed
	full     bool         // fetch all parts, because the local record differs at the same version
	announce bool         // announce the record once it is complete
	sources  []cluster.ID // nodes that claimed to have it, newest first
	tries    int
	due      time.Time
	inFlight bool
}

// scheduleFetchLocked schedules a fetch of a missing record. The nodes that announced it are tried
// first.
func (g *Gossip) scheduleFetchLocked(id cluster.ID, want pendingFetch, after time.Duration) {
	if g.config.Fetch == nil || g.closed {
		return
	}
	due := time.Now().Add(after + g.fetchPause()) // broadcasts are slower too
	n, ok := g.pending[id]
	if !ok {
		want.due = due
		g.pending[id] = &want
		wakeup.Send(g.fetchCh)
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
	wakeup.Send(g.fetchCh)
}

// handleMessage processes a broadcast message.
func (g *Gossip) handleMessage(b []byte) {
	m, err := decodeMessage(b)
	if err != nil {
		g.count(func(s *Stats) { s.Malformed++ })
		return
	}
	// First records are large and not urgent, so an overloaded node leaves them to repairs.
	skipRelay := g.Overloaded() && g.headOf(m.part.node).version == (version{})
	fresh := g.receiveParts([]recordPart{m.part}, m.announcer)
	if m.announcer.IsZero() && !skipRelay {
		for _, p := range fresh {
			g.queuePart(p, false)
		}
	}
}

// localSummary returns the digests of all complete local records, for push/pull.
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

// mergeSummary compares another node's summary with the local records and schedules fetches for the
// differences.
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
		// Of two records with the same version, the greater wins. The owner must learn of the
		// conflict either way.
		conflicting := order == 0 && d.vector != [8]byte(head.vector[:8]) &&
			(d.node == g.config.ID || string(d.vector[:]) > string(head.vector[:8]))
		if order > 0 || conflicting {
			g.scheduleFetchLocked(d.node, pendingFetch{version: d.version, full: conflicting, sources: []cluster.ID{s.sender}}, rand.N(50*time.Millisecond))
		}
	}
}

// receiveParts processes parts from other nodes and returns those that are new and valid. announcer
// is zero if the parts include their bodies. Each node's parts must be adjacent, with the
// certificate first.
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

// isOwnEcho reports whether a part of this node's own record is one that it already knows or has
// superseded.
func isOwnEcho(p, head recordPart) bool {
	order := p.version.compare(head.version)
	return order < 0 || order == 0 && p.vector == head.vector
}

// verifyParts returns the parts with a valid signature, and those whose certificate is not
// available yet.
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

// rejectPart counts a part that failed verification, and logs once per node.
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

// handleOwnParts processes parts that this node signed but does not know, and republishes above
// their version.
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
			wakeup.Send(g.republishCh)
		}
	}
	g.mu.Unlock()
	g.logConflicts()
}

// mergeParts merges verified parts into the member's record and returns the new ones.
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
			wakeup.Send(g.saveCh)
		}
		relay = g.updatePendingLocked(id, e.rec, announcer)
	}
	for _, p := range unknown {
		// Anyone with the gossip key can trigger this fetch, so store nothing but the version.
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

// mergeTargetLocked returns the member for verified parts, or nil if there are none, gossip is
// closed or the member table is full.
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

// updatePendingLocked schedules a fetch if the record is incomplete, and otherwise clears the
// pending fetch. It returns the part to announce, or nil.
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

// fetchLoop fetches missing records until ctx is done.
func (g *Gossip) fetchLoop(ctx context.Context) {
	var group errgroup.Group
	group.SetLimit(maxConcurrentFetches)
	var batcher fetchBatcher
	for ctx.Err() == nil {
		next := g.dispatchFetches(ctx, &group, &batcher)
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

// dispatchFetches starts the fetches that are due and returns the delay until the next one.
func (g *Gossip) dispatchFetches(ctx context.Context, group *errgroup.Group, batcher *fetchBatcher) time.Duration {
	now, next, overloaded := time.Now(), time.Hour, g.Overloaded()
	batcher.expire(now)
	requests, batch := map[cluster.ID][]fetchItem{}, map[cluster.ID][]fetchItem{}
	g.mu.Lock()
	for id, n := range g.pending {
		if n.inFlight {
			continue
		}
		it := fetchItem{node: id}
		if e := g.members[id]; e != nil && !n.full && id != g.config.ID {
			head, _ := e.rec.head()
			it.have = head.version
		}
		wait, batched := n.due.Sub(now), batcher.batches(it, overloaded)
		if batched {
			wait = max(wait, batcher.nextBatch.Sub(now))
		}
		if wait > 0 {
			next = min(next, wait)
			continue
		}
		switch source := g.pickSourceLocked(id, n); {
		case source.IsZero():
			n.due = now.Add(time.Second)
			next = min(next, time.Second)
		case batched:
			n.inFlight, batch[source] = true, append(batch[source], it)
		default:
			n.inFlight, requests[source] = true, append(requests[source], it)
			batcher.noteSource(it, source, now)
		}
	}
	g.mu.Unlock()
	for source, items := range requests {
		g.startFetch(ctx, group, source, items, false)
	}
	if source, items := mergeRequests(batch); items != nil && g.startFetch(ctx, group, source, items, true) {
		batcher.noteSource(fetchItem{}, source, now)
		batcher.nextBatch = now.Add(max(batchPause, g.fetchPause()))
	}
	return next
}

// startFetch starts a fetch, unless too many are running. It is then retried when one of them completes.
func (g *Gossip) startFetch(ctx context.Context, group *errgroup.Group, source cluster.ID, items []fetchItem, batch bool) bool {
	g.markForAnnounce(items, batch)
	if group.TryGo(func() error { g.runFetch(ctx, source, items); return nil }) {
		return true
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, it := range items {
		if n := g.pending[it.node]; n != nil {
			n.inFlight = false
		}
	}
	return false
}

// markForAnnounce marks fetched records to be announced on arrival, so that updates spread within
// seconds where a broadcast was missed, such as after a partition. The initial bulk fetch of a new
// node is not announced, nor is a batch.
func (g *Gossip) markForAnnounce(items []fetchItem, batch bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, it := range items {
		if n := g.pending[it.node]; n != nil {
			n.announce = !batch && (n.announce || len(items) <= maxAnnouncedItems || it.have != (version{}))
		}
	}
}

// pickSourceLocked returns the node to fetch from. It rotates through the announcers, the owner and
// a random live member. It returns zero if none is alive.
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

// runFetch fetches records from one node and schedules retries with backoff.
func (g *Gossip) runFetch(ctx context.Context, source cluster.ID, items []fetchItem) {
	var err error
	for request := range slices.Chunk(items, maxItems) {
		if err = g.fetchAll(ctx, source, request); err != nil {
			break
		}
	}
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
		wait := fetchBackoff.Delay(n.tries + 1)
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
	wakeup.Send(g.fetchCh)
}

func (g *Gossip) fetchAll(ctx context.Context, source cluster.ID, items []fetchItem) error {
	for range maxFetchRounds {
		inner, cancel := context.WithTimeout(ctx, fetchTimeout+g.transport.load.extension())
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

// HandleFetch handles a request from another node's Config.Fetch. The caller must have verified
// that the node belongs to the cluster.
func (g *Gossip) HandleFetch(request []byte) ([]byte, error) {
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
