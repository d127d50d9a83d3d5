package agent

import (
	"context"

	"github.com/cluster/cluster/agent/internal/clonecheck"
	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/cluster"
)

// claimID fails if another host runs under this node's ID. It must precede gossip and Raft.
func (r *running) claimID(ctx context.Context) error {
	r.clones = clonecheck.New(clonecheck.Config{
		Self: r.id, Address: r.told.RPC, Dir: r.dir, Directory: r.directory, Dialer: r.dialer, Logger: r.logger,
	})
	return r.clones.Claim(ctx)
}

// makeWay is the end of an agent whose ID is another's: that one runs the tasks, so these end.
func (r *running) makeWay(at string) error {
	if r.client != nil {
		r.control.Mute() // or the end of these would be taken for the end of those
		r.client.EndTasks()
	}
	r.ousted.Store(true)
	err := cluster.Errorf(cluster.CodeConflict, "run node %s: another host, at %s, uses this node ID, and %s is a copy of its data directory, or the newer of two copies: "+
		"this agent exits; move this directory away and rejoin with a join token, or stop the other agent first to replace it", r.id, at, r.dir)
	r.logger.Error("stopping this agent and its tasks", "err", err)
	return &ExitStatus{Status: supervise.StopStatus, Cause: err}
}
