// This file implements the garbage collection command.

package state

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// GC garbage-collects terminal allocations, evaluations and deployments, dead jobs and down
// nodes. Objects that are not terminal or are still referenced stay. Result.Reaped counts the
// deleted objects. Allocations are deleted first, so that the objects they referenced can follow.
type GC struct {
	At          int64
	Allocs      []cluster.ID
	Evals       []cluster.ID
	Deployments []cluster.ID
	Jobs        []cluster.JobKey
	Nodes       []cluster.ID
}

func (c *GC) kind() Kind      { return KindGC }
func (c *GC) at() int64       { return c.At }
func (c *GC) request() string { return "" }

func (c *GC) apply(w *writer) (Result, error) {
	reaped := w.reapAllocs(c.Allocs)
	referred := w.referencedIDs(c)
	for _, id := range c.Evals {
		if eval, ok := w.evals.Get(id); ok && eval.Done() && !referred[id] {
			w.deleteEval(eval)
			reaped++
		}
	}
	for _, id := range c.Deployments {
		if d, ok := w.deployments.Get(id); ok && !d.Active() && !referred[id] {
			w.deleteDeployment(d)
			reaped++
		}
	}
	for _, key := range c.Jobs {
		entry := w.job(key.Namespace, key.ID)
		if entry == nil || entry.job == nil || entry.job.Status != cluster.JobStatusDead ||
			len(entry.slots)+len(entry.evals)+len(entry.deployments) > 0 {
			continue
		}
		if entry.job.ParentID != "" { // other jobs keep their claims, so that a rerun finds its data
			w.dropClaimsOf(key.Namespace, key.ID)
		}
		w.purgeJob(w.jobForWrite(key.Namespace, key.ID))
		reaped++
	}
	for _, id := range c.Nodes {
		node := w.node(id)
		if node == nil || node.Status != cluster.NodeStatusDown || len(w.nodes.At(w.nodeOf[id]).slots) > 0 {
			continue
		}
		w.deleteNode(id)
		reaped++
	}
	return Result{Reaped: reaped}, nil
}

// reapAllocs deletes those of the allocations whose client status is terminal.
func (w *writer) reapAllocs(ids []cluster.ID) (reaped int) {
	nodes := make(map[cluster.ID]map[uint32]bool)
	jobs := make(map[cluster.JobKey]map[uint32]bool)
	for _, id := range ids {
		a := w.alloc(id)
		if a == nil || !a.ClientStatus.Terminal() {
			continue
		}
		slot := w.allocs.slotOf(id)
		w.allocs.set(slot, nil)
		w.usedSlots.free(slot & w.allocs.mask)
		job := w.jobOfAlloc(a)
		job.version(a.Job.CreateIndex, a.Job.Version).allocs--
		w.countAlloc(job, a, -1)
		addToSet(nodes, a.NodeID, slot)
		addToSet(jobs, job.key, slot)
		w.touched.allocs = append(w.touched.allocs, id)
		w.markRemoved(Allocs)
		w.recordChange(Change{Object: a, Before: a, Gone: true})
		reaped++
	}
	for id, gone := range nodes {
		entry := w.nodeForWrite(id)
		entry.slots = withoutSlots(entry.slots, gone)
		w.touchNodeAllocs(entry)
		w.dropNode(id)
	}
	for key, gone := range jobs {
		entry := w.jobForWrite(key.Namespace, key.ID)
		entry.slots = withoutSlots(entry.slots, gone)
		w.touchJob(entry, jobAllocs)
	}
	return reaped
}

func addToSet[K comparable](sets map[K]map[uint32]bool, key K, slot uint32) {
	if sets[key] == nil {
		sets[key] = make(map[uint32]bool)
	}
	sets[key][slot] = true
}

// referencedIDs returns the evaluations and deployments that the allocations of the affected jobs
// still reference.
func (w *writer) referencedIDs(c *GC) map[cluster.ID]bool {
	jobs := make(map[cluster.JobKey]bool)
	for _, id := range c.Evals {
		if eval, ok := w.evals.Get(id); ok {
			jobs[cluster.JobKey{Namespace: eval.Namespace, ID: eval.JobID}] = true
		}
	}
	for _, id := range c.Deployments {
		if d, ok := w.deployments.Get(id); ok {
			jobs[cluster.JobKey{Namespace: d.Namespace, ID: d.JobID}] = true
		}
	}
	referred := make(map[cluster.ID]bool)
	for key := range jobs {
		for _, slot := range w.job(key.Namespace, key.ID).slots {
			a := w.allocs.at(slot)
			referred[a.EvalID], referred[a.DeploymentID] = true, true
			referred[a.Details().FollowupEvalID] = true
		}
	}
	return referred
}

func (w *writer) deleteEval(eval *cluster.Evaluation) {
	w.unlinkEval(eval)
	w.evals.Delete(eval.ID)
	w.recordChange(Change{Object: eval, Gone: true})
	entry := w.jobForWrite(eval.Namespace, eval.JobID)
	entry.evals = removeSorted(entry.evals, ageKey{eval.CreateIndex, eval.ID}, ageKey.compare)
	w.markRemoved(Evals)
	w.touched.add(EvalKey(eval.ID))
	w.touchJob(entry, jobEvals)
}

func (w *writer) deleteDeployment(d *cluster.Deployment) {
	w.deployments.Delete(d.ID)
	w.recordChange(Change{Object: d, Gone: true})
	delete(w.batchDeployments, d.ID)
	entry := w.jobForWrite(d.Namespace, d.JobID)
	entry.deployments = removeSorted(entry.deployments, ageKey{d.CreateIndex, d.ID}, ageKey.compare)
	w.markRemoved(Deployments)
	w.touched.add(DeploymentKey(d.ID))
	w.touchJob(entry, jobDeployments)
}

func (c *GC) encode(e *codec.Encoder) {
	codec.EncodeIDs(e, c.Allocs)
	codec.EncodeIDs(e, c.Evals)
	codec.EncodeIDs(e, c.Deployments)
	codec.EncodeSlice(e, c.Jobs, func(k *cluster.JobKey) {
		e.String(k.Namespace)
		e.String(k.ID)
	})
	codec.EncodeIDs(e, c.Nodes)
}

func (c *GC) decode(d *codec.Decoder) {
	c.At = d.Base
	c.Allocs = codec.DecodeIDs(d)
	c.Evals = codec.DecodeIDs(d)
	c.Deployments = codec.DecodeIDs(d)
	c.Jobs = codec.DecodeSlice(d, func(k *cluster.JobKey) { k.Namespace, k.ID = d.String(), d.String() })
	c.Nodes = codec.DecodeIDs(d)
}
