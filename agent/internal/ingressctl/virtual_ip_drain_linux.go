package ingressctl

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

const (
	// drainWait limits one blocking query, so that a restored state with lower indexes is noticed.
	drainWait = time.Minute
	// drainRetry is the delay after a failed query. Older servers do not have the route.
	drainRetry = 2 * time.Second
)

// followDrain keeps w.drained up to date until ctx ends. Without a server the last value stays.
func (w *Controller) followDrain(ctx context.Context) {
	var index uint64
	for ctx.Err() == nil {
		drained, meta, err := w.cfg.API.Drained(ctx, w.cfg.Self, api.Query{Index: index, Wait: drainWait})
		if err != nil {
			rest(ctx, drainRetry)
			continue
		}
		w.drained.Store(drained)
		index = max(meta.Index, 1)
		rest(ctx, ingressRest)
	}
}

// drainedPeers returns the MAC addresses of the live, drained nodes that share this node's virtual IP.
func (w *Controller) drainedPeers() map[cluster.ID]string {
	peers, vip := map[cluster.ID]string{}, w.cfg.Address()
	for _, m := range w.cfg.Directory.Members() {
		if m.YieldsVirtualIP != "" && m.State == cluster.MemberAlive && m.Ingress == vip {
			peers[m.Node] = m.YieldsVirtualIP
		}
	}
	return peers
}

// VirtualIPState is what this node gossips about the virtual IP, see cluster.Record.
type VirtualIPState struct {
	Holds  bool
	Yields string
}

// VirtualIP returns the zero state if the controller is nil or has no virtual IP.
func (w *Controller) VirtualIP() (v VirtualIPState) {
	if w == nil || w.floating.Load() == nil {
		return v
	}
	state := w.floating.Load().State()
	if v.Holds = state.Holds; w.drained.Load() {
		v.Yields = state.Hardware
	}
	return v
}

func rest(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
