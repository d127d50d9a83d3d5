// This file finds the host firewalls that block the ingress.

package ingressctl

import (
	"context"
	"net/netip"

	"github.com/cluster/cluster/agent/internal/firewall"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/server/api"
)

// firewallBlocks returns the firewalls that block an entry point for clients of the node's address.
func (c *Controller) firewallBlocks(e route.EntryPointState) (all []route.FirewallBlock) {
	listener, err := netip.ParseAddrPort(e.Address)
	if err != nil {
		return nil
	}
	address := listener.Addr().Unmap()
	if address.IsUnspecified() {
		address = c.cfg.Address()
	}
	if address.IsLoopback() {
		return nil
	}
	for _, b := range firewall.InputBlocks(firewall.Packet{IPv6: address.Is6(), UDP: e.Protocol == route.UDP, Port: listener.Port()}) {
		all = append(all, route.FirewallBlock{EntryPoint: e.Name, Firewall: b.Firewall, Command: b.Command, Partial: b.Partial})
	}
	return all
}

// BlockedEntryPoints returns the entry points that a host firewall blocks. It returns none if the
// controller is nil or the proxy is not running.
func (c *Controller) BlockedEntryPoints(ctx context.Context) (all []api.BlockedEntryPoint) {
	if c == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, proxyStartTimeout)
	defer cancel()
	state, _ := c.proxy.State(ctx)
	for _, e := range state.Entries {
		for _, b := range c.firewallBlocks(e) {
			all = append(all, api.BlockedEntryPoint(b))
		}
	}
	return all
}
