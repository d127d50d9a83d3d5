// This file keeps a rollback in effect until a commit changes what the project reads. That needs the inputs of
// the commit that was rolled back, with the current settings and values. If no run has reported them, the
// sync waits for a plan of that commit.

package projects

import (
	"cmp"
	"fmt"

	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// maxHeldPlans is the number of interruptions after which a sync waits for a user instead. The
// repository may have lost the commit.
const maxHeldPlans = 3

// plansHeldCommit reports whether the run is such a plan. Users start all other ones.
func (r *Run) plansHeldCommit() bool { return r.Kind == api.RunDiff && r.Trigger == api.TriggerCommit }

// commitToHold returns the commit that a rollback undoes: the newest one, unless that was rejected. It can then
// be a fix that waits for its image, or a mistake whose revert would bring the deployed files back.
func (e *Edit) commitToHold() string {
	last, deployed := e.LastRun(api.RunSync), e.history.newest()
	commit := cmp.Or(deployed.LaterCommit, deployed.Commit)
	if last == nil || last.State != api.RunRejected || last.Target.Commit != e.Fetch.Head || commit == nil {
		return e.Fetch.Head
	}
	return cmp.Or(e.HeldCommit, commit.Hash)
}

// holdsRollback reports whether the run is an automatic sync, and the jobs are still those of a rollback.
func (p *Project) holdsRollback(sn *state.Snapshot, run *Run) bool {
	if p.HeldCommit == "" || run.Kind != api.RunSync || run.Trigger == api.TriggerUser {
		return false
	}
	failed := p.newestRun(func(r *Run) bool { return r.State == api.RunFailed })
	return failed == nil || ReadHistory(sn, p.Key).HasDeploymentAfter(failed.EndTime)
}

func (p *Project) heldTarget(sn *state.Snapshot) Target {
	target := p.target(sn)
	target.Commit = p.HeldCommit
	return target
}

// heldRun returns the newest run that has read the commit that was rolled back, or nil. It has no Inputs if
// that commit is invalid now, or if its node has version 0.4.0.
func (p *Project) heldRun(sn *state.Snapshot) *Run {
	target := p.heldTarget(sn)
	return p.newestRun(func(r *Run) bool {
		planned := r.plansHeldCommit() && (r.State == api.RunSucceeded || r.State == api.RunRejected)
		return p.HeldCommit != "" && r.Target == target && (planned || r.Kind == api.RunSync && r.Inputs != nil)
	})
}

// awaitHeldPlan reports whether a pending run cannot start yet, and returns the step towards that.
func (r *reconciler) awaitHeldPlan(run *Run) (_ step, waits bool) {
	if !r.holdsRollback(r.sn, run) || r.heldRun(r.sn) != nil {
		return step{}, false
	}
	plan := r.newestRun(func(o *Run) bool {
		return o.plansHeldCommit() && (!o.State.Done() || !o.CreateTime.Before(run.CreateTime))
	})
	switch {
	case plan != nil && !plan.State.Done():
		return step{}, true
	case plan == nil || plan.Target != r.heldTarget(r.sn):
		return step{edit: func(e *Edit) {
			e.queue(r.newID, api.RunDiff, api.TriggerCommit).Target = e.heldTarget(e.sn)
			e.Runs[0], e.Runs[1] = e.Runs[1], e.Runs[0] // the sync ends later, and the first run is shown as the current one
		}}, true
	case r.Interruptions < maxHeldPlans:
		return finishing(run, interrupted("read commit %s, which was rolled back: %s", api.ShortHash(r.HeldCommit), plan.Message)), true
	}
	return finishing(run, api.ProjectRunResult{State: api.RunWaiting, Message: fmt.Sprintf("commit %s, which was rolled back, cannot be read, "+
		"so the new one may have the same files: review it with `%s`, and deploy it with `%s`", api.ShortHash(r.HeldCommit), r.Command("diff"), r.Command("sync"))}), true
}

// repeatsRollback reports whether a run has found the inputs of the commit that was rolled back.
func (e *Edit) repeatsRollback(sealer vars.Sealer, inputs string) bool {
	var held string
	run := e.heldRun(e.sn)
	return run != nil && unseal(sealer, recordKey(e.Key), run.Inputs, &held) == nil && held == inputs
}

// extendHold holds the commit of a skipped sync. The syncs that have failed since the rollback no longer count,
// because that commit has undone their changes.
func (e *Edit) extendHold(run *Run) {
	e.HeldCommit = run.Target.Commit
	for last := e.LastRun(api.RunSync); last != nil && last.State != api.RunSucceeded && !e.history.HasDeploymentAfter(last.EndTime); last = e.LastRun(api.RunSync) {
		last.Unchanged = true
	}
}
