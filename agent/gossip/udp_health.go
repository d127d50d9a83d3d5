package gossip

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/cluster/cluster/cluster"
)

// This file handles firewalls that block UDP but allow TCP. memberlist still sees all members alive
// through its TCP fallback, but updates would arrive only with the next push/pull. A node without
// UDP connectivity therefore polls for updates.

const (
	udpCheckInterval = time.Second
	// udpSilenceTimeout is how long a node can go without any UDP ack. It probes every half second,
	// or every second when its health is degraded.
	udpSilenceTimeout = 3 * time.Second
	// maxMissedProbes is how many round-robin probes to one member can go unanswered.
	maxMissedProbes = 8
	// udpBlockedDelay is how long UDP must be silent before that is reported.
	udpBlockedDelay = 20 * time.Second
	// pollersPerNode is the average number of nodes that poll a UDP-blocked member per interval.
	pollersPerNode = 3
)

// udpHealth is the UDP reachability of one live member.
type udpHealth struct {
	id      cluster.ID
	lastAck time.Time // or the time at which it became alive, if later
}

// findUDPBlocked reports whether UDP is blocked between this node and all others, and returns the
// individual members that have been silent for too long.
func findUDPBlocked(peers []udpHealth, now time.Time) (all bool, some []cluster.ID) {
	all = len(peers) > 0
	for _, l := range peers {
		all = all && now.Sub(l.lastAck) > udpSilenceTimeout
		if now.Sub(l.lastAck) > udpSilenceTimeout+time.Duration(maxMissedProbes*len(peers))*probeInterval {
			some = append(some, l.id)
		}
	}
	return all, some
}

// peerUDPHealth returns the UDP health of all other live members.
func (g *Gossip) peerUDPHealth() []udpHealth {
	g.mu.Lock()
	defer g.mu.Unlock()
	var all []udpHealth
	for id, e := range g.members {
		if id == g.config.ID || e.state != cluster.MemberAlive {
			continue
		}
		since := e.lastAck
		if since.Before(e.since) {
			since = e.since
		}
		all = append(all, udpHealth{id, since})
	}
	return all
}

// UDPBlocked reports whether UDP is blocked: other nodes are alive over TCP, but none has acknowledged
// a UDP probe for a while.
func (g *Gossip) UDPBlocked() bool {
	peers := g.peerUDPHealth()
	for _, l := range peers {
		if time.Since(l.lastAck) < udpBlockedDelay {
			return false
		}
	}
	return len(peers) > 0
}

// NotifyPingComplete records a UDP ack from the member.
func (d delegate) NotifyPingComplete(n *memberlist.Node, _ time.Duration, payload []byte) {
	id, _, err := parseName(n.Name)
	if err != nil {
		return
	}
	d.g.mu.Lock()
	defer d.g.mu.Unlock()
	if e := d.g.members[id]; e != nil {
		e.lastAck = time.Now()
		d.g.compareAckLocked(id, payload)
	}
}

// pollWithoutUDP polls for updates where UDP is blocked, until ctx is done.
func (g *Gossip) pollWithoutUDP(ctx context.Context) {
	if g.config.Fetch == nil {
		return
	}
	tick := time.NewTicker(udpCheckInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		peers := g.peerUDPHealth()
		all, some := findUDPBlocked(peers, time.Now())
		if all {
			members := g.otherMembers()
			g.catchUp(ctx, peers[rand.N(len(peers))].id, members[:min(len(members), maxItems)])
			continue
		}
		for _, id := range some {
			if rand.Float64()*float64(len(peers)) < pollersPerNode {
				g.catchUp(ctx, id, []cluster.ID{id})
			}
		}
	}
}

// catchUp fetches newer records from a node. If it asked only for that node's own record and got an
// update, it announces the update.
func (g *Gossip) catchUp(ctx context.Context, source cluster.ID, about []cluster.ID) {
	items := make([]fetchItem, len(about))
	for i, id := range about {
		items[i] = fetchItem{node: id, have: g.headOf(id).version}
	}
	before := g.headOf(source)
	ctx, cancel := context.WithTimeout(ctx, 2*udpCheckInterval+g.transport.load.extension())
	defer cancel()
	if err := g.fetchAll(ctx, source, items); err != nil {
		g.log.Debug("request updates", "peer", source, "err", err)
		return
	}
	if now := g.headOf(source); len(about) == 1 && now.key().compare(before.key()) > 0 {
		g.queuePart(now, true)
	}
}

// headOf returns the header of the member's complete record, or zero if there is none.
func (g *Gossip) headOf(id cluster.ID) recordPart {
	g.mu.Lock()
	defer g.mu.Unlock()
	if e := g.members[id]; e != nil {
		head, _ := e.rec.head()
		return head
	}
	return recordPart{}
}
