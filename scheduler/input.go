// This file defines the scheduler's input, and the accounting of node resources.

package scheduler

import (
	"time"

	"github.com/cluster/cluster/cluster"
)

// Input is the snapshot from which one job is scheduled. The scheduler does not modify it.
type Input struct {
	Now  time.Time
	Seed [16]byte // random per input; IDs of new evaluations and deployments derive from it

	Eval       *cluster.Evaluation   // the evaluation to process: pending, or blocked and retried; unused by Watch
	Job        *cluster.Job          // the newest version; nil if the job was purged
	Allocs     []*cluster.Allocation // all of the job's, of any version and status, in a stable order
	Deployment *cluster.Deployment   // the job's newest, or nil
	Evals      []*cluster.Evaluation // the job's other unfinished evaluations: blocked, pending or delayed
	Returning  *cluster.Job          // the rollback target from RollbackVersion, or nil

	// WatchedSince is when the leader was elected, or its clock was last set. Only Watch uses it.
	WatchedSince time.Time

	// ScalingEvents are the job's, by group. They tell which versions were created by scaling.
	ScalingEvents map[string][]cluster.ScalingEvent

	// Standby is set if all servers support prestaged allocations; see prestage.go.
	Standby bool
	// Roles is set if all servers support allocation roles; see surge.go.
	Roles bool

	Config  cluster.SchedulerConfig // the effective configuration for the job's node pool
	Volumes []*cluster.Volume       // the dynamic host volumes of the job's namespace
	Claims  []*cluster.VolumeClaim  // the job's volume claims
	// Displaced has, by group, the indexes that were on Eval.NodeID when its maintenance started. Only a
	// rebalance uses it.
	Displaced map[string][]int32

	// VolumeCounts is set in a dry run that chooses the node for the job's new volumes. The spread
	// algorithm then also prefers nodes with few volumes.
	VolumeCounts map[cluster.ID]int

	Nodes         []Node // all nodes, sorted by ID; an allocation on any other node is lost
	SnapshotIndex uint64 // the index of the state that this was read from
	// PortHolder describes the allocation that uses a port of a node in the same state, or returns
	// "". It can be nil.
	PortHolder func(node cluster.ID, port int) string
	// PortAlloc returns the allocation that PortHolder describes, or nil. It is optional.
	PortAlloc func(node cluster.ID, port int) *cluster.Allocation
	// NodePorts returns the node ports of all jobs, which are not assigned as dynamic ports. It can be nil.
	NodePorts func() cluster.PortSet
	// VolumeHolder names an allocation of another job that writes to the node's volume, if either
	// that allocation or the caller (alone) needs exclusive access. Otherwise it returns "". nil
	// means that there are no other jobs.
	VolumeHolder func(node cluster.ID, volume string, alone bool) string
	// SharedWriters returns the writers of a shared volume that belong to other jobs. It can be nil.
	SharedWriters func(*cluster.Volume) []Writer
	// Occupants returns what makes up a node's usage in Nodes, for preemption. If it is nil, nothing
	// is preempted.
	Occupants func(node cluster.ID) Occupants
	// LowestPriority returns the lowest priority of any job that can be preempted. It can be nil.
	LowestPriority func() int
}

// Package cluster defines the parts of a plan, because the leader checks them and the state stores
// them.
type (
	Plan      = cluster.Plan
	Stop      = cluster.Stop
	Update    = cluster.Update
	Wait      = cluster.Wait
	Placement = cluster.Placement
)

// Node is a node with its resource usage. It is a value: With, Plus and Minus return a new one.
type Node struct {
	*cluster.Node
	// Used is the total of the allocations whose tasks may be running (Allocation.Occupies), minus
	// the capacity that they share (Allocation.Shared): always for the input's job, and possibly
	// for others.
	Used  cluster.Capacity
	Ports cluster.PortSet // host ports that they hold; the node's reserved ports can be missing
	// Elsewhere holds the ports that they bind on named host networks and other specific addresses.
	Elsewhere cluster.AddressPorts
	Units     cluster.Units // cores and devices that they hold
	// Emptied is set if the node is draining and only system jobs remain on it.
	Emptied bool
	// LowOnMemory is set while the node reports that its memory is used up, whatever is reserved.
	LowOnMemory bool
	// Unreachable is set if the node is ineligible only because gossip reports it dead.
	Unreachable bool
	// InMaintenance is set if its drain is part of a maintenance, and Awaited until the time stated for
	// that has passed; see maintenance.go.
	InMaintenance, Awaited bool
	// Silent is the time since the node last renewed its lease, on the leader's own timer. It is at
	// most the time since the election.
	Silent time.Duration
}

// Lacks returns the resource that the node lacks for the placement ("cpu", "memory", "disk", a
// core, a device or a port), or "" if it fits. It checks nothing else, such as readiness.
func (n Node) Lacks(p *Placement) string {
	units := cluster.UnitsOf(p.Grants)
	needs := p.Needs
	needs.CPU += units.Cores() * n.CoreMHz()
	if dimension := n.free().Lacking(needs); dimension != "" {
		return dimension
	}
	for _, unit := range units {
		if n.Units.Has(unit) {
			return unit
		}
	}
	for _, port := range p.Ports {
		if !port.IgnoreCollision && n.holds(port) {
			return collision(port.Label, int(port.Value))
		}
	}
	return ""
}

// free returns the node's unused capacity. Reserved cores count as used MHz.
func (n *Node) free() cluster.Capacity {
	free := n.Schedulable().Minus(n.Used)
	if cores := n.Units.Cores(); cores > 0 {
		free.CPU -= cores * n.CoreMHz()
	}
	return free
}

// With returns the node with the placement added.
func (n Node) With(p *Placement) Node {
	n.Used = n.Used.Plus(p.Needs)
	n = n.withPorts(p.Ports)
	n.Units = n.Units.Plus(cluster.UnitsOf(p.Grants))
	return n
}

// Plus returns the node with the allocation added, if that occupies resources.
func (n Node) Plus(a *cluster.Allocation) Node {
	if a.Occupies() {
		n.Used = n.Used.Plus(a.Group().Resources())
		n = n.withPorts(a.Ports)
		n.Units = n.Units.Plus(a.Units())
	}
	return n
}

// Minus returns the node with one of its allocations removed, if that occupies resources.
func (n Node) Minus(a *cluster.Allocation) Node {
	if a.Occupies() {
		n.Used = n.Used.Minus(a.Group().Resources())
		n.Units = n.Units.Minus(a.Units())
		for _, port := range a.Ports {
			if port.Named {
				n.Elsewhere = n.Elsewhere.Without(port.HostIP, int(port.Value))
				continue
			}
			n.Ports = n.Ports.Without(int(port.Value))
		}
	}
	return n
}

func (n Node) withPorts(ports []cluster.AllocatedPort) Node {
	for _, port := range ports {
		if port.Named {
			n.Elsewhere = n.Elsewhere.With(port.HostIP, int(port.Value))
			continue
		}
		n.Ports = n.Ports.With(int(port.Value))
	}
	return n
}

// holds reports whether the port is taken on its address. A host network can have the default
// address.
func (n *Node) holds(port cluster.AllocatedPort) bool {
	if port.Named {
		return n.Elsewhere[port.HostIP].Has(int(port.Value)) || n.SharesDefaultPorts(port.HostIP) && n.Ports.Has(int(port.Value))
	}
	for address, ports := range n.Elsewhere {
		if ports.Has(int(port.Value)) && n.SharesDefaultPorts(address) {
			return true
		}
	}
	return n.Ports.Has(int(port.Value))
}
