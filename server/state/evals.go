package state

import (
	"slices"

	"github.com/cluster/cluster/cluster"
)

// UpsertEvals creates or changes evaluations. One that is done stays as it is.
type UpsertEvals struct {
	At    int64
	Evals []cluster.Evaluation
}

func (c *UpsertEvals) kind() Kind      { return KindUpsertEvals }
func (c *UpsertEvals) at() int64       { return c.At }
func (c *UpsertEvals) request() string { return "" }

func (c *UpsertEvals) apply(w *writer) (Result, error) {
	w.putEvals(c.Evals)
	return Result{}, nil
}

func (w *writer) putEvals(evals []cluster.Evaluation) {
	for i := range evals {
		w.putEval(&evals[i])
	}
}

// putEval creates or changes an evaluation; one that is done stays as it is.
func (w *writer) putEval(given *cluster.Evaluation) {
	old, exists := w.evals.get(given.ID)
	if exists && old.Done() {
		return
	}
	copied := *given // which lies within its command
	next := &copied
	next.CreateIndex, next.CreateTime = w.index, w.at
	if exists {
		next.CreateIndex, next.CreateTime = old.CreateIndex, old.CreateTime
		next.Namespace, next.JobID = old.Namespace, old.JobID
		w.unlinkEval(old)
	}
	next.ModifyIndex, next.ModifyTime = w.index, w.at
	w.touchJob(w.linkEval(next), jobEvals)
	w.recordChange(Change{Object: next})
	w.markChanged(Evals)
	w.touched.add(EvalKey(next.ID))
}

// linkEval stores an evaluation and what is derived from it. It returns the entry of its job.
func (w *writer) linkEval(eval *cluster.Evaluation) *jobEntry {
	age := ageKey{eval.CreateIndex, eval.ID}
	w.evals.set(eval.ID, eval)
	switch eval.Status {
	case cluster.EvalPending:
		w.pending.set(age, eval)
	case cluster.EvalBlocked:
		w.blocked.set(age, eval)
	}
	entry := w.jobForWrite(eval.Namespace, eval.JobID)
	entry.evals = insertSorted(entry.evals, age, ageKey.compare)
	if !eval.Done() {
		entry.openEvals++
	}
	return entry
}

// unlinkEval takes back what was derived from an evaluation, but for its place in the job's list.
func (w *writer) unlinkEval(eval *cluster.Evaluation) {
	age := ageKey{eval.CreateIndex, eval.ID}
	switch eval.Status {
	case cluster.EvalPending:
		w.pending.remove(age)
	case cluster.EvalBlocked:
		w.blocked.remove(age)
	}
	if !eval.Done() {
		w.jobForWrite(eval.Namespace, eval.JobID).openEvals--
	}
}

// insertSorted is the sorted list with one more. It may share memory with the old list, which stays as it was.
func insertSorted[T any](list []T, item T, compare func(a, b T) int) []T {
	i, ok := slices.BinarySearchFunc(list, item, compare)
	if ok {
		return list
	}
	if i == len(list) {
		return append(list, item)
	}
	return slices.Insert(slices.Clone(list), i, item)
}

// removeSorted is the sorted list without one; the old list stays as it was.
func removeSorted[T any](list []T, item T, compare func(a, b T) int) []T {
	i, ok := slices.BinarySearchFunc(list, item, compare)
	if !ok {
		return list
	}
	return slices.Delete(slices.Clone(list), i, i+1)
}

func (c *UpsertEvals) encode(e *encoder) { encodeEvals(e, c.Evals) }
func (c *UpsertEvals) decode(d *decoder) { c.At, c.Evals = d.base, decodeEvals(d) }

func (sn *Snapshot) saveEvals(s *saver) {
	for eval := range sn.Evals() {
		encodeEval(s.item(eval.ModifyTime), eval)
	}
}

func (l *loader) loadEval(d *decoder) {
	eval := new(cluster.Evaluation)
	decodeEval(d, eval)
	if _, ok := l.w.evals.get(eval.ID); ok || d.err != nil {
		d.fail("duplicate evaluation %s", eval.ID)
		return
	}
	l.w.linkEval(eval)
}
