// This file advances node drains.

package planner

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/state"
)

// drainCheckInterval is the minimum time between checks of draining nodes. A busy cluster changes
// more often, and each check costs a scheduler run for every affected job.
const drainCheckInterval = 100 * time.Millisecond

// watchDrains creates the evaluations that migrate allocations off draining nodes, and completes
// finished drains.
func (p *Planner) watchDrains(ctx context.Context) error {
	for ctx.Err() == nil {
		snapshot, now := p.store.Snapshot(), time.Now()
		next, keys := time.Time{}, []state.Key{state.TableKey(state.Nodes)}
		jobs := map[cluster.JobKey]bool{}
		for node := range snapshot.Nodes() {
			if node.DrainStrategy == nil {
				continue
			}
			if at := node.DrainStrategy.ForceDeadline; at.After(now) {
				next = Earlier(next, at)
			}
			left := drainingAllocs(snapshot, node)
			switch {
			case len(left) > 0, awaitsSwitchover(snapshot, node, now), awaitsFlush(snapshot, node, now):
			case awaitsHandover(node, p.config.Members(), now):
				next = Earlier(next, now.Add(drainCheckInterval))
			default:
				if err := p.endDrain(ctx, node, now); err != nil {
					return err
				}
			}
			for _, alloc := range left {
				if !alloc.Terminal() {
					jobs[alloc.Job.Key()] = true
				}
			}
			keys = []state.Key{state.TableKey(state.Nodes), state.TableKey(state.Allocs), state.TableKey(state.Evals), state.TableKey(state.Jobs),
				state.TableKey(state.Volumes)}
		}
		if err := p.createDrainEvals(ctx, snapshot, jobs, now); err != nil {
			return err
		}
		if len(keys) > 1 {
			timeutil.Sleep(ctx, drainCheckInterval)
		}
		PaceNodeScans(ctx, snapshot)
		Await(ctx, p.store, snapshot.Index(), next, nil, keys...)
	}
	return nil
}

// awaitsSwitchover reports whether the draining node is the primary of a replicated volume, or has its
// last good replica. Until the deadline, the drain waits for a current replica to take over.
func awaitsSwitchover(snapshot *state.Snapshot, node *cluster.Node, now time.Time) bool {
	for v := range snapshot.Volumes(cluster.AllNamespaces) {
		if r := v.Replication; r != nil && (r.Primary == node.ID || r.DependsOn(node.ID)) &&
			v.State == cluster.VolumeReady && node.Alive() && !node.DrainStrategy.Forced(now) {
			return true
		}
	}
	return false
}

// awaitsFlush reports whether the draining node is about to release its claim on a shared volume. If it
// were shut down before, the claim would stay. A share that it cannot reach does not delay the drain.
func awaitsFlush(snapshot *state.Snapshot, node *cluster.Node, now time.Time) bool {
	if !node.Alive() || node.DrainStrategy.Forced(now) {
		return false
	}
	allocs := slices.Collect(snapshot.AllocsByNode(node.ID))
	for v := range snapshot.Volumes(cluster.AllNamespaces) {
		if v.Sharing.ClaimOf(node.ID).Mode == cluster.ClaimSingleNode && v.ShareFailure(node) == nil &&
			!slices.ContainsFunc(allocs, func(a *cluster.Allocation) bool { return a.Occupies() && a.Uses(v) }) {
			return true
		}
	}
	return false
}

// handoverTimeout is how long after its start a drain waits for the virtual IP to move.
const handoverTimeout = 10 * time.Second

// awaitsHandover reports whether the draining node holds a virtual IP that another node can take.
func awaitsHandover(node *cluster.Node, members map[cluster.ID]cluster.Member, now time.Time) bool {
	self := members[node.ID]
	if !self.HoldsVirtualIP || self.State != cluster.MemberAlive || now.Sub(node.DrainStrategy.StartedAt).Abs() >= handoverTimeout {
		return false
	}
	for id, m := range members {
		if id != node.ID && m.State == cluster.MemberAlive && m.Ingress == self.Ingress && m.YieldsVirtualIP == "" {
			return true
		}
	}
	return false
}

// drainingAllocs returns the allocations that the node's drain waits for: those whose tasks may be
// running.
func drainingAllocs(snapshot *state.Snapshot, node *cluster.Node) []*cluster.Allocation {
	return slices.Collect(func(yield func(*cluster.Allocation) bool) {
		for alloc := range snapshot.AllocsByNode(node.ID) {
			stays := alloc.Job.Type == cluster.JobTypeSystem && node.DrainStrategy.IgnoreSystemJobs
			if alloc.Occupies() && !stays && !yield(alloc) {
				return
			}
		}
	})
}

// hasOnlySystemAllocs reports whether the node is draining and runs only system jobs.
func hasOnlySystemAllocs(snapshot *state.Snapshot, node *cluster.Node) bool {
	if node.DrainStrategy == nil {
		return false
	}
	for alloc := range snapshot.AllocsByNode(node.ID) {
		if alloc.Occupies() && alloc.Job.Type != cluster.JobTypeSystem {
			return false
		}
	}
	return true
}

// createDrainEvals creates an evaluation for each of the jobs that can now migrate an allocation
// off a draining node.
func (p *Planner) createDrainEvals(ctx context.Context, snapshot *state.Snapshot, jobs map[cluster.JobKey]bool, now time.Time) error {
	command := &state.UpsertEvals{At: now.UnixNano()}
	for key := range jobs {
		if eval := p.drainEval(snapshot, key); eval != nil {
			eval.CreateTime, eval.ModifyTime = command.At, command.At
			command.Evals = append(command.Evals, *eval)
		}
	}
	if len(command.Evals) == 0 {
		return nil
	}
	slices.SortFunc(command.Evals, func(a, b cluster.Evaluation) int {
		return strings.Compare(a.Namespace+"\x00"+a.JobID, b.Namespace+"\x00"+b.JobID)
	})
	_, err := p.config.Apply(ctx, command)
	return err
}

// drainEval returns the result of scheduler.Drain for the job.
func (p *Planner) drainEval(snapshot *state.Snapshot, job cluster.JobKey) *cluster.Evaluation {
	in := p.schedulerInput(snapshot, &cluster.Evaluation{Namespace: job.Namespace, JobID: job.ID})
	in.Eval = nil
	return scheduler.Drain(in)
}

// endDrain marks the node's drain as complete. The node stays ineligible.
func (p *Planner) endDrain(ctx context.Context, node *cluster.Node, now time.Time) error {
	event := &cluster.NodeEvent{Message: "Node drain complete", Subsystem: "Drain", Timestamp: now.UTC().Format(time.RFC3339)}
	if node.DrainStrategy.Deadline != 0 && node.DrainStrategy.Forced(now) {
		event.Details = map[string]string{"deadline_reached": "true"}
	}
	p.logger.Info("node drain complete", "node", node.ID)
	_, err := p.config.Apply(ctx, &state.EndDrain{At: now.UnixNano(), ID: node.ID, ModifyIndex: node.ModifyIndex, Event: event})
	return err
}
