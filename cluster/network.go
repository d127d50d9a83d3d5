package cluster

import (
	"cmp"
	"slices"
	"strings"
)

// The modes of a network that a group may ask for.
const (
	NetworkHost   = "host"   // tasks share their machine's
	NetworkBridge = "bridge" // one of the allocation's own, with addresses of its own
	NetworkNone   = "none"   // one of its own with loopback alone
)

// AttributeNetworks is the attribute of nodes that can give an allocation a network of its own, and know host networks.
const AttributeNetworks = "cluster.networks"

// NoNetworks is why a node without that attribute cannot take a group that asks for one.
const NoNetworks = "gives instances no network of their own"

// OwnNetwork reports whether each allocation of the group has a network of its own, which its tasks share.
func (g *TaskGroup) OwnNetwork() bool {
	return g.networkMode() == NetworkBridge || g.networkMode() == NetworkNone
}

// AllocNetwork is the network that an allocation has of its own, as its node reports it. The API tells it of every allocation: those that share
// their machine's are where that is.
type AllocNetwork struct {
	InterfaceName string
	Address       string     // "" if it has none, or its node is not known
	AddressIPv6   string     // "" if it has none
	DNS           *DNSConfig // nil if its group asks for none of its own
}

// Main is the address that the allocation has in its own network, of either family; "" if there is none.
func (n *AllocNetwork) Main() string {
	if n == nil {
		return ""
	}
	return cmp.Or(n.Address, n.AddressIPv6)
}

// The ways in which a service or check says which address it means.
const (
	AddressAuto   = "auto"       // the node's, where the port is one of it
	AddressHost   = "host"       // the node's
	AddressDriver = "driver"     // the allocation's own, which all its tasks share
	AddressAlloc  = "alloc"      // the allocation's own
	AddressAlloc6 = "alloc_ipv6" // … of that family
)

// AddressOf is where what the named task, or with "" its group, calls by the label is reached, in one of the modes above. Where the allocation has no
// network of its own that is on its node. The address is "" while it is not known.
func (a *Allocation) AddressOf(mode, task, label string, n *Node) (string, int) {
	own, _ := a.portsFor(task)
	at := slices.IndexFunc(own, func(p AllocatedPort) bool { return p.Label == label })
	group := a.Group()
	inside := mode != AddressHost && (at < 0 || mode != AddressAuto && mode != "") // a number is none of the node's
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

// CheckedAt is where a check of a service of the named task, or with "" of its group, asks for what it calls by the label: an allocation with a network of
// its own is asked there, unless the check says otherwise.
func (a *Allocation) CheckedAt(k *Check, task, label string, n *Node) (string, int) {
	address, port := a.AddressOf(cmp.Or(k.AddressMode, AddressAlloc), task, label, n)
	if address == "" && k.AddressMode == "" {
		return a.TaskPortAddress(task, label, n)
	}
	return address, port
}

// listenPort is the port that the task listens on.
func (p AllocatedPort) listenPort() int32 {
	if p.To > 0 {
		return p.To
	}
	return p.Value
}

// processDrivers run programs as they are, in their machine's network unless the group has one.
var processDrivers = []string{"raw_exec", "exec", "java"}

// suggestNetworkMode is which mode was meant by one that nobody knows.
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

// unusedNetworkSettings warns of what is written in a group's network and has no effect there.
func (v *validator) unusedNetworkSettings(at Path, g *TaskGroup) {
	if len(g.Networks) == 0 || strings.HasPrefix(g.networkMode(), "cni/") {
		return
	}
	n, path := &g.Networks[0], at.Index("network", 0)
	const advice = `it requires a bridge network: set mode = "bridge"`
	v.warn(n.Hostname != "" && !g.OwnNetwork(), path.Field("hostname"), "hostname has no effect: "+advice)
	v.warn(n.DNS != nil && !g.OwnNetwork(), path.Field("dns"), "dns has no effect: "+advice)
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
