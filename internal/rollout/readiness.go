// This file decides whether an allocation and a job are ready.

package rollout

import (
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// Status is what an allocation contributes to its job. A higher one is closer to the job's goal.
type Status uint8

// The statuses of allocations.
const (
	Failed   Status = iota // it has failed, was lost, or was stopped before it had completed
	Waiting                // it is pending, stopping or disconnected
	Running                // it runs, but a task is restarting or does not pass a probe
	Ready                  // it runs, and its tasks are ready
	Complete               // it has done its work
)

// StatusOf returns the status of an allocation of the job. Ready and Complete are the allocations
// that the job's diagnosis counts as working, as far as a list of allocations shows that; see
// [ConfirmReady].
func StatusOf(job *cluster.Job, stub api.AllocListStub) Status {
	switch a := allocationOf(job, stub); {
	case a.ClientStatus == cluster.ClientComplete && job.IsBatch() && !a.ServerTerminal(), a.RanToCompletion():
		return Complete
	case a.ClientStatus == cluster.ClientComplete && !a.ServerTerminal(): // its node has shut down
		return Waiting
	case a.ClientStatus.Terminal():
		return Failed
	case a.ClientStatus != cluster.ClientRunning || a.ServerTerminal():
		return Waiting
	case slices.ContainsFunc(a.TaskStates, isFailing) || awaitsReadiness(a):
		return Running
	}
	return Ready
}

// allocationOf restores enough of an allocation to apply the rules of package cluster.
func allocationOf(job *cluster.Job, stub api.AllocListStub) *cluster.Allocation {
	a := &cluster.Allocation{Job: job, TaskGroup: stub.TaskGroup,
		DesiredStatus: stub.DesiredStatus, ClientStatus: stub.ClientStatus}
	for name, t := range stub.TaskStates {
		state := cluster.TaskState{Name: name, State: t.State, Failed: t.Failed, Restarts: t.Restarts,
			Starting: t.Starting, NotReady: t.NotReady}
		for _, e := range t.Events {
			event := cluster.TaskEvent{Type: cluster.ParseEventType(e.Type), Details: e.Facts}
			state.Events = append(state.Events, event)
		}
		a.TaskStates = append(a.TaskStates, state)
	}
	return a
}

func isFailing(t cluster.TaskState) bool {
	return t.Failed || t.State == cluster.TaskPending && t.Restarts > 0
}

// awaitsReadiness reports whether a running allocation receives no traffic because a task is not
// ready. One whose long-running tasks have begun to exit is finishing, and waits for nothing.
func awaitsReadiness(a *cluster.Allocation) bool {
	g := a.Group()
	if g == nil || !g.HasProbes() && len(g.Aliases) == 0 {
		return false
	}
	return !a.TasksReady() && !slices.ContainsFunc(a.TaskStates, func(s cluster.TaskState) bool {
		t := g.Task(s.Name)
		return s.State == cluster.TaskDead && t != nil && t.IsLongRunning() && !t.MayComplete()
	})
}

// Tally counts the replicas of a job's version, each by its best allocation.
type Tally struct {
	Desired  int // for a system job, those that are placed
	Running  int // ready or not
	Ready    int
	Complete int
	Failed   int
}

// Count returns the tally of a group. allocs can be all allocations of the job.
func Count(job *cluster.Job, g *cluster.TaskGroup, allocs []api.AllocListStub) Tally {
	best, placed := map[string]Status{}, map[string]bool{}
	for _, a := range OfVersion(job, allocs) {
		if a.TaskGroup != g.Name {
			continue
		}
		key := slot(job, a)
		best[key] = max(best[key], StatusOf(job, a))
		if a.DesiredStatus == cluster.DesiredRun {
			placed[key] = true
		}
	}
	count := map[Status]int{}
	for _, status := range best {
		count[status]++
	}
	t := Tally{g.Count, count[Running] + count[Ready], count[Ready], count[Complete], count[Failed]}
	if job.IsSystem() {
		t.Desired = len(placed)
	}
	return t
}

// AwaitsNode reports whether a system or sysbatch job should run, but has no allocation on any node.
func AwaitsNode(job *cluster.Job, allocs []api.AllocListStub) bool {
	placed := Current(job, allocs)
	if job.IsBatch() { // a stopped allocation still has a result
		placed = OfVersion(job, allocs)
	}
	return job.IsSystem() && len(placed) == 0 &&
		slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool { return g.Count > 0 })
}

// ConfirmReady returns why a job whose allocations all run or are complete is not ready, or "".
// It reads the job's diagnosis, because only that covers service checks and the state of nodes.
// Failed checks and crash loops that have ended do not count, although the diagnosis reports them
// for some minutes.
func ConfirmReady(ctx context.Context, client *api.Client, job *cluster.Job, s *State,
	now time.Time) (reason string, _ error) {
	switch {
	case AwaitsNode(job, s.Allocs):
		return "no node can run it yet", nil
	case job.IsBatch():
		return "", nil
	}
	d, _, err := client.JobWhy(ctx, job.ID, api.Query{Namespace: job.Namespace})
	switch {
	case cluster.CodeOf(err) == cluster.CodeNotFound: // servers of release 0.1.0 have no diagnosis
	case err != nil:
		return "", err
	case d.Running < d.Wanted || slices.ContainsFunc(OfVersion(job, s.Allocs), failsHealthcheck),
		HasCrashLoop(Current(job, s.Allocs), now):
		return d.Text, nil
	}
	for i := range job.TaskGroups {
		if t := Count(job, &job.TaskGroups[i], s.Allocs); t.Ready+t.Complete < t.Desired {
			return "not all allocations are ready", nil
		}
	}
	return "", nil
}

// The longest runs of a task in a crash loop.
const (
	maxCrashLoopRun = time.Minute      // it limits the wait for a recovery
	maxCleanRun     = 10 * time.Second // with exit code 0, since some workers exit regularly
)

// HasCrashLoop reports whether a task is between two crashes: its last two runs were short and ended
// by themselves, and it has yet to run twice as long as the last one, plus a second.
func HasCrashLoop(allocs []api.AllocListStub, now time.Time) bool {
	for _, a := range allocs {
		for _, t := range a.TaskStates {
			started, lastRun, crashes, requested := int64(0), time.Duration(0), 0, false
			for _, e := range t.Events {
				switch cluster.ParseEventType(e.Type) {
				case cluster.EventStarted:
					started, requested = e.Time, false
				case cluster.EventRestartSignaled, cluster.EventKilling:
					requested = true
				case cluster.EventTerminated:
					lastRun, crashes = time.Duration(e.Time-started), crashes+1
					clean := e.Facts == nil || e.Facts.ExitCode == 0 && e.Facts.Signal == 0
					if requested || lastRun > maxCrashLoopRun || clean && lastRun > maxCleanRun {
						crashes = 0
					}
				}
			}
			uptime := now.Sub(time.Unix(0, started)).Abs() // the node's clock may be ahead
			if t.State == cluster.TaskRunning && crashes >= 2 && uptime < 2*lastRun+time.Second {
				return true
			}
		}
	}
	return false
}

// failsHealthcheck reports whether the HEALTHCHECK of a running container fails now. Nodes of
// release 0.2.0 send only the message, without a cause.
func failsHealthcheck(a api.AllocListStub) bool {
	for _, t := range a.TaskStates {
		failing := false
		for _, e := range t.Events {
			switch kind := cluster.ParseEventType(e.Type); {
			case kind == cluster.EventStarted:
				failing = false
			case kind != cluster.EventHookMessage || e.Facts == nil:
			case e.Facts.Cause == cluster.CauseCheckFailing, e.Facts.Message == cluster.HealthcheckFails:
				failing = true
			case e.Facts.Cause == cluster.CauseNone, e.Facts.Message == cluster.HealthcheckPasses:
				failing = false
			}
		}
		if failing && t.State == cluster.TaskRunning && a.ClientStatus == cluster.ClientRunning && !IsStopping(a) {
			return true
		}
	}
	return false
}
