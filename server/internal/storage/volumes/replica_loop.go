// This file is the leader's loop for replicated volumes.

package volumes

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/maintenance"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
)

const (
	// wakeInterval is how often the leader calls a node that has not reported on its replica.
	wakeInterval = 2 * time.Second
	// minRoundPause and roundPauseFactor limit the loop's CPU use while the state keeps changing.
	minRoundPause    = 10 * time.Millisecond
	roundPauseFactor = 10
)

// replicaLoop is the state of RunReplicas.
type replicaLoop struct {
	*Manager
	calls  sync.WaitGroup
	timers replicas.Timers
	woken  map[cluster.ID]time.Time // by replica
}

// RunReplicas applies the policy of package replicas after each change, until ctx is done or a commit
// fails. It runs on the leader.
func (m *Manager) RunReplicas(ctx context.Context) error {
	loop := &replicaLoop{Manager: m}
	ctx, cancel := context.WithCancel(ctx)
	defer loop.calls.Wait()
	defer cancel()
	for ctx.Err() == nil {
		sn, now := m.core.Snapshot(), time.Now()
		sets, keys := replicas.Sets(sn), []state.Key{state.TableKey(state.Volumes)}
		pause := max(minRoundPause, min(roundPauseFactor*time.Since(now), time.Second))
		next, err := loop.round(ctx, sn, sets, now)
		if err != nil {
			return err
		}
		if len(sets) > 0 {
			keys = append(keys, state.TableKey(state.Nodes), state.TableKey(state.Jobs), state.TableKey(state.Allocs), maintenance.Changed())
			planner.Pause(ctx, pause)
		}
		planner.Await(ctx, m.core.Store(), sn.Index(), next, nil, keys...)
	}
	return nil
}

// round decides about each set, and returns when the next round is due, or zero.
func (l *replicaLoop) round(ctx context.Context, sn *state.Snapshot, sets []*replicas.Set, now time.Time) (next time.Time, err error) {
	l.wakeNodes(ctx, sets, now)
	round, reserved := replicas.Round{Now: now, NewID: newID, Previous: l.timers}, false
	for _, s := range sets {
		action := round.Decide(s)
		reserves := action != "" && slices.ContainsFunc(s.Volumes, func(v *cluster.Volume) bool {
			return v.Replication != nil && v.Replication.Replacement != nil
		})
		if reserves && reserved { // the next round sees the space that the first rebuild has taken
			continue
		}
		reserved = reserved || reserves
		switch _, err := l.swap(ctx, sn, "", s.Volumes...); {
		case cluster.CodeOf(err) == cluster.CodeConflict: // that change starts another round
		case cluster.CodeOf(err) == cluster.CodeRejected:
			l.log.Warn("cannot update a replicated volume", "volume", s.Volumes[0].Name, "err", err)
		case err != nil:
			return next, err
		case action != "":
			l.log.Info("replicated volume: "+action, "volume", s.Volumes[0].Name)
			for _, v := range s.Volumes {
				if v.Replication == nil {
					l.calls.Go(func() { l.deleteSecondaries(ctx, sn.Volume(v.ID)) })
				}
			}
		}
	}
	if l.timers = round.Timers; len(l.woken) > 0 {
		return planner.Earlier(round.Next, now.Add(wakeInterval)), nil
	}
	return round.Next, nil
}

// wakeNodes calls the nodes that may not know of their replica. A node without replicas watches nothing.
func (l *replicaLoop) wakeNodes(ctx context.Context, sets []*replicas.Set, now time.Time) {
	before := l.woken
	l.woken = map[cluster.ID]time.Time{}
	for _, s := range sets {
		for _, v := range s.Volumes {
			for _, replica := range v.Replication.Replicas {
				if !mayBeUnaware(v.Replication, replica) {
					continue
				}
				if l.woken[replica.ID] = before[replica.ID]; now.Sub(before[replica.ID]) >= wakeInterval {
					l.woken[replica.ID] = now
					request := *v
					request.Replication = v.Replication.Clone() // the policy modifies it
					l.calls.Go(func() { l.wake(ctx, replica.NodeID, request) })
				}
			}
		}
	}
}

func (l *replicaLoop) wake(ctx context.Context, node cluster.ID, v cluster.Volume) {
	ctx, cancel := context.WithTimeout(ctx, 2*wakeInterval)
	defer cancel()
	if _, err := l.createOnNode(ctx, node, v); err != nil {
		l.log.Debug("cannot notify a node of its replica; retrying", "volume", v.Name, "node", node, "err", err)
	}
}

// mayBeUnaware reports whether a live node may never have heard of its replica, or have lost its files.
func mayBeUnaware(r *cluster.Replication, replica cluster.Replica) bool {
	_, peer := r.Pair(replica.ID)
	missed := peer != nil && !peer.NodeDown && peer.Status.Connection != cluster.ConnectionConnected
	return !replica.NodeDown && (missed || replica.State == cluster.ReplicaNew || replica.State == cluster.ReplicaUnreported)
}
