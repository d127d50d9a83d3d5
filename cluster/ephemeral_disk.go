package cluster

// Inherits reports whether instances of the group begin with what the one before left in their directory: the folder alloc/data and the local
// folders of its tasks. From another node that comes with Migrate alone.
func (d EphemeralDisk) Inherits() bool { return d.Sticky || d.Migrate }

// Began reports whether a task of the allocation was started, as far as its node has said.
func (a *Allocation) Began() bool {
	for i := range a.TaskStates {
		if a.TaskStates[i].StartedAt != 0 {
			return true
		}
	}
	return false
}

// Forebear is an instance in the line that leads to another one, as the servers see it.
type Forebear struct {
	ID       ID
	NodeID   ID
	NodeName string
	Began    bool // else it may have been replaced before it had anything
	Ended    bool // nothing of it runs any more
	Lost     bool // its node cannot be asked
}

// maxPreviousAllocs bounds how far back a line is looked at. Those that never began are as many as updates came while nothing could start.
const maxPreviousAllocs = 20

// Forebears are the instances that the allocation replaces, the nearest first, up to the first that began. alloc and node find what is known, and
// return nil for what is not.
func Forebears(a *Allocation, alloc func(ID) *Allocation, node func(ID) *Node) []Forebear {
	var line []Forebear
	for len(line) < maxPreviousAllocs {
		a = alloc(a.Details().PreviousAllocation)
		if a == nil {
			break
		}
		n := node(a.NodeID)
		f := Forebear{ID: a.ID, NodeID: a.NodeID, NodeName: a.NodeName, Began: a.Began(), Ended: a.ClientStatus.Terminal(),
			Lost: a.ClientStatus == ClientLost || a.ClientStatus == ClientUnknown || n == nil || n.Status == NodeStatusDown}
		line = append(line, f)
		if f.Began {
			break
		}
	}
	return line
}
