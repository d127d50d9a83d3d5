package agent

import (
	"context"
	"net/netip"

	"github.com/cluster/cluster/agent/internal/drivers"
	"github.com/cluster/cluster/agent/internal/ingressctl"
)

// runIngress runs the ingress controller until ctx is done. If ingress is disabled, it removes the
// proxy that an earlier configuration may have left.
func (r *running) runIngress(ctx context.Context) error {
	s, ok := r.supervisor.(drivers.Supervisor)
	if !ok {
		return nil
	}
	if !r.agent.Ingress.Enabled.On() {
		ingressctl.RemoveLeftovers(ctx, s.Client, r.dir.Ingress(), r.logger)
		return nil
	}
	c := ingressctl.Config{
		Agent: &r.agent, Self: r.id, Dir: r.dir.Ingress(), Version: r.version, Supervisor: s.Client, API: r.control.API(),
		Directory: r.directory, Address: r.ingressAddress, Changed: r.reachNews, HasLeft: r.hasLeft, Logger: r.logger,
	}
	if !r.nameless && r.agent.Ports.DNS != 0 {
		c.DNSAddress = r.agent.DNSAddress()
	}
	controller, err := ingressctl.New(c)
	if err != nil {
		return err
	}
	r.wayIn.Store(controller)
	return controller.Run(ctx)
}

// ingressAddress is where people outside find this node; zero if it does not serve them.
func (r *running) ingressAddress() netip.Addr {
	if !r.agent.Ingress.Enabled.On() {
		return netip.Addr{}
	}
	if shared, err := netip.ParsePrefix(r.agent.Ingress.Address); err == nil {
		return shared.Addr()
	}
	return r.nodeAddress()
}
