// This file is the leader's loop for shared volumes and moves between classes.

package volumes

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/internal/storage/shares"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
)

// shareBackoff is the time between attempts of a call to a node.
var shareBackoff = timeutil.Backoff{Min: time.Second, Max: 30 * time.Second}

// shareCall identifies something that the leader has a node do once.
type shareCall struct {
	volume, node cluster.ID
	action       api.ShareAction
	move         cluster.ID // of the volume's ClassMove
	generation   uint64     // of the node's claim
}

// shareLoop is the state of RunShares.
type shareLoop struct {
	*Manager
	group sync.WaitGroup
	calls map[shareCall]context.CancelFunc // those that are running or have succeeded
}

// RunShares applies the policy of package shares after each change, until ctx is done or a commit
// fails. It runs on the leader. acknowledged returns when a node's lease was last confirmed.
func (m *Manager) RunShares(ctx context.Context, acknowledged func(cluster.ID) time.Time) error {
	loop := &shareLoop{Manager: m}
	ctx, cancel := context.WithCancel(ctx)
	defer loop.group.Wait()
	defer cancel()
	for ctx.Err() == nil {
		sn, now := m.core.Snapshot(), time.Now()
		round := &shares.Round{Snapshot: sn, Silent: func(node cluster.ID) time.Duration { return now.Sub(acknowledged(node)) }}
		managed, keys, next := shares.Volumes(sn), []state.Key{state.TableKey(state.Volumes)}, time.Time{}
		if err := loop.decide(ctx, round, managed); err != nil {
			return err
		}
		loop.callNodes(ctx, round, managed)
		if round.Next > 0 {
			next = now.Add(round.Next)
		}
		if len(managed) > 0 {
			keys = append(keys, state.TableKey(state.Nodes), state.TableKey(state.Allocs), state.MetasKey(metakey.ClassPrefix))
			planner.Pause(ctx, max(minRoundPause, min(roundPauseFactor*time.Since(now), time.Second)))
		}
		planner.Await(ctx, m.core.Store(), sn.Index(), next, nil, keys...)
	}
	return nil
}

func (l *shareLoop) decide(ctx context.Context, round *shares.Round, managed []*cluster.Volume) error {
	for _, v := range managed {
		change, expired := round.Decide(v)
		switch _, err := l.commitChange(ctx, change, ""); {
		case cluster.CodeOf(err) == cluster.CodeConflict: // that change starts another round
		case cluster.CodeOf(err) == cluster.CodeRejected:
			l.log.Warn("cannot update a shared volume", "volume", v.Name, "err", err)
		case err != nil:
			return err
		default:
			for _, claim := range expired {
				l.log.Info("the claim of an unreachable node has expired", "volume", v.Name, "node", claim.NodeID)
			}
		}
	}
	if swaps := shares.UnusedCredentials(round.Snapshot); len(swaps) > 0 {
		if _, err := l.core.Apply(ctx, &state.SwapMeta{At: time.Now().UnixNano(), Swaps: swaps}); cluster.CodeOf(err) != cluster.CodeConflict {
			return err
		}
	}
	return nil
}

// callNodes starts the calls that the volumes need, and ends the others.
func (l *shareLoop) callNodes(ctx context.Context, round *shares.Round, managed []*cluster.Volume) {
	before := l.calls
	l.calls = map[shareCall]context.CancelFunc{}
	for _, v := range managed {
		for _, call := range callsFor(round, v) {
			if n := round.Snapshot.Node(call.node); n == nil || !n.Alive() {
				continue
			}
			if l.calls[call] = before[call]; before[call] == nil {
				ctx, cancel := context.WithCancel(ctx)
				l.calls[call] = cancel
				l.group.Go(func() { l.retryCall(ctx, call) })
			}
			delete(before, call)
		}
	}
	for _, cancel := range before {
		cancel()
	}
}

// callsFor returns the calls that make nodes aware of the volume. A node without shared volumes watches
// nothing.
func callsFor(round *shares.Round, v *cluster.Volume) (calls []shareCall) {
	if v.State != cluster.VolumeReady {
		return nil
	}
	holder := shareCall{volume: v.ID, node: v.NodeID, action: api.ShareWatch}
	if v.ClassMove != nil {
		holder.move = v.ClassMove.ID
	}
	if v.ClassMove != nil && !v.ClassMove.Active() {
		calls = append(calls, shareCall{volume: v.ID, node: v.NodeID, action: api.ShareDelete, move: holder.move})
	}
	if v.Share == nil {
		return append(calls, holder)
	}
	for n := range round.Snapshot.Nodes() {
		if v.ShareFailure(n) != nil {
			holder.action = api.ShareCheck
		}
	}
	users := round.Users(v)
	for _, claim := range v.Sharing.Claims {
		if !slices.ContainsFunc(users, func(a *cluster.Allocation) bool { return a.NodeID == claim.NodeID }) {
			calls = append(calls, shareCall{volume: v.ID, node: claim.NodeID, action: api.ShareWatch, generation: claim.Generation})
		}
	}
	return append(calls, holder)
}

// retryCall repeats a call until it succeeds or ctx is done.
func (l *shareLoop) retryCall(ctx context.Context, call shareCall) {
	for delay := shareBackoff.Min; ctx.Err() == nil; delay = shareBackoff.Next(delay) {
		v := l.core.Snapshot().Volume(call.volume)
		if v == nil {
			return
		}
		var err error
		if call.action == api.ShareDelete {
			err = l.removeUnusedCopy(ctx, v, call)
		} else {
			_, err = l.nodes.Share(ctx, call.node, api.ShareOperation{Action: call.action, Volume: v})
		}
		if err == nil {
			return
		}
		l.log.Debug("a node has not completed a request about a shared volume; retrying", "volume", v.Name, "node", call.node, "err", err)
		planner.Pause(ctx, delay)
	}
}

// removeUnusedCopy removes the directory that a move between classes has left, and records the result.
func (l *shareLoop) removeUnusedCopy(ctx context.Context, v *cluster.Volume, call shareCall) error {
	move := v.ClassMove
	if move == nil || move.ID != call.move || move.Active() {
		return nil
	}
	report := api.ClassMoveReport{ID: move.ID, Done: cluster.MoveCleanup}
	credentials, err := shares.Credentials(l.core.Snapshot(), l.sealer(), move.Class, v.ID)
	if cluster.CodeOf(err) == cluster.CodeNotFound { // the operator has removed the class
		err = nil
	} else if err == nil {
		_, err = l.nodes.Share(ctx, call.node, api.ShareOperation{Action: api.ShareDelete, Volume: v, Share: move.Share, Directory: move.Directory, Credentials: credentials})
	}
	if err != nil {
		report = api.ClassMoveReport{ID: move.ID, Fault: err.Error()}
	}
	_, storeErr := l.EditShared(ctx, v.ID, "", func(c *shares.Change) error { return c.AdvanceMove(call.node, report) })
	return errors.Join(err, storeErr)
}
