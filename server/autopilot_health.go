// This file reports the health of the servers in the Raft configuration.

package server

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// AutopilotHealth queries the live servers for their progress, which takes at most progressTimeout,
// and returns the health of all Raft peers.
func (s *Server) AutopilotHealth(ctx context.Context) (*api.AutopilotHealth, error) {
	config, err := AutopilotConfig(s.Snapshot())
	if err != nil {
		return nil, err
	}
	peers, err := s.RaftServers()
	if err != nil {
		return nil, err
	}
	members, own := s.nodes.membersByID(), s.Progress() // before the others, so that they cannot seem to lag
	var others []cluster.ID
	for _, p := range peers.Servers {
		if p.ID != own.Node && members[p.ID].State == cluster.MemberAlive {
			others = append(others, p.ID)
		}
	}
	progress, _ := QueryAllProgress(ctx, s.nodes.dialer, others, s.Epoch())
	progress[own.Node] = own
	return autopilotHealth(peers.Servers, members, progress, config), nil
}

// autopilotHealth evaluates the peers. progress has those that responded.
func autopilotHealth(peers []api.RaftServer, members map[cluster.ID]cluster.Member, progress map[cluster.ID]Progress, config api.AutopilotConfig) *api.AutopilotHealth {
	health := &api.AutopilotHealth{Healthy: true, Voters: []cluster.ID{}, Servers: []api.ServerHealth{}}
	for _, p := range peers {
		if p.Leader {
			health.Leader = p.ID
		}
	}
	healthyVoters := 0
	for _, p := range peers {
		m := members[p.ID]
		own, responded := progress[p.ID]
		server := api.ServerHealth{
			ID: p.ID, Name: cmp.Or(p.Node, p.ID.String()) + "." + cluster.GlobalRegion, Address: p.Address, SerfStatus: "failed", Version: m.Version,
			Leader: p.Leader, Voter: p.Voter, LastTerm: own.LogTerm, LastIndex: own.Last, StableSince: m.Since.Round(time.Second).UTC(),
		}
		switch {
		case m.State == cluster.MemberLeft || m.Left:
			server.SerfStatus = "left"
		case m.State == cluster.MemberAlive || responded:
			server.SerfStatus = "alive"
		}
		if !p.Leader && own.Heard != 0 && own.Clock > own.Heard { // both are by that server's clock
			server.LastContact = api.TextDuration(own.Clock - own.Heard)
		}
		leader, leaderResponded := progress[health.Leader]
		switch lag := max(leader.Last, own.Last) - own.Last; {
		case server.SerfStatus != "alive":
			server.Reason = "its gossip status is " + server.SerfStatus
		case !responded:
			server.Reason = "it does not respond on its RPC port"
		case own.Disk != "":
			server.Reason = "it cannot write its Raft log: " + own.Disk
		case !leaderResponded || own.Leader != health.Leader:
			server.Reason = "it has no contact with the leader"
		case own.awaitsCAKey(!leader.NoCAKey):
			server.Reason = "it has not received the CA key yet"
		case server.LastContact > config.LastContactThreshold:
			server.Reason = fmt.Sprintf("it has not heard from the leader for more than %s", config.LastContactThreshold)
		case lag > config.MaxTrailingLogs:
			server.Reason = fmt.Sprintf("its Raft log is %d entries behind the leader's", lag)
		}
		server.Healthy = server.Reason == ""
		health.Healthy = health.Healthy && server.Healthy
		if p.Voter {
			health.Voters = append(health.Voters, p.ID)
			if server.Healthy {
				healthyVoters++
			}
		}
		health.Servers = append(health.Servers, server)
	}
	health.FailureTolerance = max(healthyVoters-(len(health.Voters)/2+1), 0)
	return health
}
