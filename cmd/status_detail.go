package cmd

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/monitor"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
)

// withDetail is the API's word with the one that a person would use after it, in brackets; that alone is coloured.
func withDetail(status, word string) string {
	if word == "" || word == status {
		return status
	}
	return status + " (" + word + ")"
}

// allocStatusDetail is the word for how an allocation is where the API's status does not say it, else "". A sick one has a failing check.
func allocStatusDetail(a api.AllocListStub, unhealthy bool) string {
	ended := func(happened cluster.EventType) bool {
		for _, t := range a.TaskStates {
			if slices.ContainsFunc(t.Events, func(e cluster.TaskEventView) bool { return cluster.ParseEventType(e.Type) == happened }) {
				return true
			}
		}
		return false
	}
	switch {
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

// jobStatusDetail is the word for how a job is that is dead to the API: stopped, complete or failed. allocs are asked for where counts do not
// tell, and may be nil then: "".
func jobStatusDetail(j api.JobListStub, allocs func() []api.AllocListStub) string {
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

// completeDetail is for instances that all ended well: a service whose instances were all taken away is not complete.
func completeDetail(j api.JobListStub) string {
	if j.Type == cluster.JobTypeBatch || j.Type == cluster.JobTypeSysBatch {
		return "complete"
	}
	return ""
}

// detailFromLatestAllocs judges by the newest instance of each place.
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

// maxAllocLookups is of how many jobs of a list the allocations are read, for those whose counts do not tell how they ended.
const maxAllocLookups = 20

// jobStatusLabels are the statuses of the jobs for people, in their order.
func (c *cmdContext) jobStatusLabels(client *api.Client, list []api.JobListStub) []string {
	lookups := 0
	words := make([]string, len(list))
	for i, j := range list {
		words[i] = withDetail(j.Status, jobStatusDetail(j, func() []api.AllocListStub {
			if lookups++; lookups > maxAllocLookups {
				return nil
			}
			allocs, _, _ := client.JobAllocations(c.ctx(), j.ID, false, api.Query{Namespace: j.Namespace}) // without them there is no word
			return allocs
		}))
	}
	return words
}

// jobStatusLabel is the status of one job for people.
func (c *cmdContext) jobStatusLabel(client *api.Client, j *cluster.Job) string {
	stub := api.JobListStub{ID: j.ID, Namespace: j.Namespace, Type: j.Type, Stop: j.Stop, Status: j.Status, Periodic: j.IsPeriodic(), ParameterizedJob: j.IsParameterized()}
	if j.Status == cluster.JobStatusDead && !j.Stop {
		stub.JobSummary, _, _ = client.JobSummary(c.ctx(), j.ID, api.Query{Namespace: j.Namespace}) // without it there is no word
	}
	return c.jobStatusLabels(client, []api.JobListStub{stub})[0]
}

const (
	// maxCheckedAllocs is how many instances of a job are asked for their checks, and maxConcurrentChecks how many at a time.
	maxCheckedAllocs    = 100
	maxConcurrentChecks = 8
	// checkQueryTimeout is how long nodes may take to tell: the rest of a job's status does not wait for one that is away.
	checkQueryTimeout = 2 * time.Second
)

// fetchFailingChecks are those of the job's running instances, as their nodes have them.
func (c *cmdContext) fetchFailingChecks(client *api.Client, job *cluster.Job, allocs []api.AllocListStub) map[cluster.ID][]cluster.CheckStatus {
	checked := slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool {
		return slices.ContainsFunc(g.AllServices(), func(s *cluster.Service) bool { return len(s.Checks) > 0 })
	})
	if !checked {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.ctx(), checkQueryTimeout)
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
				return // the node may be away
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

// hasFailingCheck reports whether a check fails.
func hasFailingCheck(checks map[string]cluster.CheckStatus) bool {
	for _, check := range checks {
		if check.Status == cluster.CheckFailure {
			return true
		}
	}
	return false
}

// taskTitle says how a task is, and of one that ended how.
func taskTitle(t *cluster.TaskState) string {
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

// failingChecks shows which checks fail and what they were answered.
func (o *output) failingChecks(allocs []api.AllocListStub, failing map[cluster.ID][]cluster.CheckStatus, verbose bool) {
	if len(failing) == 0 {
		return
	}
	o.Heading("Failing Checks")
	rows := [][]string{{"Allocation", "Service", "Check", "Output"}}
	for _, a := range allocs {
		for _, check := range failing[a.ID] {
			rows = append(rows, []string{termfmt.ID(a.ID, verbose), check.Service, check.Check, monitor.CheckOutput(check)})
		}
	}
	o.Table(rows)
}

// notStartedReason is what keeps a task from running that has not begun: what it waits for, or why it could not; "" if it was running or nothing
// is known.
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

// notStartedTasks shows of tasks that are to run and have not begun what keeps them. What many have in common is there once.
func (o *output) notStartedTasks(allocs []api.AllocListStub, verbose bool) {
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

// restartHint is how a job that has ended is run again.
func (c *cmdContext) restartHint(key cluster.JobKey) string {
	return fmt.Sprintf("`%s` runs it again", c.jobCommand("start", key))
}
