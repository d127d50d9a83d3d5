// This file implements `cluster leave`.

package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// raftLeaveTimeout limits how long the other servers may take to remove this one.
const raftLeaveTimeout = 20 * time.Second

// leaveCheckTimeout limits how long a leaving server waits for a leader and for contact with other
// servers, which can take a moment after a partition.
const leaveCheckTimeout = 10 * time.Second

// checkLeave returns an error if this server must not leave now.
func (a *agent) checkLeave(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, leaveCheckTimeout)
	defer cancel()
	for {
		err := a.server.MayLeave()
		if cluster.CodeOf(err) != cluster.CodeUnavailable {
			return err
		}
		if !timeutil.Sleep(ctx, 100*time.Millisecond) {
			return err
		}
	}
}

// checkReplicasLeave returns an error if a volume depends on a replica of this node. A node without
// replicas needs no server for that.
func checkReplicasLeave(ctx context.Context, servers *api.Client, self *cluster.Node) error {
	if self.CountReplicas() == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, leaveCheckTimeout)
	defer cancel()
	volumes, _, err := servers.SelfReplicas(ctx, self.ID, nil, api.Query{})
	if err != nil {
		return cluster.Errorf(cluster.CodeUnavailable, "leave the cluster: cannot check that other nodes have current replicas of "+
			"this node's volumes: %v: see `cluster status`, or leave with -force", err)
	}
	if err := cluster.CheckRemovable(self.ID, volumes); err != nil {
		return fmt.Errorf("leave the cluster: %w; to give them up, leave with -force", err)
	}
	return nil
}

// leave removes this node from the cluster permanently. It announces the departure, gives up a
// server's Raft membership, marks the data directory and makes Run return. It does not wait for
// Run, and can be called again after an error.
func (a *agent) leave(ctx context.Context, req api.LeaveRequest) error {
	if a.server != nil && !req.Force && !a.isLeaving() {
		if err := a.checkLeave(ctx); err != nil {
			return err
		}
	}
	if a.client != nil && !req.Force && !a.isLeaving() {
		if err := checkReplicasLeave(ctx, a.serverClient.API(), a.client.Self()); err != nil {
			return err
		}
	}
	if req.Check {
		return nil
	}
	a.leavingOnce.Do(func() { close(a.leaving) })
	if a.server != nil && (!req.Force || a.server.MayLeave() == nil) {
		ctx, cancel := context.WithTimeout(ctx, raftLeaveTimeout)
		defer cancel()
		if err := a.server.Leave(ctx); err != nil {
			return err
		}
	}
	if err := a.dir.BeginLeaving(a.identity.Cluster(), time.Now()); err != nil {
		return err
	}
	a.logger.Info("this node is leaving the cluster permanently")
	if a.client != nil {
		a.client.StopTasksOnExit()
	}
	a.leftOnce.Do(func() { close(a.left) })
	return nil
}

func (a *agent) isLeaving() bool { return isClosed(a.leaving) }

// hasLeft reports whether the node has left the cluster.
func (a *agent) hasLeft() bool { return isClosed(a.left) }

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// gossipLeaveTimeout limits how long the departure is gossiped.
const gossipLeaveTimeout = 5 * time.Second

// leaveGossip tells the other nodes that this one is no longer a member. Gossip must still be
// running.
func (a *agent) leaveGossip() error {
	ctx, cancel := context.WithTimeout(context.Background(), gossipLeaveTimeout)
	defer cancel()
	if err := a.gossip.Leave(ctx); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("announce leave to other nodes: %w", err)
	}
	return nil
}
