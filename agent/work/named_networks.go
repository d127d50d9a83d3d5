// This file describes an allocation's membership in named networks.

package work

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/agent/work/internal/checks"
	"github.com/cluster/cluster/cluster"
)

// NetworkReadiness reports whether an allocation should receive the connections to its aliases.
// [Node.EndpointsChanged] signals changes.
func (n *Node) NetworkReadiness(alloc cluster.ID) cluster.NetworkReadiness {
	if r := n.runner(alloc); r != nil {
		return r.record().networkReadiness()
	}
	return cluster.NetworkClientOnly
}

func (r allocRecord) networkReadiness() cluster.NetworkReadiness {
	group := r.group()
	if group == nil || !group.HasAliases() || r.Alloc.ServerTerminal() || !slices.ContainsFunc(r.Tasks, taskRecord.isLaunched) {
		return cluster.NetworkClientOnly
	}
	if !r.isReady() {
		return cluster.NetworkRunning
	}
	checked := group.HasReadinessProbe() || len(group.Aliases) > 0 // an alias block asks for the rules of Kubernetes
	for _, c := range r.activeChecks() {
		if !checks.IsDiscoverable(r.Checks[c.id]) && (c.serviceBit != noService || c.required) {
			return cluster.NetworkRunning
		}
		// A container's check also passes if its image has none.
		checked = checked || c.serviceBit != noService || group.Task(c.owner).ConfiguresHealthcheck()
	}
	// Without checks, nothing shows that the program listens yet. The allocation that it replaces keeps
	// the traffic until this one is healthy.
	if !checked && r.Alloc.Role == cluster.RoleSurge && r.Health != cluster.HealthHealthy {
		return cluster.NetworkRunning
	}
	return cluster.NetworkReady
}

// membership returns the allocation's named networks, or nil if it has none.
func membership(a *cluster.Allocation, self *cluster.Node) *network.Membership {
	attachments := a.Attachments()
	if len(attachments) == 0 {
		return nil
	}
	requested, scope := a.Group().Networks[0], a.GroupScope(self)
	m := &network.Membership{Namespace: a.Namespace(), Attachments: attachments, OwnResolvers: hasOwnResolvers(requested.DNS)}
	addAliasBlocks(m, a)
	const maxHostname = 64 // the kernel's limit
	if name := scope.Interpolate(requested.Hostname); len(name) <= maxHostname {
		m.Hostname = strings.ToLower(strings.TrimSuffix(name, "."))
	}
	return m
}

// hasOwnResolvers reports whether a dns block names servers, none of which is the node's.
func hasOwnResolvers(block *cluster.DNSConfig) bool {
	return block != nil && len(block.Servers) > 0 && !slices.Contains(block.Servers, network.Gateway) && !slices.Contains(block.Servers, network.DockerResolver)
}

// withAliasResolution returns the DNS settings with which an attached allocation resolves aliases
// first. The node's server precedes those of the dns block, and search domains are tried last, as in
// Docker.
func withAliasResolution(block *cluster.DNSConfig, host cluster.DNSConfig, resolvers func() []netip.Addr) *cluster.DNSConfig {
	var settings cluster.DNSConfig
	if block != nil {
		settings = *block
	}
	if hasOwnResolvers(block) && resolvers != nil && slices.Contains(resolvers(), netip.MustParseAddr(network.Gateway)) {
		settings.Servers = slices.Concat([]string{network.Gateway}, settings.Servers)
	}
	settings.Options = withNdots(settings.Options, host, "ndots:0")
	return &settings
}

// withNdots returns the options of a dns block, or else the host's. It adds ndots unless the block sets it.
func withNdots(options []string, host cluster.DNSConfig, ndots string) []string {
	isNdots := func(option string) bool { return strings.HasPrefix(option, "ndots:") }
	if len(options) == 0 {
		options = slices.DeleteFunc(slices.Clone(host.Options), func(option string) bool { return isNdots(option) || option == "rotate" })
	}
	if !slices.ContainsFunc(options, isNdots) {
		options = append(slices.Clip(options), ndots)
	}
	return options
}
