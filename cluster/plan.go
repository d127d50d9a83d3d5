package cluster

// Plan is the scheduler's set of changes for one job. The leader checks it against concurrent
// plans, and the state store applies it, dropping the parts for which a node or the job has
// changed. Its owner may keep everything that it references.
type Plan struct {
	Namespace     string
	JobID         string
	CreateIndex   uint64 // of the job; 0 if it was purged
	Version       uint64 // of the job; a plan for another version is dropped
	SnapshotIndex uint64 // the state that was scheduled on; a node that changed since gets none of the placements

	Eval        Evaluation   // the evaluation after the plan: complete, or still blocked
	Stops       []Stop       // at most one per allocation
	Places      []Placement  // in the order of selection
	Updates     []Update     // in-place updates to the plan's job version
	Unknown     []ID         // allocations to mark unknown, because their node is disconnected
	Waits       []Wait       // failed or unknown allocations with a follow-up evaluation
	Deployments []Deployment // created or changed, as whole values; the state store computes the counts
	Evals       []Evaluation // created or changed, as whole values: blocked, follow-up or canceled
}

// Empty reports whether the plan changes nothing but its evaluation.
func (p *Plan) Empty() bool {
	return len(p.Stops) == 0 && len(p.Places) == 0 && len(p.Updates) == 0 && len(p.Waits) == 0 && len(p.Unknown) == 0 &&
		len(p.Deployments) == 0 && len(p.Evals) == 0
}

// Stop sets an allocation's desired status to stop, even if it has already exited.
type Stop struct {
	ID          ID
	Description string // the reason, for display
	Lost        bool   // its node is gone, so the client status becomes lost too
	Transition  DesiredTransition
}

// Update moves an allocation to the plan's job version in place. It keeps its ID, node and ports.
type Update struct {
	ID ID
	// DeploymentID is the deployment that the allocation joins, which resets its health. Zero keeps
	// its deployment and health.
	DeploymentID ID
	// Settled resets the allocation's role to RoleOrdinary.
	Settled bool
}

// Wait records the evaluation that will replace a failed allocation, or decide about an unknown
// one.
type Wait struct {
	ID             ID
	FollowupEvalID ID // one of Plan.Evals
}

// Placement is a new allocation. The state store derives its ID from the command's random seed and
// its position.
type Placement struct {
	NodeID       ID
	TaskGroup    string
	Index        int32
	KeepVersion  bool            // use the job version of Previous instead of the plan's
	Like         ID              // use the job version of this allocation, without replacing it; optional
	Ports        []AllocatedPort // the group's static ports, then its dynamic ones
	Needs        Capacity        // the resources that it uses, derived from the group
	Grants       []Grant         // only for tasks that get one
	Previous     ID              // the allocation that it replaces, if any; the state store links the two
	Reschedules  []RescheduleEvent
	DeploymentID ID // zero outside deployments
	Role         Role
	// Claims are the volumes that the allocation's index is bound to from now on, by name. A zero
	// ID is a volume from the agent configuration.
	Claims map[string]ID
	// Preemption is set if the placement fits only once other allocations on the node have stopped.
	// Its victims are evicted only if the placement is applied.
	Preemption *Preemption
}
