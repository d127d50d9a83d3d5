// This file implements leadership handover and a server's graceful leave.

package server

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/planner"
)

// handOverLeadership transfers leadership if this server is the leader and another voter is alive.
// A transfer takes milliseconds, whereas an election starts only after a heartbeat timeout.
func (s *Server) handOverLeadership() error {
	if s.raftNode.raft.State() != raft.Leader || !s.hasLiveSuccessor() {
		return nil
	}
	return translateRaftError(s.raftNode.raft.LeadershipTransfer().Error())
}

// hasLiveSuccessor reports whether another voter appears to be alive.
func (s *Server) hasLiveSuccessor() bool {
	return slices.ContainsFunc(s.otherPeers(), func(p raftPeer) bool { return p.voter && p.alive })
}

// otherPeers returns the Raft peers other than this server.
func (s *Server) otherPeers() []raftPeer {
	future := s.raftNode.raft.GetConfiguration()
	if future.Error() != nil {
		return nil
	}
	return slices.DeleteFunc(s.configuredPeers(future.Configuration()), func(p raftPeer) bool { return p.id == s.config.Identity.ID() })
}

// leavePollInterval is the time between checks whether this server has been removed from Raft.
const leavePollInterval = 100 * time.Millisecond

// Leave waits for this server's removal from the Raft configuration. The node must already have
// announced that it is leaving, because the leader removes such peers. Leave returns when another
// server leads without this one, or when ctx is done.
func (s *Server) Leave(ctx context.Context) error {
	why := "no other server has reported a leader"
	for {
		if s.raftNode.raft.State() == raft.Leader {
			if err := s.handOverLeadership(); err != nil {
				s.logger.Info("leadership transfer is not complete, retrying", "err", err)
			}
		}
		blocker := s.leaveBlocker(ctx)
		if blocker == "" {
			return nil
		}
		if ctx.Err() == nil { // after cancellation, the last query would only report the cancellation
			why = blocker
		}
		planner.Pause(ctx, leavePollInterval)
		if ctx.Err() != nil {
			return cluster.Errorf(cluster.CodeUnavailable, "remove server %s from Raft: the other servers have not confirmed it: %s: see `cluster status`, or leave with -force",
				s.config.Identity.ID(), why)
		}
	}
}

// leaveBlocker returns the reason why this server still counts as a Raft peer, or "" once a live
// leader reports that it is not one.
func (s *Server) leaveBlocker(ctx context.Context) string {
	self, why := s.config.Identity.ID(), "this server is still the leader"
	if s.raftNode.raft.State() != raft.Leader {
		why = "no other server is the leader"
	}
	for _, id := range s.otherServers() {
		remote, err := AskProgress(ctx, s.config.Dialer, id, s.Epoch())
		switch {
		case err != nil:
			why += fmt.Sprintf(", %s is unreachable (%v)", id.Short(), err)
		case remote.Leader != id:
		case remote.Epoch != s.Epoch():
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
	others := slices.DeleteFunc(s.otherPeers(), func(p raftPeer) bool { return p.left })
	switch {
	case len(others) == 0:
		return cluster.Errorf(cluster.CodeRejected, "leave the cluster: this is the last server, so all state would be lost: add another server first, or leave with -force")
	case s.Leadership().ID.IsZero():
		return cluster.Errorf(cluster.CodeUnavailable, "leave the cluster: there is no leader to record it: see `cluster status`, or leave with -force")
	case !slices.ContainsFunc(others, func(p raftPeer) bool { return p.voter && p.alive }):
		return cluster.Errorf(cluster.CodeUnavailable, "leave the cluster: none of the %d other servers is reachable and able to take over, so all state could be lost: "+
			"see `cluster status`, or leave with -force", len(others))
	}
	return nil
}
