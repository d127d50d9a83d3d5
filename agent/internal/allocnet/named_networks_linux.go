// This file connects named networks to gossip, DNS and the kernel.

package allocnet

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/dns"
	"github.com/cluster/cluster/agent/internal/netaliases"
	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// announceDelay is how long a new member waits if its networks have members on other nodes. It covers a
// few gossip rounds. Those nodes drop its packets until they know it.
const announceDelay = 300 * time.Millisecond

// NetworkEndpoints returns the memberships of this node's allocations in named networks.
func (m *Manager) NetworkEndpoints() (all []cluster.NetworkEndpoint) {
	for _, a := range *m.attached.Load() {
		readiness, blocks := m.readiness(a.Alloc), a.Blocks
		standby, stopping := m.phase(a.Alloc)
		if standby { // even publish_not_ready must lead to the allocation that it will replace
			blocks = nil
		}
		for _, attachment := range a.Attachments {
			all = append(all, cluster.NetworkEndpoint{Alloc: a.Alloc, Namespace: a.Namespace, Network: attachment.Name,
				Aliases: attachment.Aliases, Hostname: a.Hostname, Addresses: a.Addresses, Readiness: readiness,
				DNSRR: attachment.EndpointMode == cluster.EndpointDNSRR, Fixed: attachment.FixedAddress(), Domain: attachment.Domain,
				Stopping: stopping && len(blocks) > 0, NumLabels: len(a.Labels), Labels: a.Labels, Blocks: blocks[attachment.Name], Targets: a.Targets[attachment.Name]})
		}
	}
	return all
}

// indexAttached records the attached allocations, and announces a change.
func (m *Manager) indexAttached() {
	m.addressesMu.Lock()
	defer m.addressesMu.Unlock()
	attached := m.AttachedAllocs()
	before := m.attached.Swap(&attached)
	if before != nil && !slices.EqualFunc(*before, attached, func(a, b network.Attached) bool { return a.Membership == b.Membership }) { // a change replaces it
		m.announce()
	}
}

// announce has the node's gossip record published again.
func (m *Manager) announce() {
	wakeup.Send(m.recordChanged)
}

// isAttached reports whether the allocation has joined its named networks.
func (m *Manager) isAttached(alloc cluster.ID) bool {
	return slices.ContainsFunc(*m.attached.Load(), func(a network.Attached) bool { return a.Alloc == alloc })
}

// prepareAttached makes an allocation's named networks usable before one of its tasks starts.
func (m *Manager) prepareAttached(ctx context.Context, s network.Spec, isNew bool) error {
	m.syncServices()
	if err := m.PrepareAttached(s.Alloc); err != nil {
		return err
	}
	if !isNew || !slices.ContainsFunc(s.Membership.Attachments, func(a cluster.NetworkAttachment) bool {
		catalog := m.directory.Catalog()
		namespaces := slices.Concat([]string{s.Membership.Namespace}, catalog.DomainNamespaces(cluster.NetworkDomain{Name: a.Name, Domain: a.Domain}))
		return slices.ContainsFunc(namespaces, func(namespace string) bool {
			members := catalog.NetworkEndpoints(cluster.NetworkName{Namespace: namespace, Name: a.Name})
			return slices.ContainsFunc(members, func(e cluster.CatalogNetworkEndpoint) bool { return e.Node != m.self })
		})
	}) {
		return nil
	}
	timeutil.Sleep(ctx, announceDelay)
	return ctx.Err()
}

// aliasServiceName returns the name under which an alias gets its virtual IP. No service has it,
// because namespaces contain no slash.
func aliasServiceName(a cluster.NetworkAlias) cluster.ServiceName {
	return cluster.ServiceName{Namespace: a.Network.Namespace + "/" + a.Network.Name, Service: a.Alias}
}

// withAliases returns the services and the table's aliases, which share the range of virtual IPs.
func withAliases(services []cluster.VIPService, table *netaliases.Table) []cluster.VIPService {
	all := slices.Clip(services)
	for _, a := range table.Aliases() {
		all = append(all, cluster.VIPService{ServiceName: aliasServiceName(a)})
	}
	return all
}

// aliasVIPs gives the table's aliases their addresses, and returns them for the kernel.
func aliasVIPs(table *netaliases.Table, addresses map[cluster.ServiceName]netip.Addr) (all []network.ServiceVIP) {
	const maxComment = 120 // the kernel limits the comment of a set element
	table.SetVirtualIPs(func(a cluster.NetworkAlias) netip.Addr { return addresses[aliasServiceName(a)] })
	for _, a := range table.Aliases() {
		name := aliasServiceName(a)
		comment := name.Namespace + "/" + name.Service
		forwarding := table.Forwarding(a)
		v := network.ServiceVIP{Address: addresses[name], Name: comment[:min(len(comment), maxComment)], AllPorts: forwarding.AllPorts, Mapped: forwarding.Ports, Sticky: forwarding.Sticky}
		for _, backend := range forwarding.Backends {
			v.Endpoints = append(v.Endpoints, netip.AddrPortFrom(backend, 0))
		}
		if v.Address.IsValid() {
			all = append(all, v)
		}
	}
	return all
}

// networkPeers returns the addresses that may connect to the table's local members.
func networkPeers(table *netaliases.Table, members []cluster.Member) network.Peers {
	peers := network.Peers{Members: table.Members()}
	if len(peers.Members) == 0 {
		return peers
	}
	peers.Fixed = map[cluster.NetworkName][]network.FixedAddress{}
	peers.Endpoints, peers.Domains = map[cluster.NetworkName][]*cluster.NetworkEndpoint{}, table.Domains()
	for name := range peers.Members {
		peers.Endpoints[name] = table.Endpoints(name)
		for fixed, actual := range table.FixedAddresses(name) {
			peers.Fixed[name] = append(peers.Fixed[name], network.FixedAddress{Fixed: fixed, Actual: actual})
		}
	}
	for i := range members {
		if t := members[i].Tunnel; t != nil && t.Subnet.Valid() {
			for _, p := range t.Subnet.Prefixes() {
				peers.Nodes = append(peers.Nodes, p.Masked().Addr().Next())
			}
			peers.NodePortSources = append(peers.NodePortSources, network.NodePortSources(t.Subnet)...)
		}
	}
	lists.Sort(peers.Nodes, netip.Addr.Compare)
	lists.Sort(peers.NodePortSources, netip.Addr.Compare)
	return peers
}

// aliasResolver implements dns.Config.Aliases.
func (m *Manager) aliasResolver(client netip.Addr) dns.AliasResolver {
	if table := m.aliases.Load(); table != nil && table.Client(client) != nil {
		return table.Client(client)
	}
	return nil
}

// mayRecurse reports whether a client's queries for external names are forwarded. Those of an internal
// allocation would leave its networks. An allocation with its own DNS servers queries them when this
// one refuses.
func (m *Manager) mayRecurse(client netip.Addr) bool {
	return m.isLocalAlloc(client) && !slices.ContainsFunc(*m.attached.Load(), func(a network.Attached) bool {
		return slices.Contains(a.Addresses, client) && (a.OwnResolvers || a.Internal())
	})
}
