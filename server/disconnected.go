// This file tracks whether nodes that stopped sending heartbeats are disconnected or down.

package server

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
)

// watchDisconnected maintains the status of nodes that are not alive. Such a node is disconnected
// while one of its allocations may still reconnect, and down otherwise. The scheduler treats both
// alike, so the change creates no evaluations.
func (lt *livenessTracker) watchDisconnected(ctx context.Context) error {
	for ctx.Err() == nil {
		snapshot := lt.state.snapshot()
		keys := []state.Key{state.TableKey(state.Nodes)}
		for node := range snapshot.Nodes() {
			if node.Alive() {
				continue
			}
			if len(keys) == 1 { // allocations matter only if some node is not alive
				keys = append(keys, state.TableKey(state.Allocs))
			}
			status := cluster.AbsentStatus(snapshot.AllocsByNode(node.ID))
			if status == node.Status {
				continue
			}
			now := time.Now()
			event := &cluster.NodeEvent{Message: "Node status is " + status, Subsystem: "Cluster", Timestamp: now.UTC().Format(time.RFC3339)}
			if _, err := lt.state.apply(ctx, &state.NodeStatus{At: now.UnixNano(), ID: node.ID, ModifyIndex: node.ModifyIndex, Status: status,
				Description: node.StatusDescription, Event: event}); err != nil && cluster.CodeOf(err) != cluster.CodeNotFound && cluster.CodeOf(err) != cluster.CodeConflict {
				return err
			}
		}
		planner.PaceNodeScans(ctx, snapshot)
		planner.Await(ctx, lt.state.store, snapshot.Index(), time.Time{}, nil, keys...)
	}
	return nil
}

// isNodeAlive reports whether the state records the node as alive.
func isNodeAlive(snapshot *state.Snapshot, id cluster.ID) bool {
	node := snapshot.Node(id)
	return node != nil && node.Alive()
}

// lastAcknowledged returns the latest time at which this leader or an earlier one may have
// confirmed the node's lease. The time is not stored in the state, because the next leader's clock
// may differ. Each leader counts from the start of its own term at the earliest.
func (l *leaseTable) lastAcknowledged(id cluster.ID) time.Time {
	last := l.lastRenewal(id)
	l.mu.Lock()
	defer l.mu.Unlock()
	if last.Before(l.since) {
		return l.since
	}
	return last
}
