// This file stores evaluations.

package state

import (
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// UpsertEvals creates or updates evaluations. A terminal evaluation is not changed.
type UpsertEvals struct {
	At    int64
	Evals []cluster.Evaluation
}

func (u *UpsertEvals) kind() Kind      { return KindUpsertEvals }
func (u *UpsertEvals) at() int64       { return u.At }
func (u *UpsertEvals) request() string { return "" }

func (u *UpsertEvals) apply(w *writer) (Result, error) {
	w.putEvals(u.Evals)
	return Result{}, nil
}

func (w *writer) putEvals(evals []cluster.Evaluation) {
	for i := range evals {
		w.putEval(&evals[i])
	}
}

// putEval creates or updates an evaluation, unless it is terminal.
func (w *writer) putEval(given *cluster.Evaluation) {
	old, exists := w.evals.Get(given.ID)
	if exists && old.Done() {
		return
	}
	copied := *given // given points into its command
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

// linkEval stores an evaluation and updates the indexes. It returns the entry of its job.
func (w *writer) linkEval(eval *cluster.Evaluation) *jobEntry {
	age := ageKey{eval.CreateIndex, eval.ID}
	w.evals.Set(eval.ID, eval)
	switch eval.Status {
	case cluster.EvalPending:
		w.pending.Set(age, eval)
	case cluster.EvalBlocked:
		w.blocked.Set(age, eval)
	}
	entry := w.jobForWrite(eval.Namespace, eval.JobID)
	entry.evals = insertSorted(entry.evals, age, ageKey.compare)
	if !eval.Done() {
		entry.openEvals++
	}
	return entry
}

// unlinkEval removes an evaluation from the indexes, except for its job's list.
func (w *writer) unlinkEval(eval *cluster.Evaluation) {
	age := ageKey{eval.CreateIndex, eval.ID}
	switch eval.Status {
	case cluster.EvalPending:
		w.pending.Delete(age)
	case cluster.EvalBlocked:
		w.blocked.Delete(age)
	}
	if !eval.Done() {
		w.jobForWrite(eval.Namespace, eval.JobID).openEvals--
	}
}

// insertSorted returns the sorted list with the item added. The result may share memory with the
// old list, whose elements are unchanged.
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

// removeSorted returns the sorted list without the item. The old list is unchanged.
func removeSorted[T any](list []T, item T, compare func(a, b T) int) []T {
	i, ok := slices.BinarySearchFunc(list, item, compare)
	if !ok {
		return list
	}
	return slices.Delete(slices.Clone(list), i, i+1)
}

func (u *UpsertEvals) encode(e *codec.Encoder) { encodeEvals(e, u.Evals) }
func (u *UpsertEvals) decode(d *codec.Decoder) { u.At, u.Evals = d.Base, decodeEvals(d) }

func (sn *Snapshot) saveEvals(s *saver) {
	for eval := range sn.Evals() {
		encodeEval(s.item(eval.ModifyTime), eval)
	}
}

func (l *loader) loadEval(d *codec.Decoder) {
	eval := new(cluster.Evaluation)
	decodeEval(d, eval)
	if _, ok := l.w.evals.Get(eval.ID); ok || d.Err != nil {
		d.Fail("duplicate evaluation %s", eval.ID)
		return
	}
	l.w.linkEval(eval)
}
