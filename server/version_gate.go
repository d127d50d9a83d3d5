// This file gates new commands during a rolling upgrade, until all servers support them, and
// keeps servers that are too old out of Raft.

package server

import (
	"cmp"
	"fmt"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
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
	// A failover must not wait for a dead server to announce its version. Each server had to support
	// the command when the first such volume was created, or when it was admitted.
	if needs == state.KindSwapVolumes && ap.state.snapshot().HasManagedVolumes() {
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

// AdmissionRefusal returns the reason why a server's version keeps it from becoming a Raft peer, or ""
// if it does not.
func AdmissionRefusal(sn *state.Snapshot, m cluster.Member) string {
	if reason := AuthUnsupportedReason(m); reason != "" && acl.IsEnforced(sn) {
		return reason
	}
	// Such a server would stop at the first entry that it cannot decode, perhaps as a voter.
	if m.Server && m.Version != "" && m.Commands < state.NewestKind && m.Commands < int(sn.ReadNeeds()) {
		return fmt.Sprintf("runs version %s, which cannot read this cluster's state: the server is admitted once it is upgraded", m.Version)
	}
	return ""
}

// warnRefusedServers logs one warning for each live server that is not admitted, and reports whether
// there are any.
func (ap *autopilot) warnRefusedServers(warned map[cluster.ID]bool) (some bool) {
	sn := ap.state.snapshot()
	for id, m := range ap.nodes.membersByID() {
		reason := AdmissionRefusal(sn, m)
		if reason == "" || m.State != cluster.MemberAlive || m.Left || ap.state.isRemoved(id) {
			continue
		}
		if !warned[id] {
			ap.logger.Warn("server "+m.Name+" is not admitted: it "+reason, "node", id)
		}
		warned[id], some = true, true
	}
	return some
}
