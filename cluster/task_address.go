// This file finds where a node connects to a task, for its probes and hooks.

package cluster

import "slices"

// AddressOfTask returns where the allocation's node reaches a port that the task listens on. The address
// is "" if there is none.
func (a *Allocation) AddressOfTask(t *Task, port int, n *Node) (string, int) {
	g := a.Group()
	switch mode := g.effectiveNetworkMode(t); {
	case mode == NetworkBridge:
		return a.NetworkStatus.Main(), port
	case mode == NetworkHost:
		return n.Address(), port
	case mode == "" && g.publishingPort(t, port) != "":
		return a.TaskPortAddress(t.Name, g.publishingPort(t, port), n)
	}
	return "", port
}

// effectiveNetworkMode returns NetworkBridge if the task is in the allocation's bridge network,
// NetworkHost, NetworkNone, or "" for a network of its container runtime.
func (g *TaskGroup) effectiveNetworkMode(t *Task) string {
	mode := t.NetworkMode()
	if owner, own := g.NetworkOwner(t); owner != nil {
		mode = own
	}
	switch {
	case mode == NetworkHost, mode == NetworkNone:
		return mode
	case mode == "" && g.OwnNetwork():
		return g.networkMode()
	case !t.HasImage():
		return NetworkHost
	}
	return ""
}

// publishingPort returns the label of the port block that maps to a TCP port of the task's container, or "".
// Several containers can listen on the same port, so only the labels that the task lists count, if it lists any.
func (g *TaskGroup) publishingPort(t *Task, port int) string {
	listed := configValues(t.Config["ports"])
	for _, p := range g.PortRequests() {
		own := p.Task == t.Name || p.Task == "" && (len(listed) == 0 || slices.Contains(listed, p.Label))
		if own && p.Protocol != "udp" && (p.To == port || p.To <= 0 && p.Value == port) {
			return p.Label
		}
	}
	return ""
}

// reachablePort checks that [Allocation.AddressOfTask] has an address for the port.
func (v *validator) reachablePort(at Path, g *TaskGroup, t *Task, port int) {
	mode := g.effectiveNetworkMode(t)
	v.check(mode != NetworkNone, at, `the node cannot connect to a task with the network mode "none": use a command instead`)
	v.check(mode != "" || g.publishingPort(t, port) != "", at,
		`the node cannot connect to port %d of the container: set mode = "bridge" in the group's network block, or publish the port with to = %d`, port, port)
}
