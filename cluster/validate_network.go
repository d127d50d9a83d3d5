package cluster

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// networks checks a group's ports and returns their labels.
func (v *validator) networks(at Path, g *TaskGroup) map[string]bool {
	ports := portValidator{v, map[string]bool{}, map[hostPort][]Port{}}
	for i := range g.Networks {
		path := at.Index("network", i)
		v.network(path, &g.Networks[i])
		v.portRestrictions(path, &g.Networks[i], g.networkMode() == NetworkBridge)
		v.warn(i > 0, path, "a group has only one network: it uses the mode of the first block and the ports of all blocks")
		ports.network(path, &g.Networks[i])
	}
	all := maps.Clone(ports.labels)
	for t := range g.Tasks {
		task := at.Label("task", g.Tasks[t].Name).Field("resources")
		ports := portValidator{v, maps.Clone(ports.labels), ports.static} // different tasks can use the same labels
		for i := range g.Tasks[t].Resources.Networks {
			path := task.Index("network", i)
			v.network(path, &g.Tasks[t].Resources.Networks[i])
			v.portRestrictions(path, &g.Tasks[t].Resources.Networks[i], false)
			ports.network(path, &g.Tasks[t].Resources.Networks[i])
		}
		maps.Copy(all, ports.labels)
	}
	v.attachments(at, g)
	v.domains(at, g)
	v.groupLabels(at, g)
	v.groupPolicy(at, g)
	v.aliasBlocks(at, g)
	v.macvlans(at, g)
	v.unpublishedPorts(at, g)
	v.unusedNetworkSettings(at, g)
	return all
}

// unpublishedPorts warns if Docker Engine would publish none of a group's ports.
func (v *validator) unpublishedPorts(at Path, g *TaskGroup) {
	if len(g.Networks) == 0 || len(g.Networks[0].ReservedPorts)+len(g.Networks[0].DynamicPorts) == 0 || g.Networks[0].Mode != "" && g.Networks[0].Mode != "host" {
		return
	}
	for i := range g.Tasks {
		t := &g.Tasks[i]
		if !t.HasImage() || t.Config["ports"] != nil || t.Config["port_map"] != nil || t.Config["network_mode"] != nil || len(t.Resources.Networks) > 0 {
			return
		}
	}
	first := slices.Concat(g.Networks[0].ReservedPorts, g.Networks[0].DynamicPorts)[0].Label
	v.warn(len(g.Tasks) > 0, at.Index("network", 0), `no task in the group lists its ports, so Docker Engine publishes none (only the built-in runtime does); add ports = [%.*q] to the config of the task that listens on it`, maxQuoted, first)
}

func (v *validator) network(at Path, n *Network) {
	mode, isCNI := n.Mode, strings.HasPrefix(n.Mode, "cni/")
	known := []string{"host", "bridge", "none", "driver"}
	v.warn(mode != "" && !isCNI && !slices.Contains(known, mode) && !strings.Contains(mode, "${"), at.Field("mode"),
		`unknown network mode %s; use "host", "bridge", "none" or "cni/<name>"%s`, quote(mode), didYouMean(mode, known))
	if n.Hostname != "" && !strings.Contains(n.Hostname, "${") {
		v.check(isHostname(n.Hostname), at.Field("hostname"), "Hostname is not a valid DNS name: %s", quote(n.Hostname))
	}
	if n.CNI != nil {
		for _, key := range sortedNames(n.CNI.Args) {
			v.check(!strings.Contains(key+n.CNI.Args[key], ";"), at.Field("cni").Field("args"), `invalid ";" character in CNI argument %s`, quote(key))
		}
		v.warn(!isCNI && mode != "bridge", at.Field("cni"), `CNI arguments require network mode "bridge" or "cni/<name>"`)
	}
	for _, port := range slices.Concat(n.ReservedPorts, n.DynamicPorts) {
		path := at.Label("port", port.Label).Field("ignore_collision")
		v.check(!port.IgnoreCollision || mode == "" || mode == "host", path, "collision may not be ignored on non-host network mode %s", quote(mode))
		v.warn(port.IgnoreCollision && port.Value == 0, path, "ignore_collision has no effect on a dynamic port")
	}
}

// portValidator checks all ports of a group.
type portValidator struct {
	*validator
	labels map[string]bool
	static map[hostPort][]Port
}

type hostPort struct {
	network string
	port    int
}

func (v *portValidator) network(at Path, n *Network) {
	for _, port := range slices.Concat(n.ReservedPorts, n.DynamicPorts) {
		where := at.Label("port", port.Label)
		v.port(where, port)
		v.check(!v.labels[port.Label], where, "Port label %s already in use by the group's network; give each port a unique label", quote(port.Label))
		v.labels[port.Label] = true
		if port.Value > 0 && !port.IgnoreCollision {
			key := hostPort{cmp.Or(port.HostNetwork, "default"), port.Value}
			for _, other := range slices.Backward(v.static[key]) {
				if port.conflictsWith(&other) {
					v.check(false, where.Field("static"), "Static port %d already reserved by port %s; choose another", port.Value, quote(other.Label))
					break
				}
			}
			v.static[key] = append(v.static[key], port)
		}
	}
}

func (v *validator) port(at Path, p Port) {
	v.name(at, "port label", p.Label)
	v.check(!strings.ContainsAny(p.Label, "\x00="), at, "Port label %s is used in environment variable names: use letters, digits and underscores", quote(p.Label))
	v.warn(!isAlphanumeric(p.Label, "_-"), at, "in the environment variables for port %s, characters other than letters and digits become underscores", quote(p.Label))
	v.check(p.Value >= 0 && p.Value <= maxPort, at.Field("static"), "Static port %d is not between 1 and 65535", p.Value)
	v.check(p.To <= maxPort, at.Field("to"), "Port %s cannot be mapped to a port (%d) greater than 65535", quote(p.Label), p.To)
	v.check(p.To >= -1, at.Field("to"), "Port %s cannot be mapped to a negative port (%d)", quote(p.Label), p.To)
}
