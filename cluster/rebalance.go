package cluster

// Move is an allocation that a rebalance moves to another node.
type Move struct {
	Namespace string
	JobID     string
	TaskGroup string
	Name      string
	AllocID   ID
	FromID    ID
	From      string // node name
	ToID      ID
	To        string
	Why       string
	Stays     bool `json:",omitzero"` // it should move, but no other node can take it
	// ContainerName is the allocation's name in its project, such as shop/web-2. Only the preview of a drain sets it.
	ContainerName string `json:",omitempty"`
}

// RebalanceSkip is a group that a rebalance skips.
type RebalanceSkip struct {
	Namespace string
	JobID     string
	TaskGroup string
	Why       string
}
