// This file diagnoses allocations and tasks from their status and events.

package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// allocSlot is a position of a group that needs an allocation: an index or, for system jobs, a
// node.
type allocSlot struct {
	index  int
	up     *Allocation // the working allocation, of any version, or nil
	newest *Allocation // the last allocation that was placed there and not replaced, or nil
}

// allocSlots returns the slots of each group, in order.
func (di *DiagnosisInput) allocSlots() map[string][]*allocSlot {
	all := map[string][]*allocSlot{}
	byNode := map[string]map[ID]*allocSlot{}
	for i := range di.Job.TaskGroups {
		g := &di.Job.TaskGroups[i]
		byNode[g.Name] = map[ID]*allocSlot{}
		if !di.Job.IsSystem() {
			all[g.Name] = make([]*allocSlot, g.Count)
			for index := range all[g.Name] {
				all[g.Name][index] = &allocSlot{index: index}
			}
		}
	}
	for _, a := range di.Allocs {
		if a.Job.CreateIndex != di.Job.CreateIndex || byNode[a.TaskGroup] == nil {
			continue
		}
		wanted := !a.ServerTerminal()
		left := !wanted && (a.ClientStatus == ClientLost || a.ClientStatus == ClientFailed) && a.Details().NextAllocation.IsZero() // and not replaced
		neverHadSlot := a.ClientStatus == ClientLost && a.Role.Beside()
		if !wanted && (!left || neverHadSlot || di.Job.IsSystem()) {
			continue
		}
		var w *allocSlot
		switch {
		case di.Job.IsSystem():
			if w = byNode[a.TaskGroup][a.NodeID]; w == nil {
				w = &allocSlot{index: int(a.Index)}
				byNode[a.TaskGroup][a.NodeID] = w
				all[a.TaskGroup] = append(all[a.TaskGroup], w)
			}
		case int(a.Index) < len(all[a.TaskGroup]):
			w = all[a.TaskGroup][a.Index]
		default:
			continue // beyond the desired count
		}
		if di.isWorking(a) && (w.up == nil || a.CreateIndex > w.up.CreateIndex) {
			w.up = a
		}
		if w.newest == nil || a.supersedes(w.newest) {
			w.newest = a
		}
		if di.Job.IsBatch() && w.up != nil && w.up.ClientStatus == ClientComplete && w.up.Job.Version < w.newest.Job.Version {
			w.up = nil // it has done the work of an earlier version
		}
	}
	return all
}

// supersedes reports whether the allocation represents its slot better than the other: it has a
// newer job version, possibly by an in-place update, or was created later.
func (a *Allocation) supersedes(other *Allocation) bool {
	return cmp.Or(cmp.Compare(a.Job.Version, other.Job.Version), cmp.Compare(a.CreateIndex, other.CreateIndex)) > 0
}

// isWorking reports whether the allocation is running and healthy, or has completed its work.
func (di *DiagnosisInput) isWorking(a *Allocation) bool {
	if a.ServerTerminal() {
		return false
	}
	if a.ClientStatus == ClientComplete {
		return a.Job.IsBatch() || a.RanToCompletion()
	}
	n := di.node(a.NodeID)
	return a.ClientStatus == ClientRunning && (a.Health != HealthUnhealthy || di.hasRecovered(a)) && len(a.failingServices()) == 0 && n != nil && n.Status != NodeStatusDown &&
		!n.hasFailedData(a) && !a.awaitsReadiness() &&
		!slices.ContainsFunc(a.TaskStates, func(t TaskState) bool { return t.Failed || t.State == TaskPending && t.Restarts > 0 })
}

// hasRecovered reports whether the allocation has restarted or become ready, or a container has become
// healthy, since it was marked unhealthy, and it now passes its checks.
func (di *DiagnosisInput) hasRecovered(a *Allocation) bool {
	start := a.lastTransition()
	restarted := start > a.HealthTime && di.Now.UnixNano()-start > int64(startGrace)
	ready := a.Group().HasReadinessProbe() && a.TasksReady()
	return a.ClientStatus == ClientRunning && (restarted || ready || a.healthcheckPassedSince(a.HealthTime)) && len(a.failingServices()) == 0
}

// healthcheckPassedSince reports whether a container's failing health check has passed since then.
func (a *Allocation) healthcheckPassedSince(since int64) bool {
	return slices.ContainsFunc(a.TaskStates, func(t TaskState) bool {
		return slices.ContainsFunc(t.Events, func(e TaskEvent) bool {
			return e.Time > since && e.Type == EventHookMessage && e.cause() == CauseNone
		})
	})
}

// failingServices returns the allocation's services whose checks do not pass, except those of
// completed tasks.
func (a *Allocation) failingServices() (names []string) {
	g := a.Group()
	completed, next := uint64(0), len(g.Services)
	for i := range g.Tasks {
		t := &g.Tasks[i]
		if t.MayComplete() && a.taskExitedSuccessfully(t.Name) {
			completed |= bitRange(next, len(t.Services))
		}
		next += len(t.Services)
	}
	for i, s := range g.AllServices() {
		if !hasServiceBit(a.Passing|completed, i) && (len(s.Checks) > 0 || g.isGatedService(i)) {
			names = append(names, s.Name)
		}
	}
	return names
}

// runningInitTask returns the first prestart task that must complete before the main tasks start, or "".
func (a *Allocation) runningInitTask() (name string) {
	order := 0
	for _, state := range a.TaskStates {
		if t := a.Group().Task(state.Name); t != nil && t.Hook() == HookPrestart && !t.IsLongRunning() && state.State != TaskDead &&
			(name == "" || t.StartOrder() < order) {
			name, order = t.Name, t.StartOrder()
		}
	}
	return name
}

// lastTransition returns the time of the latest task start or finish, or else the creation time.
func (a *Allocation) lastTransition() int64 {
	at := int64(0)
	for _, t := range a.TaskStates {
		at = max(at, t.StartedAt, t.LastRestart, t.FinishedAt)
	}
	return cmp.Or(at, a.CreateTime)
}

func (di *DiagnosisInput) node(id ID) *Node {
	if di.Node != nil {
		return di.Node(id)
	}
	if di.nodes == nil {
		di.nodes = map[ID]*Node{}
		for _, n := range di.Nodes {
			di.nodes[n.ID] = n
		}
	}
	return di.nodes[id]
}

func (di *DiagnosisInput) alloc(id ID) *Allocation {
	if id.IsZero() {
		return nil
	}
	if di.allocs == nil {
		di.allocs = map[ID]*Allocation{}
		for _, a := range di.Allocs {
			di.allocs[a.ID] = a
		}
	}
	return di.allocs[id]
}

const (
	// recentFailureWindow is how long after a failure a restarted allocation still counts as
	// failing.
	recentFailureWindow = 10 * time.Minute
	// startGrace is how long after a start failing checks are not reported.
	startGrace = 10 * time.Second
)

// slotCause returns the problem with a slot, or nil.
func (di *DiagnosisInput) slotCause(g *TaskGroup, w *allocSlot) *Cause {
	a := w.newest
	if a == nil {
		return di.unplaced(g, 0)
	}
	c := di.allocCause(a)
	if before := di.alloc(a.Details().PreviousAllocation); before != nil && (c == nil || c.Waits) && before.ClientStatus == ClientFailed && di.Now.UnixNano()-before.ModifyTime < int64(recentFailureWindow) &&
		before.Job.CreateIndex == a.Job.CreateIndex && before.Job.Version == a.Job.Version && !before.FailedByDisk() {
		// It replaced a failed allocation, and has not yet proved healthy.
		if old := di.allocCause(before); old != nil && a.Health != HealthHealthy && !(old.Code.isStartFailure() && di.hasRecovered(a)) {
			c = old
			c.Details = append(c.Details, fmt.Sprintf("allocation %s recently replaced it on node %s", a.ID.Short(), a.NodeName))
		}
	}
	if c == nil && w.up == nil && a.ClientStatus.Terminal() {
		return di.unplaced(g, a.ModifyTime)
	}
	if c == nil {
		return nil
	}
	c.TaskGroup = g.Name
	if a.ClientStatus == ClientLost || a.ClientStatus == ClientFailed {
		di.explainReschedule(g, w, c)
	}
	return c
}

// explainReschedule adds when a terminal allocation will be rescheduled, or why it will not.
func (di *DiagnosisInput) explainReschedule(g *TaskGroup, w *allocSlot, c *Cause) {
	a, again := w.newest, di.rescheduleRemedy()
	for _, eval := range di.Evals {
		if eval.ID == a.Details().FollowupEvalID && eval.Status == EvalPending && eval.WaitUntil > di.Now.UnixNano() {
			if di.rescheduleAbandoned(w, eval.WaitUntil) {
				c.Details = append(c.Details, "it will not be rescheduled automatically, because the deployment of its version failed")
				c.Remedies = append(c.Remedies, again)
				return
			}
			c.Details = append(c.Details, fmt.Sprintf("it will be rescheduled at %s, possibly on another node", formatClock(eval.WaitUntil)))
			return
		}
	}
	if failure := di.unplaced(g, 0); failure != nil && !failure.Waits {
		c.Details = append(c.Details, "a replacement cannot be placed: "+failure.Text)
		c.Details = append(c.Details, failure.Details...)
		c.Remedies = append(c.Remedies, failure.Remedies...)
		return
	}
	if a.ClientStatus == ClientFailed && !a.ServerTerminal() && !slices.ContainsFunc(di.Evals, func(eval *Evaluation) bool { return !eval.Done() }) {
		c.Details = append(c.Details, "it will not be rescheduled automatically")
		c.Remedies = append(c.Remedies, again)
	}
}

// rescheduleAbandoned reports whether the scheduler will skip rescheduling the failed allocation at
// that time, despite its policy. It does so if the deployment of that version failed, and either an
// older allocation still runs or the progress deadline has passed.
func (di *DiagnosisInput) rescheduleAbandoned(w *allocSlot, at int64) bool {
	a := w.newest
	if a.Health == HealthHealthy {
		return false
	}
	for _, d := range di.Deployments {
		part, member := d.TaskGroups[a.TaskGroup]
		if !member || d.Status != DeploymentFailed || d.JobCreateIndex != a.Job.CreateIndex || d.JobVersion != a.Job.Version || d.ID != a.DeploymentID {
			continue
		}
		older := func(b *Allocation) bool {
			return b.TaskGroup == a.TaskGroup && b.Job.CreateIndex == a.Job.CreateIndex && b.Job.Version < a.Job.Version
		}
		return w.up != nil && older(w.up) || !time.Unix(0, at).Before(part.RequireProgressBy) && slices.ContainsFunc(di.Allocs, older)
	}
	return false
}

// allocCause returns the problem with an allocation, or nil.
func (di *DiagnosisInput) allocCause(a *Allocation) *Cause {
	c := &Cause{AllocID: a.ID, NodeID: a.NodeID, NodeName: a.NodeName, Since: a.ModifyTime}
	n := di.node(a.NodeID)
	if a.ClientStatus == ClientLost || !a.ClientStatus.Terminal() && (a.ClientStatus == ClientUnknown || n == nil || n.Status == NodeStatusDown || n.Status == NodeStatusDisconnected) {
		c.Code = CauseNodeLost
		if n != nil && n.StatusUpdatedAt > 0 && n.Status != NodeStatusReady {
			c.Since = n.StatusUpdatedAt * int64(time.Second)
		}
		return c
	}
	if disk := di.diskCause(a, n); disk != nil {
		return disk
	}
	if worst := a.worstTask(di.Now); worst != nil {
		worst.AllocID, worst.NodeID, worst.NodeName = c.AllocID, c.NodeID, c.NodeName
		di.addRemedies(a, worst)
		return worst
	}
	start := di.Now.Sub(time.Unix(0, a.lastTransition()))
	settled := a.Health != HealthUnknown || a.DeploymentID.IsZero() || !di.deploying(a.DeploymentID)
	switch names := a.failingServices(); {
	case a.ClientStatus == ClientFailed:
		c.Code, c.Text, c.Logged = CauseTaskFailed, cmp.Or(a.Details().ClientDescription, "the allocation failed"), true
		di.addRemedies(a, c)
	case a.ClientStatus == ClientPending && a.Ready():
		c.Code, c.Waits, c.Text = CauseStarting, true, "the allocation is ready, and starts once the previous version's allocation has stopped"
	case a.ClientStatus == ClientPending:
		c.Code, c.Waits, c.Text, c.Since = CauseStarting, true, "the node is preparing the allocation", a.CreateTime
	case a.awaitsReadiness():
		di.explainUnready(a, c, settled)
	case a.ClientStatus == ClientRunning && len(names) > 0 && a.Health != HealthUnhealthy && a.runningInitTask() != "":
		c.Code, c.Waits, c.Task, c.Since = CauseStarting, true, a.runningInitTask(), a.lastTransition()
		c.Text = fmt.Sprintf("the main tasks are waiting for the prestart task %q to complete", c.Task)
	case a.ClientStatus == ClientRunning && len(names) > 0 && (start > startGrace || a.Health == HealthUnhealthy):
		c.Code, c.Since, c.Logged, c.Waits = CauseCheckFailing, a.lastTransition(), true, !settled
		c.Text = fmt.Sprintf("the allocation is running, but the health checks of service %s are failing, so it receives no traffic", inQuotes(names))
		c.Details = a.Group().portMappingHints(names)
		di.addRemedies(a, c)
	case a.ClientStatus == ClientRunning && len(names) > 0:
		c.Code, c.Waits, c.Text, c.Since = CauseStarting, true, "the allocation has just started, and its health checks have not passed yet", a.lastTransition()
	case a.ClientStatus == ClientRunning && a.Health == HealthUnhealthy && !di.hasRecovered(a):
		c.Code, c.Since, c.Text, c.Logged = CauseUnhealthy, a.HealthTime, "the allocation is running, but did not stay healthy long enough before its healthy_deadline", true
		di.addRemedies(a, c)
	default:
		return nil
	}
	return c
}

// deploying reports whether the deployment is active.
func (di *DiagnosisInput) deploying(id ID) bool {
	return slices.ContainsFunc(di.Deployments, func(d *Deployment) bool { return d.ID == id && d.Active() })
}

func inQuotes(names []string) string {
	return `"` + strings.Join(names, `" and "`) + `"`
}

// worstTask returns the task problem that most likely caused the others, or nil.
func (a *Allocation) worstTask(now time.Time) *Cause {
	var worst *Cause
	for i := range a.TaskStates {
		c := a.TaskStates[i].cause(now)
		if c != nil && (worst == nil || boolToInt(c.Waits)-boolToInt(worst.Waits) < 0 || c.Waits == worst.Waits && c.Since < worst.Since) {
			worst = c
		}
	}
	return worst
}

// eventSummary summarizes a task's events.
type eventSummary struct {
	failures           int        // unrequested exits and failed starts among the retained events
	first              int64      // time of the first
	failure            *TaskEvent // the last failure
	restarted          int64      // when the task started again after it, or else its time
	checks             bool       // that failure was a restart by check_restart or a probe
	notice             *TaskEvent // the slow operation in progress
	healthcheckFailing *TaskEvent // when the image's HEALTHCHECK started to fail, while the task keeps running
	oomKill            *TaskEvent // the last OOM kill that the task survived
}

// failedToStart reports whether the last failure was a failed start, from which a running task has
// recovered.
func (s *eventSummary) failedToStart() bool { return s.failure.Type != EventTerminated && !s.checks }

func (t *TaskState) summarizeEvents() (d eventSummary) {
	requested := false
	fail := func(e *TaskEvent) {
		d.failures++
		d.failure, d.restarted, d.notice, d.checks = e, e.Time, nil, false
		if d.first == 0 {
			d.first = e.Time
		}
	}
	for i := range t.Events {
		e := &t.Events[i]
		switch e.Type {
		case EventStarted:
			requested, d.notice, d.healthcheckFailing, d.oomKill = false, nil, nil, nil
			if d.failure != nil && d.restarted == d.failure.Time {
				d.restarted = e.Time
			}
		case EventRestartSignaled:
			if e.cause() == CauseCheckFailing {
				fail(e)
				d.checks = true
			}
			requested = true
		case EventKilling, EventSiblingFailed, EventLeaderDead, EventMainDead:
			requested = true
		case EventTerminated:
			if !requested {
				fail(e)
			}
		case EventDriverFailure, EventSetupFailure, EventFailedValidation:
			fail(e)
		case EventDriver:
			d.notice = e
		case EventHookMessage:
			switch code := e.cause(); {
			case e.IsChildOOMKill():
				d.oomKill = e
			case code == CauseCheckFailing:
				d.healthcheckFailing = e
			case code == CauseNone:
				d.healthcheckFailing = nil
			}
		}
	}
	return d
}

// cause returns the problem with the task, or nil.
func (t *TaskState) cause(now time.Time) *Cause {
	d := t.summarizeEvents()
	c := &Cause{Task: t.Name, Since: d.first}
	// The restart delay does not count: it can take most of the window, and shows no recovery.
	recent := d.failure != nil && now.UnixNano()-d.restarted < int64(recentFailureWindow)
	switch {
	case t.State == TaskDead && !t.Failed:
		return nil
	case t.State == TaskRunning && (!recent || d.failures < 2 || d.failedToStart()):
		return t.runningCause(&d, now)
	case t.State == TaskPending && d.notice != nil && (d.failure == nil || d.notice.Time >= d.failure.Time):
		c.Since = d.notice.Time
		if len(t.Events) > 0 && d.failure == nil {
			c.Since = t.Events[0].Time
		}
		t.explainWait(c, d.notice)
		return c
	case d.failure == nil && t.Failed:
		c.Code, c.Since, c.Text = CauseTaskFailed, t.FinishedAt, fmt.Sprintf("task %q failed", t.Name)
		if i := slices.IndexFunc(t.Events, func(e TaskEvent) bool { return e.Type == EventNotRestarting }); i >= 0 { // its node stopped it
			c.Details = append(c.Details, t.Events[i].DisplayMessage())
		}
		return c
	case d.failure == nil:
		return nil
	}
	t.explainFailure(c, &d)
	if t.State == TaskRunning {
		c.Details = append(c.Details, fmt.Sprintf("it is running again; its failures are reported until it has run for %.0f minutes",
			recentFailureWindow.Minutes()))
	}
	if (c.Code == CauseCrashLoop || c.Code == CauseOutOfMemory) && t.crashedSinceStart(&d) {
		c.Since = t.StartedAt
	}
	return c
}

// runningCause returns the problem with a task that is still running, or nil.
func (t *TaskState) runningCause(d *eventSummary, now time.Time) *Cause {
	switch {
	case d.oomKill != nil && now.UnixNano()-d.oomKill.Time < int64(recentFailureWindow):
		return &Cause{Code: CauseOutOfMemory, Task: t.Name, Since: d.oomKill.Time, Logged: true, Text: fmt.Sprintf("task %q is running, but ran out of memory: %s", t.Name, d.oomKill.DisplayMessage())}
	case d.healthcheckFailing != nil:
		return &Cause{Code: CauseCheckFailing, Task: t.Name, Since: d.healthcheckFailing.Time, Logged: true, Text: fmt.Sprintf("task %q is running, but its image's HEALTHCHECK is failing", t.Name)}
	}
	return nil
}

// crashedSinceStart reports whether the task has been in a crash loop since its first start, by
// extrapolating its restart count at the rate of the retained events.
func (t *TaskState) crashedSinceStart(d *eventSummary) bool {
	if t.StartedAt == 0 || d.failures < 2 || int(t.Restarts) < d.failures {
		return false
	}
	pace := (d.failure.Time - d.first) / int64(d.failures-1)
	return d.failure.Time-int64(t.Restarts+1)*pace <= t.StartedAt
}

// explainWait describes a task that has not started because its driver or its files are not ready.
func (t *TaskState) explainWait(c *Cause, notice *TaskEvent) {
	text := notice.DisplayMessage()
	c.Code, c.Text = notice.cause(), fmt.Sprintf("task %q: %s", t.Name, text)
	switch c.Code {
	case CauseWaitsForVariable:
		c.Text = fmt.Sprintf("task %q is waiting: %s", t.Name, strings.TrimPrefix(text, "waiting: "))
		if _, command, found := strings.Cut(text, ": cluster var put "); found {
			command, _, _ = strings.Cut(command, "; ")
			c.Remedies = append(c.Remedies, Remedy{"cluster var put " + command, "sets the missing variable; the task then starts automatically"})
		}
	case CauseVolumeMissing:
		c.awaitsRestore = true
	case "":
		c.Code, c.Waits = CauseStarting, true
	}
}

// explainFailure describes a task that exited unexpectedly or failed to start.
func (t *TaskState) explainFailure(c *Cause, d *eventSummary) {
	e := d.failure
	again := ""
	if t.Restarts > 0 {
		again = fmt.Sprintf(" (%s)", pluralize(int(t.Restarts), "restart", "restarts"))
	}
	switch {
	case d.checks && t.Failed:
		c.Code, c.Logged, c.Text = CauseCheckFailing, true, fmt.Sprintf("task %q was stopped by a failing health check, and its restart policy allows no more attempts: %s", t.Name, e.DisplayMessage())
	case d.checks:
		c.Code, c.Logged, c.Text = CauseCheckFailing, true, fmt.Sprintf("task %q keeps being restarted by a failing health check: %s", t.Name, e.DisplayMessage())
	case e.Type != EventTerminated:
		text := e.DisplayMessage()
		c.Code = cmp.Or(e.cause(), CauseStartFailed)
		c.Text = fmt.Sprintf("task %q failed to start: %s", t.Name, strings.TrimPrefix(text, fmt.Sprintf("start task %q: ", t.Name)))
	case e.Details != nil && e.Details.OOMKilled:
		c.Code, c.Logged, c.Text = CauseOutOfMemory, true, fmt.Sprintf("task %q exceeded its memory limit and was OOM-killed%s", t.Name, again)
	default:
		c.Code, c.Logged = CauseTaskFailed, true
		if t.Restarts > 1 || d.failures > 1 {
			c.Code = CauseCrashLoop
		}
		vis := "exited unexpectedly with code 0"
		if e.Details != nil && e.Details.Signal != 0 {
			vis = fmt.Sprintf("was killed by signal %d", e.Details.Signal)
		} else if e.Details != nil && e.Details.ExitCode != 0 {
			vis = fmt.Sprintf("exited with code %d", e.Details.ExitCode)
		}
		if e.Details != nil && e.Details.Message != "" {
			vis += " (" + e.Details.Message + ")"
		}
		c.Text = fmt.Sprintf("task %q %s%s", t.Name, vis, again)
	}
}
