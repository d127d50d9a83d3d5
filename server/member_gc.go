// This file garbage-collects nodes that left the cluster or were removed from it.

package server

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
)

// gcDepartedNodes runs until ctx is done. It deletes the member records of nodes that announced, in
// a signed gossip record, that they left permanently. It deletes those nodes and removed nodes from
// the node table once they run no allocations.
func (s *Server) gcDepartedNodes(ctx context.Context) error {
	for ctx.Err() == nil {
		changed, snapshot := s.nodes.membersChanged(), s.Snapshot()
		left := map[cluster.ID]bool{}
		for id, m := range s.nodes.membersByID() {
			if m.State != cluster.MemberLeft || id == s.config.Identity.ID() {
				continue
			}
			left[id] = true
			if _, possible := mayHaveUnknownMembers(snapshot, time.Now()); snapshot.Meta(metakey.MemberPrefix+id.String()) == nil && (!possible || s.Removed(id)) {
				continue
			}
			if err := s.state.updateMeta(ctx, metaUpdate{now: time.Now(), decide: func(sn *state.Snapshot) ([]state.MetaSwap, error) { return departureSwaps(sn, id, time.Now()) }}); err != nil {
				return err
			}
		}
		keys := []state.Key{state.TableKey(state.Nodes), state.TableKey(state.Meta)}
		for node := range snapshot.Nodes() {
			if !left[node.ID] && !s.Removed(node.ID) {
				continue
			}
			if err := s.releaseTiedAllocs(ctx, snapshot, node); err != nil {
				return err
			}
			if node.Status != cluster.NodeStatusDown || hasActiveAllocs(snapshot, node.ID) {
				keys = append(keys, state.TableKey(state.Allocs))
				continue
			}
			now := time.Now()
			_, err := s.Apply(ctx, &state.DeleteNode{At: now.UnixNano(), ID: node.ID, Evals: EvalsForNode(snapshot, node, now)})
			if cluster.CodeOf(err) == cluster.CodeNotFound { // it was purged concurrently
				continue
			}
			if err != nil {
				return err
			}
			s.logger.Info("removed a node that left the cluster permanently", "node", node.ID)
		}
		planner.PaceNodeScans(ctx, snapshot)
		planner.Await(ctx, s.store, snapshot.Index(), time.Time{}, changed, keys...)
	}
	return nil
}

// releaseTiedAllocs marks as lost the allocations that wait for their data on a node that will not
// return.
func (s *Server) releaseTiedAllocs(ctx context.Context, snapshot *state.Snapshot, node *cluster.Node) error {
	now := time.Now()
	command := &state.StopAllocs{At: now.UnixNano()}
	seed, asked := randomSeed(), map[cluster.JobKey]bool{}
	for a := range snapshot.AllocsByNode(node.ID) {
		if !a.WaitsForVolume() || node.Alive() {
			continue
		}
		command.Stops = append(command.Stops, cluster.Stop{ID: a.ID, Description: "node " + a.NodeName + " left the cluster permanently", Lost: true})
		if key := a.Job.Key(); !asked[key] {
			asked[key] = true
			command.Evals = append(command.Evals, a.Job.NewEval(cluster.IDFrom(seed, uint32(len(asked))), cluster.TriggerNodeUpdate, now))
		}
	}
	if len(command.Stops) == 0 {
		return nil
	}
	_, err := s.Apply(ctx, command)
	return err
}

// departureSwaps returns the changes that delete the records of a member that left, so that its
// certificate is no longer renewed. The node deleted its key with its data directory, so it need
// not be on the list of removed nodes, unless the cluster may have members that the state does not
// know.
func departureSwaps(sn *state.Snapshot, id cluster.ID, now time.Time) (swaps []state.MetaSwap, err error) {
	if _, possible := mayHaveUnknownMembers(sn, now); possible {
		if swaps, err = markRemoved(sn, id); err != nil {
			return nil, err
		}
	}
	for _, key := range []string{metakey.MemberPrefix + id.String(), metakey.CAKeyPrefix + id.String()} {
		if old := sn.Meta(key); old != nil {
			swaps = append(swaps, state.MetaSwap{Key: key, Old: old})
		}
	}
	return swaps, nil
}

// hasActiveAllocs reports whether an allocation is running, or may be running, on the node.
func hasActiveAllocs(snapshot *state.Snapshot, id cluster.ID) bool {
	for alloc := range snapshot.AllocsByNode(id) {
		if alloc.Occupies() {
			return true
		}
	}
	return false
}
