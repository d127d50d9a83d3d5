// This file batches the allocation status reports of clients into Raft commands.

package server

import (
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// maxReportBatch limits the allocation updates in one command.
const maxReportBatch = 4096

// allocReport is a node's report that waits to be committed.
type allocReport struct {
	node     cluster.ID
	updates  []cluster.AllocUpdate
	onCommit func()       // called before done if the command was committed
	done     chan<- error // has capacity 1
}

// Report commits a node's updates of its own allocations, and ignores updates of other allocations.
// Allocations that ended although they should run cause an evaluation. It returns when the report
// is in the state.
func (s *Server) Report(ctx context.Context, node cluster.ID, updates []cluster.AllocUpdate) error {
	done := make(chan error, 1)
	select {
	case s.reports <- allocReport{node, updates, func() { setCommitFlag(ctx) }, done}:
	case <-s.commits.stopped:
		return errShuttingDown
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// commitReports commits reports until ctx is done. Reports that arrive during a commit are merged
// into the next command. No other commands are merged, because the objects that they create take
// their identity from the entry's index.
func (s *Server) commitReports(ctx context.Context) error {
	for {
		select {
		case first := <-s.reports:
			batch := s.collectReportBatch(first)
			var err error
			committed := false
			if command := mergeReports(s.Snapshot(), batch, randomSeed(), time.Now()); len(command.Updates) > 0 {
				s.downgradeReport(command)
				_, err = s.Apply(ctx, command)
				committed = err == nil
			}
			for _, r := range batch {
				if committed {
					r.onCommit()
				}
				r.done <- err
			}
		case <-ctx.Done():
			return nil
		}
	}
}

// downgradeReport strips the fields that another server does not support, so that a returning
// server of an older release does not block all reports.
func (s *Server) downgradeReport(command *state.ReportAllocs) {
	for _, strip := range []func(*cluster.AllocUpdate){
		dropEventCauses,
		func(u *cluster.AllocUpdate) { u.DeploymentID = cluster.ID{} },
		func(u *cluster.AllocUpdate) { u.NetworkStatus = nil },
	} {
		if needs := state.Needs(command); needs == state.KindReportAllocs || s.CheckSupported(needs) == nil {
			return
		}
		for i := range command.Updates {
			strip(&command.Updates[i])
		}
	}
}

// dropEventCauses removes the cause codes from an update. It copies the events, which the reporting
// node can share if it is in this process.
func dropEventCauses(u *cluster.AllocUpdate) {
	u.TaskStates = slices.Clone(u.TaskStates)
	for i := range u.TaskStates {
		events := slices.Clone(u.TaskStates[i].Events)
		for j, event := range events {
			if event.Details != nil {
				details := *event.Details
				details.Cause = ""
				events[j].Details = &details
			}
		}
		u.TaskStates[i].Events = events
	}
}

// collectReportBatch returns first and the reports that are waiting.
func (s *Server) collectReportBatch(first allocReport) []allocReport {
	batch := []allocReport{first}
	for size := len(first.updates); size < maxReportBatch; {
		select {
		case next := <-s.reports:
			batch, size = append(batch, next), size+len(next.updates)
		default:
			return batch
		}
	}
	return batch
}

// mergeReports returns one command for several reports. It adds an evaluation for every job with an
// allocation that ended although it should run, an unknown allocation that reconnected, an
// allocation that can now replace its predecessor or is unhealthy after a move, or one that others of
// its ordered group wait for.
func mergeReports(snapshot *state.Snapshot, batch []allocReport, seed [16]byte, now time.Time) *state.ReportAllocs {
	command := &state.ReportAllocs{At: now.UnixNano()}
	lost := map[cluster.JobKey]bool{}
	for _, r := range batch {
		for _, update := range r.updates {
			alloc := snapshot.Alloc(update.ID)
			if alloc == nil || alloc.NodeID != r.node {
				continue
			}
			command.Updates = append(command.Updates, update)
			trigger := cluster.TriggerAllocFailure
			switch {
			case advancesOrder(snapshot, alloc, update):
				trigger = cluster.TriggerDeploymentWatcher
			case alloc.Terminal():
				continue
			case alloc.ClientStatus == cluster.ClientUnknown && !update.ClientStatus.Terminal() && !isNodeAlive(snapshot, r.node):
				continue // the node reports it again once it is marked ready
			case alloc.ClientStatus == cluster.ClientUnknown:
				trigger = cluster.TriggerReconnect
			case alloc.Role.Beside() && alloc.Health == cluster.HealthUnknown && update.Health == cluster.HealthHealthy:
				trigger = cluster.TriggerDeploymentWatcher // it replaces the allocation that it runs alongside
			case alloc.Role.Beside() && alloc.Health == cluster.HealthUnknown && update.Health == cluster.HealthUnhealthy &&
				alloc.DeploymentID.IsZero(): // a move, whose drain may have been canceled
			case !update.ClientStatus.Terminal(), completesJob(snapshot.Job(alloc.Namespace(), alloc.JobID()), alloc, update):
				continue
			}
			if key := alloc.Job.Key(); !lost[key] {
				lost[key] = true
				if job := snapshot.Job(key.Namespace, key.ID); job != nil {
					command.Evals = append(command.Evals, job.NewEval(cluster.IDFrom(seed, uint32(len(command.Evals))), trigger, now))
				}
			}
		}
	}
	return command
}

// completesJob reports whether the only allocation of a batch job has succeeded, which leaves the scheduler
// nothing to do. An evaluation would cost each run of a cron job another Raft entry. That does not hold if the
// job has changed, or if the allocation replaced another, which may still have to be stopped. job can be nil.
func completesJob(job *cluster.Job, a *cluster.Allocation, update cluster.AllocUpdate) bool {
	return job != nil && job.Type == cluster.JobTypeBatch && update.ClientStatus == cluster.ClientComplete &&
		job.CreateIndex == a.Job.CreateIndex && job.Version == a.Job.Version &&
		len(job.TaskGroups) == 1 && job.TaskGroups[0].Count == 1 && a.Details().PreviousAllocation.IsZero()
}

// advancesOrder reports whether the update may let an ordered group start or stop its next allocation.
// Such a group continues after its deployment has failed, when no watcher is left to notice that.
func advancesOrder(snapshot *state.Snapshot, a *cluster.Allocation, update cluster.AllocUpdate) bool {
	job := snapshot.Job(a.Namespace(), a.JobID())
	if job == nil || job.Stop {
		return false
	}
	g := job.Group(a.TaskGroup)
	if g == nil || !g.Ordered || !a.Occupies() {
		return false
	}
	if a.ServerTerminal() {
		return update.ClientStatus.Terminal() && int(a.Index) >= g.Count
	}
	next := *a
	next.ClientStatus, next.TaskStates, next.Passing, next.Health = update.ClientStatus, update.TaskStates, update.Passing, max(a.Health, update.Health)
	if a.ClientStatus == cluster.ClientUnknown || update.ClientStatus.Terminal() || a.UnblocksNextIndex() || !next.UnblocksNextIndex() {
		return false
	}
	filled := map[int32]bool{} // a flapping probe must not use up the evaluations of a complete group
	for other := range snapshot.AllocsByJob(job.Namespace, job.ID) {
		if other.TaskGroup == g.Name && !other.Terminal() && int(other.Index) < g.Count {
			filled[other.Index] = true
		}
	}
	return len(filled) < g.Count
}
