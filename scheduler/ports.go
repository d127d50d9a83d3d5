// This file assigns static and dynamic host ports.

package scheduler

import (
	"cmp"
	"encoding/binary"
	"hash/fnv"
	"net/netip"

	"github.com/cluster/cluster/cluster"
)

// collision returns the placement failure reason for a static port that is taken.
func collision(label string, port int) string {
	return portFailure{label: label, port: port}.reason().Key()
}

// portFailure is a port that a node cannot provide: a static one, or any dynamic one. The zero
// value means no failure.
type portFailure struct {
	label string
	port  int
	any   bool
}

func (f portFailure) none() bool { return f == portFailure{} }

func (f portFailure) reason() *rejection {
	if f.any {
		return &rejection{Code: cluster.PlacementNoDynamicPort}
	}
	return &rejection{Code: cluster.PlacementPortInUse, Port: f.port, PortLabel: f.label}
}

// The default range of dynamic ports.
const (
	minDynamicPort = 20000
	maxDynamicPort = 32000
)

func dynamicRange(n *cluster.Node) (first, last int) {
	first, last = n.NodeResources.MinDynamicPort, n.NodeResources.MaxDynamicPort
	first = cmp.Or(first, minDynamicPort)
	last = cmp.Or(last, maxDynamicPort)
	return first, last
}

// portAssigner assigns the ports that a group requests.
type portAssigner struct {
	static, dynamic []cluster.Port
	named           bool // some ports name a host network, an address or a protocol
	bridge          bool
	reserved        map[string]cluster.PortSet // cache of parsed reserved port lists, by text
	nodePorts       cluster.PortSet            // see Input.NodePorts
}

func newPortAssigner(g *cluster.TaskGroup, nodePorts func() cluster.PortSet) portAssigner {
	ask := portAssigner{reserved: map[string]cluster.PortSet{}, named: len(g.HostNetworks()) > 0}
	ask.bridge = len(g.Networks) > 0 && g.Networks[0].Mode == cluster.NetworkBridge
	for _, port := range g.PortRequests() {
		ask.named = ask.named || isRestricted(port.Port)
		if port.Value > 0 {
			ask.static = append(ask.static, port.Port)
		} else {
			ask.dynamic = append(ask.dynamic, port.Port)
		}
	}
	if len(ask.dynamic) > 0 && nodePorts != nil {
		ask.nodePorts = nodePorts()
	}
	return ask
}

// isRestricted reports whether the port sets host_ip or protocol. Validation then ensures that it does
// not conflict with the group's other static ports, even if they have the same number.
func isRestricted(p cluster.Port) bool { return p.HostIP != "" || p.Protocol != "" }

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
	for address, ports := range n.Elsewhere {
		if address == p.address || network == "" && n.SharesDefaultPorts(address) {
			p.taken = p.taken.Plus(ports)
		}
	}
	return p
}

// usageFor returns the usage of the address that a port is published on.
func (pa *portAssigner) usageFor(n *Node, port cluster.Port) addressUsage {
	bind := port.BindAddress()
	if !bind.IsValid() {
		return pa.usage(n, port.NetworkOn(n.Node))
	}
	p := addressUsage{address: bind.String(), named: true, taken: n.Elsewhere[bind.String()], reserved: pa.reservedIn(n.ReservedResources.Networks.ReservedHostPorts)}
	if n.SharesDefaultPorts(p.address) {
		p.taken = p.taken.Plus(n.Ports)
	}
	return p
}

// ingressCollision returns the first static port that the node's ingress uses. In host mode the task
// chooses its address and protocol, so no collision is certain.
func (pa *portAssigner) ingressCollision(n *Node) portFailure {
	if !pa.bridge || n.Attributes[cluster.AttributeIngressPorts] == "" {
		return portFailure{}
	}
	for _, port := range pa.static {
		var address netip.Addr
		if at := pa.usageFor(n, port); at.named {
			address, _ = netip.ParseAddr(at.address)
		}
		if n.IngressUses(address, port.Value, port.Protocol) {
			return portFailure{label: port.Label, port: port.Value}
		}
	}
	return portFailure{}
}

// lacks returns the first port that the node cannot provide.
func (pa *portAssigner) lacks(n *Node) portFailure {
	if pa.empty() {
		return portFailure{}
	}
	if lack := pa.ingressCollision(n); !lack.none() {
		return lack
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
	free := last - first + 1 - here.taken.Count(first, last) - pa.nodePorts.Count(first, last)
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
	here, before := pa.usage(&n, ""), n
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
			return pa.usageFor(&n, port)
		}
		return here
	}
	for _, port := range pa.static {
		at := where(port)
		if isRestricted(port) {
			at = pa.usageFor(&before, port)
		}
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
		start := searchStart(hash.Sum32(), first, last)
		at := where(port)
		value := freePort(at.taken, at.reserved.Plus(pa.nodePorts), start, first, last)
		if value == 0 {
			return ports, portFailure{any: true}
		}
		give(port, value, at)
	}
	return ports, portFailure{}
}

// searchStart returns where the search for a dynamic port starts. The default range overlaps that of
// Kubernetes' node ports, which is avoided, because a Service can be added at any time.
func searchStart(hash uint32, first, last int) int {
	const firstNodePort = 30000
	start := first + int(hash%uint32(last-first+1))
	if start >= firstNodePort && first == minDynamicPort && last == maxDynamicPort {
		return first + int(hash%(firstNodePort-minDynamicPort))
	}
	return start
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
