// This file stores deployments and maintains their allocation counts.

package state

import (
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// UpsertDeployments creates or updates deployments. Each is given in full, except for its counts. A
// terminal deployment is not changed.
type UpsertDeployments struct {
	At          int64
	RequestID   string
	Deployments []cluster.Deployment
	Evals       []cluster.Evaluation
	StableJob   *JobVersion // job version to mark stable, or nil
}

func (u *UpsertDeployments) kind() Kind      { return KindUpsertDeployments }
func (u *UpsertDeployments) at() int64       { return u.At }
func (u *UpsertDeployments) request() string { return u.RequestID }

func (u *UpsertDeployments) apply(w *writer) (Result, error) {
	w.putDeployments(u.Deployments)
	w.putEvals(u.Evals)
	if u.StableJob != nil {
		w.markStable(*u.StableJob)
	}
	return Result{}, nil
}

func (w *writer) putDeployments(deployments []cluster.Deployment) {
	for i := range deployments {
		w.putDeployment(&deployments[i])
	}
}

// putDeployment creates or updates a deployment, unless it is terminal. It keeps the stored counts
// and ignores the given ones.
func (w *writer) putDeployment(given *cluster.Deployment) {
	old, exists := w.deployments.Get(given.ID)
	if exists && !old.Active() {
		return
	}
	next := w.withStoredCounts(given)
	if exists {
		keepOperatorChanges(old, next)
	}
	w.storeDeployment(next)
}

// withStoredCounts returns a copy of the deployment with the counts and other fields that the state
// maintains.
func (w *writer) withStoredCounts(given *cluster.Deployment) *cluster.Deployment {
	old, exists := w.deployments.Get(given.ID)
	next := *given
	next.CreateIndex, next.CreateTime = w.index, w.at
	if exists {
		next.CreateIndex, next.CreateTime = old.CreateIndex, old.CreateTime
		next.Namespace, next.JobID = old.Namespace, old.JobID
	}
	next.TaskGroups = make(map[string]cluster.DeploymentGroup, len(given.TaskGroups))
	for name, group := range given.TaskGroups {
		group.PlacedAllocs, group.HealthyAllocs, group.UnhealthyAllocs, group.PlacedCanaries = 0, 0, 0, nil
		if exists {
			was := old.TaskGroups[name]
			group.PlacedAllocs, group.HealthyAllocs, group.UnhealthyAllocs = was.PlacedAllocs, was.HealthyAllocs, was.UnhealthyAllocs
			group.PlacedCanaries = was.PlacedCanaries
		}
		next.TaskGroups[name] = group
	}
	return &next
}

// storeDeployment stores a deployment, which must be a copy made in this batch.
func (w *writer) storeDeployment(d *cluster.Deployment) {
	d.ModifyIndex, d.ModifyTime = w.index, w.at
	w.recordChange(Change{Object: d})
	w.touchJob(w.linkDeployment(d), jobDeployments)
	w.markChanged(Deployments)
	w.touched.add(DeploymentKey(d.ID))
	w.batchDeployments[d.ID] = d
}

// linkDeployment stores a deployment and updates the indexes. It returns the entry of its job.
func (w *writer) linkDeployment(d *cluster.Deployment) *jobEntry {
	age := ageKey{d.CreateIndex, d.ID}
	w.deployments.Set(d.ID, d)
	if d.Active() {
		w.active.Set(age, d)
	} else {
		w.active.Delete(age)
	}
	entry := w.jobForWrite(d.Namespace, d.JobID)
	entry.deployments = insertSorted(entry.deployments, age, ageKey.compare)
	return entry
}

// countDeployment adds to the counts of one group of a deployment.
func (w *writer) countDeployment(id cluster.ID, group string, add cluster.DeploymentGroup) {
	old, fresh := w.batchDeployments[id]
	if !fresh {
		old, _ = w.deployments.Get(id)
	}
	if old == nil {
		return
	}
	counts, ok := old.TaskGroups[group]
	if !ok {
		return
	}
	counts.PlacedAllocs += add.PlacedAllocs
	counts.HealthyAllocs += add.HealthyAllocs
	counts.UnhealthyAllocs += add.UnhealthyAllocs
	counts.PlacedCanaries = append(slices.Clip(counts.PlacedCanaries), add.PlacedCanaries...)
	if fresh && old.ModifyIndex == w.index {
		old.TaskGroups[group] = counts // not published yet
		return
	}
	next := *old
	next.TaskGroups = maps.Clone(old.TaskGroups)
	next.TaskGroups[group] = counts
	w.storeDeployment(&next)
}

func (u *UpsertDeployments) encode(e *codec.Encoder) {
	e.Bytes(u.RequestID)
	codec.EncodeSlice(e, u.Deployments, func(v *cluster.Deployment) { encodeDeployment(e, v) })
	encodeEvals(e, u.Evals)
	codec.EncodeOptional(e, u.StableJob, encodeJobVersion)
}

func (u *UpsertDeployments) decode(d *codec.Decoder) {
	u.At = d.Base
	u.RequestID = string(d.Bytes())
	u.Deployments = codec.DecodeSlice(d, func(v *cluster.Deployment) { decodeDeployment(d, v) })
	u.Evals = decodeEvals(d)
	u.StableJob = codec.DecodeOptional(d, decodeJobVersion)
}

func (sn *Snapshot) saveDeployments(s *saver) {
	for d := range sn.Deployments() {
		encodeDeployment(s.item(d.ModifyTime), d)
	}
}

func (l *loader) loadDeployment(d *codec.Decoder) {
	v := new(cluster.Deployment)
	decodeDeployment(d, v)
	if _, ok := l.w.deployments.Get(v.ID); ok || d.Err != nil {
		d.Fail("duplicate deployment %s", v.ID)
		return
	}
	l.w.linkDeployment(v)
}
