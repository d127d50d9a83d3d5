// This file interprets the network options of container tasks, which affect their whole group.

package cluster

import (
	"fmt"
	"slices"
	"strings"
)

// NetworkMode returns the uninterpolated network_mode of a container task in Docker's terms, or "".
func (t *Task) NetworkMode() string {
	if !t.HasImage() {
		return ""
	}
	if isTrue(t.Config["host_network"]) {
		return NetworkHost
	}
	mode, _ := t.Config["network_mode"].(string)
	if t.Driver == "podman" && IsPodmanDefaultNetwork(mode) {
		return ""
	}
	return mode
}

// IsPodmanDefaultNetwork reports whether a network_mode is one of Podman's ways to give a container
// its own network. They differ only in how a rootless engine forwards packets.
func IsPodmanDefaultNetwork(mode string) bool {
	name, _, _ := strings.Cut(mode, ":")
	return name == "slirp4netns" || name == "pasta" || mode == "private"
}

// joinedTask returns the name of the task that t's network_mode refers to, as "task:NAME" or by the
// name of its container. It returns "" if the mode refers to no task of the group.
func (g *TaskGroup) joinedTask(t *Task) string {
	mode := t.NetworkMode()
	if name, ok := strings.CutPrefix(mode, "task:"); ok {
		return name
	}
	if container, ok := strings.CutPrefix(mode, "container:"); ok {
		for _, suffix := range []string{"-${NOMAD_ALLOC_ID}", "-${CLUSTER_ALLOC_ID}"} {
			if name, ok := strings.CutSuffix(container, suffix); ok && g.Task(name) != nil {
				return name
			}
		}
	}
	return ""
}

// NetworkOwner returns the container task whose network t joins through its network_mode, directly
// or through other tasks, and that task's own mode. It returns nil if t joins none, or if the
// reference is invalid.
func (g *TaskGroup) NetworkOwner(t *Task) (owner *Task, mode string) {
	for range g.Tasks { // a longer chain is a cycle
		name := g.joinedTask(t)
		if name == "" && owner != nil {
			return owner, owner.NetworkMode()
		}
		if owner = g.Task(name); owner == nil || !owner.HasImage() {
			break
		}
		t = owner
	}
	return nil, ""
}

// MACAddress returns the uninterpolated MAC address that a container task requests for its network
// interface, or "". A task on the host network or in another task's network has no interface.
func (t *Task) MACAddress() string {
	mode := t.NetworkMode()
	if !t.HasImage() || mode == NetworkHost || mode == NetworkNone || strings.Contains(mode, ":") {
		return ""
	}
	address, _ := t.Config[t.macOption()].(string)
	return address
}

func (t *Task) macOption() string {
	if t.Driver == "podman" && t.Config["static_mac"] != nil {
		return "static_mac"
	}
	return "mac_address"
}

// otherMACAddress returns the first task of the group that requests a different MAC address than t.
func (g *TaskGroup) otherMACAddress(t *Task) *Task {
	for i := range g.Tasks {
		if other := g.Tasks[i].MACAddress(); other != "" && !strings.EqualFold(other, t.MACAddress()) {
			return &g.Tasks[i]
		}
	}
	return nil
}

// taskNetwork validates the options that relate a task's network to the other tasks of its group.
func (v *validator) taskNetwork(at Path, g *TaskGroup, t *Task) {
	if other := g.otherMACAddress(t); other != nil && t.MACAddress() != "" && g.OwnNetwork() {
		v.check(t.NetworkMode() != "" || other.NetworkMode() != "", at.Field(t.macOption()),
			"task %s requests another MAC address for the network that both share; set it in only one task", quote(other.Name))
	}
	name := g.joinedTask(t)
	if name == "" && t.NetworkMode() != "task:" {
		return
	}
	at = at.Field("network_mode")
	owner, _ := g.NetworkOwner(t)
	switch joined := g.Task(name); {
	case joined == nil:
		v.check(false, at, "the group has no task %s whose network this task could join; name one of its container tasks", quote(name))
	case owner == nil:
		v.check(false, at, `task %s has no container network to join; name a container task that has its own, or set mode = "bridge" in the group's network block`, quote(name))
	case !g.OwnNetwork():
		v.warn(!owner.runsBefore(t), at, `with Docker Engine, the network of task %s exists only while that task runs, and its lifecycle keeps it from running when this task starts; `+
			`make it a prestart sidecar, or set mode = "bridge" in the group's network block`, quote(owner.Name))
	}
}

// runsBefore reports whether the lifecycle lets t be running when other starts.
func (t *Task) runsBefore(other *Task) bool {
	if t.Hook() == HookPrestart && other.Hook() == HookPrestart && t.StartOrder() != other.StartOrder() {
		return t.StartOrder() < other.StartOrder() && t.IsLongRunning()
	}
	order := []string{HookPrestart, "", HookPoststart, HookPoststop}
	own, others := slices.Index(order, t.Hook()), slices.Index(order, other.Hook())
	return own == others || own < others && other.Hook() != HookPoststop && (t.Hook() == "" || t.IsLongRunning())
}

// DNS returns the dns block of the group's network, or nil if there is none or it is empty.
func (g *TaskGroup) DNS() *DNSConfig {
	if len(g.Networks) == 0 {
		return nil
	}
	if d := g.Networks[0].DNS; d != nil && len(d.Servers)+len(d.Searches)+len(d.Options) > 0 {
		return d
	}
	return nil
}

// Rewrite returns the text of a resolv.conf in which each of d's non-empty lists replaces the
// corresponding lines.
func (d DNSConfig) Rewrite(resolvConf string) string {
	var kept, own strings.Builder
	replaced := map[string]bool{"nameserver": len(d.Servers) > 0, "search": len(d.Searches) > 0, "options": len(d.Options) > 0}
	for _, server := range d.Servers {
		fmt.Fprintf(&own, "nameserver %s\n", server)
	}
	if replaced["search"] {
		fmt.Fprintf(&own, "search %s\n", strings.Join(d.Searches, " "))
	}
	if replaced["options"] {
		fmt.Fprintf(&own, "options %s\n", strings.Join(d.Options, " "))
	}
	if own.Len() == 0 {
		return resolvConf
	}
	for line := range strings.Lines(resolvConf) {
		if words := strings.Fields(line); len(words) == 0 || !replaced[words[0]] {
			kept.WriteString(strings.TrimSuffix(line, "\n") + "\n")
		}
	}
	return kept.String() + own.String()
}
