// This file implements an operator's updates of a deployment: promote, pause, fail and set
// allocation health.

package state

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// UpdateDeployment applies an operator's update to an active deployment. It fails with CodeConflict
// if the stored deployment's ModifyIndex differs from the given one.
type UpdateDeployment struct {
	At         int64
	RequestID  string
	Deployment cluster.Deployment // complete, except for its counts
	Healthy    []cluster.ID       // allocations of the deployment to mark healthy
	Unhealthy  []cluster.ID       // allocations of the deployment to mark unhealthy
	Eval       *cluster.Evaluation
}

func (u *UpdateDeployment) kind() Kind      { return KindUpdateDeployment }
func (u *UpdateDeployment) at() int64       { return u.At }
func (u *UpdateDeployment) request() string { return u.RequestID }

func (u *UpdateDeployment) apply(w *writer) (Result, error) {
	old, ok := w.deployments.Get(u.Deployment.ID)
	if !ok {
		return Result{}, cluster.Errorf(cluster.CodeNotFound, "deployment not found")
	}
	if old.ModifyIndex != u.Deployment.ModifyIndex || !old.Active() {
		return Result{}, cluster.Errorf(cluster.CodeConflict, "update deployment %s: it was modified concurrently", old.ID.Short())
	}
	w.storeDeployment(w.withStoredCounts(&u.Deployment))
	for _, id := range u.Healthy {
		w.setAllocHealth(id, old.ID, cluster.HealthHealthy)
	}
	for _, id := range u.Unhealthy {
		w.setAllocHealth(id, old.ID, cluster.HealthUnhealthy)
	}
	return Result{EvalID: w.evalForJob(u.Eval, nil)}, nil
}

// setAllocHealth sets the health of an allocation of the deployment.
func (w *writer) setAllocHealth(id, deployment cluster.ID, health cluster.HealthStatus) {
	old := w.alloc(id)
	if old == nil || old.DeploymentID != deployment || old.Health == health {
		return
	}
	next := *old
	next.Health, next.HealthTime, next.ModifyIndex, next.ModifyTime = health, w.at, w.index, w.at
	w.replaceAlloc(old, &next)
}

// keepOperatorChanges copies an operator's changes into an update of an active deployment, so that
// an update based on an older state neither undoes a promotion nor ends a pause.
func keepOperatorChanges(old, next *cluster.Deployment) {
	if next.Active() && next.Status != old.Status {
		next.Status, next.StatusDescription = old.Status, old.StatusDescription
	}
	for name, group := range next.TaskGroups {
		if was := old.TaskGroups[name]; was.Promoted && !group.Promoted {
			group.Promoted, group.RequireProgressBy = true, was.RequireProgressBy
			next.TaskGroups[name] = group
		}
	}
}

func (u *UpdateDeployment) encode(e *codec.Encoder) {
	e.Bytes(u.RequestID)
	encodeDeployment(e, &u.Deployment)
	codec.EncodeIDs(e, u.Healthy)
	codec.EncodeIDs(e, u.Unhealthy)
	codec.EncodeOptional(e, u.Eval, encodeEval)
}

func (u *UpdateDeployment) decode(d *codec.Decoder) {
	u.At = d.Base
	u.RequestID = string(d.Bytes())
	decodeDeployment(d, &u.Deployment)
	u.Healthy, u.Unhealthy = codec.DecodeIDs(d), codec.DecodeIDs(d)
	u.Eval = codec.DecodeOptional(d, decodeEval)
}
