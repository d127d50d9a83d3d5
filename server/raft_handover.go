// This file decides what a leader does when its disk hangs or fails: hand over, or keep serving reads.

package server

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/raftstore"
)

// handoverLog is the log store as Raft sees it. Raft's main loop waits for each append while its
// heartbeats continue, and a leader steps down when an append fails. A leader's append to a broken
// disk therefore fails only if the other servers can elect a leader, and otherwise waits.
type handoverLog struct {
	*raftstore.LogStore
	canHandOver func(servers []raft.Server) bool

	raft     atomic.Pointer[raft.Raft] // nil while Raft starts
	stopping atomic.Bool
	blocked  atomic.Pointer[error] // why the leader's append is waiting, or nil
}

// StoreLogs implements raft.LogStore.
func (l *handoverLog) StoreLogs(logs []*raft.Log) error {
	r := l.raft.Load()
	if r == nil || r.State() != raft.Leader {
		return l.LogStore.StoreLogs(logs)
	}
	defer l.blocked.Store(nil)
	return l.AppendAsLeader(logs, func(cause error) bool {
		if l.stopping.Load() || r.State() != raft.Leader || l.canHandOver(r.GetConfiguration().Configuration().Servers) {
			return true
		}
		l.blocked.Store(&cause)
		return false
	})
}

// blockedError returns the error for a write while this server leads without a working disk, and
// otherwise nil.
func (l *handoverLog) blockedError() error {
	cause := l.blocked.Load()
	if cause == nil {
		return nil
	}
	return cluster.Errorf(cluster.CodeUnavailable, "commit command: the leader cannot write its Raft log, and no other "+
		"server can take over: %w: the change may still be applied when the disk recovers: %s", *cause, raftstore.DiskAdvice(*cause))
}

// queryHandover reports whether the other voters can form a quorum without this server.
func queryHandover(c Config, epoch uint64, servers []raft.Server) bool {
	var others []cluster.ID
	for _, server := range servers {
		if id, err := cluster.ParseID(string(server.ID)); err == nil && server.Suffrage == raft.Voter && id != c.Identity.ID() {
			others = append(others, id)
		}
	}
	progress, _ := QueryAllProgress(context.Background(), c.Dialer, others, epoch)
	return othersHaveQuorum(others, progress)
}

// othersHaveQuorum reports whether enough of the voters other than the leader can write. progress
// has those that responded.
func othersHaveQuorum(others []cluster.ID, progress map[cluster.ID]Progress) bool {
	working := 0
	for _, id := range others {
		if p := progress[id]; p.Disk == "" && slices.Contains(p.Voters, id) {
			working++
		}
	}
	return 2*working > len(others)+1
}
