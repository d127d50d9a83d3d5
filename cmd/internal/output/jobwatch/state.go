// This file fetches the state of a job change, and decides whether it has succeeded or failed.

package jobwatch

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

// Condition is what the monitor waits for.
type Condition uint8

// The conditions that end monitoring.
const (
	UntilPlaced   Condition = iota // the job is healthy, complete or running, depending on its type
	UntilStopped                   // every allocation of the job is terminal
	UntilReplaced                  // one allocation is terminal and its job has been evaluated again
)

// Target identifies the job change to monitor.
type Target struct {
	Job            *cluster.Job
	EvalID         cluster.ID // the evaluation of the change; zero if there is none
	AllocID        cluster.ID // for UntilReplaced
	Until          Condition
	FullIDs        bool   // print full IDs
	RestartCommand string // the command line that runs the finished job again
	// WaitForPromotion keeps monitoring while the deployment waits for a manual promotion.
	WaitForPromotion bool
	// inherited is set if EvalID belongs to a scaling that happened while a deployment was
	// monitored.
	inherited bool
}

// FormatID formats an ID according to FullIDs.
func (t *Target) FormatID(id cluster.ID) string { return termfmt.ID(id, t.FullIDs) }

// State is a snapshot of everything known about the change.
type State struct {
	Target
	rollout.State
	startedAgain  bool                    // for UntilStopped: the job is no longer stopped
	FailingChecks map[cluster.ID][]string // descriptions of the failing checks, by allocation
}

// Result is the outcome of a change. The zero value means that it is still in progress.
type Result struct {
	Done        bool
	Provisional bool // final only if it stays unchanged for a moment: a failed allocation may be about to be replaced
	Status      int  // the exit status
	Text        string
}

// Settler delays a provisional result until it has stayed unchanged for settleDelay.
type Settler struct {
	text  string // of the provisional result that is pending, or ""
	since time.Time
}

// Remaining returns how much longer the latest result must stay unchanged. It is 0 for one that is
// not provisional.
func (s *Settler) Remaining(v Result, now time.Time) time.Duration {
	if !v.Done || !v.Provisional {
		s.text = ""
		return 0
	}
	if s.text != v.Text {
		s.text, s.since = v.Text, now
	}
	return max(0, settleDelay-now.Sub(s.since))
}

// Evaluation returns the evaluation of the change, or nil if it is unknown.
func (s *State) Evaluation() *cluster.Evaluation { return s.findEval(s.EvalID) }

func (s *State) findEval(id cluster.ID) *cluster.Evaluation {
	for _, e := range s.Evals {
		if e.ID == id {
			return e
		}
	}
	return nil
}

// latestAttempt returns the latest evaluation that tried to place the change. That is the change's
// own evaluation or, if failed placements were retried, the evaluation that retried them, which can
// be the next step of a deployment. Garbage collection can delete a finished evaluation before the
// change has ended. The result is then one that is still due or blocked, or nil.
func (s *State) latestAttempt() *cluster.Evaluation {
	e := s.Evaluation()
	if e == nil && !s.EvalID.IsZero() {
		if i := slices.IndexFunc(s.Evals, func(e *cluster.Evaluation) bool { return !e.Done() && e.WaitUntil == 0 }); i >= 0 {
			return s.Evals[i]
		}
	}
	for range s.Evals {
		if e == nil || len(e.FailedTGAllocs) == 0 {
			break
		}
		next := s.findEval(e.BlockedEval)
		if next == nil || next.Status == cluster.EvalBlocked {
			break
		}
		e = next
		if e.Status == cluster.EvalCanceled {
			e = s.successor(e)
		}
	}
	return e
}

// successor returns the evaluation that superseded a canceled one in the same Raft entry, or the
// canceled one if there is none.
func (s *State) successor(cancelled *cluster.Evaluation) *cluster.Evaluation {
	for _, e := range s.Evals {
		if e.ModifyIndex == cancelled.ModifyIndex && e.Status != cluster.EvalCanceled {
			return e
		}
	}
	return cancelled
}

// isSwapping reports whether a running allocation is about to be replaced by one of this version.
// That can free capacity, for example if the new one is smaller.
func (s *State) isSwapping() bool {
	return slices.ContainsFunc(s.Allocs, func(next api.AllocListStub) bool {
		return next.JobVersion == s.Job.Version && next.DesiredStatus == cluster.DesiredRun && next.ClientStatus == cluster.ClientPending &&
			slices.ContainsFunc(s.Allocs, func(a api.AllocListStub) bool { return a.ID == next.PreviousAllocation && !a.ClientStatus.Terminal() })
	})
}

// Result decides whether the condition has been met or can no longer be met.
func (s *State) Result() Result {
	switch s.Until {
	case UntilStopped:
		return s.stoppedResult()
	case UntilReplaced:
		return s.replacedResult()
	}
	e := s.latestAttempt()
	switch {
	case s.isPurged():
		return Result{Done: true, Provisional: true, Status: exitcode.Error,
			Text: fmt.Sprintf("Job %q no longer exists: it was purged, or this address now belongs to another cluster", s.Job.ID)}
	case e != nil && e.Status == cluster.EvalPending:
		return Result{}
	case e != nil && e.Status == cluster.EvalFailed:
		return Result{Done: true, Status: exitcode.Failed, Text: fmt.Sprintf("Evaluation %q failed: %s", s.FormatID(e.ID), e.StatusDescription)}
	case e != nil && len(e.FailedTGAllocs) > 0 && s.isSwapping():
		return Result{}
	case e != nil && len(e.FailedTGAllocs) > 0:
		// Capacity may be about to appear, as when a node registers or a port is released.
		return Result{Done: true, Provisional: true, Status: exitcode.Failed, Text: s.unplacedText(e)}
	}
	if s.scalesOnly() {
		return s.scaledResult()
	}
	if s.Deployment != nil {
		return s.deploymentResult()
	}
	return s.AllocResult()
}

// isPurged reports whether nothing remains of a change that had an evaluation.
func (s *State) isPurged() bool {
	return !s.EvalID.IsZero() && len(s.Evals) == 0 && s.Deployment == nil && len(s.Allocs) == 0
}

// unplacedText describes the placement failures and the blocked evaluation.
func (s *State) unplacedText(e *cluster.Evaluation) string {
	text := strings.Join(PlacementFailures(e), "\n")
	if e.BlockedEval.IsZero() {
		return fmt.Sprintf("Job %q could not be fully placed\n%s", s.Job.ID, text)
	}
	return fmt.Sprintf("Job %q could not be fully placed\n%s\nEvaluation %q waiting for additional capacity to place remainder", s.Job.ID, text, s.FormatID(e.BlockedEval))
}

// stoppedResult waits only for the allocations that are stopping if the job was started again.
func (s *State) stoppedResult() Result {
	e := s.Evaluation()
	awaited := func(a api.AllocListStub) bool {
		return !a.ClientStatus.Terminal() && (!s.startedAgain || rollout.IsStopping(a))
	}
	switch {
	case e != nil && e.Status == cluster.EvalPending, slices.ContainsFunc(s.Allocs, awaited):
		return Result{}
	case s.startedAgain:
		text := fmt.Sprintf("Job %q was stopped, but another command has started it again", s.Job.ID)
		return Result{Done: true, Text: text}
	}
	return Result{Done: true, Text: fmt.Sprintf("Job %q has stopped", s.Job.ID)}
}

func (s *State) replacedResult() Result {
	e := s.latestAttempt()
	for _, a := range s.Allocs {
		switch {
		case a.ID != s.AllocID:
		case !a.ClientStatus.Terminal(), e != nil && e.Status == cluster.EvalPending:
			return Result{}
		case e != nil && len(e.FailedTGAllocs) > 0:
			return Result{Done: true, Provisional: true, Status: exitcode.Failed, Text: s.unplacedText(e)}
		case !a.NextAllocation.IsZero():
			return Result{Done: true, Text: fmt.Sprintf("Allocation %q has stopped and is replaced by %q", s.FormatID(a.ID), s.FormatID(a.NextAllocation))}
		}
	}
	return Result{Done: true, Text: fmt.Sprintf("Allocation %q has stopped", s.FormatID(s.AllocID))}
}

// deploymentResult derives the result from the deployment.
func (s *State) deploymentResult() Result {
	d := s.Deployment
	switch d.Status {
	case cluster.DeploymentSuccessful:
		return Result{Done: true, Text: fmt.Sprintf("Deployment %q successful", s.FormatID(d.ID))}
	case cluster.DeploymentFailed, cluster.DeploymentCancelled:
		return Result{Done: true, Status: exitcode.Failed, Text: fmt.Sprintf("Deployment %q %s: %s", s.FormatID(d.ID), d.Status, termfmt.OrNone(d.StatusDescription))}
	}
	if s.needsPromotion() && !s.WaitForPromotion {
		return Result{Done: true, Text: s.promotionHint()}
	}
	return Result{}
}

// AllocResult derives the result from the allocations alone. They must be complete for batch jobs,
// and otherwise running or, with only_on_failure, complete. They need not be ready: without a
// deployment, no deadline would end that wait.
func (s *State) AllocResult() Result {
	good, total, completed, failed, missing := map[string]int{}, 0, 0, 0, false
	for i := range s.Job.TaskGroups {
		g := &s.Job.TaskGroups[i]
		t := rollout.Count(s.Job, g, s.Allocs)
		good[g.Name] = t.Complete
		if !s.Job.IsBatch() {
			good[g.Name] += t.Running
		}
		total, completed, failed = total+t.Desired, completed+t.Complete, failed+t.Failed
		missing = missing || good[g.Name] < t.Desired
	}
	ended := !slices.ContainsFunc(rollout.OfVersion(s.Job, s.Allocs), func(a api.AllocListStub) bool {
		return !a.ClientStatus.Terminal() || s.awaitsReschedule(a) && !s.isPastDeadline(s.Job.Group(a.TaskGroup))
	})
	if s.IsUnchanged() && !s.hasOpenEvals() && (!missing || failed > 0) {
		v := Result{Done: true, Text: fmt.Sprintf("Nothing was started: job %q has already completed and is unchanged: `%s` runs it again", s.Job.ID, s.RestartCommand)}
		if missing {
			v.Status, v.Text = exitcode.Failed, fmt.Sprintf("Nothing was started: job %q has already failed and is unchanged: `%s` runs it again", s.Job.ID, s.RestartCommand)
		}
		return v
	}
	word := "running"
	if s.Job.IsBatch() || completed == total && total > 0 {
		word = "complete"
	} else if completed > 0 {
		word = "running or complete"
	}
	if !missing {
		// A system job has no desired count, so more allocations may be about to appear.
		provisional := s.Job.IsSystem() && total == 0
		if rollout.AwaitsNode(s.Job, s.Allocs) { // not a failure: scripts register such jobs before the nodes join
			return Result{Done: true, Provisional: true, Text: fmt.Sprintf("Job %q is registered, but no node can run it yet", s.Job.ID)}
		}
		return Result{Done: true, Provisional: provisional, Text: fmt.Sprintf("Job %q: %d of %d allocations %s", s.Job.ID, total, total, word)}
	}
	if g := s.groupPastDeadline(good); g != nil && ended && !s.hasOpenEvals() {
		return Result{Done: true, Status: exitcode.Failed, Text: fmt.Sprintf("Job %q failed: group %q exceeded its deadline of %s with %d of %d allocations complete",
			s.Job.ID, g.Name, g.Deadline, good[g.Name], g.Count)}
	}
	if ended && failed > 0 && !s.hasOpenEvals() {
		return Result{Done: true, Provisional: true, Status: exitcode.Failed,
			Text: fmt.Sprintf("Job %q failed: %d of %d allocations failed", s.Job.ID, failed, total)}
	}
	return Result{}
}

// awaitsReschedule reports whether the allocation has a follow-up evaluation that has not run. That replaces
// it, unless its group has failed as a whole meanwhile.
func (s *State) awaitsReschedule(a api.AllocListStub) bool {
	g := s.Job.Group(a.TaskGroup)
	hasRun := func(e *cluster.Evaluation) bool { return e.ID == a.FollowupEvalID && e.Done() }
	return !a.FollowupEvalID.IsZero() && (g == nil || !g.Pod || !slices.ContainsFunc(s.Evals, hasRun))
}

// groupPastDeadline returns a group whose deadline has passed before it was complete, or nil. complete
// counts the allocations by group.
func (s *State) groupPastDeadline(complete map[string]int) *cluster.TaskGroup {
	for i := range s.Job.TaskGroups {
		g := &s.Job.TaskGroups[i]
		if complete[g.Name] < g.Count && s.isPastDeadline(g) {
			return g
		}
	}
	return nil
}

// isPastDeadline reports whether the job was evaluated after the group's deadline. That does not depend
// on the local clock.
func (s *State) isPastDeadline(g *cluster.TaskGroup) bool {
	at := s.Job.GroupDeadline(g)
	return at != 0 && slices.ContainsFunc(s.Evals, func(e *cluster.Evaluation) bool { return e.ModifyTime >= at })
}

// keepsAllocs reports whether a service or system job was submitted unchanged after its rollout, and
// nothing was placed. Its result then says nothing about its current health.
func (s *State) keepsAllocs() bool {
	e, d := s.Evaluation(), s.Deployment
	if s.Until != UntilPlaced || s.Job.IsBatch() || e == nil || e.TriggeredBy != cluster.TriggerJobRegister {
		return false
	}
	return s.Job.JobModifyIndex < e.CreateIndex && (d == nil || !d.Active() && d.ModifyIndex < e.CreateIndex) &&
		!slices.ContainsFunc(s.Allocs, func(a api.AllocListStub) bool { return a.CreateIndex >= e.CreateIndex })
}

// IsUnchanged reports whether the change started nothing because the batch job had already
// finished.
func (s *State) IsUnchanged() bool {
	e, allocs := s.Evaluation(), rollout.OfVersion(s.Job, s.Allocs)
	return s.Job.IsBatch() && e != nil && len(allocs) > 0 &&
		!slices.ContainsFunc(allocs, func(a api.AllocListStub) bool {
			return !a.ClientStatus.Terminal() || !a.FollowupEvalID.IsZero() || a.ModifyIndex >= e.CreateIndex
		})
}

// stillRunningText returns a clause about the running allocations of an older version, or "" if
// there are none.
func (s *State) stillRunningText(version uint64) string {
	n := 0
	for _, a := range s.Allocs {
		if a.JobVersion == version && a.DesiredStatus == cluster.DesiredRun && a.ClientStatus == cluster.ClientRunning {
			n++
		}
	}
	switch n {
	case 0:
		return ""
	case 1:
		return ", and 1 of its allocations is still running"
	}
	return fmt.Sprintf(", and %d of its allocations are still running", n)
}

// hasOpenEvals reports whether any evaluation may still place an allocation.
func (s *State) hasOpenEvals() bool {
	return slices.ContainsFunc(s.Evals, func(e *cluster.Evaluation) bool { return !e.Done() })
}

// failedAllocs returns the failed, restarted and unhealthy allocations of this job version, newest
// first.
func (s *State) failedAllocs() []api.AllocListStub {
	var list []api.AllocListStub
	for _, a := range slices.Backward(s.Allocs) {
		unhealthy := a.DeploymentStatus != nil && a.DeploymentStatus.Healthy != nil && !*a.DeploymentStatus.Healthy
		if a.JobVersion == s.Job.Version && (a.ClientStatus == cluster.ClientFailed || unhealthy || hasFailedSince(a, s.Job.SubmitTime) || len(s.FailingChecks[a.ID]) > 0) {
			list = append(list, a)
		}
	}
	return list
}

// hasFailedSince is like [HasFailedOrRestarted], but ignores running tasks that last restarted before
// the given time in Unix nanoseconds. An in-place update keeps an allocation's earlier restarts.
func hasFailedSince(a api.AllocListStub, since int64) bool {
	for _, t := range a.TaskStates {
		recovered := t.State == cluster.TaskRunning && !t.LastRestart.IsZero() && t.LastRestart.UnixNano() < since
		if t.Failed || t.Restarts > 0 && !recovered {
			return true
		}
	}
	return false
}

// HasFailedOrRestarted reports whether any task of the allocation has failed or restarted.
func HasFailedOrRestarted(a api.AllocListStub) bool {
	for _, t := range a.TaskStates {
		if t.Failed || t.Restarts > 0 {
			return true
		}
	}
	return false
}

// displayAllocs returns the allocations for the live view: pending and failing ones first, then
// running ones, then terminal ones of this version, each newest first.
func (s *State) displayAllocs() []api.AllocListStub {
	var list []api.AllocListStub
	for _, a := range s.Allocs {
		if a.JobVersion == s.Job.Version || !a.ClientStatus.Terminal() {
			list = append(list, a)
		}
	}
	rank := func(a api.AllocListStub) int {
		switch {
		case a.ClientStatus == cluster.ClientPending, HasFailedOrRestarted(a) && !a.ClientStatus.Terminal():
			return 0
		case !a.ClientStatus.Terminal():
			return 1
		}
		return 2
	}
	lists.SortStable(list, func(a, b api.AllocListStub) int {
		if d := rank(a) - rank(b); d != 0 {
			return d
		}
		return int(b.CreateIndex) - int(a.CreateIndex)
	})
	return list
}

// Fetch reads the current state of the target. A purged job yields an empty state.
func Fetch(ctx context.Context, client *api.Client, f Target) (*State, error) {
	s := &State{Target: f}
	if f.Until == UntilStopped {
		job, _, err := client.Job(ctx, f.Job.ID, api.Query{Namespace: f.Job.Namespace})
		if err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
			return nil, err
		}
		s.startedAgain = err == nil && !job.Stop
	}
	read, err := rollout.Read(ctx, client, f.Job)
	if err != nil {
		return nil, err
	}
	s.State = *read
	s.fetchChecks(ctx, client)
	return s, nil
}

// PlacementFailures describes, for each group, how many allocations an evaluation could not place
// and why.
func PlacementFailures(e *cluster.Evaluation) []string {
	var lines []string
	for _, group := range slices.Sorted(maps.Keys(e.FailedTGAllocs)) {
		m := e.FailedTGAllocs[group]
		plural := "s"
		if m.CoalescedFailures == 0 {
			plural = ""
		}
		lines = append(lines, fmt.Sprintf("Task Group %q (failed to place %d allocation%s):", group, m.CoalescedFailures+1, plural))
		for _, reason := range m.Reasons(e.Namespace) {
			lines = append(lines, "  * "+reason)
		}
	}
	return lines
}
