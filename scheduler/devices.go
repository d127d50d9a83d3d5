// This file assigns cores, devices and memory limits to tasks.

package scheduler

import (
	"slices"
	"strconv"

	"github.com/cluster/cluster/cluster"
)

// grantAssigner computes the grants of a group's tasks: memory above the reservation if
// oversubscription is enabled, and free cores and devices on each node.
type grantAssigner struct {
	tasks         []cluster.Task // those that get a grant
	oversubscribe bool           // memory_max applies
	cores         int            // total of all tasks
	exclusive     bool           // some task requests cores or devices
	hasAffinities bool           // some task has device affinities
}

func newGrantAssigner(g *cluster.TaskGroup, config cluster.SchedulerConfig) grantAssigner {
	p := grantAssigner{oversubscribe: config.MemoryOversubscriptionEnabled}
	for _, t := range g.Tasks {
		picks := t.Resources.Cores > 0 || len(t.Resources.Devices) > 0
		p.cores += t.Resources.Cores
		p.exclusive = p.exclusive || picks
		p.hasAffinities = p.hasAffinities || slices.ContainsFunc(t.Resources.Devices, func(d cluster.RequestedDevice) bool { return len(d.Affinities) > 0 })
		if picks || p.oversubscribe && t.Resources.MemoryMaxMB != 0 {
			p.tasks = append(p.tasks, t)
		}
	}
	return p
}

// totalNeed adds the group's reserved cores, in the node's MHz, to its other needs.
func (a *grantAssigner) totalNeed(need cluster.Capacity, n *Node) cluster.Capacity {
	if a.cores > 0 {
		need.CPU += a.cores * n.CoreMHz()
	}
	return need
}

// missing returns what even the empty node lacks, or nil.
func (a *grantAssigner) missing(n *cluster.Node) *rejection {
	if !a.exclusive {
		return nil
	}
	if lack := a.lacks(&Node{Node: n}); lack != "" {
		return otherRejection("missing " + lack)
	}
	return nil
}

// lacks returns the resource that is exhausted on the node, or "".
func (a *grantAssigner) lacks(n *Node) string {
	if !a.exclusive {
		return ""
	}
	_, _, lack := a.pick(n)
	return lack
}

// deviceScore returns the affinity score of the devices that an allocation would get on the node,
// and whether the group has device affinities.
func (a *grantAssigner) deviceScore(n *Node) (float64, bool) {
	if !a.hasAffinities {
		return 0, false
	}
	_, score, _ := a.pick(n)
	return score, true
}

// grants returns the tasks' grants on a node that lacks nothing, or nil if there are none.
func (a *grantAssigner) grants(n *Node) []cluster.Grant {
	grants, _, _ := a.pick(n)
	return grants
}

// pick chooses cores and devices for each task in turn.
func (a *grantAssigner) pick(n *Node) (grants []cluster.Grant, score float64, lack string) {
	held := n.Units
	var devices []cluster.Device
	if a.exclusive {
		devices = n.Devices()
	}
	for i := range a.tasks {
		t := &a.tasks[i]
		grant := cluster.Grant{Task: t.Name}
		if a.oversubscribe {
			grant.MemoryMaxMB = t.Resources.MemoryMaxMB
		}
		taskScore := 0.0
		if taskScore, lack = assignTask(&grant, &t.Resources, n.Node, devices, held); lack != "" {
			return nil, 0, lack
		}
		held = held.Plus(cluster.UnitsOf([]cluster.Grant{grant}))
		score += taskScore / float64(len(a.tasks))
		grants = append(grants, grant)
	}
	return grants, score, ""
}

// assignTask adds cores and devices to a task's grant, from one NUMA node if the task requests
// that.
func assignTask(grant *cluster.Grant, r *cluster.Resources, n *cluster.Node, devices []cluster.Device, held cluster.Units) (score float64, lack string) {
	free := n.FreeCores(held)
	if len(free) < r.Cores {
		return 0, "cores"
	}
	grant.CPU = r.Cores * n.CoreMHz()
	if r.NUMA != nil && r.NUMA.Affinity != "none" && r.Cores > 0 {
		for numaNode, cores := range n.NUMANodes() {
			near := slices.DeleteFunc(slices.Clone(free), func(core int) bool { return !slices.Contains(cores, core) })
			if len(near) < r.Cores {
				continue
			}
			if chosen, score, lack := chooseDevices(r, devices, held, numaNode); lack == "" {
				grant.Cores, grant.Devices = near[:r.Cores], chosen
				return score, ""
			}
		}
		if r.NUMA.Affinity == "require" {
			return 0, "cores of one NUMA node"
		}
	}
	if r.Cores > 0 {
		grant.Cores = free[:r.Cores]
	}
	grant.Devices, score, lack = chooseDevices(r, devices, held, -1)
	return score, lack
}

// chooseDevices picks the free devices with the best affinity score. If numaNode is not negative,
// devices listed in the numa block must be on it.
func chooseDevices(r *cluster.Resources, all []cluster.Device, held cluster.Units, numaNode int) (chosen []cluster.AllocatedDevice, score float64, lack string) {
	for i := range r.Devices {
		want := &r.Devices[i]
		if want.Count == 0 {
			continue
		}
		near := numaNode >= 0 && slices.Contains(r.NUMA.Devices, want.Name)
		best, got := -2.0, cluster.AllocatedDevice{}
		for k := range all {
			d := &all[k]
			taskScore := want.AffinityScore(d)
			if taskScore <= best || !want.Matches(d) {
				continue
			}
			one := cluster.AllocatedDevice{Vendor: d.Vendor, Type: d.Type, Name: d.Name}
			for _, instance := range d.Instances {
				if len(one.DeviceIDs) < want.Count && !held.Has(one.Unit(instance.ID)) && (!near || instance.Board < 0 || instance.Board == numaNode) {
					one.DeviceIDs = append(one.DeviceIDs, instance.ID)
				}
			}
			if len(one.DeviceIDs) == want.Count {
				best, got = taskScore, one
			}
		}
		if best < -1 {
			return nil, 0, "devices: " + strconv.Itoa(want.Count) + " " + want.Name
		}
		chosen = append(chosen, got)
		held = held.Plus(cluster.UnitsOf([]cluster.Grant{{Devices: []cluster.AllocatedDevice{got}}}))
		score += best / float64(len(r.Devices))
	}
	return chosen, score, ""
}
