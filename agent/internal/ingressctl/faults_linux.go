// This file finds the ingress's faults for the problem list.

package ingressctl

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/agent/floating"
	"github.com/cluster/cluster/agent/ingress"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
)

// Faults returns what keeps external clients from reaching the ingress. A nil controller has none.
func (c *Controller) Faults(ctx context.Context) []cluster.NodeFault {
	if c == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, proxyStartTimeout)
	defer cancel()
	state, err := c.proxy.State(ctx)
	for _, e := range state.Entries {
		state.Blocked = append(state.Blocked, c.firewallBlocks(e)...)
	}
	faults := proxyFaults(state, err)
	if vip := c.vip.Load(); vip != nil {
		faults = append(faults, virtualIPFaults(vip.State(), c.cfg.Self, c.cfg.Directory.Members())...)
	}
	return faults
}

// proxyFaults judges the proxy's state, or the error of the request for it.
func proxyFaults(state ingress.State, err error) (faults []cluster.NodeFault) {
	var causes []string
	switch {
	case err != nil:
		causes = append(causes, "the proxy does not respond: "+err.Error())
	case state.Fed.IsZero():
		causes = append(causes, "the proxy has no configuration")
	}
	for _, e := range state.Entries {
		if e.Error != "" {
			causes = append(causes, fmt.Sprintf("entry point %q: %s", e.Name, e.Error))
		}
	}
	if len(causes) > 0 {
		slices.Sort(causes)
		faults = append(faults, cluster.NodeFault{Kind: cluster.FaultIngress, Critical: true, Text: strings.Join(causes, "; ")})
	}
	return append(faults, firewallFaults(state.Blocked)...)
}

// firewallFaults ignores firewalls that accept some clients, which is usually intended.
func firewallFaults(blocks []route.FirewallBlock) []cluster.NodeFault {
	var causes, commands []string
	for _, b := range blocks {
		if !b.Partial && !slices.Contains(commands, b.Command) {
			causes = append(causes, fmt.Sprintf("%s blocks the entry point %q", b.Firewall, b.EntryPoint))
			commands = append(commands, b.Command)
		}
	}
	if len(causes) == 0 {
		return nil
	}
	slices.Sort(causes)
	slices.Sort(commands)
	return []cluster.NodeFault{{Kind: cluster.FaultIngressFirewall, Critical: true, Text: strings.Join(causes, "; "), Command: strings.Join(commands, " && ")}}
}

// virtualIPFaults returns a critical fault if no node holds the address, and a warning if this node
// could not take it over.
func virtualIPFaults(own floating.State, self cluster.ID, members []cluster.Member) []cluster.NodeFault {
	held := own.Holds || slices.ContainsFunc(members, func(m cluster.Member) bool {
		return m.Node != self && m.State == cluster.MemberAlive && m.HoldsVirtualIP && m.Ingress == own.Address.Addr()
	})
	if held && own.Problem == "" {
		return nil
	}
	cause := cmp.Or(own.Problem, "its proxy cannot accept connections, or another device uses the address")
	return []cluster.NodeFault{{Kind: cluster.FaultVirtualIP, Critical: !held, Text: cause}}
}
