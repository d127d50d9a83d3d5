package cluster

import (
	"cmp"
	"slices"
	"strings"
)

// Network modes of a group.
const (
	NetworkHost   = "host"   // tasks share the host's network
	NetworkBridge = "bridge" // a network namespace with its own addresses
	NetworkNone   = "none"   // a network namespace with only loopback
)

// AttributeNetworks marks nodes that support network namespaces for allocations, and host networks.
const AttributeNetworks = "cluster.networks"

// AttributeNftables is "false" on a node that supports bridge networks but whose kernel lacks nftables.
const AttributeNftables = "cluster.nftables"

// NoNetworks is the placement failure reason for a node without AttributeNetworks.
const NoNetworks = "gives instances no network of their own"

// OwnNetwork reports whether each allocation of the group has its own network namespace, which its
// tasks share.
func (g *TaskGroup) OwnNetwork() bool {
	return g.networkMode() == NetworkBridge || g.networkMode() == NetworkNone
}

// AllocNetwork describes an allocation's network namespace, as reported by its node. The API
// returns one for every allocation, with the node's address for those on the host's network.
type AllocNetwork struct {
	InterfaceName string
	Address       string     // "" if it has none, or its node is unknown
	AddressIPv6   string     // "" if it has none
	DNS           *DNSConfig // nil if the group has no dns block
}

// Main returns the allocation's IPv4 address, or else its IPv6 address, or "".
func (n *AllocNetwork) Main() string {
	if n == nil {
		return ""
	}
	return cmp.Or(n.Address, n.AddressIPv6)
}

// Values of address_mode in a service or check.
const (
	AddressAuto   = "auto"       // the node's address if the port is a host port
	AddressHost   = "host"       // the node's address
	AddressDriver = "driver"     // the allocation's address, which all its tasks share
	AddressAlloc  = "alloc"      // the allocation's address
	AddressAlloc6 = "alloc_ipv6" // the allocation's IPv6 address
)

// AddressOf returns the address and port for a port label of the task, or of the group if task is
// "", in the given address mode. An allocation without its own network is reached at its node. The
// address is "" while it is unknown.
func (a *Allocation) AddressOf(mode, task, label string, n *Node) (string, int) {
	own, _ := a.portsFor(task)
	at := slices.IndexFunc(own, func(p AllocatedPort) bool { return p.Label == label })
	group := a.Group()
	inside := mode != AddressHost && (at < 0 || mode != AddressAuto && mode != "") // a numeric label is not a host port
	if at >= 0 && own[at].Named && mode != AddressHost && group != nil && group.publishesOnLoopback(label) {
		inside = true
	}
	if !inside || group == nil || !group.OwnNetwork() {
		return a.TaskPortAddress(task, label, n)
	}
	address := a.NetworkStatus.Main()
	if mode == AddressAlloc6 && a.NetworkStatus != nil {
		address = a.NetworkStatus.AddressIPv6
	}
	if at >= 0 {
		return address, int(own[at].listenPort())
	}
	number, _ := parsePort(label)
	return address, int(number)
}

// CheckedAt returns the address and port that a health check connects to, for a port label of the
// task, or of the group if task is "". By default, an allocation with its own network is checked
// inside it.
func (a *Allocation) CheckedAt(k *Check, task, label string, n *Node) (string, int) {
	address, port := a.AddressOf(cmp.Or(k.AddressMode, AddressAlloc), task, label, n)
	if address == "" && k.AddressMode == "" {
		return a.TaskPortAddress(task, label, n)
	}
	return address, port
}

// listenPort returns the port that the task listens on.
func (p AllocatedPort) listenPort() int32 {
	if p.To > 0 {
		return p.To
	}
	return p.Value
}

// processDrivers run plain processes, on the host's network unless the group has its own.
var processDrivers = []string{"raw_exec", "exec", "java"}

// suggestNetworkMode suggests a correction for an unknown network mode.
func suggestNetworkMode(j *Job, at Path) string {
	known := []string{NetworkHost, NetworkBridge, NetworkNone}
	for _, g := range j.TaskGroups {
		for i, n := range g.Networks {
			if Path("").Label("group", g.Name).Index("network", i) == at {
				return didYouMean(n.Mode, known)
			}
		}
	}
	return ""
}

// unusedNetworkSettings warns about settings in a group's network block that have no effect.
func (v *validator) unusedNetworkSettings(at Path, g *TaskGroup) {
	if len(g.Networks) == 0 || strings.HasPrefix(g.networkMode(), "cni/") {
		return
	}
	n, path := &g.Networks[0], at.Index("network", 0)
	const advice = `it requires a bridge network: set mode = "bridge"`
	v.warn(n.Hostname != "" && !g.OwnNetwork(), path.Field("hostname"), "hostname has no effect: "+advice)
	if at := slices.IndexFunc(g.Tasks, func(t Task) bool { return t.Driver == "raw_exec" }); at >= 0 && g.DNS() != nil && !g.OwnNetwork() {
		v.warn(true, path.Field("dns"), `dns has no effect on raw_exec task %s, which uses the host's resolv.conf; set mode = "bridge"`, quote(g.Tasks[at].Name))
	}
	if !g.OwnNetwork() && len(g.Tasks) > 0 && !slices.ContainsFunc(g.Tasks, func(t Task) bool { return !slices.Contains(processDrivers, t.Driver) }) {
		for _, port := range slices.Concat(n.ReservedPorts, n.DynamicPorts) {
			v.warn(port.To > 0 && port.To != port.Value, path.Label("port", port.Label).Field("to"), "to = %d has no effect, because processes listen directly on host ports: make the task listen on ${NOMAD_PORT_%s}, or set mode = \"bridge\"",
				port.To, sanitizeEnvName(port.Label))
		}
	}
	if g.networkMode() == NetworkNone {
		for _, port := range slices.Concat(n.ReservedPorts, n.DynamicPorts) {
			v.warn(true, path.Label("port", port.Label), `the port is unreachable in network mode "none"; set mode = "bridge"`)
		}
	}
}
