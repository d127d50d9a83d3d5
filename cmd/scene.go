package cmd

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// waitCondition is what somebody who follows a job waits for.
type waitCondition uint8

const (
	untilPlaced   waitCondition = iota // the job runs as it should: healthy, complete or running, as its type has it
	untilStopped                       // every allocation of the job has ended
	untilReplaced                      // one allocation has ended and its job has been planned anew
)

// monitorTarget is a change of a job that somebody waits for.
type monitorTarget struct {
	job            *cluster.Job
	eval           cluster.ID // the evaluation of the change; zero if there was none
	alloc          cluster.ID // with goal replaced
	until          waitCondition
	fullIDs        bool   // IDs are printed in full
	restartCommand string // the command that runs the job again once it has ended
	// waitForPromotion is who waits for the deployment's end, also while that waits for a promotion.
	waitForPromotion bool
	// inherited is set when eval belongs to a scaling that happened while a rollout was followed.
	inherited bool
}

// formatID is an ID as the follower wants to see it.
func (t *monitorTarget) formatID(id cluster.ID) string { return formatID(id, t.fullIDs) }

// monitorState is all that is known of the change at one moment. It is read in the order of its fields, so that what an
// evaluation did is seen by all that come after it.
type monitorState struct {
	monitorTarget
	evals         []*cluster.Evaluation
	deployment    *cluster.Deployment     // of this version of the job, nil if it has none
	allocs        []api.AllocListStub     // of the job, oldest first
	failingChecks map[cluster.ID][]string // checks of allocations that wait for their health, and what each was answered
}

// monitorResult is how a change came out.
type monitorResult struct {
	done        bool
	provisional bool // it holds only if nothing changes for a moment: what ended may be about to be replaced
	status      int  // what the program ends with
	text        string
}

// evaluation is that of the change, nil if it is not known.
func (s *monitorState) evaluation() *cluster.Evaluation { return s.findEval(s.eval) }

func (s *monitorState) findEval(id cluster.ID) *cluster.Evaluation {
	for _, e := range s.evals {
		if e.ID == id {
			return e
		}
	}
	return nil
}

// latestAttempt is the last word of the planning that the change began: its evaluation or, where what that could not place
// has been tried again since, the one that did, be it the next step of a rollout. nil if it is not known.
func (s *monitorState) latestAttempt() *cluster.Evaluation {
	e := s.evaluation()
	for range s.evals {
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

// successor is the evaluation that took over from the one that it cancelled, in the same entry of the log; that one itself if it is not known.
func (s *monitorState) successor(cancelled *cluster.Evaluation) *cluster.Evaluation {
	for _, e := range s.evals {
		if e.ModifyIndex == cancelled.ModifyIndex && e.Status != cluster.EvalCanceled {
			return e
		}
	}
	return cancelled
}

// isSwapping reports whether an instance that runs is about to leave its room to one of this version, which is smaller, say.
func (s *monitorState) isSwapping() bool {
	return slices.ContainsFunc(s.allocs, func(next api.AllocListStub) bool {
		return next.JobVersion == s.job.Version && next.DesiredStatus == cluster.DesiredRun && next.ClientStatus == cluster.ClientPending &&
			slices.ContainsFunc(s.allocs, func(a api.AllocListStub) bool { return a.ID == next.PreviousAllocation && !a.ClientStatus.Terminal() })
	})
}

// result decides whether what is awaited has come, or cannot come any more.
func (s *monitorState) result() monitorResult {
	switch s.until {
	case untilStopped:
		if e := s.evaluation(); e != nil && e.Status == cluster.EvalPending {
			return monitorResult{}
		}
		for _, a := range s.allocs {
			if !a.ClientStatus.Terminal() {
				return monitorResult{}
			}
		}
		return monitorResult{done: true, text: fmt.Sprintf("Job %q has stopped", s.job.ID)}
	case untilReplaced:
		return s.replacedResult()
	}
	e := s.latestAttempt()
	switch {
	case s.isPurged():
		return monitorResult{done: true, provisional: true, status: exitError,
			text: fmt.Sprintf("Job %q no longer exists: it was purged, or this address now belongs to another cluster", s.job.ID)}
	case e == nil && !s.eval.IsZero(), e != nil && e.Status == cluster.EvalPending:
		return monitorResult{}
	case e != nil && e.Status == cluster.EvalFailed:
		return monitorResult{done: true, status: exitFailed, text: fmt.Sprintf("Evaluation %q failed: %s", s.formatID(e.ID), e.StatusDescription)}
	case e != nil && len(e.FailedTGAllocs) > 0 && s.isSwapping():
		return monitorResult{}
	case e != nil && len(e.FailedTGAllocs) > 0:
		// room may be about to appear: a node that registers, a port that its last holder gives up
		return monitorResult{done: true, provisional: true, status: exitFailed, text: s.unplacedText(e)}
	}
	if s.scalesOnly() {
		return s.scaledResult()
	}
	if s.deployment != nil {
		return s.deploymentResult()
	}
	return s.allocResult()
}

// isPurged reports whether the cluster has nothing of a change that it planned.
func (s *monitorState) isPurged() bool {
	return !s.eval.IsZero() && len(s.evals) == 0 && s.deployment == nil && len(s.allocs) == 0
}

// unplacedText says what waits and that it goes on waiting.
func (s *monitorState) unplacedText(e *cluster.Evaluation) string {
	text := strings.Join(placementFailures(e), "\n")
	if e.BlockedEval.IsZero() {
		return fmt.Sprintf("Job %q could not be fully placed\n%s", s.job.ID, text)
	}
	return fmt.Sprintf("Job %q could not be fully placed\n%s\nEvaluation %q waiting for additional capacity to place remainder", s.job.ID, text, s.formatID(e.BlockedEval))
}

func (s *monitorState) replacedResult() monitorResult {
	e := s.latestAttempt()
	for _, a := range s.allocs {
		switch {
		case a.ID != s.alloc:
		case !a.ClientStatus.Terminal(), e == nil && !s.eval.IsZero(), e != nil && e.Status == cluster.EvalPending:
			return monitorResult{}
		case e != nil && len(e.FailedTGAllocs) > 0:
			return monitorResult{done: true, provisional: true, status: exitFailed, text: s.unplacedText(e)}
		case !a.NextAllocation.IsZero():
			return monitorResult{done: true, text: fmt.Sprintf("Allocation %q has stopped and is replaced by %q", s.formatID(a.ID), s.formatID(a.NextAllocation))}
		}
	}
	return monitorResult{done: true, text: fmt.Sprintf("Allocation %q has stopped", s.formatID(s.alloc))}
}

// deploymentResult judges by the deployment.
func (s *monitorState) deploymentResult() monitorResult {
	d := s.deployment
	switch d.Status {
	case cluster.DeploymentSuccessful:
		return monitorResult{done: true, text: fmt.Sprintf("Deployment %q successful", s.formatID(d.ID))}
	case cluster.DeploymentFailed, cluster.DeploymentCancelled:
		return monitorResult{done: true, status: exitFailed, text: fmt.Sprintf("Deployment %q %s: %s", s.formatID(d.ID), d.Status, orNone(d.StatusDescription))}
	}
	if s.needsPromotion() && !s.waitForPromotion {
		return monitorResult{done: true, text: s.promotionHint()}
	}
	return monitorResult{}
}

// allocResult judges a job without deployment by its allocations: complete for batch, running for the others.
func (s *monitorState) allocResult() monitorResult {
	wanted, word := cluster.ClientRunning, "running"
	if s.job.RunsToEnd() {
		wanted, word = cluster.ClientComplete, "complete"
	}
	good, failed, ended := map[string]int{}, 0, true
	allocs := s.currentAllocs()
	for _, a := range allocs {
		switch {
		case a.ClientStatus == wanted:
			good[a.TaskGroup]++
		case a.ClientStatus == cluster.ClientFailed || a.ClientStatus == cluster.ClientLost:
			failed++
		}
		ended = ended && a.ClientStatus.Terminal() && a.FollowupEvalID.IsZero()
	}
	missing, total := false, 0
	for i := range s.job.TaskGroups {
		g := &s.job.TaskGroups[i]
		want := g.Count
		if s.job.OnEveryNode() {
			want = s.placedCount(g.Name)
		}
		total += want
		missing = missing || good[g.Name] < want
	}
	if s.isUnchanged() && !s.hasOpenEvals() && (!missing || failed > 0) {
		v := monitorResult{done: true, text: fmt.Sprintf("Nothing was started: job %q has already completed and is unchanged: `%s` runs it again", s.job.ID, s.restartCommand)}
		if missing {
			v.status, v.text = exitFailed, fmt.Sprintf("Nothing was started: job %q has already failed and is unchanged: `%s` runs it again", s.job.ID, s.restartCommand)
		}
		return v
	}
	if !missing {
		// a system job's allocations are counted, not wanted in advance: more may be about to come
		provisional := s.job.OnEveryNode() && total == 0
		return monitorResult{done: true, provisional: provisional, text: fmt.Sprintf("Job %q: %d of %d allocations %s", s.job.ID, total, total, word)}
	}
	if ended && failed > 0 && !s.hasOpenEvals() {
		return monitorResult{done: true, provisional: true, status: exitFailed,
			text: fmt.Sprintf("Job %q failed: %d of %d allocations failed", s.job.ID, failed, total)}
	}
	return monitorResult{}
}

// isUnchanged reports whether everything of a job that ends by itself had ended before the change, which started nothing.
func (s *monitorState) isUnchanged() bool {
	e, allocs := s.evaluation(), s.currentAllocs()
	return s.job.RunsToEnd() && e != nil && len(allocs) > 0 &&
		!slices.ContainsFunc(allocs, func(a api.AllocListStub) bool {
			return !a.ClientStatus.Terminal() || !a.FollowupEvalID.IsZero() || a.ModifyIndex >= e.CreateIndex
		})
}

// currentAllocs are the allocations of this version of the job that nothing has replaced.
func (s *monitorState) currentAllocs() []api.AllocListStub {
	var list []api.AllocListStub
	for _, a := range s.allocs {
		if a.JobVersion == s.job.Version && a.NextAllocation.IsZero() {
			list = append(list, a)
		}
	}
	return list
}

// stillRunningText says how much of an older version still runs, "" if nothing does.
func (s *monitorState) stillRunningText(version uint64) string {
	n := 0
	for _, a := range s.allocs {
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

func (s *monitorState) placedCount(group string) int {
	n := 0
	for _, a := range s.currentAllocs() {
		if a.TaskGroup == group && a.DesiredStatus == cluster.DesiredRun {
			n++
		}
	}
	return n
}

// hasOpenEvals reports whether some evaluation may still place something.
func (s *monitorState) hasOpenEvals() bool {
	return slices.ContainsFunc(s.evals, func(e *cluster.Evaluation) bool { return !e.Done() })
}

// failedAllocs are allocations that explain a failure, the newest first: failed, or unhealthy in the deployment.
func (s *monitorState) failedAllocs() []api.AllocListStub {
	var list []api.AllocListStub
	for _, a := range slices.Backward(s.allocs) {
		unhealthy := a.DeploymentStatus != nil && a.DeploymentStatus.Healthy != nil && !*a.DeploymentStatus.Healthy
		if a.JobVersion == s.job.Version && (a.ClientStatus == cluster.ClientFailed || unhealthy || hasFailedOrRestarted(a) || len(s.failingChecks[a.ID]) > 0) {
			list = append(list, a)
		}
	}
	return list
}

// hasFailedOrRestarted reports whether a task of the allocation failed or was started again.
func hasFailedOrRestarted(a api.AllocListStub) bool {
	for _, t := range a.TaskStates {
		if t.Failed || t.Restarts > 0 {
			return true
		}
	}
	return false
}

// changes are the lines of a plain log for what is new in s. before is nil at the start.
func (s *monitorState) changes(before *monitorState) []string {
	var lines []string
	report := func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }
	var old *cluster.Evaluation
	known, oldDeployment := map[cluster.ID]api.AllocListStub{}, (*cluster.Deployment)(nil)
	if before != nil {
		old, oldDeployment = before.evaluation(), before.deployment
		for _, a := range before.allocs {
			known[a.ID] = a
		}
	} else if !s.eval.IsZero() {
		report("Monitoring evaluation %q", s.formatID(s.eval))
	}
	e := s.evaluation()
	if e != nil && old == nil {
		report("Evaluation triggered by job %q", e.JobID)
	}
	lines = append(lines, s.allocChanges(known, before == nil)...)
	lines = append(lines, s.checkChanges(before)...)
	if e != nil {
		was := cluster.EvalPending
		if old != nil {
			was = old.Status
		}
		if was != e.Status {
			report("Evaluation status changed: %q -> %q", was, e.Status)
			report("Evaluation %q finished with status %q", s.formatID(e.ID), e.Status)
		}
	}
	if s.until != untilPlaced {
		return lines
	}
	lines = append(lines, s.deploymentChanges(oldDeployment)...)
	if text := s.manualHealthHint(); text != "" && (before == nil || before.manualHealthHint() == "") {
		lines = append(lines, text)
	}
	if s.waitForPromotion && s.needsPromotion() && (before == nil || before.deployment == nil || !before.needsPromotion()) {
		lines = append(lines, strings.Split(s.promotionHint(), "\n")...)
	}
	return lines
}

func (s *monitorState) allocChanges(known map[cluster.ID]api.AllocListStub, first bool) []string {
	var lines []string
	report := func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }
	for _, a := range s.allocs {
		was, seen := known[a.ID]
		if !seen {
			if first && a.EvalID != s.eval {
				continue // it was there before
			}
			report("Allocation %q created: node %q, group %q", s.formatID(a.ID), s.formatID(a.NodeID), a.TaskGroup)
		} else if was.JobVersion != a.JobVersion {
			report("Allocation %q modified: node %q, group %q", s.formatID(a.ID), s.formatID(a.NodeID), a.TaskGroup)
		}
		if was.ClientStatus != a.ClientStatus && seen || !seen && a.ClientStatus != cluster.ClientPending {
			report("Allocation %q status changed: %q -> %q%s", s.formatID(a.ID), was.ClientStatus, a.ClientStatus, parenthesize(a.ClientDescription))
		}
		for _, task := range slices.Sorted(maps.Keys(a.TaskStates)) {
			for _, e := range newEvents(was.TaskStates[task].Events, a.TaskStates[task].Events) {
				report("Allocation %q task %q: %s: %s", s.formatID(a.ID), task, e.Type, e.DisplayMessage)
			}
		}
	}
	return lines
}

func parenthesize(text string) string {
	if text == "" {
		return ""
	}
	return " (" + text + ")"
}

// newEvents are the events that came since, without those of every ordinary start. What follows the last one known is new
// whatever its time: clocks are set back. Only where that one is forgotten, times decide.
func newEvents(old, now []cluster.TaskEventView) []cluster.TaskEventView {
	if len(old) > 0 {
		last := old[len(old)-1]
		for i, e := range slices.Backward(now) {
			if e.Time == last.Time && e.Type == last.Type {
				now = now[i+1:]
				break
			}
			if i == 0 {
				now = slices.DeleteFunc(slices.Clone(now), func(e cluster.TaskEventView) bool { return e.Time <= last.Time })
			}
		}
	}
	var list []cluster.TaskEventView
	for _, e := range now {
		switch cluster.ParseEventType(e.Type) {
		case cluster.EventReceived, cluster.EventTaskSetup, cluster.EventStarted:
			continue
		}
		list = append(list, e)
	}
	return list
}

func (s *monitorState) deploymentChanges(old *cluster.Deployment) []string {
	d := s.deployment
	if d == nil {
		return nil
	}
	var lines []string
	if old == nil || old.ID != d.ID {
		lines = append(lines, fmt.Sprintf("Monitoring deployment %q", s.formatID(d.ID)))
		old = &cluster.Deployment{Status: cluster.DeploymentRunning}
	}
	if d.Active() && d.Status != old.Status {
		lines = append(lines, fmt.Sprintf("Deployment %q status changed: %q -> %q", s.formatID(d.ID), old.Status, d.Status))
	}
	if d.Status == cluster.DeploymentPaused && d.Status != old.Status {
		lines = append(lines, fmt.Sprintf("To continue, run `cluster deployment resume %s`", d.ID.Short()))
	}
	for _, name := range slices.Sorted(maps.Keys(d.TaskGroups)) {
		g, was := d.TaskGroups[name], old.TaskGroups[name]
		if g.PlacedAllocs != was.PlacedAllocs || g.HealthyAllocs != was.HealthyAllocs || g.UnhealthyAllocs != was.UnhealthyAllocs {
			lines = append(lines, fmt.Sprintf("Deployment %q group %q: %d desired, %d placed, %d healthy, %d unhealthy",
				s.formatID(d.ID), name, g.DesiredTotal, g.PlacedAllocs, g.HealthyAllocs, g.UnhealthyAllocs))
		}
	}
	return lines
}

// liveViewLines is the scene for a terminal: at most height lines, those that matter least left out.
func (o *output) liveViewLines(s *monitorState, height int) []string {
	lines := []string{o.bold(fmt.Sprintf("Job %q, version %d", s.job.ID, s.job.Version))}
	if e := s.evaluation(); e != nil {
		lines = append(lines, fmt.Sprintf("Evaluation %s  %s", s.formatID(e.ID), o.status(e.Status)))
	}
	if d := s.deployment; d != nil && s.until == untilPlaced {
		lines = append(lines, fmt.Sprintf("Deployment %s  %s  %s", s.formatID(d.ID), o.status(d.Status), printable(d.StatusDescription)), "")
		lines = append(lines, o.tableLines(o.deploymentRows(d))...)
		if s.needsPromotion() {
			lines = append(append(lines, ""), strings.Split(s.promotionHint(), "\n")...)
		}
		if text := s.manualHealthHint(); text != "" {
			lines = append(lines, "", text)
		}
	}
	if blocked := blockedEvaluation(s.evals); blocked != nil && s.until == untilPlaced {
		lines = append(lines, "")
		lines = append(lines, placementFailures(blocked)...)
	}
	if failing := s.checkChanges(nil); len(failing) > 0 {
		lines = append(append(lines, ""), failing...)
	}
	rows := [][]string{{"Allocation", "Node", "Group", "Version", "Status", "Health", "Last Event"}}
	shown := s.displayAllocs()
	waiting := slices.ContainsFunc(shown, func(a api.AllocListStub) bool { return s.waitReason(a) != "" })
	if waiting {
		rows[0] = slices.Insert(rows[0], 6, "Waiting For")
	}
	room := max(height-len(lines)-4, 3)
	for i, a := range shown {
		if i == room {
			break
		}
		row := []string{s.formatID(a.ID), a.NodeName, a.TaskGroup, fmt.Sprint(a.JobVersion), withDetail(a.ClientStatus.String(), allocStatusDetail(a, false)), healthLabel(a), o.lastEvent(a)}
		if waiting {
			row = slices.Insert(row, 6, cmp.Or(s.waitReason(a), "-"))
		}
		rows = append(rows, row)
	}
	if len(shown) > 0 {
		lines = append(append(lines, ""), o.tableLines(rows)...)
	}
	if len(shown) > room {
		lines = append(lines, o.faint(fmt.Sprintf("and %d more", len(shown)-room)))
	}
	return lines[:min(len(lines), height)]
}

// displayAllocs are the allocations worth looking at: those that are not at rest first, then those of this version, the newest first.
func (s *monitorState) displayAllocs() []api.AllocListStub {
	var list []api.AllocListStub
	for _, a := range s.allocs {
		if a.JobVersion == s.job.Version || !a.ClientStatus.Terminal() {
			list = append(list, a)
		}
	}
	rank := func(a api.AllocListStub) int {
		switch {
		case a.ClientStatus == cluster.ClientPending, hasFailedOrRestarted(a) && !a.ClientStatus.Terminal():
			return 0
		case !a.ClientStatus.Terminal():
			return 1
		}
		return 2
	}
	slices.SortStableFunc(list, func(a, b api.AllocListStub) int {
		if d := rank(a) - rank(b); d != 0 {
			return d
		}
		return int(b.CreateIndex) - int(a.CreateIndex)
	})
	return list
}

func healthLabel(a api.AllocListStub) string {
	switch d := a.DeploymentStatus; {
	case d == nil || d.Healthy == nil:
		return "-"
	case *d.Healthy:
		return "healthy"
	}
	return "unhealthy"
}

// lastEvent is the newest thing that happened to any task of the allocation.
func (o *output) lastEvent(a api.AllocListStub) string {
	var newest cluster.TaskEventView
	for _, name := range slices.Sorted(maps.Keys(a.TaskStates)) {
		if events := a.TaskStates[name].Events; len(events) > 0 && events[len(events)-1].Time >= newest.Time {
			newest = events[len(events)-1]
		}
	}
	if newest.Type == "" {
		return "-"
	}
	return newest.Type + ": " + firstLine(newest.DisplayMessage) + " (" + o.ago(newest.Time) + ")"
}
