package cluster

import (
	"cmp"
	"time"
)

// Deployment statuses. Those after DeploymentPaused are terminal.
const (
	DeploymentRunning    = "running"
	DeploymentPaused     = "paused"
	DeploymentSuccessful = "successful"
	DeploymentFailed     = "failed"
	DeploymentCancelled  = "cancelled"
)

// RollingBack precedes the job version in the description of a failed deployment that auto-reverts.
// Releases up to 0.3.0 parse it, so the text is fixed.
const RollingBack = " - rolling back to job version "

// Deployment is the rolling update to one job version. Each batch of replacements waits until the
// previous one is healthy. All progress is in the replicated state, so any leader can continue it.
type Deployment struct {
	ID                 ID
	Namespace          string
	JobID              string
	JobVersion         uint64
	JobModifyIndex     uint64
	JobSpecModifyIndex uint64
	JobCreateIndex     uint64
	TaskGroups         map[string]DeploymentGroup
	Status             string
	StatusDescription  string
	StatusReason       StatusReason `json:",omitzero"` // read it with Reason
	RollbackTo         *uint64      `json:",omitzero"` // read it with RollbackVersion
	CreateIndex        uint64
	ModifyIndex        uint64
	CreateTime         int64
	ModifyTime         int64
}

// Active reports whether the deployment is running or paused.
func (d *Deployment) Active() bool {
	return d.Status == DeploymentRunning || d.Status == DeploymentPaused
}

// RollbackVersion returns the job version that the failed deployment rolls back to, or nil if it does
// not roll back.
func (d *Deployment) RollbackVersion() *uint64 {
	if d.RollbackTo != nil {
		return new(*d.RollbackTo)
	}
	return decodeRollbackVersion(d.StatusDescription)
}

// Reason returns the status reason of a deployment of any release, or "".
func (d *Deployment) Reason() StatusReason {
	return cmp.Or(d.StatusReason, decodeStatusReason(d.StatusDescription))
}

// AwaitsPromotion reports whether the canaries of a group must be promoted before the deployment
// continues.
func (d *Deployment) AwaitsPromotion() bool {
	for _, g := range d.TaskGroups {
		if d.Active() && g.AwaitsPromotion() {
			return true
		}
	}
	return false
}

// DeploymentGroup is the progress of one group. The state store derives the counts from the
// allocations.
type DeploymentGroup struct {
	ProgressDeadline  time.Duration
	RequireProgressBy time.Time // zero: no deadline
	DesiredTotal      int
	PlacedAllocs      int
	HealthyAllocs     int
	UnhealthyAllocs   int
	AutoRevert        bool
	AutoPromote       bool
	Promoted          bool
	PlacedCanaries    []ID
	DesiredCanaries   int // 0: the group needs no promotion
}

// AwaitsPromotion reports whether the group's canaries have not been promoted.
func (g DeploymentGroup) AwaitsPromotion() bool { return g.DesiredCanaries > 0 && !g.Promoted }
