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
)

// virtualIPPollInterval is how often it is looked whether this node serves what comes to the address that it shares with others.
const virtualIPPollInterval = 500 * time.Millisecond

// runVirtualIP has one of the nodes with the same address in their settings have it, until ctx ends.
func (c *Controller) runVirtualIP(ctx context.Context) error {
	at, err := netip.ParsePrefix(c.cfg.Agent.Ingress.Address)
	if err != nil {
		return nil // there is none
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
				select {
				case c.cfg.Changed <- struct{}{}:
				default:
				}
			}
			select {
			case <-ticker.C:
			case <-ctx.Done():
				return nil
			}
		}
	})
	if err := group.Wait(); err != nil { // the node serves on, at its own addresses
		c.cfg.Logger.Error("this node cannot hold the ingress virtual IP", "err", err)
	}
	return nil
}

// isServing reports whether the process has the ports for HTTP and HTTPS, and knows what to serve there.
func isServing(s ingress.State) bool {
	for _, e := range s.Entries {
		if (e.Name == route.EntryHTTP || e.Name == route.EntryHTTPS) && e.Error != "" {
			return false
		}
	}
	return !s.Fed.IsZero()
}

// virtualIPEntries is the address that ingresses share as an entry for people: nothing while another node has it.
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
