package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// raftLeaveTimeout is how long the other servers may take to note that one leaves.
const raftLeaveTimeout = 20 * time.Second

// leaveCheckTimeout is how long a server that wants to leave waits for a leader and for others that are heard: after a cut it may take a moment.
const leaveCheckTimeout = 10 * time.Second

// checkLeave reports why this server must not leave, nil if it may.
func (a *agent) checkLeave(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, leaveCheckTimeout)
	defer cancel()
	for {
		err := a.server.MayLeave()
		if cluster.CodeOf(err) != cluster.CodeUnavailable {
			return err
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return err
		}
	}
}

// leave takes this node out of its cluster for good: others hear that it leaves, a server loses its seat, the data directory
// says that it left, and Run ends. It returns before that, and may be called again if it failed.
func (a *agent) leave(ctx context.Context, req api.LeaveRequest) error {
	if a.server != nil && !req.Force && !a.isLeaving() {
		if err := a.checkLeave(ctx); err != nil {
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
		a.client.EndTasks()
	}
	a.leftOnce.Do(func() { close(a.left) })
	return nil
}

func (a *agent) isLeaving() bool { return isClosed(a.leaving) }

// hasLeft reports whether the node left the cluster.
func (a *agent) hasLeft() bool { return isClosed(a.left) }

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// gossipLeaveTimeout bounds how long the others are told.
const gossipLeaveTimeout = 5 * time.Second

// leaveGossip tells the others by gossip, which must still run, that this node is no member any more.
func (a *agent) leaveGossip() error {
	ctx, cancel := context.WithTimeout(context.Background(), gossipLeaveTimeout)
	defer cancel()
	if err := a.gossip.Leave(ctx); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("announce leave to other nodes: %w", err)
	}
	return nil
}
