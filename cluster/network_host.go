package cluster

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// DefaultHostNetwork is the host network on which ports are published if a job names none.
const DefaultHostNetwork = "default"

// HostNetwork is a node address that the agent configuration names, so that jobs can bind ports to
// it.
type HostNetwork struct {
	Name          string
	CIDR          string // the range that the address is chosen from; "" for any
	Interface     string
	ReservedPorts string
	Address       string
}

// HostNetwork returns the node's host network with that name.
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

// HostNetworks returns the node's configured host networks, by name.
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

// NetworkOn returns the name of the port's host network on a node, after interpolating the node's
// attributes and metadata. It returns "" for the default network.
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

// HostNetworks returns the sorted, distinct host networks that the group's ports name.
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

// NoHostNetwork returns the placement failure reason for a node that lacks the named host network.
func NoHostNetwork(name string) string { return reasonMissingNetwork + strconv.Quote(name) }

// AddressPorts holds ports that are bound to specific addresses of a node, by address. Values are
// immutable, and nil is empty.
type AddressPorts map[string]PortSet

// With returns a copy with the port added.
func (p AddressPorts) With(address string, port int) AddressPorts {
	next := maps.Clone(p)
	if next == nil {
		next = AddressPorts{}
	}
	next[address] = next[address].With(port)
	return next
}

// Without returns the value with the port removed. It does not modify p.
func (p AddressPorts) Without(address string, port int) AddressPorts {
	if !p[address].Has(port) {
		return p
	}
	next := maps.Clone(p)
	if next[address] = next[address].Without(port); len(next[address]) == 0 {
		delete(next, address)
	}
	if len(next) == 0 {
		return nil
	}
	return next
}
