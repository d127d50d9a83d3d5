// This file refines API statuses for display, as in "dead (failed)", and explains unhealthy tasks.

package display

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

// WithDetail appends a more specific word in parentheses to an API status. That word determines the
// color.
func WithDetail(status, word string) string {
	if word == "" || word == status {
		return status
	}
	return status + " (" + word + ")"
}

// AllocStatusDetail returns a more specific word than the allocation's client status, or "".
// unhealthy means that a check is failing.
func AllocStatusDetail(a api.AllocListStub, unhealthy bool) string {
	ended := func(happened cluster.EventType) bool {
		for _, t := range a.TaskStates {
			if slices.ContainsFunc(t.Events, func(e cluster.TaskEventView) bool { return cluster.ParseEventType(e.Type) == happened }) {
				return true
			}
		}
		return false
	}
	switch {
	case a.ClientStatus == cluster.ClientComplete && a.DesiredStatus == cluster.DesiredEvict:
		return "preempted"
	case a.ClientStatus == cluster.ClientComplete && a.DesiredStatus != cluster.DesiredRun && ended(cluster.EventKilled):
		return "stopped"
	case a.ClientStatus.Terminal() || a.ClientStatus == cluster.ClientUnknown:
		return ""
	case a.DesiredStatus != cluster.DesiredRun:
		return "stopping"
	}
	for _, t := range a.TaskStates {
		if t.State == cluster.TaskPending && t.Restarts > 0 {
			return "restarting"
		}
	}
	if unhealthy {
		return "unhealthy"
	}
	return ""
}

// JobStatusDetail returns "stopped", "complete" or "failed" for a job that is no longer running, or
// "" if unknown. It calls allocs only if the summary is ambiguous; allocs may return nil.
func JobStatusDetail(j api.JobListStub, allocs func() []api.AllocListStub) string {
	if j.Stop {
		return "stopped"
	}
	if j.Status != cluster.JobStatusDead || j.Periodic || j.ParameterizedJob || j.JobSummary == nil {
		return ""
	}
	complete, failed := 0, 0
	for _, g := range j.JobSummary.Summary {
		complete, failed = complete+g.Complete, failed+g.Failed+g.Lost
	}
	switch {
	case failed == 0 && complete == 0:
		return ""
	case failed > 0 && complete > 0:
		return detailFromLatestAllocs(j, allocs())
	case failed > 0:
		return "failed"
	}
	return completeDetail(j)
}

// completeDetail returns the detail for a job whose allocations all succeeded. Only batch jobs
// count as complete.
func completeDetail(j api.JobListStub) string {
	if j.Type == cluster.JobTypeBatch || j.Type == cluster.JobTypeSysBatch {
		return "complete"
	}
	return ""
}

// detailFromLatestAllocs decides by the latest allocation of each name, and of each node for system
// jobs.
func detailFromLatestAllocs(j api.JobListStub, allocs []api.AllocListStub) string {
	newest := map[string]api.AllocListStub{}
	for _, a := range allocs {
		slot := a.Name
		if j.Type == cluster.JobTypeSystem || j.Type == cluster.JobTypeSysBatch {
			slot += " on " + a.NodeID.String()
		}
		if old, ok := newest[slot]; !ok || a.CreateIndex > old.CreateIndex {
			newest[slot] = a
		}
	}
	for _, a := range newest {
		if a.ClientStatus == cluster.ClientFailed || a.ClientStatus == cluster.ClientLost {
			return "failed"
		}
	}
	if len(newest) == 0 {
		return ""
	}
	return completeDetail(j)
}

// maxAllocLookups limits, per job list, the allocation queries for jobs with an ambiguous summary.
const maxAllocLookups = 20

// JobStatusLabels returns the display status of each job.
func JobStatusLabels(c *cli.Context, client *api.Client, list []api.JobListStub) []string {
	lookups := 0
	words := make([]string, len(list))
	for i, j := range list {
		words[i] = WithDetail(j.Status, JobStatusDetail(j, func() []api.AllocListStub {
			if lookups++; lookups > maxAllocLookups {
				return nil
			}
			allocs, _, _ := client.JobAllocations(c.Ctx(), j.ID, false, api.Query{Namespace: j.Namespace}) // on error, the detail is omitted
			return allocs
		}))
	}
	return words
}

// JobStatusLabel returns the display status of one job.
func JobStatusLabel(c *cli.Context, client *api.Client, j *cluster.Job) string {
	stub := api.JobListStub{ID: j.ID, Namespace: j.Namespace, Type: j.Type, Stop: j.Stop, Status: j.Status, Periodic: j.IsPeriodic(), ParameterizedJob: j.IsParameterized()}
	if j.Status == cluster.JobStatusDead && !j.Stop {
		stub.JobSummary, _, _ = client.JobSummary(c.Ctx(), j.ID, api.Query{Namespace: j.Namespace}) // on error, the detail is omitted
	}
	return JobStatusLabels(c, client, []api.JobListStub{stub})[0]
}

const (
	// maxCheckedAllocs limits the allocations per job that are queried for check results, and
	// maxConcurrentChecks the concurrent queries.
	maxCheckedAllocs    = 100
	maxConcurrentChecks = 8
	// CheckQueryTimeout keeps an unreachable node from delaying the rest of the status.
	CheckQueryTimeout = 2 * time.Second
)

// FetchFailingChecks queries the nodes for the failing checks of the job's running allocations.
func FetchFailingChecks(c *cli.Context, client *api.Client, job *cluster.Job, allocs []api.AllocListStub) map[cluster.ID][]cluster.CheckStatus {
	checked := slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool {
		return g.HasProbes() || slices.ContainsFunc(g.AllServices(), func(s *cluster.Service) bool { return len(s.Checks) > 0 }) ||
			slices.ContainsFunc(g.Tasks, func(t cluster.Task) bool { return t.ConfiguresHealthcheck() })
	})
	if !checked {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.Ctx(), CheckQueryTimeout)
	defer cancel()
	var mu sync.Mutex // guards failing
	failing := map[cluster.ID][]cluster.CheckStatus{}
	var wg sync.WaitGroup
	slots := make(chan struct{}, maxConcurrentChecks)
	asked := 0
	for _, a := range allocs {
		if a.ClientStatus != cluster.ClientRunning || a.DesiredStatus != cluster.DesiredRun || asked == maxCheckedAllocs {
			continue
		}
		asked++
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			checks, err := client.AllocationChecks(ctx, a.ID, api.Query{Namespace: a.Namespace})
			if err != nil {
				return // the node may be unreachable
			}
			for _, id := range slices.Sorted(maps.Keys(checks)) {
				if checks[id].Status == cluster.CheckFailure {
					mu.Lock()
					failing[a.ID] = append(failing[a.ID], checks[id])
					mu.Unlock()
				}
			}
		})
	}
	wg.Wait()
	return failing
}

// HasFailingCheck reports whether any health check has failed. A pending check has not.
func HasFailingCheck(checks map[string]cluster.CheckStatus) bool {
	for _, check := range checks {
		if check.Status == cluster.CheckFailure {
			return true
		}
	}
	return false
}

// TaskTitle describes a task's state and, if it is dead, how it ended.
func TaskTitle(t *cluster.TaskState) string {
	title := fmt.Sprintf("Task %q is %q", t.Name, t.State)
	switch {
	case t.State != cluster.TaskDead:
		return title
	case t.Failed:
		return title + " (failed)"
	case slices.ContainsFunc(t.Events, func(e cluster.TaskEvent) bool { return e.Type == cluster.EventKilled }):
		return title + " (stopped)"
	}
	return title + " (complete)"
}

// PrintFailingChecks prints the failing checks and their output.
func PrintFailingChecks(o *cli.Output, allocs []api.AllocListStub, failing map[cluster.ID][]cluster.CheckStatus, verbose bool) {
	if len(failing) == 0 {
		return
	}
	o.Heading("Failing Checks")
	rows := [][]string{{"Allocation", "Service", "Check", "Output"}}
	for _, a := range allocs {
		for _, check := range failing[a.ID] {
			rows = append(rows, []string{termfmt.ID(a.ID, verbose), check.Service, check.Check, CheckOutput(check)})
		}
	}
	o.Table(rows)
}

// CheckOutput summarizes a failing check's output on one line.
func CheckOutput(c cluster.CheckStatus) string {
	text := termfmt.FirstLine(strings.TrimPrefix(c.Output, "nomad: "))
	if c.StatusCode == 0 {
		return termfmt.OrNone(text)
	}
	status := strings.TrimSpace(fmt.Sprintf("%d %s", c.StatusCode, http.StatusText(c.StatusCode)))
	if text == "" || text[0] == '<' { // an HTML page adds nothing to the status
		return "HTTP " + status
	}
	return fmt.Sprintf("HTTP %s: %s", status, text)
}

// notStartedReason returns what a task is waiting for, or why it failed to start. It returns "" if
// the task has run or the reason is unknown.
func notStartedReason(t cluster.TaskStateView) string {
	for _, e := range slices.Backward(t.Events) {
		switch cluster.ParseEventType(e.Type) {
		case cluster.EventRestarting, cluster.EventNotRestarting:
			continue
		case cluster.EventDriver, cluster.EventDriverFailure, cluster.EventSetupFailure:
			return e.DisplayMessage
		}
		break
	}
	return ""
}

// PrintNotStartedTasks prints why tasks that should run have not started. Each reason is printed once
// per task and group.
func PrintNotStartedTasks(o *cli.Output, allocs []api.AllocListStub, verbose bool) {
	rows := [][]string{{"Allocation", "Task", "Reason"}}
	known := map[[3]string]bool{}
	for _, a := range allocs {
		if a.DesiredStatus != cluster.DesiredRun || a.ClientStatus == cluster.ClientComplete {
			continue
		}
		for _, task := range slices.Sorted(maps.Keys(a.TaskStates)) {
			reason := notStartedReason(a.TaskStates[task])
			if key := [3]string{a.TaskGroup, task, reason}; reason != "" && !known[key] {
				known[key] = true
				rows = append(rows, []string{termfmt.ID(a.ID, verbose), task, reason})
			}
		}
	}
	if len(rows) > 1 {
		o.Heading("Not Started")
		o.Table(rows)
	}
}

// RestartHint explains how to run a finished job again.
func RestartHint(c *cli.Context, key cluster.JobKey) string {
	return fmt.Sprintf("`%s` runs it again", c.JobCommand("start", key))
}
