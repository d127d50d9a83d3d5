package gossip

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/cluster/cluster/cluster"
)

// A firewall may drop packets where streams pass. memberlist then has everybody alive all the same, as it asks by stream too,
// and news come with the next push/pull alone. So a node to and from which no packets come asks for news itself.

const (
	udpCheckInterval = time.Second
	// udpSilenceTimeout is how long nobody's answer by packet may fail to come: one is asked every half second, every second in doubt.
	udpSilenceTimeout = 3 * time.Second
	// maxMissedProbes is how many questions to one member may be lost, of those that it is asked in turn with the others.
	maxMissedProbes = 8
	// udpBlockedDelay is how long hush lasts before people are told.
	udpBlockedDelay = 20 * time.Second
	// pollersPerNode is how many nodes at a time ask one that is not heard for its news.
	pollersPerNode = 3
)

// udpHealth is what is known of the packets between this node and another that lives.
type udpHealth struct {
	id      cluster.ID
	lastAck time.Time // of the newest packet that came back, or of its life
}

// findUDPBlocked decides between which nodes no packets pass: all means this one and everybody else, some are those who are not heard
// though others are.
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

// peerUDPHealth are those to all other members that live.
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

// Unheard reports whether other nodes live, and no packet has passed between them and this one for a while, though streams do.
func (g *Gossip) Unheard() bool {
	peers := g.peerUDPHealth()
	for _, l := range peers {
		if time.Since(l.lastAck) < udpBlockedDelay {
			return false
		}
	}
	return len(peers) > 0
}

// AckPayload is nothing: answers carry no more than that they are.
func (d delegate) AckPayload() []byte { return nil }

// NotifyPingComplete notes that a packet to the member came back as one.
func (d delegate) NotifyPingComplete(n *memberlist.Node, _ time.Duration, _ []byte) {
	id, _, err := parseName(n.Name)
	if err != nil {
		return
	}
	d.g.mu.Lock()
	defer d.g.mu.Unlock()
	if e := d.g.members[id]; e != nil {
		e.lastAck = time.Now()
	}
}

// pollWithoutUDP asks for news where packets do not bring them, until ctx ends.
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
			g.catchUp(ctx, peers[rand.N(len(peers))].id, g.sampleMembers())
			continue
		}
		for _, id := range some {
			if rand.Float64()*float64(len(peers)) < pollersPerNode {
				g.catchUp(ctx, id, []cluster.ID{id})
			}
		}
	}
}

// sampleMembers are members, at most as many as one request may have.
func (g *Gossip) sampleMembers() []cluster.ID {
	g.mu.Lock()
	defer g.mu.Unlock()
	var all []cluster.ID
	for id := range g.members { // in random order
		if id != g.config.ID && len(all) < maxItems {
			all = append(all, id)
		}
	}
	return all
}

// catchUp asks a node for what is newer than the records that are here, and tells others that it can be had here if that is
// its own.
func (g *Gossip) catchUp(ctx context.Context, source cluster.ID, about []cluster.ID) {
	items := make([]fetchItem, len(about))
	for i, id := range about {
		items[i] = fetchItem{node: id, have: g.headOf(id).version}
	}
	before := g.headOf(source)
	ctx, cancel := context.WithTimeout(ctx, 2*udpCheckInterval)
	defer cancel()
	if err := g.fetchAll(ctx, source, items); err != nil {
		g.log.Debug("request updates", "peer", source, "err", err)
		return
	}
	if now := g.headOf(source); len(about) == 1 && now.key().compare(before.key()) > 0 {
		g.queuePart(now, true)
	}
}

// headOf is the head of the member's complete record, zero without one.
func (g *Gossip) headOf(id cluster.ID) recordPart {
	g.mu.Lock()
	defer g.mu.Unlock()
	if e := g.members[id]; e != nil {
		head, _ := e.rec.head()
		return head
	}
	return recordPart{}
}
