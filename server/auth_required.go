// This file keeps servers that cannot authenticate callers out of a cluster that requires
// authentication, and reads the ACL bootstrap reset file.

package server

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// firstAuthKind is the first command kind that the first release does not support. Servers that
// support it also authenticate their callers.
const firstAuthKind = state.KindNumberAllocs

// CheckAuthSupported returns nil if all servers authenticate their callers, so that the cluster can
// require authentication. Servers of the first release accept any caller.
func (s *Server) CheckAuthSupported() error {
	return s.autopilot.checkAuthSupported()
}

// checkAuthSupported implements [Server.CheckAuthSupported].
func (ap *autopilot) checkAuthSupported() error {
	if err := ap.checkSupported(firstAuthKind); err != nil {
		return err
	}
	for id, m := range ap.serversWithoutAuth() { // it is about to become a Raft peer
		return checkPeerSupports(raftPeer{id: id, alive: true}, m, firstAuthKind)
	}
	return nil
}

// serversWithoutAuth returns the live servers that a cluster does not admit if it requires
// authentication.
func (ap *autopilot) serversWithoutAuth() map[cluster.ID]cluster.Member {
	members := maps.Clone(ap.nodes.membersByID())
	maps.DeleteFunc(members, func(id cluster.ID, m cluster.Member) bool {
		return m.State != cluster.MemberAlive || m.Left || AuthUnsupportedReason(m) == "" || ap.state.isRemoved(id)
	})
	return members
}

// AuthUnsupportedReason returns the reason why a cluster that requires authentication does not
// admit the server, or "" if it does.
func AuthUnsupportedReason(m cluster.Member) string {
	if !m.Server || m.Version == "" || m.Commands >= int(firstAuthKind) {
		return ""
	}
	return fmt.Sprintf("runs version %s, which does not authenticate local callers: this cluster requires authentication, and admits the server once it is upgraded", m.Version)
}

// Established reports whether this server's state contains the cluster record, and therefore the
// ACLs. A new server must first receive it from the leader.
func (s *Server) Established() bool { return s.Snapshot().Meta(metakey.Cluster) != nil }

// aclResetFile is the file in which an operator with access to the data directory allows another
// ACL bootstrap, as in Nomad. It holds the index of the previous bootstrap.
const aclResetFile = "acl-bootstrap-reset"

// ACLResetIndex returns the ACL bootstrap index in this server's reset file, or 0 if there is none.
// Another bootstrap token may be created after the one with that index.
func (s *Server) ACLResetIndex() uint64 {
	text, err := os.ReadFile(filepath.Join(s.config.Dir, aclResetFile))
	if err != nil {
		return 0
	}
	index, _ := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
	return index
}
