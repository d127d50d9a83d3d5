// This file defines alias blocks: host names in named networks that have settings of their own.

package cluster

// Alias is a host name in a named network, like a Service in Kubernetes. It leads only to allocations
// that are ready. Groups that have the same alias share its traffic.
type Alias struct {
	// Name is the host name.
	Name string `hcl:"name,label"`
	// Network is the name of one of the group's attach blocks. Defaults to the first.
	Network string `hcl:"network"`
	// Headless resolves the alias to the addresses of the allocations instead of a virtual IP, and
	// HOSTNAME.ALIAS to one of them.
	Headless bool `hcl:"headless"`
	// PublishNotReady also includes the allocations that are starting or not ready.
	PublishNotReady bool `hcl:"publish_not_ready"`
	// Index restricts the alias to the allocation with this index.
	Index *int `hcl:"index" json:",omitempty"`
	// Ports are the ports of the virtual IP, which refuses all others. Without any, it has all ports.
	Ports []AliasPort `hcl:"port,block"`
	// Target makes the alias another name (a CNAME) for this host name, for the group's own tasks. It
	// then does not lead to the group.
	Target string `hcl:"target"`
}

// AliasPort maps a port of an alias to a port of the allocations.
type AliasPort struct {
	// Name is the port's name in SRV records: _NAME._PROTOCOL.ALIAS.
	Name string `hcl:"name"`
	// Port is the port that clients connect to.
	Port int `hcl:"port,required"`
	// To is the port that the tasks listen on. Defaults to port.
	To int `hcl:"to"`
	// Protocol is the port's protocol.
	Protocol string `hcl:"protocol" enum:"tcp udp" default:"tcp"`
	// NodePorts are ports on which all client nodes accept connections for this port, and balance them
	// over the alias's allocations that have the node port.
	NodePorts []int `hcl:"node_ports"`
	// Sticky sends all connections from one client address to the same allocation, while the alias has the
	// same members.
	Sticky bool `hcl:"sticky" json:",omitempty"`
}
