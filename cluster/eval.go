package cluster

import (
	"cmp"
	"time"
)

// Evaluation statuses.
const (
	EvalPending  = "pending"  // to be scheduled, not before WaitUntil
	EvalBlocked  = "blocked"  // scheduled, but waiting for capacity to place the rest
	EvalComplete = "complete" // done
	EvalFailed   = "failed"   // scheduling failed
	EvalCanceled = "canceled" // superseded by a newer evaluation
)

// Evaluation triggers.
const (
	TriggerJobRegister       = "job-register"
	TriggerJobDeregister     = "job-deregister"
	TriggerNodeUpdate        = "node-update"
	TriggerNodeDrain         = "node-drain"
	TriggerAllocStop         = "alloc-stop"
	TriggerDeploymentWatcher = "deployment-watcher"
	TriggerAllocFailure      = "alloc-failure"
	TriggerQueuedAllocs      = "queued-allocs"
	TriggerMaxDisconnect     = "max-disconnect-timeout" // a disconnected node did not return in time
	TriggerReconnect         = "reconnect"              // a disconnected node returned
	TriggerPeriodicJob       = "periodic-job"           // a periodic launch
	TriggerJobScaling        = "job-scaling"
	TriggerPreemption        = "preemption"   // allocations of the job were evicted
	TriggerJobDeadline       = "job-deadline" // the deadline of a group with unplaced allocations has passed
	// a user requested a rebalance; NodeModifyIndex is the state index at that time
	TriggerRebalance = "rebalance"
)

// Evaluation is a request to schedule one job, and afterwards the record of the result.
type Evaluation struct {
	ID                ID
	Namespace         string       `json:",omitzero"`
	Priority          int          `json:",omitzero"`
	Type              string       `json:",omitzero"` // the job's type
	TriggeredBy       string       `json:",omitzero"`
	JobID             string       `json:",omitzero"`
	JobModifyIndex    uint64       `json:",omitzero"`
	NodeID            ID           `json:",omitzero"`
	NodeModifyIndex   uint64       `json:",omitzero"`
	DeploymentID      ID           `json:",omitzero"`
	Status            string       `json:",omitzero"`
	StatusDescription string       `json:",omitzero"`
	StatusReason      StatusReason `json:",omitzero"` // read it with Reason
	// unix nanoseconds; 0: immediately. A time in JSON, see MarshalJSON
	WaitUntil    int64 `json:"-"`
	NextEval     ID    `json:",omitzero"`
	PreviousEval ID    `json:",omitzero"`
	// the blocked evaluation that will place what this one could not
	BlockedEval       ID                     `json:",omitzero"`
	FailedTGAllocs    map[string]AllocMetric `json:",omitempty"`
	QueuedAllocations map[string]int         `json:",omitempty"`
	SnapshotIndex     uint64                 `json:",omitzero"` // index of the state that it was scheduled on
	CreateIndex       uint64                 `json:",omitzero"`
	ModifyIndex       uint64                 `json:",omitzero"`
	CreateTime        int64                  `json:",omitzero"`
	ModifyTime        int64                  `json:",omitzero"`
}

// NewEval returns a pending evaluation of the job with the given trigger.
func (j *Job) NewEval(id ID, trigger string, now time.Time) Evaluation {
	return Evaluation{
		ID: id, Namespace: j.Namespace, Priority: j.Priority, Type: j.Type, TriggeredBy: trigger, JobID: j.ID,
		JobModifyIndex: j.JobModifyIndex, Status: EvalPending, CreateTime: now.UnixNano(), ModifyTime: now.UnixNano(),
	}
}

// StatusReason is the code for a StatusDescription that decisions depend on. It is replaced together
// with the description. The values are stored, so they never change.
type StatusReason string

// Status reasons.
const (
	StatusManualStep   StatusReason = "manual_step"    // the evaluation is for a user's change to a deployment
	StatusFailedByUser StatusReason = "failed_by_user" // a user failed the deployment
)

// Reason returns the status reason of an evaluation of any release, or "".
func (e *Evaluation) Reason() StatusReason {
	return cmp.Or(e.StatusReason, decodeStatusReason(e.StatusDescription))
}

// Done reports whether the evaluation is neither pending nor blocked.
func (e *Evaluation) Done() bool { return e.Status != EvalPending && e.Status != EvalBlocked }

// AllocMetric explains a placement failure: how many nodes were evaluated, and why each was
// rejected.
type AllocMetric struct {
	NodesEvaluated     int
	NodesFiltered      int
	NodesInPool        int
	NodePool           string
	NodesAvailable     map[string]int // by datacenter
	ClassFiltered      map[string]int // by node class
	ConstraintFiltered map[string]int // by constraint or other reason
	NodesExhausted     int
	ClassExhausted     map[string]int
	DimensionExhausted map[string]int // "cpu", "memory", "disk", `network: reserved port collision http=8080`
	AllocationTime     int64          // nanoseconds
	CoalescedFailures  int            // further allocations that failed for the same reasons
	Asked              Capacity       `json:",omitzero"` // what one allocation requests, in the exhausted dimensions
	Free               Capacity       `json:",omitzero"` // the most that any node had free in those dimensions

	PortHolders map[string]string `json:",omitempty"` // the holder of each exhausted port, by dimension
	// PlacementReasons are the typed forms of the keys of ConstraintFiltered and DimensionExhausted.
	// Older data lacks them, so read them with Filtered and Exhausted.
	PlacementReasons map[string]PlacementReason `json:",omitempty"`
}
