package allocnet

import (
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/cluster"
)

const (
	// relayInterval is between two looks at whether this node is needed as a relay, and relayTurnTimeout is how long each node waits for those before it to become one.
	relayInterval    = 2 * time.Second
	relayTurnTimeout = 10 * time.Second
	// relayLinger is how long it stays one that nobody needs.
	relayLinger = 5 * time.Minute
)

// shouldRelay reports whether this node is to be a relay though none of its allocations has a network: there are nodes to which nobody connects that need one,
// and fewer than two relays. Those first in the order of their IDs go first; waited is for how long there have been too few.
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
	slices.SortFunc(candidates, cluster.ID.Compare)
	turn := slices.Index(candidates, self)
	return behindNAT >= 2 && relays < enough && turn >= 0 && waited >= time.Duration(max(0, turn-(enough-relays)+1))*relayTurnTimeout
}

// relayAllocID is whose network a relay has.
func relayAllocID(node cluster.ID) cluster.ID { return cluster.IDFrom([16]byte(node), 1) }

// followRelays has this node be a relay for as long as it must, until ctx ends. It has a network for that, as an allocation would: so it gets addresses, forwards
// packets and has a tunnel. An ingress has one, too, where it needs it.
func (o *Overlay) RunRelay(ctx context.Context) {
	id := relayAllocID(o.networks.self)
	ticker := time.NewTicker(relayInterval)
	defer ticker.Stop()
	var since, retryAt time.Time
	relaying, needed := false, time.Now() // an earlier agent may have begun: Join finds what there is, and what is not needed goes after a while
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
		case <-ctx.Done():
			return
		}
		now := time.Now()
		if !shouldRelay(o.networks.self, o.networks.directory.Members(), time.Hour) {
			since = time.Time{}
		} else if since.IsZero() {
			since = now
		}
		if o.cfg.IngressNeedsOverlay() || !since.IsZero() && shouldRelay(o.networks.self, o.networks.directory.Members(), now.Sub(since)) {
			needed = now
		}
		switch {
		case !relaying && needed == now && now.After(retryAt):
			o.networks.relay.Store(&id)
			timeoutCtx, cancel := context.WithTimeout(ctx, relayTurnTimeout)
			_, err := o.networks.Join(timeoutCtx, network.Spec{Alloc: id})
			cancel()
			if err != nil {
				o.networks.log.Warn("cannot join the overlay network; this node cannot relay for nodes behind NAT, and its ingress cannot reach services that are only on the overlay", "err", err)
				since, retryAt = now.Add(relayTurnTimeout), now.Add(relayTurnTimeout) // let others
				continue
			}
			relaying = true
			if o.cfg.IngressNeedsOverlay() {
				o.networks.log.Info("joined the overlay network so that the ingress can reach services that are only on the overlay")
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
