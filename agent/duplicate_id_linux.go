package agent

import (
	"context"

	"github.com/cluster/cluster/agent/internal/clonecheck"
	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/cluster"
)

// claimID fails if another host runs under this node's ID. It must precede gossip and Raft.
func (a *agent) claimID(ctx context.Context) error {
	a.clones = clonecheck.New(clonecheck.Config{
		Self: a.id, Address: a.advertised.RPC, Dir: a.dir, Directory: a.directory, Dialer: a.dialer, Logger: a.logger,
	})
	return a.clones.Claim(ctx)
}

// yieldID is the end of an agent whose ID is another's: that one runs the tasks, so these end.
func (a *agent) yieldID(at string) error {
	if a.client != nil {
		a.serverClient.Mute() // or the end of these would be taken for the end of those
		a.client.EndTasks()
	}
	a.displaced.Store(true)
	err := cluster.Errorf(cluster.CodeConflict, "run node %s: another host, at %s, uses this node ID, and %s is a copy of its data directory, or the newer of two copies: "+
		"this agent exits; move this directory away and rejoin with a join token, or stop the other agent first to replace it", a.id, at, a.dir)
	a.logger.Error("stopping this agent and its tasks", "err", err)
	return &ExitStatus{Status: supervise.StopStatus, Cause: err}
}
