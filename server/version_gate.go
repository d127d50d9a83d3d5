// This file gates new commands during a rolling upgrade, until all servers support them.

package server

import (
	"cmp"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// firstGatedKind is the first command kind that some release does not support. All earlier kinds
// are in the first release.
const firstGatedKind = state.KindLaunchJob

// checkCommandSupported rejects a command that another Raft peer has not announced support for.
// That server's agent would have to exit.
func (ap *autopilot) checkCommandSupported(command state.Command) error {
	needs := state.Needs(command)
	if needs < firstGatedKind {
		return nil
	}
	if err := ap.checkSupported(needs); err != nil {
		return cluster.Errorf(cluster.CodeOf(err), "commit command: %w", err)
	}
	return nil
}

// CheckSupported returns nil if all Raft peers have announced support for the command kind.
func (s *Server) CheckSupported(needs state.Kind) error {
	return s.autopilot.checkSupported(needs)
}

// checkSupported implements [Server.CheckSupported].
func (ap *autopilot) checkSupported(needs state.Kind) error {
	if ap.nodes.members == nil {
		return nil
	}
	future := ap.raftNode.raft.GetConfiguration()
	if err := future.Error(); err != nil {
		return translateRaftError(err)
	}
	members := ap.nodes.membersByID()
	for _, server := range ap.configuredPeers(future.Configuration()) {
		if server.id == ap.nodes.self {
			continue
		}
		m := members[server.id]
		if m.Version == "" && m.Commands == 0 { // not seen in gossip since this server started
			m.Commands, m.Version = ap.nodes.members.Understands(server.id)
		}
		if err := checkPeerSupports(server, m, needs); err != nil {
			return err
		}
	}
	return nil
}

// checkPeerSupports returns nil if the server has announced support for the command kind. m is zero
// if it has announced nothing. A non-voter that is not alive is ignored.
func checkPeerSupports(server raftPeer, m cluster.Member, needs state.Kind) error {
	switch {
	case m.Commands >= int(needs), !server.voter && !server.alive:
		return nil
	case m.Version == "":
		return cluster.Errorf(cluster.CodeUnavailable, "server %s has not yet reported whether it supports this feature: start it, or remove it with \"operator raft remove-peer\"", server.id)
	}
	return cluster.NeedsUpgrade("server %s runs version %s, which does not support this feature: upgrade it first", cmp.Or(m.Name, server.id.String()), m.Version)
}
