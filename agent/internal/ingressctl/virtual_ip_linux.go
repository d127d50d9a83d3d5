// This file runs the failover of the ingress virtual IP.

package ingressctl

import (
	"context"
	"net/netip"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/agent/floating"
	"github.com/cluster/cluster/agent/ingress"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// virtualIPPollInterval is how often the proxy is checked for readiness to hold the virtual IP.
const virtualIPPollInterval = 500 * time.Millisecond

// runVirtualIP takes part in the failover of the virtual IP among the nodes that are configured
// with it, until ctx is done.
func (c *Controller) runVirtualIP(ctx context.Context) error {
	at, err := netip.ParsePrefix(c.cfg.Agent.Ingress.Address)
	if err != nil {
		return nil // no virtual IP is configured
	}
	var ready atomic.Bool
	address, err := floating.New(floating.Config{Address: at, Interface: c.cfg.Agent.Ingress.Interface, Self: c.cfg.Self, Log: c.cfg.Logger, Ready: ready.Load,
		Drained: c.drained.Load, DrainedPeers: c.drainedPeers,
		Peers: func() (all []floating.Peer) {
			for _, m := range c.cfg.Directory.Members() {
				if m.State == cluster.MemberAlive && m.Ingress == at.Addr() {
					all = append(all, floating.Peer{ID: m.Node})
				}
			}
			return all
		}})
	if err != nil {
		c.cfg.Logger.Error("this node cannot hold the ingress virtual IP", "err", err)
		return nil
	}
	c.vip.Store(address)
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return address.Run(ctx) })
	if c.cfg.API != nil {
		group.Go(func() error {
			c.watchDrain(ctx)
			return nil
		})
	}
	group.Go(func() error {
		ticker := time.NewTicker(virtualIPPollInterval)
		defer ticker.Stop()
		var gossiped VirtualIPState
		for {
			state, err := c.proxy.State(ctx)
			ready.Store(err == nil && isServing(state))
			if now := c.VirtualIP(); now != gossiped {
				gossiped = now
				wakeup.Send(c.cfg.Changed)
			}
			select {
			case <-ticker.C:
			case <-ctx.Done():
				return nil
			}
		}
	})
	if err := group.Wait(); err != nil { // the node keeps serving on its own addresses
		c.cfg.Logger.Error("this node cannot hold the ingress virtual IP", "err", err)
	}
	return nil
}

// isServing reports whether the proxy has its HTTP and HTTPS ports and a configuration.
func isServing(s ingress.State) bool {
	for _, e := range s.Entries {
		if (e.Name == route.EntryHTTP || e.Name == route.EntryHTTPS) && e.Error != "" {
			return false
		}
	}
	return !s.Fed.IsZero()
}

// virtualIPEntries reports the virtual IP as an entry point if this node holds it or has a problem
// with it.
func (c *Controller) virtualIPEntries() []ingress.EntryState {
	address := c.vip.Load()
	if address == nil {
		return nil
	}
	s := address.State()
	if !s.Holds && s.Problem == "" {
		return nil
	}
	return []ingress.EntryState{{Name: "address", Protocol: "ip", Address: s.Address.String(), Error: s.Problem}}
}
