// This file wires up the ingress.

package agent

import (
	"context"
	"net/netip"

	"github.com/cluster/cluster/agent/internal/drivers"
	"github.com/cluster/cluster/agent/internal/ingressctl"
)

// startIngress runs the ingress with spawn whenever it is enabled, until ctx is done. Otherwise it
// removes the proxy that earlier settings may have left.
func (a *agent) startIngress(ctx context.Context, spawn func(func() error)) {
	s, ok := a.supervisor.(drivers.Supervisor)
	if !ok {
		return
	}
	c := ingressctl.Config{
		Self: a.id, Dir: a.dir.Ingress(), Version: a.version, Supervisor: s.Client, SetAttributes: func(map[string]string) {},
		Directory: a.directory, Address: a.ingressAddress, Changed: a.recordChanged, HasLeft: a.hasLeft, Clock: a.clock, Logger: a.logger,
	}
	if a.client != nil {
		c.API, c.SetAttributes = a.serverClient.API(), a.client.SetAttributes
	}
	if a.overlay != nil {
		c.JoinOverlay = a.overlay.WakeRelay
	}
	if !a.simulated && a.cfg.Ports.DNS != 0 {
		c.DNSAddress = a.cfg.DNSAddress()
	}
	a.ingress.Start(ctx, c, spawn)
}

// ingressAddress returns the address at which external clients reach this node, or the zero Addr if
// ingress is disabled.
func (a *agent) ingressAddress() netip.Addr {
	block := a.ingress.Block()
	if !block.Enabled.On() {
		return netip.Addr{}
	}
	if shared, err := netip.ParsePrefix(block.Address); err == nil {
		return shared.Addr()
	}
	return a.nodeAddress()
}
