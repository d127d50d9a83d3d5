// This file implements restarting a job's allocations from the client.

package api

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Restart selects how a job's allocations are restarted. The client drives the restart: it calls
// each allocation's node and waits until the tasks have started again.
type Restart struct {
	Groups     []string // empty means all
	Tasks      []string // empty means the running tasks
	All        bool     // include tasks that have exited
	Reschedule bool     // stop and replace the allocations instead

	NoShutdownDelay bool // skip the shutdown delay
}

// restartWaitTime is the wait time of one blocking query.
const restartWaitTime = time.Minute

// Choose returns the allocations to restart, sorted by group and then by age.
func (r *Restart) Choose(stubs []AllocListStub) []AllocListStub {
	var list []AllocListStub
	for _, a := range stubs {
		runs := a.DesiredStatus == cluster.DesiredRun && a.ClientStatus == cluster.ClientRunning
		if runs && (len(r.Groups) == 0 || slices.Contains(r.Groups, a.TaskGroup)) && len(r.TasksOf(a)) > 0 {
			list = append(list, a)
		}
	}
	slices.SortStableFunc(list, func(a, b AllocListStub) int {
		return cmp.Or(strings.Compare(a.TaskGroup, b.TaskGroup), int(a.CreateIndex)-int(b.CreateIndex))
	})
	return list
}

// TasksOf returns the tasks of an allocation that will be restarted.
func (r *Restart) TasksOf(a AllocListStub) []string {
	var names []string
	for _, name := range slices.Sorted(maps.Keys(a.TaskStates)) {
		wanted := len(r.Tasks) == 0 || slices.Contains(r.Tasks, name)
		if wanted && (r.All || isRunningOrRestarting(a.TaskStates[name])) {
			names = append(names, name)
		}
	}
	return names
}

func isRunningOrRestarting(t cluster.TaskStateView) bool {
	return t.State == cluster.TaskRunning || t.State == cluster.TaskPending && t.Restarts > 0
}

// Restart restarts an allocation, and returns when it or its replacement is running.
func (c *Client) Restart(ctx context.Context, r Restart, a AllocListStub) error {
	q := Query{Namespace: a.Namespace}
	if r.NoShutdownDelay {
		q = q.WithoutShutdownDelay()
	}
	if r.Reschedule {
		response, err := c.StopAllocation(ctx, a.ID, q)
		if err != nil {
			return err
		}
		return c.awaitReplacement(ctx, a, response.EvalID)
	}
	names := r.TasksOf(a)
	for _, name := range names {
		req := cluster.AllocRestartRequest{TaskName: name}
		if len(r.Tasks) == 0 {
			req = cluster.AllocRestartRequest{AllTasks: r.All}
		}
		if err := c.RestartAllocation(ctx, a.ID, req, q); err != nil {
			return err
		}
		if len(r.Tasks) == 0 {
			break // one request restarts all tasks
		}
	}
	return c.awaitAllocation(ctx, a.ID, func(now *cluster.Allocation) bool {
		return !slices.ContainsFunc(names, func(name string) bool { return !restartedSince(lastStart(a.TaskStates[name].Events), now, name) })
	})
}

// lastStart returns the time of a task's last recorded start, in Unix nanoseconds.
func lastStart(events []cluster.TaskEventView) int64 {
	for _, e := range slices.Backward(events) {
		if cluster.ParseEventType(e.Type) == cluster.EventStarted {
			return e.Time
		}
	}
	return 0
}

// restartedSince reports whether a task has started again since its start at the given time, and has not
// failed. The new start can have an earlier date, if the node's clock was ahead.
func restartedSince(before int64, a *cluster.Allocation, task string) bool {
	for i := range a.TaskStates {
		if t := &a.TaskStates[i]; t.Name == task && !t.Failed && t.State != cluster.TaskPending {
			for _, e := range slices.Backward(t.Events) {
				if e.Type == cluster.EventStarted {
					return e.Time != before
				}
			}
		}
	}
	return false
}

// awaitAllocation waits until done reports true. It fails if the allocation stops first.
func (c *Client) awaitAllocation(ctx context.Context, id cluster.ID, done func(*cluster.Allocation) bool) error {
	q := Query{Namespace: cluster.AllNamespaces, Wait: restartWaitTime}
	for {
		a, meta, err := c.Allocation(ctx, id, q)
		switch {
		case err != nil:
			return err
		case done(a):
			return nil
		case a.ClientStatus.Terminal() || a.ServerTerminal():
			if why := a.Details().ClientDescription; why != "" {
				return cluster.Errorf(cluster.CodeRejected, "it is %s (%s)", a.ClientStatus, why)
			}
			return cluster.Errorf(cluster.CodeRejected, "it is %s", a.ClientStatus)
		}
		q.Index = meta.Index
	}
}

// awaitReplacement waits until the replacement of a stopped allocation is running.
func (c *Client) awaitReplacement(ctx context.Context, old AllocListStub, eval cluster.ID) error {
	q := Query{Namespace: old.Namespace, Wait: restartWaitTime}
	for {
		e, meta, err := c.Evaluation(ctx, eval, q)
		if err != nil {
			return err
		}
		if e.Done() {
			if lacking, none := e.FailedTGAllocs[old.TaskGroup]; none {
				return cluster.Errorf(cluster.CodeRejected, "its replacement cannot be placed: %s", strings.Join(lacking.Reasons(old.Namespace), ", "))
			}
			break
		}
		q.Index = meta.Index
	}
	q.Index = 0
	for {
		evals, _, err := c.JobEvaluations(ctx, old.JobID, Query{Namespace: old.Namespace})
		if err != nil {
			return err
		}
		a, meta, err := c.Allocation(ctx, old.ID, q)
		if err != nil {
			return err
		}
		if next := a.Details().NextAllocation; !next.IsZero() {
			return c.awaitAllocation(ctx, next, func(a *cluster.Allocation) bool { return a.ClientStatus == cluster.ClientRunning })
		}
		if !slices.ContainsFunc(evals, func(e *cluster.Evaluation) bool { return !e.Done() }) { // its node is ineligible, or the count was lowered
			return cluster.Errorf(cluster.CodeRejected, "no replacement is scheduled: see `cluster job why`")
		}
		q.Index = meta.Index
	}
}
