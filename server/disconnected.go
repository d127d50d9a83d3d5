package server

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
)

// watchDisconnected keeps the status of nodes that are not alive true: such a node is disconnected while something on it is
// waited for, else down. For planning the two are the same, so nothing is planned anew.
func (s *Server) watchDisconnected(ctx context.Context) error {
	for ctx.Err() == nil {
		snapshot := s.Snapshot()
		keys := []state.Key{state.TableKey(state.Nodes)}
		for node := range snapshot.Nodes() {
			if node.Alive() {
				continue
			}
			if len(keys) == 1 { // without such a node the allocations are of no interest
				keys = append(keys, state.TableKey(state.Allocs))
			}
			status := cluster.AbsentStatus(snapshot.AllocsByNode(node.ID))
			if status == node.Status {
				continue
			}
			now := time.Now()
			event := &cluster.NodeEvent{Message: "Node status is " + status, Subsystem: "Cluster", Timestamp: now.UTC().Format(time.RFC3339)}
			if _, err := s.Apply(ctx, &state.NodeStatus{At: now.UnixNano(), ID: node.ID, ModifyIndex: node.ModifyIndex, Status: status,
				Description: node.StatusDescription, Event: event}); err != nil && cluster.CodeOf(err) != cluster.CodeNotFound && cluster.CodeOf(err) != cluster.CodeConflict {
				return err
			}
		}
		planner.Await(ctx, s.store, snapshot.Index(), time.Time{}, nil, keys...)
	}
	return nil
}

// isNodeAlive reports whether the leader believes that the node is there.
func isNodeAlive(snapshot *state.Snapshot, id cluster.ID) bool {
	node := snapshot.Node(id)
	return node != nil && node.Alive()
}

// lastAcknowledged is the latest that the node may have been told, by this leader or one before it, that its lease is
// renewed. It is not in the state, since the next leader's clock may be another: each counts from its own beginning at
// the earliest.
func (l *leaseTable) lastAcknowledged(id cluster.ID) time.Time {
	last := l.lastRenewal(id)
	l.mu.Lock()
	defer l.mu.Unlock()
	if last.Before(l.since) {
		return l.since
	}
	return last
}

// affectedJobs are the jobs that the coming or going of the node concerns: those with work on it, be it only ending or the
// job purged, those whose only instance was lost with it, and every system job, which may fit it now.
func affectedJobs(snapshot *state.Snapshot, node cluster.ID) []*cluster.Job {
	jobs := map[cluster.JobKey]*cluster.Job{}
	for alloc := range snapshot.AllocsByNode(node) {
		lostSingleton := alloc.ClientStatus == cluster.ClientLost && alloc.Group().Unique() && alloc.Details().NextAllocation.IsZero()
		if alloc.Occupies() || lostSingleton {
			jobs[alloc.Job.Key()] = alloc.Job
		}
	}
	for key := range jobs {
		if job := snapshot.Job(key.Namespace, key.ID); job != nil {
			jobs[key] = job
		}
	}
	for job := range snapshot.Jobs(cluster.AllNamespaces, "") {
		if job.OnEveryNode() && !job.Stop {
			jobs[job.Key()] = job
		}
	}
	return slices.Collect(maps.Values(jobs))
}
