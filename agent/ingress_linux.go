// This file wires up the ingress.

package agent

import (
	"context"
	"net/netip"

	"github.com/cluster/cluster/agent/internal/drivers"
	"github.com/cluster/cluster/agent/internal/ingressctl"
)

// runIngress runs the ingress controller until ctx is done. If ingress is disabled, it removes the
// proxy that an earlier configuration may have left.
func (a *agent) runIngress(ctx context.Context) error {
	s, ok := a.supervisor.(drivers.Supervisor)
	if !ok {
		return nil
	}
	if !a.cfg.Ingress.Enabled.On() {
		ingressctl.RemoveLeftovers(ctx, s.Client, a.dir.Ingress(), a.logger)
		return nil
	}
	c := ingressctl.Config{
		Agent: &a.cfg, Self: a.id, Dir: a.dir.Ingress(), Version: a.version, Supervisor: s.Client, API: a.serverClient.API(),
		Directory: a.directory, Address: a.ingressAddress, Changed: a.recordChanged, HasLeft: a.hasLeft, Clock: a.clock, Logger: a.logger,
	}
	if a.overlay != nil {
		c.JoinOverlay = a.overlay.WakeRelay
	}
	if !a.simulated && a.cfg.Ports.DNS != 0 {
		c.DNSAddress = a.cfg.DNSAddress()
	}
	controller, err := ingressctl.New(c)
	if err != nil {
		return err
	}
	a.ingress.Store(controller)
	return controller.Run(ctx)
}

// ingressAddress returns the address at which external clients reach this node, or the zero Addr if
// ingress is disabled.
func (a *agent) ingressAddress() netip.Addr {
	if !a.cfg.Ingress.Enabled.On() {
		return netip.Addr{}
	}
	if shared, err := netip.ParsePrefix(a.cfg.Ingress.Address); err == nil {
		return shared.Addr()
	}
	return a.nodeAddress()
}
