package cluster

// AllocUpdate is a node's status report for one allocation. It holds the complete current state, so
// that reports can be lost, repeated or merged safely.
type AllocUpdate struct {
	ID                ID
	ClientStatus      ClientStatus
	ClientDescription string `json:",omitzero"`
	TaskStates        []TaskState
	Health            HealthStatus `json:",omitzero"`
	HealthTime        int64        `json:",omitzero"`
	// the deployment in which Health was decided; zero outside one, and from older nodes
	DeploymentID  ID            `json:",omitzero"`
	Passing       uint64        `json:",omitzero"`
	NetworkStatus *AllocNetwork `json:",omitempty"` // nil keeps the value that the servers have
}
