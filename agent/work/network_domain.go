// This file applies the domain, alias blocks and policy of an allocation's named networks.

package work

import (
	"slices"
	"strings"

	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/cluster"
)

// NetworkPhase reports whether an allocation only prepares while it waits for its predecessor, and whether
// the servers have asked it to stop. [Node.EndpointsChanged] signals changes.
func (n *Node) NetworkPhase(alloc cluster.ID) (standby, stopping bool) {
	r := n.runner(alloc)
	if r == nil {
		return false, false
	}
	rec := r.record()
	return rec.Standby, rec.Alloc.ServerTerminal()
}

// addAliasBlocks adds the group's settings that update in place: its alias blocks, labels and policy.
func addAliasBlocks(m *network.Membership, alloc *cluster.Allocation) {
	g := alloc.Group()
	m.Labels, m.Policy = g.Labels, g.NetworkPolicy
	if len(g.Aliases) == 0 {
		return
	}
	own := *g
	own.Aliases = slices.DeleteFunc(slices.Clone(g.Aliases), func(a cluster.Alias) bool { return a.Index != nil && *a.Index != int(alloc.Index) })
	m.Blocks, m.Targets = map[string][]cluster.PublishedAlias{}, map[string]map[string]string{}
	for _, a := range m.Attachments {
		m.Blocks[a.Name], m.Targets[a.Name] = own.PublishedAliases(a.Name), g.AliasTargets(a.Name)
	}
}

// domainAttachment returns the attachment that has a domain, or the zero value.
func domainAttachment(a *cluster.Allocation) cluster.NetworkAttachment {
	for _, attachment := range a.Group().Attachments() {
		if attachment.Domain != "" {
			return attachment
		}
	}
	return cluster.NetworkAttachment{}
}

// hostsEntry returns the allocation's names for /etc/hosts. `hostname -f` prints the first.
func hostsEntry(hostname string, a *cluster.Allocation) string {
	attachment := domainAttachment(a)
	if attachment.Subdomain == "" {
		return hostname
	}
	return strings.Join([]string{hostname, attachment.Subdomain, a.Namespace(), "svc", attachment.Domain}, ".") + " " + hostname
}

// withDomainSearch returns the DNS settings with which an allocation resolves the short names in its domain.
// Without a domain, it returns the block, which can be nil.
func withDomainSearch(block *cluster.DNSConfig, host cluster.DNSConfig, a *cluster.Allocation) *cluster.DNSConfig {
	domain := domainAttachment(a).Domain
	if domain == "" {
		return block
	}
	var settings cluster.DNSConfig
	if block != nil {
		settings = *block
	}
	searches, further := []string{a.Namespace() + ".svc." + domain, "svc." + domain, domain}, settings.Searches
	if len(further) == 0 {
		further = host.Searches
	}
	for _, name := range further {
		const maxSearchList = 246 // musl ignores a longer line
		fits := len(strings.Join(searches, " "))+1+len(name) <= maxSearchList
		if !slices.Contains(searches, name) && (fits || len(settings.Searches) > 0) {
			searches = append(searches, name)
		}
	}
	settings.Searches, settings.Options = searches, withNdots(settings.Options, host, "ndots:5")
	return &settings
}
