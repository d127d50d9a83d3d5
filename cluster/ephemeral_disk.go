package cluster

// Inherits reports whether an allocation starts with the previous one's ephemeral disk: alloc/data
// and the tasks' local directories. The data is copied from another node only if Migrate is set.
func (d EphemeralDisk) Inherits() bool { return d.Sticky || d.Migrate }

// HasStarted reports whether the node has reported that any task of the allocation started.
func (a *Allocation) HasStarted() bool {
	for i := range a.TaskStates {
		if a.TaskStates[i].StartedAt != 0 {
			return true
		}
	}
	return false
}

// PreviousAlloc is a previous allocation in the replacement chain of another, as the servers see it.
type PreviousAlloc struct {
	ID       ID
	NodeID   ID
	NodeName string
	Began    bool // if false, it may have been replaced before it had any data
	Ended    bool // none of its tasks is running
	Lost     bool // its node is unreachable
	// Outdated marks an allocation outside the chain, which must exit first because of the strategy recreate.
	Outdated bool `json:",omitempty"`
}

// NewPreviousAlloc describes an allocation on the node n, which is nil if it does not exist.
func NewPreviousAlloc(a *Allocation, n *Node) PreviousAlloc {
	return PreviousAlloc{ID: a.ID, NodeID: a.NodeID, NodeName: a.NodeName, Began: a.HasStarted(), Ended: a.ClientStatus.Terminal(),
		Lost: a.ClientStatus == ClientLost || a.ClientStatus == ClientUnknown || n == nil || n.Status == NodeStatusDown}
}

// maxPreviousAllocs limits how far back a chain is followed. Each update while nothing can start
// adds an allocation that never started.
const maxPreviousAllocs = 20

// PreviousAllocs returns the allocations that a replaces, newest first, up to the first one that
// started. alloc and node look up by ID, and return nil if the object does not exist.
func PreviousAllocs(a *Allocation, alloc func(ID) *Allocation, node func(ID) *Node) []PreviousAlloc {
	var line []PreviousAlloc
	for len(line) < maxPreviousAllocs {
		a = alloc(a.Details().PreviousAllocation)
		if a == nil {
			break
		}
		f := NewPreviousAlloc(a, node(a.NodeID))
		line = append(line, f)
		if f.Began {
			break
		}
	}
	return line
}
