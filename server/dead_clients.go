// This file removes clients that stay down, in clusters whose autopilot has a DeadClientTimeout.

package server

import (
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/maintenance"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
)

// removeDeadClients revokes the membership of clients that have been down for the timeout, until ctx
// is done. gcDepartedNodes then deletes their records. Removal is permanent, so this leader must
// observe the whole timeout by its monotonic clock.
func (s *Server) removeDeadClients(ctx context.Context) error {
	var down downSince
	for ctx.Err() == nil {
		sn := s.Snapshot()
		config, err := AutopilotConfig(sn)
		if err != nil {
			return err
		}
		timeout := time.Duration(config.DeadClientTimeout)
		if timeout == 0 {
			down = nil
			planner.Await(ctx, s.store, sn.Index(), time.Time{}, nil, state.MetaKey(MetaAutopilot))
			continue
		}
		now := time.Now()
		down = down.update(sn, now)
		expired, next := down.expired(sn, timeout, now)
		for _, id := range expired {
			if err := s.RemoveMember(ctx, "", id); err != nil {
				return err
			}
			s.logger.Info("removed a client that was down for longer than the dead client timeout", "node", id)
		}
		planner.PaceNodeScans(ctx, sn)
		planner.Await(ctx, s.store, sn.Index(), next, nil, state.MetaKey(MetaAutopilot), state.TableKey(state.Nodes))
	}
	return nil
}

// downSince records when the leader first saw each node as down.
type downSince map[cluster.ID]outage

type outage struct {
	since     time.Time
	updatedAt int64 // the node's StatusUpdatedAt, which changes if it was up between two observations
}

// update returns the record for the nodes that are down now, and not yet removed.
func (d downSince) update(sn *state.Snapshot, now time.Time) downSince {
	next := downSince{}
	for node := range sn.Nodes() {
		if node.Status != cluster.NodeStatusDown || CheckTrusted(sn, node.ID) != nil {
			continue
		}
		observed, known := d[node.ID]
		if !known || observed.updatedAt != node.StatusUpdatedAt {
			observed = outage{now, node.StatusUpdatedAt}
		}
		next[node.ID] = observed
	}
	return next
}

// expired returns the nodes to remove now, and when to check again.
func (d downSince) expired(sn *state.Snapshot, timeout time.Duration, now time.Time) (ids []cluster.ID, next time.Time) {
	for id, observed := range d {
		switch due := observed.since.Add(timeout); {
		case now.Before(due):
			next = planner.Earlier(next, due)
		case isDisposable(sn, id):
			ids = append(ids, id)
		default: // its data may be deleted meanwhile
			next = planner.Earlier(next, now.Add(timeout))
		}
	}
	return ids, next
}

// isDisposable reports whether a node that is down is only a client, is not expected back from a
// maintenance, has no data, and stores no image that the ready nodes lack.
func isDisposable(sn *state.Snapshot, id cluster.ID) bool {
	member, _, err := readMeta[memberRecord](sn, metakey.MemberPrefix+id.String())
	if err != nil || member != nil && member.Role != pki.RoleClient || maintenance.IsAwaited(sn, id) || mayHaveData(sn, sn.Node(id)) {
		return false
	}
	isReadyCopy := func(h cluster.ImageHolder) bool {
		node := sn.Node(h.NodeID)
		return h.Whole && node != nil && node.Status == cluster.NodeStatusReady
	}
	for image := range sn.Images(cluster.AllNamespaces) {
		if slices.Contains(image.Holders, cluster.ImageHolder{NodeID: id, Whole: true}) && !slices.ContainsFunc(image.Holders, isReadyCopy) {
			return false
		}
	}
	return true
}

// mayHaveData reports whether a node has volumes of any kind, or a job is pinned to it, as one with host
// paths is.
func mayHaveData(sn *state.Snapshot, n *cluster.Node) bool {
	if len(n.AnonymousVolumes)+len(n.VolumeCopies()) > 0 {
		return true
	}
	for _, v := range n.HostVolumes() {
		if !v.ReadOnly {
			return true
		}
	}
	for v := range sn.Volumes(cluster.AllNamespaces) {
		if v.NodeID == n.ID || v.Replication.StoredOn(n.ID) || v.Move != nil && v.Move.To == n.ID {
			return true
		}
	}
	isPin := func(c cluster.Constraint) bool {
		return c.Operand != "!=" && c.Operand != "not" &&
			(c.LTarget == "${node.unique.id}" && c.RTarget == n.ID.String() || c.LTarget == "${node.unique.name}" && c.RTarget == n.Name)
	}
	for job := range sn.Jobs(cluster.AllNamespaces, "") {
		if slices.ContainsFunc(job.Constraints, isPin) ||
			slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool { return slices.ContainsFunc(g.Constraints, isPin) }) {
			return true
		}
	}
	return false
}
