// This file validates alias blocks, and the domains of attach blocks.

package cluster

import (
	"slices"
	"strings"
)

// Limits of alias blocks. Each allocation gossips them to all nodes.
const (
	maxAliasBlocks      = 128
	maxAliasPorts       = 512 // in all of a group's alias blocks
	maxNodePortsPerPort = 8
	maxNodePortRanges   = 4096 // address ranges that the network policy allows, summed over the ports with node ports
	maxDomain           = 64
)

// domains checks the domain and subdomain of a group's attach blocks.
func (v *validator) domains(at Path, g *TaskGroup) {
	if len(g.Networks) == 0 {
		return
	}
	seen, hostname := false, g.Networks[0].Hostname
	for _, a := range g.Networks[0].Attachments {
		where := at.Index("network", 0).Label("attach", a.Name)
		if a.Subdomain != "" {
			v.check(a.Domain != "", where.Field("subdomain"), `subdomain requires a domain: add one, such as domain = "cluster.local"`)
			v.check(isLabel(a.Subdomain), where.Field("subdomain"), "subdomain %s is invalid: use 1 to 63 letters, digits and dashes", quote(a.Subdomain))
			v.check(strings.Contains(hostname, "${") || !strings.Contains(hostname, "."), where.Field("subdomain"),
				"subdomain requires a hostname without dots: shorten %s", quote(hostname))
		}
		if a.Domain == "" {
			continue
		}
		where = where.Field("domain")
		v.check(!seen, where, "only one attach block of a group can have a domain: remove the others")
		seen = true
		v.check(len(a.Domain) <= maxDomain && isHostname(a.Domain) && !strings.HasSuffix(a.Domain, "."), where,
			"domain %s is invalid: use a DNS name of at most %d characters without a final dot, such as cluster.local", quote(a.Domain), maxDomain)
		const zone = ".cluster.internal"
		dotted := "." + lowerASCII(a.Domain)
		v.check(!strings.HasSuffix(dotted, zone) && !strings.HasSuffix(zone, dotted), where,
			"domain %s overlaps cluster.internal, which has the names of services and nodes: use another, such as cluster.local", quote(a.Domain))
		namespace := v.job.Namespace // two that differ only in case would have the same DNS names
		v.check(namespace == "" || isLabel(namespace) && namespace == lowerASCII(namespace), where,
			"namespace %s cannot be part of a DNS name: use a namespace of at most 63 lowercase letters, digits and dashes", quote(namespace))
	}
}

// aliasBlocks checks the alias blocks of a group.
func (v *validator) aliasBlocks(at Path, g *TaskGroup) {
	if len(g.Aliases) == 0 {
		return
	}
	ports := 0
	for i := range g.Aliases {
		ports += len(g.Aliases[i].Ports)
	}
	v.check(len(g.Aliases) <= maxAliasBlocks, at, "the group has %d alias blocks; the limit is %d", len(g.Aliases), maxAliasBlocks)
	v.check(ports <= maxAliasPorts, at, "the group's alias blocks have %d ports; the limit is %d", ports, maxAliasPorts)
	if len(g.Aliases) > maxAliasBlocks || ports > maxAliasPorts {
		return
	}
	attachments, seen, nodePorts := g.Attachments(), map[[2]string]bool{}, map[TransportPort]bool{}
	for i := range g.Aliases {
		a := &g.Aliases[i]
		where, name, network := at.Label("alias", a.Name), lowerASCII(a.Name), g.aliasNetwork(a)
		v.check(isAlias(a.Name), where,
			"alias %s is not a valid host name: use letters, digits, dashes and underscores, at most 63 between two dots and 253 in all", quote(a.Name))
		switch k := slices.IndexFunc(attachments, func(n NetworkAttachment) bool { return n.Name == network }); {
		case len(attachments) == 0:
			v.check(false, where, `an alias block requires a named network: set mode = "bridge" in the group's network block, and add an attach block`)
		case k < 0:
			v.check(false, where.Field("network"), "the group does not attach to network %s: add an attach block, or correct the name", quote(a.Network))
		default:
			v.check(!seen[[2]string{network, name}] && !slices.Contains(attachments[k].Aliases, name), where,
				"the group has alias %s twice in network %s: keep one alias block", quote(a.Name), quote(network))
		}
		seen[[2]string{network, name}] = true
		if a.Target != "" {
			v.check(isAlias(strings.TrimSuffix(a.Target, ".")), where.Field("target"), "target %s is not a valid host name: use one such as db.example.com", quote(a.Target))
			v.check(!a.Headless && !a.PublishNotReady && a.Index == nil && len(a.Ports) == 0, where.Field("target"),
				"an alias with a target does not lead to the group: remove headless, publish_not_ready, index and the port blocks")
		}
		v.check(a.Index == nil || *a.Index >= 0, where.Field("index"), "index cannot be negative: the first allocation has index 0")
		v.aliasPorts(where, a, nodePorts)
	}
	v.nodePortRanges(at, g)
}

// aliasPorts checks the ports of an alias. nodePorts holds those of the group's earlier aliases.
func (v *validator) aliasPorts(at Path, a *Alias, nodePorts map[TransportPort]bool) {
	numbers, names := map[TransportPort]bool{}, map[[2]string]bool{}
	for i, p := range a.Ports {
		where, port := at.Index("port", i), TransportPort{uint16(p.Port), p.Protocol == "udp"}
		v.check(p.Port >= 1 && p.Port <= maxPort, where.Field("port"), "port %d is not between 1 and 65535", p.Port)
		v.check(p.To >= 0 && p.To <= maxPort, where.Field("to"), "port %d is not between 1 and 65535", p.To)
		v.check(!numbers[port], where, "the alias has port %s twice: remove one", port)
		name := [2]string{lowerASCII(p.Name), port.Protocol()}
		const maxName = 62 // a DNS label without the underscore
		v.check(len(p.Name) <= maxName && isAlphanumeric(p.Name, "_-"), where.Field("name"), "port name %s is invalid: use at most %d letters, digits, dashes and underscores", quote(p.Name), maxName)
		v.check(p.Name == "" || !names[name], where.Field("name"), "the alias has two %s ports named %s: rename one", port.Protocol(), quote(p.Name))
		numbers[port], names[name] = true, true
		where = where.Field("node_ports")
		v.check(len(p.NodePorts) <= maxNodePortsPerPort, where, "the port has %d node ports; the limit is %d", len(p.NodePorts), maxNodePortsPerPort)
		for _, number := range p.NodePorts[:min(len(p.NodePorts), maxNodePortsPerPort)] {
			v.nodePort(where, a, number, port.UDP, nodePorts)
		}
	}
}

func (v *validator) nodePort(at Path, a *Alias, number int, udp bool, inGroup map[TransportPort]bool) {
	if number < 1 || number > maxPort {
		v.check(false, at, "node port %d is not between 1 and 65535", number)
		return
	}
	const lastReplicationPort = ReplicationPortBase + MaxReplicatedVolumes - 1
	v.check(udp || number < ReplicationPortBase || number > lastReplicationPort, at,
		"node port %d is reserved for volume replication: choose one outside %d-%d", number, ReplicationPortBase, lastReplicationPort)
	port, name := TransportPort{uint16(number), udp}, lowerASCII(a.Name)
	v.check(!inGroup[port], at, "the group has node port %s twice: choose another", port)
	if v.nodePorts == nil {
		v.nodePorts = map[TransportPort]string{}
	}
	owner, taken := v.nodePorts[port]
	v.check(!taken || inGroup[port] || owner == name, at, "node port %s already belongs to alias %s: choose another", port, quote(owner))
	inGroup[port], v.nodePorts[port] = true, name
}

// nodePortRanges limits the address ranges that the group's allocations gossip.
func (v *validator) nodePortRanges(at Path, g *TaskGroup) {
	if g.NetworkPolicy == nil || len(v.problems) > 0 { // the policy may exceed its own limits
		return
	}
	ranges := 0
	for i := range g.Aliases {
		for _, p := range g.Aliases[i].Ports {
			ranges += len(p.publish(g.NetworkPolicy).From)
		}
	}
	v.check(ranges <= maxNodePortRanges, at.Field("network_policy"),
		"the policy allows %d address ranges, summed over the ports that have node ports; the limit is %d", ranges, maxNodePortRanges)
}
