package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// unseatPatience is how long the other servers may take to note that one leaves.
const unseatPatience = 20 * time.Second

// leavePatience is how long a server that wants to leave waits for a leader and for others that are heard: after a cut it may take a moment.
const leavePatience = 10 * time.Second

// mayLeave reports why this server must not leave, nil if it may.
func (r *running) mayLeave(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, leavePatience)
	defer cancel()
	for {
		err := r.server.MayLeave()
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
func (r *running) leave(ctx context.Context, req api.LeaveRequest) error {
	if r.server != nil && !req.Force && !r.isLeaving() {
		if err := r.mayLeave(ctx); err != nil {
			return err
		}
	}
	if req.Check {
		return nil
	}
	r.once.Do(func() { close(r.leaving) })
	if r.server != nil && (!req.Force || r.server.MayLeave() == nil) {
		ctx, cancel := context.WithTimeout(ctx, unseatPatience)
		defer cancel()
		if err := r.server.Leave(ctx); err != nil {
			return err
		}
	}
	if err := r.dir.BeginLeaving(r.who.Cluster(), time.Now()); err != nil {
		return err
	}
	r.logger.Info("this node is leaving the cluster permanently")
	if r.client != nil {
		r.client.EndTasks()
	}
	r.end.Do(func() { close(r.left) })
	return nil
}

func (r *running) isLeaving() bool { return closed(r.leaving) }

// hasLeft reports whether the node left the cluster.
func (r *running) hasLeft() bool { return closed(r.left) }

func closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// goodbyeTime bounds how long the others are told.
const goodbyeTime = 5 * time.Second

// sayGoodbye tells the others by gossip, which must still run, that this node is no member any more.
func (r *running) sayGoodbye() error {
	ctx, cancel := context.WithTimeout(context.Background(), goodbyeTime)
	defer cancel()
	if err := r.gossip.Leave(ctx); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("announce leave to other nodes: %w", err)
	}
	return nil
}
