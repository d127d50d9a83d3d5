package server

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/state"
)

// firstAuthKind is the first kind of command that the first release does not know. Servers that know it ask who their callers are.
const firstAuthKind = state.KindNumberAllocs

// MayClose is nil if all servers ask who their callers are: those of the first release serve whoever comes.
func (s *Server) MayClose() error {
	if err := s.Understood(firstAuthKind); err != nil {
		return err
	}
	for id, m := range s.serversWithoutAuth() { // it is about to get a seat
		return checkPeerSupports(raftPeer{id: id, alive: true}, m, firstAuthKind)
	}
	return nil
}

// serversWithoutAuth are the living servers that a closed cluster does not take in.
func (s *Server) serversWithoutAuth() map[cluster.ID]cluster.Member {
	members := s.membersByID()
	maps.DeleteFunc(members, func(id cluster.ID, m cluster.Member) bool {
		return m.State != cluster.MemberAlive || m.Left || Unfit(m) == "" || s.Removed(id)
	})
	return members
}

// Unfit says what is wrong with a server that a closed cluster does not take in, "" if nothing is.
func Unfit(m cluster.Member) string {
	if !m.Server || m.Version == "" || m.Commands >= int(firstAuthKind) {
		return ""
	}
	return fmt.Sprintf("runs version %s, which does not authenticate local callers: this cluster requires authentication, and admits the server once it is upgraded", m.Version)
}

// warnServersWithoutAuth says of each server once that it is not taken in, and reports whether there are any.
func (s *Server) warnServersWithoutAuth(warned map[cluster.ID]bool) (some bool) {
	if !acl.IsClosed(s.Snapshot()) {
		return false
	}
	for id, m := range s.serversWithoutAuth() {
		if some = true; !warned[id] {
			s.logger.Warn("server "+m.Name+" is not admitted: it "+Unfit(m), "node", id)
		}
		warned[id] = true
	}
	return some
}

// Established reports whether this server's copy of the state says which cluster it is of, and so who may what. One that has just begun
// has to be told first.
func (s *Server) Established() bool { return s.Snapshot().Meta(metaCluster) != nil }

// aclResetFile is where who has the data directory writes which first token another may follow, as for other programs of this kind.
const aclResetFile = "acl-bootstrap-reset"

// Reset is the index of the first token after which another may be made, 0 if nobody has said so on this server's disk.
func (s *Server) Reset() uint64 {
	text, err := os.ReadFile(filepath.Join(s.config.Dir, aclResetFile))
	if err != nil {
		return 0
	}
	index, _ := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
	return index
}
