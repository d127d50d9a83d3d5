package work

// Control is the former name of [ServerClient].
//
// Deprecated: Use [ServerClient].
type Control = ServerClient

// Standing is the former name of [NodeStatus].
//
// Deprecated: Use [NodeStatus].
type Standing = NodeStatus

// Movers is the former name of [VolumeMigrator].
//
// Deprecated: Use [VolumeMigrator].
type Movers = VolumeMigrator

// Guarded is the former name of [FenceSpec].
//
// Deprecated: Use [FenceSpec].
type Guarded = FenceSpec

// Findings is the former name of [LookupResults].
//
// Deprecated: Use [LookupResults].
type Findings = LookupResults

// Measured is the former name of [TaskSample].
//
// Deprecated: Use [TaskSample].
type Measured = TaskSample

// Measured is the former name of [Node.TaskSamples].
//
// Deprecated: Use [Node.TaskSamples].
func (n *Node) Measured() []TaskSample {
	return n.TaskSamples()
}

// Offers is the former name of [Node.EndpointsChanged].
//
// Deprecated: Use [Node.EndpointsChanged].
func (n *Node) Offers() <-chan struct{} {
	return n.EndpointsChanged()
}

// EndTasks is the former name of [Node.StopTasksOnExit].
//
// Deprecated: Use [Node.StopTasksOnExit].
func (n *Node) EndTasks() {
	n.StopTasksOnExit()
}
