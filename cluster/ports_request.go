package cluster

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
)

// PortRequest is a port that each allocation of a group requests from its node.
type PortRequest struct {
	Port
	Task string // "" for a group port; older job files declare networks in task resources
}

// PortRequests returns all ports that an allocation requests, in the order of Allocation.Ports:
// static before dynamic, and within each, the group's before the tasks'.
func (g *TaskGroup) PortRequests() []PortRequest {
	var static, dynamic []PortRequest
	add := func(networks []Network, task string, inside map[string]int) {
		for _, n := range networks {
			for _, port := range slices.Concat(n.ReservedPorts, n.DynamicPorts) {
				if to := inside[port.Label]; to > 0 && port.To == 0 {
					port.To = to
				}
				if port.Value > 0 {
					static = append(static, PortRequest{port, task})
				} else {
					dynamic = append(dynamic, PortRequest{port, task})
				}
			}
		}
	}
	add(g.Networks, "", nil)
	for i := range g.Tasks {
		if t := &g.Tasks[i]; len(t.Resources.Networks) > 0 {
			add(t.Resources.Networks, t.Name, portMap(t.Config["port_map"]))
		}
	}
	return append(static, dynamic...)
}

// portMap parses the driver option port_map into container ports by label. Values that are not port
// numbers are left to the driver.
func portMap(option any) map[string]int {
	ports := map[string]int{}
	switch option := option.(type) {
	case []any:
		for _, one := range option {
			maps.Copy(ports, portMap(one))
		}
	case []map[string]any:
		for _, one := range option {
			maps.Copy(ports, portMap(one))
		}
	case map[string]any:
		for label, value := range option {
			text := fmt.Sprint(value)
			if number, ok := value.(json.Number); ok {
				text = number.String()
			}
			if to, err := strconv.ParseFloat(text, 64); err == nil && to == float64(int(to)) && to > 0 && to <= MaxPort {
				ports[label] = int(to)
			}
		}
	}
	return ports
}

// hasTaskNetworks reports whether any task declares a network in its resources.
func (g *TaskGroup) hasTaskNetworks() bool {
	return slices.ContainsFunc(g.Tasks, func(t Task) bool { return len(t.Resources.Networks) > 0 })
}

// portsFor returns the ports that the task refers to by label, its own before the group's, and
// those of other tasks, labelled "task_label". If task is "", own holds the group's ports.
func (a *Allocation) portsFor(task string) (own, others []AllocatedPort) {
	group := a.Group()
	if group == nil || len(a.Ports) == 0 || !group.hasTaskNetworks() {
		return a.Ports, nil
	}
	requested := group.PortRequests()
	if len(requested) != len(a.Ports) {
		return a.Ports, nil
	}
	var shared []AllocatedPort
	for i, port := range a.Ports {
		switch requested[i].Task {
		case task:
			own = append(own, port)
		case "":
			shared = append(shared, port)
		default:
			port.Label = requested[i].Task + "_" + port.Label
			others = append(others, port)
		}
	}
	return append(own, shared...), others
}

// PortsFor returns the task's own and its group's ports, with their current addresses.
func (a *Allocation) PortsFor(task string, n *Node) []AllocatedPort {
	own, _ := a.portsFor(task)
	ports := slices.Clone(own)
	for i, p := range ports {
		ports[i].HostIP = p.address(n)
	}
	return ports
}

// TaskPortAddress is like PortAddress for a port label of the task, or of the group if task is "".
func (a *Allocation) TaskPortAddress(task, label string, n *Node) (string, int) {
	own, _ := a.portsFor(task)
	if at := slices.IndexFunc(own, func(p AllocatedPort) bool { return p.Label == label }); at >= 0 {
		return own[at].address(n), int(own[at].Value)
	}
	return a.PortAddress(label, n)
}

// portMappingHints describes the container ports that these services map to. A wrong `to` value
// otherwise shows only as a reset connection.
func (g *TaskGroup) portMappingHints(services []string) (texts []string) {
	if g.Listens() {
		return nil
	}
	for _, s := range g.AllServices() {
		for _, port := range g.PortRequests() {
			if port.To > 0 && port.Label == s.PortLabel && slices.Contains(services, s.Name) {
				texts = append(texts, fmt.Sprintf("port %q maps to port %d in the container (to = %d): the application must listen on that port, and not only on 127.0.0.1", port.Label, port.To, port.To))
			}
		}
	}
	slices.Sort(texts)
	return slices.Compact(texts)
}
