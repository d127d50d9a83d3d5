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

// floatingLook is how often it is looked whether this node serves what comes to the address that it shares with others.
const floatingLook = 500 * time.Millisecond

// float has one of the nodes with the same address in their settings have it, until ctx ends.
func (w *Controller) float(ctx context.Context) error {
	at, err := netip.ParsePrefix(w.cfg.Agent.Ingress.Address)
	if err != nil {
		return nil // there is none
	}
	var serves atomic.Bool
	address, err := floating.New(floating.Config{Address: at, Interface: w.cfg.Agent.Ingress.Interface, Self: w.cfg.Self, Log: w.cfg.Logger, Ready: serves.Load,
		Drained: w.drained.Load, DrainedPeers: w.drainedPeers,
		Peers: func() (all []floating.Peer) {
			for _, m := range w.cfg.Directory.Members() {
				if m.State == cluster.MemberAlive && m.Ingress == at.Addr() {
					all = append(all, floating.Peer{ID: m.Node})
				}
			}
			return all
		}})
	if err != nil {
		w.cfg.Logger.Error("this node cannot hold the ingress virtual IP", "err", err)
		return nil
	}
	w.floating.Store(address)
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return address.Run(ctx) })
	if w.cfg.API != nil {
		group.Go(func() error {
			w.followDrain(ctx)
			return nil
		})
	}
	group.Go(func() error {
		look := time.NewTicker(floatingLook)
		defer look.Stop()
		var gossiped VirtualIPState
		for {
			state, err := w.process.State(ctx)
			serves.Store(err == nil && serving(state))
			if now := w.VirtualIP(); now != gossiped {
				gossiped = now
				select {
				case w.cfg.Changed <- struct{}{}:
				default:
				}
			}
			select {
			case <-look.C:
			case <-ctx.Done():
				return nil
			}
		}
	})
	if err := group.Wait(); err != nil { // the node serves on, at its own addresses
		w.cfg.Logger.Error("this node cannot hold the ingress virtual IP", "err", err)
	}
	return nil
}

// serving reports whether the process has the ports for HTTP and HTTPS, and knows what to serve there.
func serving(s ingress.State) bool {
	for _, e := range s.Entries {
		if (e.Name == route.EntryHTTP || e.Name == route.EntryHTTPS) && e.Error != "" {
			return false
		}
	}
	return !s.Fed.IsZero()
}

// shared is the address that ingresses share as an entry for people: nothing while another node has it.
func (w *Controller) shared() []ingress.EntryState {
	address := w.floating.Load()
	if address == nil {
		return nil
	}
	s := address.State()
	if !s.Holds && s.Problem == "" {
		return nil
	}
	return []ingress.EntryState{{Name: "address", Protocol: "ip", Address: s.Address.String(), Error: s.Problem}}
}
