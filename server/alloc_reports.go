package server

import (
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// maxReportBatch bounds how many updates of allocations go into one command.
const maxReportBatch = 4096

// allocReport is what a node said, on its way into the state.
type allocReport struct {
	node    cluster.ID
	updates []cluster.AllocUpdate
	done    chan<- error // has room for one
}

// Report takes in what a node says of its allocations; what it says of others' is not looked at. Work that ended
// although it should run is planned anew. It returns when the report is in the state.
func (s *Server) Report(ctx context.Context, node cluster.ID, updates []cluster.AllocUpdate) error {
	done := make(chan error, 1)
	select {
	case s.reports <- allocReport{node, updates, done}:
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

// commitReports commits reports until ctx ends: those that came while the last ones were written go together, as one
// command. No other commands are merged: what they create takes its identity from the entry's index.
func (s *Server) commitReports(ctx context.Context) error {
	for {
		select {
		case first := <-s.reports:
			batch := s.collectReportBatch(first)
			var err error
			if command := mergeReports(s.Snapshot(), batch, randomSeed(), time.Now()); len(command.Updates) > 0 {
				s.downgradeReport(command)
				_, err = s.Apply(ctx, command)
			}
			for _, r := range batch {
				r.done <- err
			}
		case <-ctx.Done():
			return nil
		}
	}
}

// downgradeReport leaves out of the report what another server does not understand: one of an older release that came back must not hold up all reports.
func (s *Server) downgradeReport(command *state.ReportAllocs) {
	for _, strip := range []func(*cluster.AllocUpdate){
		dropEventCauses,
		func(u *cluster.AllocUpdate) { u.DeploymentID = cluster.ID{} },
		func(u *cluster.AllocUpdate) { u.NetworkStatus = nil },
	} {
		if needs := state.Needs(command); needs == state.KindReportAllocs || s.Understood(needs) == nil {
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

// collectReportBatch is the report and those that wait now.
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

// mergeReports is the command for several reports, with an evaluation for every job that lost work that should run, or of
// whose unknown work something is heard again, or whose work may take its place now.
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
			case alloc.Terminal():
				continue
			case alloc.ClientStatus == cluster.ClientUnknown && !update.ClientStatus.Terminal() && !isNodeAlive(snapshot, r.node):
				continue // it says so again when it is believed in
			case alloc.ClientStatus == cluster.ClientUnknown:
				trigger = cluster.TriggerReconnect
			case alloc.Role.Beside() && alloc.Health == cluster.HealthUnknown && update.Health == cluster.HealthHealthy:
				trigger = cluster.TriggerDeploymentWatcher // it takes the place of the one that it runs beside
			case !update.ClientStatus.Terminal():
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
