// This file elects and runs relays for nodes behind NAT.

package allocnet

import (
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

const (
	// relayInterval is the time between checks whether this node should relay. relayTurnTimeout is
	// how long a candidate waits for each candidate ahead of it.
	relayInterval    = 2 * time.Second
	relayTurnTimeout = 10 * time.Second
	// relayLinger is how long a node keeps relaying after it is no longer needed.
	relayLinger = 5 * time.Minute
)

// shouldRelay reports whether this node should relay even if none of its allocations has a network.
// That requires at least two nodes behind NAT with a tunnel, and fewer than two other relays.
// Candidates take turns in ID order; waited is how long relays have been lacking.
func shouldRelay(self cluster.ID, members []cluster.Member, waited time.Duration) bool {
	const enough = 2
	behindNAT, relays := 0, 0
	var candidates []cluster.ID
	for _, m := range members {
		switch {
		case m.State != cluster.MemberAlive || m.Left || !m.Client:
		case m.Behind.IsValid():
			if m.Tunnel != nil {
				behindNAT++
			}
		case m.Node == self:
			candidates = append(candidates, m.Node)
		case m.Tunnel != nil:
			relays++
		case !m.Unreached:
			candidates = append(candidates, m.Node)
		}
	}
	lists.Sort(candidates, cluster.ID.Compare)
	turn := slices.Index(candidates, self)
	return behindNAT >= 2 && relays < enough && turn >= 0 && waited >= time.Duration(max(0, turn-(enough-relays)+1))*relayTurnTimeout
}

// relayAllocID returns the pseudo-allocation that owns a relay's network.
func relayAllocID(node cluster.ID) cluster.ID { return cluster.IDFrom([16]byte(node), 1) }

// WakeRelay makes RunRelay check now whether the node must join the overlay. It does not block.
func (o *Overlay) WakeRelay() {
	wakeup.Send(o.wakeRelay)
}

// RunRelay makes this node a relay while one is needed, until ctx is done. It joins a network like
// an allocation, which gives the node a subnet, forwarding and a tunnel. It does the same for an
// ingress with backends on the overlay, and for node ports.
func (o *Overlay) RunRelay(ctx context.Context) {
	id := relayAllocID(o.networks.self)
	ticker := time.NewTicker(relayInterval)
	defer ticker.Stop()
	var since, retryAt time.Time
	relaying, needed := false, time.Now() // a previous agent may have left the network: Join reuses it, or it expires
	defer func() {
		if o.cfg.RemoveOnExit() {
			if err := o.networks.Leave(context.WithoutCancel(ctx), id); err != nil {
				o.networks.log.Warn("cannot remove the relay network", "err", err)
			}
		}
	}()
	for {
		select {
		case <-ticker.C:
		case <-o.wakeRelay:
		case <-ctx.Done():
			return
		}
		now := time.Now()
		if !shouldRelay(o.networks.self, o.networks.directory.Members(), time.Hour) {
			since = time.Time{}
		} else if since.IsZero() {
			since = now
		}
		if o.cfg.IngressNeedsOverlay() || o.networks.needsOverlayForNodePorts() || !since.IsZero() && shouldRelay(o.networks.self, o.networks.directory.Members(), now.Sub(since)) {
			needed = now
		}
		switch {
		case !relaying && needed == now && now.After(retryAt):
			o.networks.relay.Store(&id)
			timeoutCtx, cancel := context.WithTimeout(ctx, relayTurnTimeout)
			_, err := o.networks.Join(timeoutCtx, network.Spec{Alloc: id})
			cancel()
			if err != nil {
				o.networks.log.Warn("cannot join the overlay network; this node cannot relay for nodes behind NAT or accept node ports, and its ingress cannot reach services that are only on the overlay", "err", err)
				since, retryAt = now.Add(relayTurnTimeout), now.Add(relayTurnTimeout) // let other nodes try
				continue
			}
			relaying = true
			if o.cfg.IngressNeedsOverlay() {
				o.networks.log.Info("joined the overlay network so that the ingress can reach services that are only on the overlay")
				continue
			}
			if o.networks.needsOverlayForNodePorts() {
				o.networks.log.Info("joined the overlay network to accept node ports")
				continue
			}
			o.networks.log.Info("relaying for nodes behind NAT while there are fewer than two other relays")
		case o.networks.relay.Load() != nil && now.Sub(needed) > relayLinger:
			if err := o.networks.Leave(ctx, id); err != nil {
				o.networks.log.Warn("cannot remove the unused relay network", "err", err)
				continue
			}
			o.networks.relay.Store(nil)
			relaying = false
		}
	}
}
