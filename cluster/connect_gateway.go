package cluster

import (
	"cmp"
	"encoding/json"
	"net/netip"
	"slices"
	"strconv"
)

// A Connect gateway is a task that the cluster adds to the service's group. The task runs this
// binary, which forwards connections from the listeners to their services. It reaches them as
// upstreams, on loopback addresses that nothing else uses.

// gatewayCommand resolves to this binary on every node, because this binary also starts the tasks.
const gatewayCommand = "/proc/self/exe"

// GatewayListeners is the environment variable that passes the listeners to the task. They can
// contain secret headers, and command lines are visible to all users of a host.
const GatewayListeners = "GATEWAY_LISTENERS"

// Kind returns "ingress", "terminating" or "mesh", or "" if no kind is configured.
func (g *ConnectGateway) Kind() string {
	switch {
	case g == nil:
		return ""
	case g.Ingress != nil:
		return "ingress"
	case g.Terminating != nil:
		return "terminating"
	case g.Mesh != nil:
		return "mesh"
	}
	return ""
}

// gatewayUpstreams returns one upstream for each service that the group's gateways forward to.
func (g *TaskGroup) gatewayUpstreams() (all []Upstream) {
	for i := range g.Services {
		m := g.Services[i].Connect
		if m == nil || m.Gateway == nil || m.Gateway.Ingress == nil {
			continue
		}
		for _, l := range m.Gateway.Ingress.Listeners {
			for _, s := range l.Services {
				if slices.ContainsFunc(all, func(u Upstream) bool { return u.DestinationName == s.Name }) {
					continue
				}
				n := len(all) + 1
				at := netip.AddrFrom4([4]byte{127, 1, byte(n >> 8), byte(n)})
				all = append(all, Upstream{DestinationName: s.Name, LocalBindAddress: at.String(), LocalBindPort: 80})
			}
		}
	}
	return all
}

// addGateways adds the gateway tasks to their groups, replacing existing ones.
func (j *Job) addGateways() {
	for i := range j.TaskGroups {
		g := &j.TaskGroups[i]
		for k := range g.Services {
			if m := g.Services[k].Connect; m != nil && m.Gateway.Kind() != "" {
				task := gatewayTask(g, &g.Services[k])
				g.Tasks = append(slices.DeleteFunc(g.Tasks, func(t Task) bool { return t.Name == task.Name }), task)
			}
		}
	}
}

func gatewayTask(g *TaskGroup, s *Service) Task {
	m := s.Connect
	args := []any{"gateway"}
	t := DefaultTask(g)
	if m.Gateway.Ingress != nil {
		text, _ := json.Marshal(m.Gateway.Ingress) // only strings and numbers, so it cannot fail
		t.Env = map[string]string{GatewayListeners: string(text)}
		for _, u := range g.gatewayUpstreams() {
			args = append(args, u.DestinationName+"="+u.LocalBindAddress+":"+strconv.Itoa(u.LocalBindPort))
		}
	}
	t.Name, t.Driver = "connect-"+m.Gateway.Kind()+"-"+s.Name, "raw_exec"
	t.Config = map[string]any{"command": gatewayCommand, "args": args}
	t.Resources.CPU, t.Resources.MemoryMB = 100, 128
	if m.SidecarTask != nil && m.SidecarTask.Resources != nil {
		t.Resources.CPU, t.Resources.MemoryMB = cmp.Or(m.SidecarTask.Resources.CPU, t.Resources.CPU), cmp.Or(m.SidecarTask.Resources.MemoryMB, t.Resources.MemoryMB)
	}
	return t
}
