// This file moves the virtual IP away from drained nodes.

package ingressctl

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

const (
	// drainQueryWait limits one blocking query, so that a restored state with lower indexes is
	// noticed.
	drainQueryWait = time.Minute
	// drainRetryDelay is the delay after a failed query. Older servers do not have the route.
	drainRetryDelay = 2 * time.Second
)

// watchDrain keeps c.drained up to date until ctx is done. Without a server the last value stays.
func (c *Controller) watchDrain(ctx context.Context) {
	var index uint64
	for ctx.Err() == nil {
		drained, meta, err := c.cfg.API.Drained(ctx, c.cfg.Self, api.Query{Index: index, Wait: drainQueryWait})
		if err != nil {
			timeutil.Sleep(ctx, drainRetryDelay)
			continue
		}
		c.drained.Store(drained)
		index = max(meta.Index, 1)
		timeutil.Sleep(ctx, batchDelay)
	}
}

// drainedPeers returns the MAC addresses of the live, drained nodes that share this node's virtual IP.
func (c *Controller) drainedPeers() map[cluster.ID]string {
	peers, vip := map[cluster.ID]string{}, c.cfg.Address()
	for _, m := range c.cfg.Directory.Members() {
		if m.YieldsVirtualIP != "" && m.State == cluster.MemberAlive && m.Ingress == vip {
			peers[m.Node] = m.YieldsVirtualIP
		}
	}
	return peers
}

// VirtualIPState is what this node gossips about the virtual IP. See HoldsVirtualIP and
// YieldsVirtualIP in [cluster.Record].
type VirtualIPState struct {
	Holds  bool
	Yields string
}

// VirtualIP returns the zero state if the controller is nil or has no virtual IP.
func (c *Controller) VirtualIP() (v VirtualIPState) {
	if c == nil || c.vip.Load() == nil {
		return v
	}
	state := c.vip.Load().State()
	if v.Holds = state.Holds; c.drained.Load() {
		v.Yields = state.Hardware
	}
	return v
}
