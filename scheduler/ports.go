// This file assigns static and dynamic host ports.

package scheduler

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"

	"github.com/cluster/cluster/cluster"
)

// collision returns the placement failure reason for a static port that is taken.
func collision(label string, port int) string {
	return fmt.Sprintf("network: reserved port collision %s=%d", label, port)
}

// portFailure is a port that a node cannot provide: a static one, or any dynamic one. The zero
// value means no failure.
type portFailure struct {
	label string
	port  int
	any   bool
}

func (l portFailure) none() bool { return l == portFailure{} }

func (l portFailure) String() string {
	if l.any {
		return "network: no free dynamic port"
	}
	return collision(l.label, l.port)
}

// The default range of dynamic ports.
const (
	minDynamicPort = 20000
	maxDynamicPort = 32000
)

func dynamicRange(n *cluster.Node) (first, last int) {
	first, last = n.NodeResources.MinDynamicPort, n.NodeResources.MaxDynamicPort
	if first == 0 {
		first = minDynamicPort
	}
	if last == 0 {
		last = maxDynamicPort
	}
	return first, last
}

// portAssigner assigns the ports that a group requests.
type portAssigner struct {
	static, dynamic []cluster.Port
	named           bool                       // some ports name a host network
	reserved        map[string]cluster.PortSet // cache of parsed reserved port lists, by text
}

func newPortAssigner(g *cluster.TaskGroup) portAssigner {
	ask := portAssigner{reserved: map[string]cluster.PortSet{}, named: len(g.HostNetworks()) > 0}
	for _, port := range g.PortRequests() {
		if port.Value > 0 {
			ask.static = append(ask.static, port.Port)
		} else {
			ask.dynamic = append(ask.dynamic, port.Port)
		}
	}
	return ask
}

func (pa *portAssigner) empty() bool { return len(pa.static) == 0 && len(pa.dynamic) == 0 }

// reservedIn parses a list of reserved ports. An invalid one reserves nothing, because the node's
// agent has already rejected it.
func (pa *portAssigner) reservedIn(text string) cluster.PortSet {
	if text == "" {
		return nil
	}
	set, known := pa.reserved[text]
	if !known {
		set, _ = cluster.ParsePorts(text)
		pa.reserved[text] = set
	}
	return set
}

// addressUsage is a node address with the ports that are taken on it.
type addressUsage struct {
	address         string
	named           bool
	taken, reserved cluster.PortSet
}

// usage returns the usage of a host network's address. "" is the default network.
func (pa *portAssigner) usage(n *Node, network string) addressUsage {
	p := addressUsage{address: n.Address(), taken: n.Ports, reserved: pa.reservedIn(n.ReservedResources.Networks.ReservedHostPorts)}
	if network != "" {
		own, _ := n.HostNetwork(network) // nodes without it are infeasible
		p.reserved = p.reserved.Plus(pa.reservedIn(own.ReservedPorts))
		if own.Address != p.address {
			p.taken = nil
		}
		p.address, p.named = own.Address, true
	}
	if len(n.Elsewhere) > 0 {
		p.taken = p.taken.Plus(n.Elsewhere[p.address])
	}
	return p
}

// lacks returns the first port that the node cannot provide.
func (pa *portAssigner) lacks(n *Node) portFailure {
	if pa.empty() {
		return portFailure{}
	}
	if pa.named {
		_, lack := pa.tryAssign(*n, [16]byte{}, 0)
		return lack
	}
	here := pa.usage(n, "")
	for _, port := range pa.static {
		if !port.IgnoreCollision && here.taken.Has(port.Value) || here.reserved.Has(port.Value) {
			return portFailure{label: port.Label, port: port.Value}
		}
	}
	if len(pa.dynamic) == 0 {
		return portFailure{}
	}
	first, last := dynamicRange(n.Node)
	free := last - first + 1 - here.taken.Count(first, last)
	for _, port := range pa.static {
		if port.Value >= first && port.Value <= last {
			free--
		}
	}
	if free >= len(pa.dynamic) && here.reserved.Count(first, last) == 0 {
		return portFailure{}
	}
	_, lack := pa.tryAssign(*n, [16]byte{}, 0)
	return lack
}

// assign chooses the ports on a node that lacks none.
func (pa *portAssigner) assign(n Node, seed [16]byte, index int32) []cluster.AllocatedPort {
	if pa.empty() {
		return nil
	}
	ports, _ := pa.tryAssign(n, seed, index)
	return ports
}

// tryAssign assigns ports up to the first failure. The search for a dynamic port starts at a
// position derived from the seed, so that a port that was just released is not immediately given to
// another service.
func (pa *portAssigner) tryAssign(n Node, seed [16]byte, index int32) ([]cluster.AllocatedPort, portFailure) {
	ports := make([]cluster.AllocatedPort, 0, len(pa.static)+len(pa.dynamic))
	here := pa.usage(&n, "")
	give := func(port cluster.Port, value int, at addressUsage) {
		to := port.To
		if to <= 0 {
			to = value
		}
		ports = append(ports, cluster.AllocatedPort{Label: port.Label, HostIP: at.address, Value: int32(value), To: int32(to),
			IgnoreCollision: port.IgnoreCollision && port.Value > 0, Named: at.named})
		if pa.named {
			n = n.withPorts(ports[len(ports)-1:])
			return
		}
		here.taken = here.taken.With(value)
	}
	where := func(port cluster.Port) addressUsage {
		if pa.named {
			return pa.usage(&n, port.NetworkOn(n.Node))
		}
		return here
	}
	for _, port := range pa.static {
		at := where(port)
		if !port.IgnoreCollision && at.taken.Has(port.Value) || at.reserved.Has(port.Value) {
			return ports, portFailure{label: port.Label, port: port.Value}
		}
		give(port, port.Value, at)
	}
	first, last := dynamicRange(n.Node)
	for _, port := range pa.dynamic {
		hash := fnv.New32a()
		hash.Write(binary.LittleEndian.AppendUint32(seed[:], uint32(index)))
		hash.Write([]byte(port.Label))
		start := first + int(hash.Sum32()%uint32(last-first+1))
		at := where(port)
		value := freePort(at.taken, at.reserved, start, first, last)
		if value == 0 {
			return ports, portFailure{any: true}
		}
		give(port, value, at)
	}
	return ports, portFailure{}
}

// freePort returns the first free port from start to last, wrapping around to first, or 0 if all are
// taken.
func freePort(taken, reserved cluster.PortSet, start, first, last int) int {
	search := func(from, to int) int {
		for from != 0 {
			port := taken.NextFree(from, to)
			if port == 0 || !reserved.Has(port) {
				return port
			}
			from = reserved.NextFree(port, to)
		}
		return 0
	}
	if port := search(start, last); port != 0 {
		return port
	}
	return search(first, start-1)
}
