package agent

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
func (w *wayIn) followDrain(ctx context.Context) {
	var index uint64
	for ctx.Err() == nil {
		drained, meta, err := w.control.API().Drained(ctx, w.id, api.Query{Index: index, Wait: drainWait})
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
func (w *wayIn) drainedPeers() map[cluster.ID]string {
	peers, vip := map[cluster.ID]string{}, w.ingressAddress()
	for _, m := range w.directory.Members() {
		if m.YieldsVirtualIP != "" && m.State == cluster.MemberAlive && m.Ingress == vip {
			peers[m.Node] = m.YieldsVirtualIP
		}
	}
	return peers
}

// virtualIPState is what this node gossips about the virtual IP, see cluster.Record.
type virtualIPState struct {
	holds  bool
	yields string
}

func (w *wayIn) virtualIP() (v virtualIPState) {
	if w == nil || w.floating.Load() == nil {
		return v
	}
	state := w.floating.Load().State()
	if v.holds = state.Holds; w.drained.Load() {
		v.yields = state.Hardware
	}
	return v
}

func rest(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
