// This file translates networks, aliases, published ports and DNS settings.

package compose

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/text/hclblock"
)

const (
	// MaxPorts limits the published ports of a service.
	MaxPorts = 1024
	// defaultBridge stands for Docker's default network, whose members have no names.
	defaultBridge = "bridge"
	maxLabel      = 63 // of a DNS name
)

func (b *jobBuilder) network(group *hclblock.Block, services []types.ServiceConfig) {
	s := b.owner
	for _, other := range services[1:] {
		if len(other.Ports) > 0 {
			b.fail(serviceKey(other.Name, "ports"), "the service shares the network of %q: publish its ports there", s.Name)
		}
		if other.Hostname != "" && other.Hostname != s.Hostname {
			b.warn(serviceKey(other.Name, "hostname"), "has no effect, because the service shares the network of %q: set it there", s.Name)
		}
	}
	switch s.NetworkMode {
	case "host":
		if len(s.Ports) > 0 {
			b.warn(serviceKey(s.Name, "ports"), "has no effect with network_mode: host, where the container opens its ports itself: remove it")
		}
		return
	case "none":
		group.Block("network").Put("mode", "none").Set("hostname", b.hostname())
		return
	case "", defaultBridge, "default":
	default:
		b.fail(serviceKey(s.Name, "network_mode"), "%q is not supported: use networks, host, none or service:NAME", s.NetworkMode)
	}
	network := group.Block("network").Put("mode", "bridge").Set("hostname", b.hostname())
	network.OptionalBlock("dns").Set("servers", s.DNS).Set("searches", s.DNSSearch).Set("options", s.DNSOpts)
	if s.NetworkMode != "" {
		network.Block("attach", defaultBridge)
	}
	keys := sortedKeys(s.Networks)
	lists.SortStable(keys, func(x, y string) int { return b.networkRank(x) - b.networkRank(y) })
	for _, key := range keys {
		n := b.Project.Networks[key]
		name := cmp.Or(n.Name, key)
		if b.isSeparated(key) {
			name = b.Project.Name + "_" + key
		}
		attach := network.Block("attach", name).Set("aliases", b.aliases(s.Networks[key])).Set("internal", n.Internal)
		attach.Set("endpoint_mode", b.endpointMode())
		if isMacvlan(n) {
			b.macvlan(network, key)
		} else {
			b.addresses(attach, key)
		}
	}
	for _, key := range keys {
		if n := b.Project.Networks[key]; bool(n.External) && b.isSeparated(key) {
			network.Block("attach", cmp.Or(n.Name, key)).Set("aliases", b.prefixedAliases(s.Networks[key])).Set("endpoint_mode", b.endpointMode())
		}
	}
	b.linkNetworks(network)
	b.checkLinks()
	b.ports(network)
}

// isSeparated reports whether another deployment of the files has the services' names in a network. They
// then apply in a private one. The services also join an external network, with prefixedAliases.
func (b *jobBuilder) isSeparated(key string) bool {
	return slices.Contains(b.Record.Copy.Networks, strings.ToLower(cmp.Or(b.Project.Networks[key].Name, key)))
}

// prefixedAliases returns aliases that start with the project's name.
func (b *jobBuilder) prefixedAliases(settings *types.ServiceNetworkConfig) (names []string) {
	prefix := JobID(b.Project.Name, "")
	for _, name := range b.aliases(settings) {
		if name = prefix + strings.TrimPrefix(name, prefix); len(name) <= maxLabel {
			names = lists.AppendUnique(names, name)
		}
	}
	return names
}

// endpointMode returns the endpoint mode of the job's aliases, or "" for the default.
func (b *jobBuilder) endpointMode() string {
	if b.oneOff == nil && b.deploy.EndpointMode == cluster.EndpointDNSRR {
		return cluster.EndpointDNSRR
	}
	return ""
}

// networkRank orders the project's own networks before external ones, because a name that is in
// several resolves in the first. Another project's db must not hide this one's.
func (b *jobBuilder) networkRank(key string) int {
	if bool(b.Project.Networks[key].External) && !b.isSeparated(key) {
		return 1
	}
	return 0
}

// hostname returns the host name of the job's containers. Unlike an alias, it cannot have underscores.
func (b *jobBuilder) hostname() string {
	name := strings.ReplaceAll(b.owner.Hostname, "_", "-")
	if name != b.owner.Hostname {
		b.warn(serviceKey(b.owner.Name, "hostname"), "the container's host name is %q, and other services still reach it as %q: use dashes to make them the same", name, b.owner.Hostname)
	}
	return name
}

// aliases returns the names of the job's service in one of its networks.
func (b *jobBuilder) aliases(settings *types.ServiceNetworkConfig) []string {
	if b.oneOff != nil {
		return nil
	}
	s := b.owner
	settings = cmp.Or(settings, &types.ServiceNetworkConfig{})
	names := []string{s.ContainerName, s.Hostname}
	if settings.UseServiceNameAlias == nil || *settings.UseServiceNameAlias {
		names = slices.Insert(names, 0, s.Name)
	}
	if name := b.containerName(); len(name) <= maxLabel {
		names = append(names, name)
	}
	return distinctNames(slices.Concat(names, settings.Aliases, b.links[s.Name]))
}

// containerName returns the name of the service's first container. Nodes derive those of the other
// replicas from it, so that scaling changes only the job's count.
func (b *jobBuilder) containerName() string { return cmp.Or(b.owner.ContainerName, b.job.ID+"-1") }

// distinctNames returns the names in lowercase, without empty and repeated ones.
func distinctNames(names []string) (all []string) {
	for _, name := range names {
		if name = strings.ToLower(name); name != "" && !slices.Contains(all, name) {
			all = append(all, name)
		}
	}
	return all
}

// publishedPort is an entry of ports, or two that differ only in their protocol.
type publishedPort struct {
	address      string
	host, target int    // host is 0 for a dynamic port
	protocol     string // "" for both
}

// publishedPorts returns the ports of a service that has a bridge network.
func (t *translator) publishedPorts(s types.ServiceConfig) (all []publishedPort) {
	if len(s.Ports) > MaxPorts {
		t.fail(serviceKey(s.Name, "ports"), "%d ports exceed the limit of %d: use network_mode: host", len(s.Ports), MaxPorts)
		return nil
	}
	seen := map[publishedPort]int{}
	for _, p := range s.Ports {
		at := serviceKey(s.Name, "ports", cmp.Or(p.Published, fmt.Sprint(p.Target)))
		first, _, isRange := strings.Cut(p.Published, "-")
		port := publishedPort{address: cmp.Or(p.HostIP, "0.0.0.0"), host: parsePort(first), target: int(p.Target)}
		address, err := netip.ParseAddr(strings.Trim(port.address, "[]"))
		switch {
		case err != nil:
			t.fail(at, "%q is not an IP address", p.HostIP)
		case port.host == 0 && first != "" && first != "0":
			t.fail(at, "%q is not a port number from 1 to 65535", p.Published)
		case p.Protocol != "tcp" && p.Protocol != "udp" && p.Protocol != "":
			t.fail(at, "protocol %q is not supported: use tcp or udp", p.Protocol)
		case isRange && s.GetScale() > 1:
			port.host = 0
			t.warn(at, "the replicas get ports from the nodes' dynamic range instead of %s: see `cluster ps`", p.Published)
		}
		if port.address = address.String(); address.IsUnspecified() {
			port.address = "0.0.0.0"
		}
		protocol := cmp.Or(p.Protocol, "tcp")
		if i, found := seen[port]; !found {
			seen[port], port.protocol = len(all), protocol
			all = append(all, port)
		} else if all[i].protocol != protocol {
			all[i].protocol = ""
		}
	}
	return all
}

func (b *jobBuilder) ports(network *hclblock.Block) {
	used := map[string]int{}
	for _, p := range b.publishedPorts(b.owner) {
		if slices.Contains(b.Record.Copy.Ports, p.host) {
			p.host = 0
		}
		label := fmt.Sprintf("%s%d", cmp.Or(p.protocol, "port"), p.target)
		if used[label]++; used[label] > 1 {
			label += fmt.Sprintf("_%d", used[label])
		}
		network.Block("port", label).Set("static", p.host).Put("to", p.target).Put("host_ip", p.address).Set("protocol", p.protocol)
		b.fixedPort = b.fixedPort || p.host != 0
	}
}

// checkPortClashes reports ports that two services publish. They could run on different nodes, but
// Compose refuses them, and a one-node cluster would start only one.
func (t *translator) checkPortClashes(groups map[string][]types.ServiceConfig) {
	type holder struct {
		publishedPort
		service string
	}
	holders := map[int][]holder{}
	for _, name := range sortedKeys(groups) {
		s := groups[name][0]
		if s.NetworkMode == "host" || s.GetScale() == 0 || t.serviceExtension(s).node != "" || s.Deploy != nil && len(s.Deploy.Placement.Constraints) > 0 {
			continue
		}
		for _, p := range t.publishedPorts(s) {
			i := slices.IndexFunc(holders[p.host], func(h holder) bool {
				return h.service != name && (h.address == p.address || h.address == "0.0.0.0" || p.address == "0.0.0.0") &&
					(h.protocol == p.protocol || h.protocol == "" || p.protocol == "")
			})
			if i >= 0 {
				t.fail(serviceKey(name, "ports", fmt.Sprint(p.host)), "service %q also publishes port %d: change one of them", holders[p.host][i].service, p.host)
			} else if p.host != 0 {
				holders[p.host] = append(holders[p.host], holder{p, name})
			}
		}
	}
}

// resolver translates the network settings that belong to one container.
func (t *taskBuilder) resolver() {
	s := t.service
	if t.owner.NetworkMode == "host" {
		t.config.Put("network_mode", "host").Set("hostname", s.Hostname)
		t.config.Set("dns_servers", s.DNS).Set("dns_search_domains", s.DNSSearch).Set("dns_options", s.DNSOpts)
	} else if s.Name != t.owner.Name && len(s.DNS)+len(s.DNSSearch)+len(s.DNSOpts) > 0 {
		t.warn(t.key("dns"), "has no effect, because the service shares the network of %q: set it there", t.owner.Name)
	}
	hosts := s.ExtraHosts.AsList(":")
	slices.Sort(hosts)
	t.config.Set("extra_hosts", hosts)
	mac := s.MacAddress
	for _, key := range sortedKeys(s.Networks) {
		if settings := s.Networks[key]; settings != nil && t.oneOff == nil {
			mac = cmp.Or(mac, settings.MacAddress)
		}
	}
	t.config.Set("mac_address", mac)
}
