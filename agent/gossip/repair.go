// This file repairs missed broadcasts between push/pulls. Each ack carries the sum of the versions that its
// sender has. A node whose sum stays below those of its peers lacks a record, and fetches it.

package gossip

import (
	"context"
	"encoding/binary"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// repairAfterAcks is how many consecutive acks must be ahead. Fewer are, while a broadcast spreads.
	repairAfterAcks = 3
	// lastingLagAcks is after how many acks an unchanged difference starts a repair. That is longer than
	// nodes disagree on a failure.
	lastingLagAcks = 8
	ackPayloadSize = 16 // later releases can append to it
)

// repairBackoff is the pause after a repair that finds nothing. That happens while nodes disagree
// on who is alive.
var repairBackoff = timeutil.Backoff{Min: time.Second, Max: pushPullInterval}

// versionSumLocked returns the sum of the versions of all live members' complete records.
func (g *Gossip) versionSumLocked() version {
	if g.versionSum == nil {
		g.versionSum = new(version)
		for _, e := range g.members {
			if head, ok := e.rec.head(); ok && e.state == cluster.MemberAlive {
				g.versionSum.registration += head.version.registration
				g.versionSum.edition += head.version.edition
			}
		}
	}
	return *g.versionSum
}

// AckPayload returns the sum of versions.
func (d delegate) AckPayload() []byte {
	d.g.mu.Lock()
	defer d.g.mu.Unlock()
	return d.g.versionSumLocked().encodeMeta("")
}

// lagDetector decides from the sums in acks whether this node lacks a record.
type lagDetector struct {
	consecutive int // acks with a greater sum
	// ours and theirs are the sums at the last such ack, and age counts all acks since the first with both.
	// That finds a record that only a few peers have, as when its broadcast ended before the others
	// had joined.
	ours, theirs version
	age          int
}

// observe reports whether to repair from the sender of an ack.
func (d *lagDetector) observe(ours, theirs version) bool {
	if d.age++; theirs.compare(ours) <= 0 {
		d.consecutive = 0
		return false
	}
	if ours != d.ours || theirs != d.theirs {
		d.ours, d.theirs, d.age = ours, theirs, 0
	}
	d.consecutive++
	return d.consecutive >= repairAfterAcks || d.age >= lastingLagAcks
}

// compareAckLocked requests a repair if this node has been behind for long enough. The acks of earlier
// releases have no payload.
func (g *Gossip) compareAckLocked(peer cluster.ID, payload []byte) {
	if len(payload) < ackPayloadSize {
		return
	}
	theirs := version{binary.BigEndian.Uint64(payload), binary.BigEndian.Uint64(payload[8:])}
	if g.lag.observe(g.versionSumLocked(), theirs) {
		select {
		case g.repairCh <- peer:
		default: // repairLoop is busy or pausing
		}
	}
}

// repairLoop fetches all newer records from a peer that is ahead, until ctx is done.
func (g *Gossip) repairLoop(ctx context.Context) {
	if g.config.Fetch == nil {
		return
	}
	pause := repairBackoff.Min
	for {
		select {
		case <-ctx.Done():
			return
		case peer := <-g.repairCh:
			before := g.View().Version
			for members := range slices.Chunk(g.otherMembers(), maxItems) {
				g.catchUp(ctx, peer, members)
			}
			pause = repairBackoff.Next(pause)
			if g.View().Version != before {
				pause = repairBackoff.Min
			}
			timeutil.Sleep(ctx, pause+g.fetchPause())
		}
	}
}

// otherMembers returns the IDs of all other members, in random order.
func (g *Gossip) otherMembers() []cluster.ID {
	g.mu.Lock()
	defer g.mu.Unlock()
	var all []cluster.ID
	for id := range g.members {
		if id != g.config.ID {
			all = append(all, id)
		}
	}
	return all
}
