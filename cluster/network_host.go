package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// DefaultHostNetwork is the name of the address that a node's ports are published on where a job names none.
const DefaultHostNetwork = "default"

// HostNetwork is an address of a node that its configuration gives a name, so that jobs can have ports there.
type HostNetwork struct {
	Name          string
	CIDR          string // that the address is chosen from, "" for any
	Interface     string
	ReservedPorts string
	Address       string
}

// HostNetwork is the node's host network of that name.
func (n *Node) HostNetwork(name string) (HostNetwork, bool) {
	for _, network := range n.NodeResources.NodeNetworks {
		for _, a := range network.Addresses {
			if a.Alias == name {
				return HostNetwork{Name: name, CIDR: a.CIDR, Interface: network.Device, ReservedPorts: a.ReservedPorts, Address: a.Address}, true
			}
		}
	}
	return HostNetwork{}, false
}

// HostNetworks are those that the node's configuration names, by their names.
func (n *Node) HostNetworks() map[string]HostNetwork {
	all := map[string]HostNetwork{}
	for _, network := range n.NodeResources.NodeNetworks {
		for _, a := range network.Addresses {
			if a.Alias != DefaultHostNetwork && a.Alias != "" {
				all[a.Alias], _ = n.HostNetwork(a.Alias)
			}
		}
	}
	return all
}

// NetworkOn is the name of the host network that the port asks for on a node: job files may leave it to the node's attributes and metadata. "" is the default one.
func (p *Port) NetworkOn(n *Node) string {
	name := p.HostNetwork
	if strings.Contains(name, "${") {
		name = Scope{node: n}.Interpolate(name)
	}
	if name == DefaultHostNetwork {
		return ""
	}
	return name
}

// HostNetworks are those that ports of the group name, in order, each once.
func (g *TaskGroup) HostNetworks() []string {
	named := map[string]bool{}
	add := func(networks []Network) {
		for i := range networks {
			for _, ports := range [][]Port{networks[i].ReservedPorts, networks[i].DynamicPorts} {
				for _, port := range ports {
					if cmp.Or(port.HostNetwork, DefaultHostNetwork) != DefaultHostNetwork {
						named[port.HostNetwork] = true
					}
				}
			}
		}
	}
	add(g.Networks)
	for i := range g.Tasks {
		add(g.Tasks[i].Resources.Networks)
	}
	return slices.Sorted(maps.Keys(named))
}

// missingNetworkPrefix begins the reason for which a node cannot take a group.
const missingNetworkPrefix = "missing host network "

// NoHostNetwork is why a node without a host network cannot take a group that names it.
func NoHostNetwork(name string) string { return missingNetworkPrefix + strconv.Quote(name) }

// NetworkAdvice is what helps where nodes are left out for the reason; "" if it is about no network.
func NetworkAdvice(reason string) string {
	if reason == NoNetworks {
		return "bridge networking requires Linux and an up-to-date agent that runs as root"
	}
	name, found := strings.CutPrefix(reason, missingNetworkPrefix)
	if !found {
		return ""
	}
	return fmt.Sprintf("add it to a node's configuration: client { host_network %s { interface = \"…\" } }", name)
}

// AddressPorts are ports that something holds at single addresses of a node, by address. A value is never modified; nil holds none.
type AddressPorts map[string]PortSet

// With is the value with a port more.
func (s AddressPorts) With(address string, port int) AddressPorts {
	next := maps.Clone(s)
	if next == nil {
		next = AddressPorts{}
	}
	next[address] = next[address].With(port)
	return next
}

// Without is the value with a port less.
func (s AddressPorts) Without(address string, port int) AddressPorts {
	if !s[address].Has(port) {
		return s
	}
	next := maps.Clone(s)
	if next[address] = next[address].Without(port); len(next[address]) == 0 {
		delete(next, address)
	}
	if len(next) == 0 {
		return nil
	}
	return next
}
