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

// handOverLeadership gives leadership to another server, if this one leads and there is one that lives: it takes over in some
// milliseconds, where an election would begin only when this server is missed.
func (s *Server) handOverLeadership() error {
	if s.raftNode.raft.State() != raft.Leader || !s.hasLiveSuccessor() {
		return nil
	}
	return translateRaftError(s.raftNode.raft.LeadershipTransfer().Error())
}

// hasLiveSuccessor reports whether another voter may live.
func (s *Server) hasLiveSuccessor() bool {
	return slices.ContainsFunc(s.otherPeers(), func(p raftPeer) bool { return p.voter && p.alive })
}

// otherPeers are the servers that have the log, but for this one.
func (s *Server) otherPeers() []raftPeer {
	future := s.raftNode.raft.GetConfiguration()
	if future.Error() != nil {
		return nil
	}
	return slices.DeleteFunc(s.configuredPeers(future.Configuration()), func(p raftPeer) bool { return p.id == s.config.Identity.ID() })
}

// leavePollInterval is between two looks whether this server has lost its seat.
const leavePollInterval = 100 * time.Millisecond

// Leave gives up this server's seat. Its node must have said before that it leaves: the leader takes seats from those. It
// returns when another server leads without this one, or when ctx ends.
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
		if ctx.Err() == nil { // what is said of the last question after it, is only that it was broken off
			why = blocker
		}
		planner.Pause(ctx, leavePollInterval)
		if ctx.Err() != nil {
			return cluster.Errorf(cluster.CodeUnavailable, "remove server %s from Raft: the other servers have not confirmed it: %s: see `cluster status`, or leave with -force",
				s.config.Identity.ID(), why)
		}
	}
}

// leaveBlocker says why this server still has its seat, "" once a living server leads and says that it has none.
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

// MayLeave reports why this server must not leave now, nil if it may. CodeUnavailable if that may change by itself.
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
