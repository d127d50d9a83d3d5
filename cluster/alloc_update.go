package cluster

// AllocUpdate is what a node reports of one allocation: the whole of its current state, so that a report lost,
// repeated or merged with later ones does no harm.
type AllocUpdate struct {
	ID                ID
	ClientStatus      ClientStatus
	ClientDescription string
	TaskStates        []TaskState
	Health            HealthStatus
	HealthTime        int64
	DeploymentID      ID `json:",omitzero"` // in which Health was decided; zero for outside of one, and from older nodes
	Passing           uint64
	NetworkStatus     *AllocNetwork `json:",omitempty"` // nil for none, or none that is new: what the servers know stays
}
