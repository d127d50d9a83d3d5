package cluster

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
)

// AskedPort is a port that each instance of a group asks its node for.
type AskedPort struct {
	Port
	Task string // whose it is, "" for the group's: older job files have networks in the resources of tasks
}

// AskedPorts are all ports that an instance asks for, in the order in which Allocation.Ports has them: those whose host port is written, and then
// the others; of each the group's own first.
func (g *TaskGroup) AskedPorts() []AskedPort {
	var static, dynamic []AskedPort
	add := func(networks []Network, task string, inside map[string]int) {
		for _, n := range networks {
			for _, port := range slices.Concat(n.ReservedPorts, n.DynamicPorts) {
				if to := inside[port.Label]; to > 0 && port.To == 0 {
					port.To = to
				}
				if port.Value > 0 {
					static = append(static, AskedPort{port, task})
				} else {
					dynamic = append(dynamic, AskedPort{port, task})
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

// portMap reads the option port_map of a task's driver: what the task listens on, by the labels of its ports. What is no number is left to the driver.
func portMap(option any) map[string]int {
	ports := map[string]int{}
	switch option := option.(type) {
	case []any:
		for _, one := range option {
			for label, to := range portMap(one) {
				ports[label] = to
			}
		}
	case []map[string]any:
		for _, one := range option {
			for label, to := range portMap(one) {
				ports[label] = to
			}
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

// hasTaskNetworks reports whether tasks of the group have networks of their own.
func (g *TaskGroup) hasTaskNetworks() bool {
	return slices.ContainsFunc(g.Tasks, func(t Task) bool { return len(t.Resources.Networks) > 0 })
}

// portsFor are the ports that the task knows by their labels alone, its own first, and those of other tasks, by "task_label". With task "" these are the
// group's and those of all its tasks.
func (a *Allocation) portsFor(task string) (own, others []AllocatedPort) {
	group := a.Group()
	if group == nil || len(a.Ports) == 0 || !group.hasTaskNetworks() {
		return a.Ports, nil
	}
	requested := group.AskedPorts()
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

// PortsFor are the ports that the named task knows, the group's and its own, with the addresses at which they are reached now.
func (a *Allocation) PortsFor(task string, n *Node) []AllocatedPort {
	own, _ := a.portsFor(task)
	ports := slices.Clone(own)
	for i, p := range ports {
		ports[i].HostIP = p.address(n)
	}
	return ports
}

// TaskPortAddress is PortAddress for what the named task calls by that label; task is "" for what its group does.
func (a *Allocation) TaskPortAddress(task, label string, n *Node) (string, int) {
	own, _ := a.portsFor(task)
	if at := slices.IndexFunc(own, func(p AllocatedPort) bool { return p.Label == label }); at >= 0 {
		return own[at].address(n), int(own[at].Value)
	}
	return a.PortAddress(label, n)
}

// portMappingHints says where in the network of the group's containers the ports of these services lead that are not the same there: who has written another
// number than the program's is told nothing by a connection that breaks.
func (g *TaskGroup) portMappingHints(services []string) (texts []string) {
	if g.Listens() {
		return nil
	}
	for _, s := range g.AllServices() {
		for _, port := range g.AskedPorts() {
			if port.To > 0 && port.Label == s.PortLabel && slices.Contains(services, s.Name) {
				texts = append(texts, fmt.Sprintf("port %q maps to port %d in the container (to = %d): the application must listen on that port, and not only on 127.0.0.1", port.Label, port.To, port.To))
			}
		}
	}
	slices.Sort(texts)
	return slices.Compact(texts)
}
