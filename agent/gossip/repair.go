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
	ackPayloadSize  = 16 // later releases can append to it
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

// compareAckLocked requests a repair if this node has been behind for long enough. The acks of earlier
// releases have no payload.
func (g *Gossip) compareAckLocked(peer cluster.ID, payload []byte) {
	if len(payload) < ackPayloadSize {
		return
	}
	theirs := version{binary.BigEndian.Uint64(payload), binary.BigEndian.Uint64(payload[8:])}
	if theirs.compare(g.versionSumLocked()) <= 0 {
		g.acksAhead = 0
		return
	}
	if g.acksAhead++; g.acksAhead >= repairAfterAcks {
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
