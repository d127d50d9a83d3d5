// This file wires up the check for a duplicate node ID.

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

// yieldID stops this node's tasks because the host at the given address has the same node ID and
// runs them. It returns the error with which the agent exits.
func (a *agent) yieldID(at string) error {
	if a.client != nil {
		a.serverClient.Mute() // otherwise the servers would take these exits for those of the other host's tasks
		a.client.StopTasksOnExit()
	}
	a.displaced.Store(true)
	err := cluster.Errorf(cluster.CodeConflict, "run node %s: another host, at %s, uses this node ID, and %s is a copy of its data directory, or the newer of two copies: "+
		"this agent exits; run `%s` and rejoin with a join token, or stop the other agent first to replace it",
		a.id, at, a.dir, a.dir.RepairCommand("-new-node"))
	a.logger.Error("stopping this agent and its tasks", "err", err)
	return &ExitStatus{Status: supervise.StopStatus, Cause: err}
}
