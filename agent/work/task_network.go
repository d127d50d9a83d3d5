// This file applies the network settings that span a group's tasks: joining another task's network,
// the MAC address, and the dns block outside a bridge network.

package work

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// runsContainers reports whether the task has the options of the docker driver, which a custom
// driver with the name of one of its aliases need not have.
func (n *Node) runsContainers(t *cluster.Task) bool {
	return t.Driver == "docker" || n.config.OtherNames[t.Driver] == "docker"
}

// joinedNetwork says how a task reaches the network of the task that its network_mode names.
type joinedNetwork uint8

const (
	joinsNoTask    joinedNetwork = iota
	joinsAlloc                   // the allocation's network, which exists regardless of any task
	joinsHost                    // the host's network
	joinsContainer               // a network of Docker Engine, which lasts as long as the owner's container
)

// joinedNetwork returns the task whose network t joins, and the kind of that network.
func (n *Node) joinedNetwork(g *cluster.TaskGroup, t *cluster.Task) (*cluster.Task, joinedNetwork) {
	owner, mode := g.NetworkOwner(t)
	if owner == nil || !n.runsContainers(t) {
		return nil, joinsNoTask
	}
	switch _, implicit := n.taskImplicitNetwork(owner); {
	case implicit, mode == "" && g.OwnNetwork():
		return owner, joinsAlloc
	case mode == cluster.NetworkHost:
		return owner, joinsHost
	}
	return owner, joinsContainer
}

// inheritedNetworkOptions are the options that a task takes from the owner of its network, as in
// Docker, unless it sets them itself.
var inheritedNetworkOptions = []string{"hostname", "extra_hosts", "dns_servers", "dns_search_domains", "dns_options"}

// configureNetwork resolves a network_mode that names another task, and passes on the dns block.
func (s *taskSetup) configureNetwork() error {
	g := s.alloc.Group()
	owner, kind := s.client.joinedNetwork(g, s.spec)
	switch kind {
	case joinsAlloc:
		delete(s.task.Config, "network_mode")
	case joinsHost:
		s.task.Config["network_mode"] = cluster.NetworkHost
	case joinsContainer:
		s.task.Config["network_mode"] = "container:" + owner.Name + "-" + s.alloc.ID.String()
		return nil // the engine shares the owner's DNS files
	}
	if owner != nil {
		scope := s.alloc.TaskScope(s.node, owner.Name, s.taskDirs)
		for _, option := range inheritedNetworkOptions {
			if s.task.Config[option] == nil && owner.Config[option] != nil {
				s.task.Config[option] = scope.InterpolateValue(owner.Config[option])
			}
		}
	}
	if g.DNS() == nil {
		return nil
	}
	return s.configureDNS(g.DNS())
}

// configureDNS gives the group's dns block to a container's driver, or a resolv.conf to another
// task that has its own file system but no bridge network.
func (s *taskSetup) configureDNS(block *cluster.DNSConfig) error {
	scope := s.alloc.GroupScope(s.node)
	if err := validateNetworkNames("", block, scope); err != nil {
		return err
	}
	interpolate := func(values []string) (out []string) {
		for _, value := range values {
			out = append(out, scope.Interpolate(value))
		}
		return out
	}
	s.task.DNS = &cluster.DNSConfig{Servers: interpolate(block.Servers), Searches: interpolate(block.Searches), Options: interpolate(block.Options)}
	if _, joiner := s.driver.(driver.NetworkJoiner); !joiner || !hasOwnFilesystem(s.driver) || s.spec.HasImage() || s.task.Network.Namespace != "" {
		return nil
	}
	host, err := os.ReadFile("/etc/resolv.conf")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("apply the dns block: %w", err)
	}
	files := s.client.networkFiles(s.alloc.ID)
	s.task.Network.Resolv = files.hostResolv(s.spec.Name)
	return files.writeFile(s.task.Network.Resolv, s.task.DNS.Rewrite(string(host)))
}

// macAddress returns the MAC address that a task requests for the allocation's network, or "".
func (n *Node) macAddress(a *cluster.Allocation) string {
	g := a.Group()
	for i := range g.Tasks {
		t := &g.Tasks[i]
		_, implicit := n.taskImplicitNetwork(t)
		if t.MACAddress() != "" && n.runsContainers(t) && (implicit || g.OwnNetwork() && t.NetworkMode() == "") {
			return a.TaskScope(n.self.Load(), t.Name, cluster.TaskDirs{}).Interpolate(t.MACAddress())
		}
	}
	return ""
}

// networkOwners maps the tasks that join a network of Docker Engine to the task that owns it, both
// by index. It is nil if there are none.
func (n *Node) networkOwners(rec allocRecord) (owners map[int]int) {
	for i := range rec.Tasks {
		owner, kind := n.joinedNetwork(rec.group(), rec.spec(i))
		if kind != joinsContainer {
			continue
		}
		if owners == nil {
			owners = map[int]int{}
		}
		owners[i] = slices.IndexFunc(rec.Tasks, func(t taskRecord) bool { return t.Name == owner.Name })
	}
	return owners
}

// awaitsNetworkOwner reports whether the i-th task must not start yet, because the task whose
// network it joins is about to start or restart.
func (a allocState) awaitsNetworkOwner(c lifecyclePhase, i int) bool {
	at, joins := a.NetworkOwners[i]
	if !joins {
		return false
	}
	owner := a.Tasks[at]
	isRunning := owner.Stage == stageRunning && owner.Shutdown.Why == reasonNone
	return !isRunning && owner.State != cluster.TaskDead && c.canStart(a.spec(at))
}

// withJoinersRestarted restarts the tasks that are still in the previous network of a task that has
// just started. They would have no connectivity otherwise.
func (r allocRecord) withJoinersRestarted(owners map[int]int, started int, now int64) allocRecord {
	for i := range r.Tasks {
		if at, joins := owners[i]; joins && at == started && r.Tasks[i].Stage == stageRunning {
			r = r.withRestart(i, fmt.Sprintf("Task %q, whose network this task shares, has restarted", r.Tasks[at].Name), now)
		}
	}
	return r
}
