// This file converts alias blocks to the form in which servers and nodes pass them on.

package cluster

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/internal/policy/netrule"
)

// PublishedAlias is an [Alias] without a target, as other nodes know it.
type PublishedAlias struct {
	Name     string          `json:"n"` // lowercase
	Headless bool            `json:"h,omitzero"`
	NotReady bool            `json:"r,omitzero"`  // see Alias.PublishNotReady
	Ports    []PublishedPort `json:"p,omitempty"` // sorted by port and protocol
}

// TransportPort is a TCP or UDP port.
type TransportPort struct {
	Port uint16 `json:"p"`
	UDP  bool   `json:"u,omitzero"`
}

// Protocol returns "tcp" or "udp".
func (p TransportPort) Protocol() string {
	if p.UDP {
		return "udp"
	}
	return "tcp"
}

// String returns a text such as "80/tcp".
func (p TransportPort) String() string { return strconv.Itoa(int(p.Port)) + "/" + p.Protocol() }

// Compare orders ports by number, and TCP before UDP.
func (p TransportPort) Compare(other TransportPort) int {
	return cmp.Or(cmp.Compare(p.Port, other.Port), cmp.Compare(p.Protocol(), other.Protocol()))
}

// PublishedPort is an [AliasPort] with its defaults applied.
type PublishedPort struct {
	TransportPort
	Name      string   `json:"n,omitzero"` // lowercase
	To        uint16   `json:"t"`
	NodePorts []uint16 `json:"o,omitempty"`
	Sticky    bool     `json:"s,omitzero"`
	// Restricted is set if the group's network policy allows only the clients in From on the node ports.
	// The node that accepts a connection checks this, because no other node sees the client's address.
	Restricted bool            `json:"x,omitzero"`
	From       [][2]netip.Addr `json:"f,omitempty"` // the first and last address of each range, sorted
}

// DeclaredAliasBlock is an alias block in a registered job.
type DeclaredAliasBlock struct {
	Network NetworkName
	Domain  string `json:",omitempty"`
	Alias   PublishedAlias
}

// aliasNetwork returns the lowercase name of the alias's network, or "" if the group has none.
func (g *TaskGroup) aliasNetwork(a *Alias) string {
	if a.Network == "" && len(g.Networks) > 0 && len(g.Networks[0].Attachments) > 0 {
		return lowerASCII(g.Networks[0].Attachments[0].Name)
	}
	return lowerASCII(a.Network)
}

// PublishedAliases returns the alias blocks that lead to the group in a network, sorted by name. The
// network's name must be lowercase.
func (g *TaskGroup) PublishedAliases(network string) (all []PublishedAlias) {
	for i := range g.Aliases {
		a := &g.Aliases[i]
		if a.Target != "" || g.aliasNetwork(a) != network {
			continue
		}
		published := PublishedAlias{Name: lowerASCII(a.Name), Headless: a.Headless, NotReady: a.PublishNotReady}
		for _, p := range a.Ports {
			published.Ports = append(published.Ports, p.publish(g.NetworkPolicy))
		}
		all = append(all, published)
	}
	sortPublishedAliases(all)
	return all
}

func (p AliasPort) publish(policy *GroupNetworkPolicy) PublishedPort {
	published := PublishedPort{TransportPort: TransportPort{uint16(p.Port), p.Protocol == "udp"}, Name: lowerASCII(p.Name), To: uint16(cmp.Or(p.To, p.Port)), Sticky: p.Sticky}
	for _, port := range p.NodePorts {
		published.NodePorts = append(published.NodePorts, uint16(port))
	}
	if len(p.NodePorts) > 0 {
		published.From, published.Restricted = policy.ExternalClients(TransportPort{published.To, published.UDP})
	}
	return published
}

func sortPublishedAliases(all []PublishedAlias) {
	slices.SortFunc(all, func(a, b PublishedAlias) int { return cmp.Compare(a.Name, b.Name) })
	for _, a := range all {
		slices.SortFunc(a.Ports, func(p, q PublishedPort) int { return p.Compare(q.TransportPort) })
		for _, p := range a.Ports {
			slices.SortFunc(p.From, netrule.CompareRanges)
		}
	}
}

// AliasTargets returns the target of each alias block in a network that has one, or nil if none has.
// The network's name must be lowercase. The results are too, and have no final dot.
func (g *TaskGroup) AliasTargets(network string) (targets map[string]string) {
	for i := range g.Aliases {
		if a := &g.Aliases[i]; a.Target != "" && g.aliasNetwork(a) == network {
			if targets == nil {
				targets = map[string]string{}
			}
			targets[lowerASCII(a.Name)] = lowerASCII(strings.TrimSuffix(a.Target, "."))
		}
	}
	return targets
}

// DeclaredAliasBlocks is like [Job.DeclaredAliases] for alias blocks.
func (j *Job) DeclaredAliasBlocks() []DeclaredAliasBlock {
	if j.IsTemplate() {
		return nil
	}
	return j.aliasBlocks()
}

// aliasBlocks returns the alias blocks that lead to the job's groups, unless it is stopped or finished.
func (j *Job) aliasBlocks() (all []DeclaredAliasBlock) {
	if j.Stop || j.IsBatch() && j.Status == JobStatusDead {
		return nil
	}
	for i := range j.TaskGroups {
		g := &j.TaskGroups[i]
		if len(g.Aliases) == 0 {
			continue
		}
		for _, attachment := range g.Attachments() {
			for _, a := range g.PublishedAliases(attachment.Name) {
				all = append(all, DeclaredAliasBlock{NetworkName{j.Namespace, attachment.Name}, attachment.Domain, a})
			}
		}
	}
	return all
}

// NodePorts returns the node ports of the alias.
func (a *PublishedAlias) NodePorts() (all []TransportPort) {
	for _, p := range a.Ports {
		for _, port := range p.NodePorts {
			all = append(all, TransportPort{port, p.UDP})
		}
	}
	return all
}

// NodePorts returns the lowercase name of the alias that has each of the job's node ports. It returns nil
// if there are none, or if the job is stopped or finished.
func (j *Job) NodePorts() (aliases map[TransportPort]string) {
	for _, block := range j.aliasBlocks() {
		for _, port := range block.Alias.NodePorts() {
			if aliases == nil {
				aliases = map[TransportPort]string{}
			}
			aliases[port] = block.Alias.Name
		}
	}
	return aliases
}

// ExternalClients returns the sorted address ranges from which clients outside the group's networks may
// connect to a port of the allocation. If restricted is false, all may. The policy can be nil.
func (p *GroupNetworkPolicy) ExternalClients(to TransportPort) (from [][2]netip.Addr, restricted bool) {
	if p == nil || !p.IsolateIngress {
		return nil, false
	}
	protocol := uint8(netrule.TCP)
	if to.UDP {
		protocol = netrule.UDP
	}
	for _, rule := range p.Ingress {
		if !netrule.Covers(rule.Ports, protocol, to.Port) {
			continue
		}
		if len(rule.Peers) == 0 {
			return nil, false
		}
		for _, peer := range rule.Peers {
			if peer.CIDR != "" {
				ranges, _ := netrule.ParseRanges(peer.CIDR, peer.Except) // an invalid one allows nothing
				from = append(from, ranges...)
			}
		}
	}
	slices.SortFunc(from, netrule.CompareRanges)
	return slices.Compact(from), true
}

// NodePortUser names the part of the node's configuration that keeps it from accepting a node port,
// such as "its ingress", or returns "".
func (n *Node) NodePortUser(port TransportPort) string {
	if n.IngressUses(netip.Addr{}, int(port.Port), port.Protocol()) {
		return "its ingress"
	}
	if reserved, _ := ParsePorts(n.ReservedResources.Networks.ReservedHostPorts); reserved.Has(int(port.Port)) {
		return "its reserved_ports"
	}
	return ""
}

// UsesHostPort reports whether one of the allocation's static or dynamic ports is this port of its node.
func (a *Allocation) UsesHostPort(port TransportPort) bool {
	return slices.ContainsFunc(a.Ports, func(p AllocatedPort) bool {
		if p.Value != int32(port.Port) {
			return false
		}
		g := a.Group()
		return g == nil || g.RequestedPort(p.Label) == nil || protocolsOverlap(g.RequestedPort(p.Label).Protocol, port.Protocol())
	})
}
