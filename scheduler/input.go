package scheduler

import (
	"time"

	"github.com/cluster/cluster/cluster"
)

// Input is what a decision about one job is made from: a snapshot. Nothing in it is modified.
type Input struct {
	Now  time.Time
	Seed [16]byte // random, drawn once for this input; new evaluations and deployments take their IDs from it

	Eval       *cluster.Evaluation   // what asks for the decision: pending, or blocked and tried again. Watch does without
	Job        *cluster.Job          // the newest version; nil when the job was purged
	Allocs     []*cluster.Allocation // all of the job, of any version and status, in a stable order
	Deployment *cluster.Deployment   // the job's newest, nil if it has none
	Evals      []*cluster.Evaluation // the job's other unfinished ones: blocked, pending, waiting for their time
	Returning  *cluster.Job          // the version to which the job is on its way back, as func Returning says; nil if to none. Watch does without

	// ScalingEvents are the job's, by group. They tell which versions were created by scaling.
	ScalingEvents map[string][]cluster.ScalingEvent

	// Standby says that all servers know what it means that an allocation stands by, see standby.go.
	Standby bool
	// Roles says that all servers know the roles of allocations, see beside.go.
	Roles bool

	Config  cluster.SchedulerConfig // how the jobs of the job's node pool are placed
	Volumes []*cluster.Volume       // of the job's namespace, that the cluster made or was told of
	Claims  []*cluster.VolumeClaim  // of the job's instances

	Nodes         []Node // all nodes of the cluster, ascending by ID; an allocation on any other node is lost
	SnapshotIndex uint64 // the index of the state that all this was read from
	// PortHolder says who has a port of a node, for people: "" if nobody does. It answers from the same state; nil: nobody knows.
	PortHolder func(node cluster.ID, port int) string
	// VolumeHolder is the instance of another job that writes to the node's volume of that name, where it or, with alone, who asks is to be the only one;
	// "" if there is none. nil: there are no other jobs.
	VolumeHolder func(node cluster.ID, volume string, alone bool) string
}

// The parts of a plan are nouns of package cluster: the state stores them, the leader checks them.
type (
	Plan      = cluster.Plan
	Stop      = cluster.Stop
	Update    = cluster.Update
	Wait      = cluster.Wait
	Placement = cluster.Placement
)

// Node is a machine and what is taken of it. It is a value: With, Plus and Minus return another.
type Node struct {
	*cluster.Node
	// Used is by the allocations whose tasks may still run (Allocation.Occupies), less what those of the input's job have in common (Allocation.Shared), and
	// maybe those of others.
	Used  cluster.Capacity
	Ports cluster.PortSet // the host ports that these hold; the node's own reserved ports may be missing
	// Elsewhere are those that they hold at the address of a host network that they name.
	Elsewhere cluster.AddressPorts
	Units     cluster.Units // the cores and devices that these hold
	// Emptied says that the node is being drained and that all of Used is the work of system jobs.
	Emptied bool
	// Silent is how long the leader, by its own count, has known of no renewal of the node's lease; at most since it leads.
	Silent time.Duration
}

// Lacks names what the node has too little of for the placement: "cpu", "memory", "disk" or a port;
// "" if the placement fits. It asks nothing else, such as whether the node is ready.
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

// free is what of the node nobody has. Cores that are somebody's count as they would for others.
func (n *Node) free() cluster.Capacity {
	free := n.Schedulable().Minus(n.Used)
	if cores := n.Units.Cores(); cores > 0 {
		free.CPU -= cores * n.CoreMHz()
	}
	return free
}

// With is the node with the placement on it.
func (n Node) With(p *Placement) Node {
	n.Used = n.Used.Plus(p.Needs)
	n = n.withPorts(p.Ports)
	n.Units = n.Units.Plus(cluster.UnitsOf(p.Grants))
	return n
}

// Plus is the node with the allocation on it; one that occupies nothing changes nothing.
func (n Node) Plus(a *cluster.Allocation) Node {
	if a.Occupies() {
		n.Used = n.Used.Plus(a.Group().Resources())
		n = n.withPorts(a.Ports)
		n.Units = n.Units.Plus(a.Units())
	}
	return n
}

// Minus is the node without the allocation, which is on it; one that occupies nothing changes nothing.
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

// holds reports whether the port is taken at its address. The default one and those of host networks may be the same.
func (n *Node) holds(port cluster.AllocatedPort) bool {
	if port.Named {
		return n.Elsewhere[port.HostIP].Has(int(port.Value)) || port.HostIP == n.Address() && n.Ports.Has(int(port.Value))
	}
	return n.Ports.Has(int(port.Value)) || len(n.Elsewhere) > 0 && n.Elsewhere[n.Address()].Has(int(port.Value))
}
