// This file finds the failures of tasks, the failovers of allocations, and reboots.

package incidents

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/problems"
)

func (o *observer) observeAllocations() {
	var all []occurrence
	completions := map[cluster.JobKey][]time.Time{}
	for a := range o.Snapshot.Allocs() {
		if parent := (cluster.JobKey{Namespace: a.Namespace(), ID: a.Job.ParentID}); parent.ID != "" && a.ClientStatus == cluster.ClientComplete && !a.ServerTerminal() {
			completions[parent] = append(completions[parent], fromNanos(a.ModifyTime))
		}
	}
	for a := range o.Snapshot.Allocs() {
		if a.Group() == nil || problems.IsAuxiliary(a.Job) || a.Job.Meta[cluster.MetaComposeOneOff] != "" || a.Job.IsBackupTest() {
			continue
		}
		for i := range a.TaskStates {
			for _, e := range failures(&a.TaskStates[i]) {
				all = append(all, o.failure(a, a.TaskStates[i].Name, e, completions))
			}
			all = append(all, o.reboots(a, &a.TaskStates[i])...)
		}
		if lost := o.Snapshot.Alloc(a.Details().PreviousAllocation); lost != nil && lost.NodeID != a.NodeID {
			all = append(all, o.failover(lost, a)...)
		}
	}
	o.merge(all...)
}

// failures returns the events of a task that are an unrequested exit, a failed start, a restart by a
// health check, or an OOM kill.
func failures(t *cluster.TaskState) (found []*cluster.TaskEvent) {
	requested, started := false, false
	for i := range t.Events {
		e, failed := &t.Events[i], false
		switch e.Type {
		case cluster.EventStarted:
			requested, started = false, true
		case cluster.EventRestartSignaled:
			requested, failed = true, e.Details != nil && e.Details.Cause == cluster.CauseCheckFailing
		case cluster.EventKilling, cluster.EventSiblingFailed, cluster.EventLeaderDead, cluster.EventMainDead:
			requested = true
		case cluster.EventTerminated:
			var next cluster.TaskEvent
			if i+1 < len(t.Events) {
				next = t.Events[i+1]
			}
			restarts := next.Type == cluster.EventRestarting
			succeeded := e.Details == nil || e.Details.ExitCode == 0 && e.Details.Signal == 0 && !e.Details.OOMKilled
			// A request comes shortly before its exit, so near the start of a full list it may have been dropped.
			mayBeRequested := requested || !started && len(t.Events) >= cluster.MaxTaskEvents && i < cluster.MaxTaskEvents/2
			failed = !mayBeRequested && !isReboot(&next) && (!succeeded || restarts || t.Failed && next.Type == cluster.EventNotRestarting)
		case cluster.EventDriverFailure, cluster.EventSetupFailure, cluster.EventFailedValidation:
			failed = true
		default:
			failed = e.IsChildOOMKill()
		}
		if failed {
			found = append(found, e)
		}
	}
	return found
}

func isReboot(e *cluster.TaskEvent) bool {
	return e.Type == cluster.EventRestarting && e.Details != nil && (e.Details.Message == cluster.HostRebooted || e.Details.Message == cluster.HostStoppedTask)
}

// reboots returns the reboots of its node that a task has been through.
func (o *observer) reboots(a *cluster.Allocation, t *cluster.TaskState) (found []occurrence) {
	for i := range t.Events {
		if e := &t.Events[i]; isReboot(e) {
			at := fromNanos(e.Time)
			found = append(found, occurrence{"reboot/" + a.NodeID.String(), api.Incident{Kind: api.IncidentReboot, Severity: api.SeverityWarning,
				Start: at, End: at, Title: "Node " + a.NodeName + " rebooted or was shut down", CausedBy: o.nodeDownIncident(a.NodeID, at),
				Object: a.NodeName, NodeID: a.NodeID, NodeName: a.NodeName}})
		}
	}
	return found
}

// failure describes an event that failures has returned. completions has, for each parent job, the times at
// which its launches succeeded.
func (o *observer) failure(a *cluster.Allocation, task string, e *cluster.TaskEvent, completions map[cluster.JobKey][]time.Time) occurrence {
	i, g := jobIncident(a.Job), a.Group()
	i.Kind, i.Severity, i.Task, i.NodeID, i.NodeName = api.IncidentExit, api.SeverityWarning, task, a.NodeID, a.NodeName
	i.Start, i.CauseTime, i.Cause = fromNanos(e.Time), endOfOutput(a.Task(task), e), describeFailure(a, g.Task(task), e)
	i.AllocID = a.ID
	if e.Details != nil && e.Details.OOMKilled {
		i.Kind = api.IncidentOOMKill
	}
	if len(g.Tasks) > 1 || len(a.Job.TaskGroups) > 1 {
		i.Cause = fmt.Sprintf("task %s: %s", task, i.Cause)
	}
	if d, found := o.deploymentIncident(a.DeploymentID); found && a.Health != cluster.HealthHealthy && (d.isOpen() || !i.Start.After(d.End)) {
		i.CausedBy = d.ID
	}
	outcome := " failed"
	restarted, last := o.nextStart(a, task, e.Time)
	i.End = restarted
	switch spec := g.Task(task); {
	case e.IsChildOOMKill():
		outcome, i.End = " ran out of memory", i.Start
	case a.Job.ParentID != "":
		i.Severity = api.SeverityCritical
		if i.End.IsZero() { // it lasts until a launch succeeds
			i.End = firstAfter(completions[cluster.JobKey{Namespace: i.Namespace, ID: i.JobID}], i.Start)
		}
		if parent := o.Snapshot.Job(i.Namespace, i.JobID); i.End.IsZero() && (parent == nil || parent.Stop || o.isDismissed(a.Job)) {
			i.End = i.Start
		}
	case a.Job.IsBatch():
		if i.End.IsZero() && last.ClientStatus.Terminal() {
			i.End = i.Start
		}
	default:
		if g.Count == 1 && !a.Job.IsSystem() && !a.Role.Beside() && spec != nil && spec.Hook() == "" {
			outcome, i.Severity = " down", api.SeverityCritical
		}
	}
	if i.End.IsZero() && a.Job.ParentID == "" && (last.ServerTerminal() || last.ClientStatus == cluster.ClientComplete) {
		i.End = later(i.Start, fromNanos(last.ModifyTime))
	}
	series := strings.Join([]string{"task", i.Namespace, i.JobID, a.TaskGroup, task}, "/")
	if i.End.IsZero() && a.Job.ParentID == "" && o.isAbandoned(last) { // the state does not have the time of that
		i.End = i.Start
		if r, found := o.find(series, i.Start); found && r.isOpen() {
			i.End = later(i.Start, o.Now)
		}
	}
	i.Title = subject(i) + outcome
	return occurrence{series, i}
}

// isAbandoned reports whether an allocation has failed, and no replacement is to come. The scheduler stops
// only live allocations, so its desired status does not show that.
func (o *observer) isAbandoned(a *cluster.Allocation) bool {
	job := o.Snapshot.Job(a.Namespace(), a.JobID())
	switch {
	case !a.ClientStatus.Terminal():
		return false
	case job == nil || job.Stop || job.CreateIndex != a.Job.CreateIndex || job.Group(a.TaskGroup) == nil:
		return true
	case a.Role.Beside():
		d := o.Snapshot.Deployment(a.DeploymentID)
		return d == nil || !d.Active()
	case job.IsSystem():
		return o.Snapshot.Node(a.NodeID) == nil
	}
	return int(a.Index) >= job.Group(a.TaskGroup).Count
}

// endOfOutput returns a time just after the output of a failed run. Output can reach the log after the exit, but
// not after the node has decided on the restart.
func endOfOutput(t *cluster.TaskState, failure *cluster.TaskEvent) time.Time {
	end := fromNanos(failure.Time).Add(2 * time.Second)
	for _, e := range t.Events {
		if e.Type == cluster.EventRestarting && e.Time >= failure.Time {
			end = earlier(end, fromNanos(e.Time))
		}
	}
	return end.Truncate(time.Millisecond).Add(time.Millisecond)
}

// isDismissed reports whether a user has stopped a launch, or it no longer exists.
func (o *observer) isDismissed(launch *cluster.Job) bool {
	current := o.Snapshot.Job(launch.Namespace, launch.ID)
	return current == nil || current.Stop
}

func firstAfter(times []time.Time, after time.Time) (first time.Time) {
	for _, t := range times {
		if t.After(after) && (first.IsZero() || t.Before(first)) {
			first = t
		}
	}
	return first
}

// nextStart returns when the task first started after a time, in the allocation or in one that replaces
// it. If it has not, the time is zero, and last is the newest of those allocations.
func (o *observer) nextStart(a *cluster.Allocation, task string, after int64) (at time.Time, last *cluster.Allocation) {
	for first := a; ; {
		if t := a.Task(task); t != nil {
			if a != first && t.StartedAt != 0 {
				return fromNanos(max(t.StartedAt, after)), a
			}
			if i := slices.IndexFunc(t.Events, func(e cluster.TaskEvent) bool { return e.Type == cluster.EventStarted && e.Time > after }); i >= 0 {
				return fromNanos(t.Events[i].Time), a
			}
		}
		next := o.Snapshot.Alloc(a.Details().NextAllocation)
		if next == nil || next.CreateIndex <= a.CreateIndex {
			return time.Time{}, a
		}
		a = next
	}
}

// describeFailure returns the cause of a failure as a phrase. task may be nil.
func describeFailure(a *cluster.Allocation, task *cluster.Task, e *cluster.TaskEvent) string {
	var d cluster.EventDetails
	if e.Details != nil {
		d = *e.Details
	}
	text := fmt.Sprintf("exited with code %d", d.ExitCode)
	switch {
	case e.IsChildOOMKill():
		return "a process was " + describeOOMKill(a, task)
	case d.OOMKilled:
		return describeOOMKill(a, task)
	case e.Type == cluster.EventRestartSignaled:
		return "restarted by a failing health check: " + e.DisplayMessage()
	case e.Type != cluster.EventTerminated:
		return "failed to start: " + e.DisplayMessage()
	case d.Signal != 0:
		text = fmt.Sprintf("killed by signal %d", d.Signal)
	}
	if d.Message != "" {
		text += " (" + d.Message + ")"
	}
	return text
}

func describeOOMKill(a *cluster.Allocation, task *cluster.Task) string {
	if task == nil {
		return "killed for lack of memory"
	}
	granted := a.Granted(task)
	if granted.MemoryMaxMB < 0 || task.HasUnlimitedMemory() {
		return "killed because node " + a.NodeName + " ran out of memory"
	}
	return fmt.Sprintf("killed at its memory limit of %d MiB", max(granted.MemoryMB, granted.MemoryMaxMB, task.MemoryHardLimitMB()))
}

// failover describes the replacement of an allocation, if that was lost with its node. It lasts until a task
// of the replacement starts.
func (o *observer) failover(lost, a *cluster.Allocation) []occurrence {
	i := jobIncident(a.Job)
	i.Kind, i.Severity, i.Start, i.NodeID, i.NodeName = api.IncidentFailover, api.SeverityWarning, fromNanos(a.CreateTime), a.NodeID, a.NodeName
	series := strings.Join([]string{"failover", i.Namespace, i.JobID, lost.NodeID.String()}, "/")
	down, wasDown := o.find(problemSeries(problems.NodeDownID(lost.NodeID)), i.Start)
	wasDown = wasDown && !i.Start.Before(down.Start.Add(-time.Second)) && (down.isOpen() || !i.Start.After(down.End))
	if !wasDown && lost.ClientStatus != cluster.ClientLost && lost.ClientStatus != cluster.ClientUnknown {
		return nil
	}
	if wasDown {
		i.CausedBy = down.ID
	}
	for _, t := range a.TaskStates {
		if started := fromNanos(t.StartedAt); t.StartedAt != 0 && (i.End.IsZero() || started.Before(i.End)) {
			i.End = later(started, i.Start)
		}
	}
	if i.End.IsZero() && a.Terminal() {
		i.End = i.Start
	}
	i.Title, i.Cause = subject(i)+" failed over to node "+a.NodeName, "node "+lost.NodeName+" was lost"
	return []occurrence{{series, i}}
}
