// This file signs and broadcasts this node's record.

package gossip

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/cluster/cluster/cluster"
)

// maxBroadcasts limits how many parts of one publication are broadcast. A larger change is
// announced and fetched, which is cheaper.
const maxBroadcasts = 16

// broadcast is a queued message that memberlist retransmits.
type broadcast struct {
	name string // a newer broadcast with the same name replaces it
	body []byte
	done chan struct{} // closed when it has been sent or replaced
}

func (b *broadcast) Invalidates(other memberlist.Broadcast) bool {
	o, ok := other.(*broadcast)
	return ok && o.name == b.name
}
func (b *broadcast) Name() string    { return b.name }
func (b *broadcast) Message() []byte { return b.body }
func (b *broadcast) Finished()       { close(b.done) }

// queuePart queues a part for broadcast. It queues an announcement instead if the part is too large
// or announceOnly is set.
func (g *Gossip) queuePart(p recordPart, announceOnly bool) *broadcast {
	b := &broadcast{done: make(chan struct{})}
	if !announceOnly && p.body != nil {
		b.body = encodePart(p)
	}
	b.name = string(p.node[:]) + string([]byte{byte(p.index >> 8), byte(p.index)})
	if b.body == nil || len(b.body) > maxPacket {
		b.body = encodeAnnounce(p, g.config.ID)
		b.name = string(p.node[:])
	}
	g.queue.QueueBroadcast(b)
	if g.queue.NumQueued() > maxQueued {
		g.queue.Prune(maxQueued)
	}
	return b
}

// Publish replaces this node's record. Only parts that changed since the last publication are sent.
// Parts of up to Inline bytes are broadcast; other nodes fetch larger ones, which can have up to 64
// KiB. The slices are copied.
func (g *Gossip) Publish(parts [][]byte) error {
	if len(parts) > maxParts-1 {
		return fmt.Errorf("publish record: %d parts, at most %d are allowed", len(parts), maxParts-1)
	}
	size := 0
	for i, p := range parts {
		if size += len(p); len(p) > maxBody {
			return fmt.Errorf("publish record: part %d has %d bytes, at most %d are allowed", i, len(p), maxBody)
		}
	}
	if size > maxRecord {
		return fmt.Errorf("publish record: %d bytes, at most %d are allowed", size, maxRecord)
	}
	g.publishMu.Lock()
	defer g.publishMu.Unlock()
	if g.left {
		return errors.New("publish record: this node has left")
	}
	return g.publishLocked(publication{bodies: parts}, false)
}

// republish publishes the last record again if the certificate changed. With force, it gives all
// parts a new version regardless.
func (g *Gossip) republish(force bool) error {
	g.publishMu.Lock()
	defer g.publishMu.Unlock()
	g.mu.Lock()
	e := g.members[g.config.ID]
	var last nodeRecord
	if e != nil {
		last = e.rec
	}
	g.mu.Unlock()
	head, ok := last.head()
	if !ok {
		return nil
	}
	return g.publishLocked(publication{bodies: last.bodies(), left: head.left}, force)
}

// publishLocked signs, installs and broadcasts a publication. The caller must hold publishMu.
func (g *Gossip) publishLocked(p publication, force bool) error {
	p.certificate = g.config.Certificate()
	if len(p.certificate) == 0 || len(p.certificate) > maxBody {
		return fmt.Errorf("publish record: the certificate has %d bytes", len(p.certificate))
	}
	for {
		g.mu.Lock()
		var old []recordPart
		if e := g.members[g.config.ID]; e != nil {
			old = e.rec.base
		}
		edition := g.edition + 1
		g.mu.Unlock()
		was := old
		if force {
			was = nil
		}
		all := p.nextParts(was, recordPart{node: g.config.ID, version: version{g.config.Registration, edition}})
		if all == nil {
			return nil
		}
		fresh, err := g.sign(all)
		if err != nil {
			return fmt.Errorf("publish record: %w", err)
		}
		if g.install(all, edition) {
			g.broadcast(all, fresh)
			return nil
		}
		// A higher version of our own record was seen in the meantime. Retry above it.
	}
}

// sign signs the new parts and returns their indexes.
func (g *Gossip) sign(all []recordPart) ([]int, error) {
	var fresh []int
	for i := range all {
		if all[i].signature != nil {
			continue
		}
		digest := all[i].digest(g.config.Cluster)
		signature, err := g.config.Sign(digest[:])
		if err != nil {
			return nil, err
		}
		if len(signature) == 0 || len(signature) > maxSignature {
			return nil, fmt.Errorf("the signature has %d bytes, at most %d are allowed", len(signature), maxSignature)
		}
		all[i].signature = signature
		fresh = append(fresh, i)
	}
	return fresh, nil
}

// install makes the parts this node's record. It returns false if edition is no longer the next
// one.
func (g *Gossip) install(all []recordPart, edition uint64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.edition+1 != edition {
		return false
	}
	g.edition = edition
	e := g.members[g.config.ID]
	if e == nil {
		return true // Open adds this node, unless the member table is full
	}
	e.rec = nodeRecord{base: all}
	g.updateStateLocked(e)
	g.notifyViewLocked()
	return true
}

// broadcast queues the changed parts.
func (g *Gossip) broadcast(all []recordPart, fresh []int) {
	var unsent []*broadcast
	if len(fresh) > maxBroadcasts {
		unsent = append(unsent, g.queuePart(all[fresh[0]], true))
	} else {
		for _, i := range fresh {
			unsent = append(unsent, g.queuePart(all[i], false))
		}
	}
	g.mu.Lock()
	g.unsent = unsent
	g.mu.Unlock()
}

// Flush waits until all retransmissions of the newest publication are sent, about a second, so that
// the process can exit. It returns immediately if no other member is alive.
func (g *Gossip) Flush(ctx context.Context) error {
	g.mu.Lock()
	unsent := g.unsent
	g.mu.Unlock()
	for _, b := range unsent {
		if g.isAlone() {
			return nil
		}
		select {
		case <-b.done:
		case <-ctx.Done():
			return fmt.Errorf("send record: %w", ctx.Err())
		}
	}
	return nil
}

// isAlone reports whether no other member is alive.
func (g *Gossip) isAlone() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for id, e := range g.members {
		if id != g.config.ID && e.state == cluster.MemberAlive {
			return false
		}
	}
	return true
}

// leaveTimeout limits how long the leave record is broadcast.
const leaveTimeout = 3 * time.Second

// Leave leaves the cluster permanently. Other nodes mark this one as left, stop rejoining it and
// forget it after a day. Leave returns once the broadcast is sent, after at most 4 s. Publish fails
// afterwards, and the caller should stop Run.
func (g *Gossip) Leave(ctx context.Context) error {
	g.publishMu.Lock()
	err := g.publishLocked(publication{left: true}, false)
	g.left = err == nil
	g.publishMu.Unlock()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	flushErr := g.Flush(ctx)
	g.shutdownMu.RLock()
	defer g.shutdownMu.RUnlock()
	if g.stopped {
		return errors.New("leave gossip: already stopped")
	}
	if ml := g.ml.Load(); ml != nil {
		return errors.Join(flushErr, ml.Leave(time.Second))
	}
	return flushErr
}
