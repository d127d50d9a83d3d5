// This file implements leadership handover and a server's graceful leave.

package server

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

// handOverLeadership transfers leadership if this server is the leader and another voter is alive.
// A transfer takes milliseconds, whereas an election starts only after a heartbeat timeout.
func (ap *autopilot) handOverLeadership() error {
	if ap.raftNode.raft.State() != raft.Leader || !ap.hasLiveSuccessor() {
		return nil
	}
	return translateRaftError(ap.raftNode.raft.LeadershipTransfer().Error())
}

// hasLiveSuccessor reports whether another voter appears to be alive.
func (ap *autopilot) hasLiveSuccessor() bool {
	return slices.ContainsFunc(ap.otherPeers(), func(p raftPeer) bool { return p.voter && p.alive })
}

// otherPeers returns the Raft peers other than this server.
func (ap *autopilot) otherPeers() []raftPeer {
	future := ap.raftNode.raft.GetConfiguration()
	if future.Error() != nil {
		return nil
	}
	return slices.DeleteFunc(ap.configuredPeers(future.Configuration()), func(p raftPeer) bool { return p.id == ap.nodes.self })
}

// leavePollInterval is the time between checks whether this server has been removed from Raft.
const leavePollInterval = 100 * time.Millisecond

// Leave waits for this server's removal from the Raft configuration. The node must already have
// announced that it is leaving, because the leader removes such peers. Leave returns when another
// server leads without this one, or when ctx is done.
func (s *Server) Leave(ctx context.Context) error {
	return s.autopilot.leave(ctx)
}

// leave implements [Server.Leave].
func (ap *autopilot) leave(ctx context.Context) error {
	why := "no other server has reported a leader"
	for {
		if ap.raftNode.raft.State() == raft.Leader {
			if err := ap.handOverLeadership(); err != nil {
				ap.logger.Info("leadership transfer is not complete, retrying", "err", err)
			}
		}
		blocker := ap.leaveBlocker(ctx)
		if blocker == "" {
			return nil
		}
		if ctx.Err() == nil { // after cancellation, the last query would only report the cancellation
			why = blocker
		}
		timeutil.Sleep(ctx, leavePollInterval)
		if ctx.Err() != nil {
			return cluster.Errorf(cluster.CodeUnavailable, "remove server %s from Raft: the other servers have not confirmed it: %s: see `cluster status`, or leave with -force",
				ap.nodes.self, why)
		}
	}
}

// leaveBlocker returns the reason why this server still counts as a Raft peer, or "" once a live
// leader reports that it is not one.
func (ap *autopilot) leaveBlocker(ctx context.Context) string {
	self, why := ap.nodes.self, "this server is still the leader"
	if ap.raftNode.raft.State() != raft.Leader {
		why = "no other server is the leader"
	}
	for _, id := range ap.otherServers() {
		remote, err := QueryProgress(ctx, ap.nodes.dialer, id, ap.epochs.epoch())
		switch {
		case err != nil:
			why += fmt.Sprintf(", %s is unreachable (%v)", id.Short(), err)
		case remote.Leader != id:
		case remote.Epoch != ap.epochs.epoch():
			why = fmt.Sprintf("%s is the leader of another epoch, %d", id.Short(), remote.Epoch)
		case slices.Contains(remote.Seats, self):
			why = fmt.Sprintf("%s is the leader and still lists this server as a peer", id.Short())
		default:
			return ""
		}
	}
	return why
}

// MayLeave returns an error if this server must not leave now. The code is CodeUnavailable if the
// condition may be temporary.
func (s *Server) MayLeave() error {
	return s.autopilot.checkLeave()
}

// checkLeave implements [Server.MayLeave].
func (ap *autopilot) checkLeave() error {
	others := slices.DeleteFunc(ap.otherPeers(), func(p raftPeer) bool { return p.left })
	switch {
	case len(others) == 0:
		return cluster.Errorf(cluster.CodeRejected, "leave the cluster: this is the last server, so all state would be lost: add another server first, or leave with -force")
	case ap.leadership().ID.IsZero():
		return cluster.Errorf(cluster.CodeUnavailable, "leave the cluster: there is no leader to record it: see `cluster status`, or leave with -force")
	case !slices.ContainsFunc(others, func(p raftPeer) bool { return p.voter && p.alive }):
		return cluster.Errorf(cluster.CodeUnavailable, "leave the cluster: none of the %d other servers is reachable and able to take over, so all state could be lost: "+
			"see `cluster status`, or leave with -force", len(others))
	}
	return nil
}
