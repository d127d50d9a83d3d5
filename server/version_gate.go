package server

import (
	"cmp"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// firstGatedKind is the first kind of command that some release does not know. All before it came with the first one.
const firstGatedKind = state.KindLaunchJob

// checkCommandSupported refuses a command that another server with a seat does not understand, as far as it has said: its agent would have to end.
func (s *Server) checkCommandSupported(command state.Command) error {
	needs := state.Needs(command)
	if needs < firstGatedKind {
		return nil
	}
	if err := s.Understood(needs); err != nil {
		return cluster.Errorf(cluster.CodeOf(err), "commit command: %w", err)
	}
	return nil
}

// Understood is nil if all servers with a seat have said that they understand the kind of command.
func (s *Server) Understood(needs state.Kind) error {
	if s.config.Members == nil {
		return nil
	}
	future := s.raftNode.raft.GetConfiguration()
	if err := future.Error(); err != nil {
		return translateRaftError(err)
	}
	members := s.membersByID()
	for _, server := range s.configuredPeers(future.Configuration()) {
		if server.id == s.config.Identity.ID() {
			continue
		}
		m := members[server.id]
		if m.Version == "" && m.Commands == 0 { // gossip has not met it since this server's start
			m.Commands, m.Version = s.config.Members.Understands(server.id)
		}
		if err := checkPeerSupports(server, m, needs); err != nil {
			return err
		}
	}
	return nil
}

// checkPeerSupports is nil if the server has said that it understands the kind of command. m is zero if it has said nothing. One that is away and
// has no vote is not waited for.
func checkPeerSupports(server raftPeer, m cluster.Member, needs state.Kind) error {
	switch {
	case m.Commands >= int(needs), !server.voter && !server.alive:
		return nil
	case m.Version == "":
		return cluster.Errorf(cluster.CodeUnavailable, "server %s has not yet reported whether it supports this feature: start it, or remove it with \"operator raft remove-peer\"", server.id)
	}
	return cluster.Errorf(cluster.CodeUnavailable, "server %s runs version %s, which does not support this feature: upgrade it first", cmp.Or(m.Name, server.id.String()), m.Version)
}
