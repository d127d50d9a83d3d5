// This file decides when a sync repeats an earlier one. A commit that changes nothing that the project reads
// does not, and a rejection whose cause may have ended does.

package projects

import (
	"cmp"
	"slices"
	"time"

	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/registries"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// A rejection is retried after a third of the time that it has lasted, within these limits.
const minRejectionDelay, maxRejectionDelay = 15 * time.Second, time.Hour

// lastVerdict is LastRun for syncs, without the automatic ones that were interrupted.
func (p *Project) lastVerdict() *Run {
	return p.newestRun(func(r *Run) bool {
		return r.Kind == api.RunSync && r.hasResult() && (r.State != api.RunInterrupted || r.Trigger == api.TriggerUser)
	})
}

// heldInputs returns the inputs that a run must not deploy.
func (p *Project) heldInputs(sn *state.Snapshot, sealer vars.Sealer, run *Run) (all []string) {
	if run.Kind != api.RunSync || run.Trigger == api.TriggerUser || differsFromBaseline(sn, p.Key, run) {
		return nil
	}
	sealed := [][]byte{p.lastInputs(sn, run)}
	if held := p.heldRun(sn); held != nil && p.holdsRollback(sn, run) {
		sealed = append(sealed, held.Inputs)
	}
	for _, one := range sealed {
		var inputs string
		if one != nil && unseal(sealer, recordKey(p.Key), one, &inputs) == nil { // without them, the commit is deployed
			all = append(all, inputs)
		}
	}
	return all
}

// lastInputs returns the encrypted inputs of the last sync, if that has failed, or a user has changed its jobs
// since; or nil. Otherwise a new commit is planned anyway, which finds pushed images.
func (p *Project) lastInputs(sn *state.Snapshot, run *Run) []byte {
	last := p.lastVerdict()
	if last == nil || run.Target.Commit == p.Settled.Commit || last.Target.Version != run.Target.Version || last.Target.Values != run.Target.Values {
		return nil
	}
	switch last.State {
	case api.RunRolledBack, api.RunFailed, api.RunWaiting:
		return last.Inputs
	case api.RunRejected:
		if last.Awaits == "" {
			return last.Inputs
		}
	case api.RunSucceeded:
		history := ReadHistory(sn, p.Key)
		edited := slices.ContainsFunc(Jobs(sn, p.Key), history.newest().lacksVersionOf)
		if edited || history.HasDeploymentAfter(last.EndTime) {
			return last.Inputs
		}
	}
	return nil
}

// carryOver gives the commit of a skipped sync the result of the one before it.
func (e *Edit) carryOver(run *Run) {
	e.Settled = run.Target
	for earlier := e.LastRun(api.RunSync); earlier != e.lastVerdict(); earlier = e.LastRun(api.RunSync) {
		earlier.Unchanged = true // an interrupted attempt
	}
}

// lastingSince returns Run.Since for a sync that has ended. previous can be nil.
func lastingSince(run, previous *Run) time.Time {
	switch {
	case previous == nil:
	case run.State == api.RunRejected && previous.State == api.RunRejected && run.Target == previous.Target,
		len(run.Undeployed) > 0 && len(previous.Undeployed) > 0:
		return cmp.Or(previous.Since, previous.EndTime)
	}
	return run.EndTime
}

// retriedRejection returns the last sync if it is to be repeated for the target, and when; or nil.
func (p *Project) retriedRejection(target Target) (*Run, time.Time) {
	last := p.LastRun(api.RunSync)
	if last == nil || last.State != api.RunRejected || last.Awaits == "" || last.Target != target || !p.followsRepository() {
		return nil, time.Time{}
	}
	lasted := last.EndTime.Sub(cmp.Or(last.Since, last.EndTime))
	return last, last.EndTime.Add(min(max(lasted/3, minRejectionDelay), maxRejectionDelay))
}

// rejectionRetryTime brings a retry forward to a registry login that the rejected sync may have lacked.
func rejectionRetryTime(sn *state.Snapshot, namespace string, rejected *Run, due time.Time) time.Time {
	if login := registries.LastLogin(sn, namespace); login.After(rejected.CreateTime) {
		return earliest(due, login)
	}
	return due
}

// forgetRepetitions drops the earlier retries of a rejection and the skipped syncs, so that they do not push the
// other runs out of the list.
func (e *Edit) forgetRepetitions() {
	last := cmp.Or(e.LastRun(api.RunSync), new(Run)).ID
	held := cmp.Or(e.heldRun(e.sn), new(Run)).ID
	e.Runs = slices.DeleteFunc(e.Runs, func(r Run) bool {
		repeats := r.Unchanged || r.Trigger == api.TriggerRetry && r.State == api.RunRejected || r.plansHeldCommit() && r.State.Done()
		return repeats && r.ID != last && r.ID != held && r.Baseline == nil && e.sn.Job(e.Namespace, r.JobID) == nil
	})
}
