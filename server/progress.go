// This file reports and queries the replication progress of servers.

package server

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/raft"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/link"
)

// Progress describes a server's replication progress and its view of the leader.
type Progress struct {
	Node    cluster.ID
	Applied uint64       // index of the last applied entry
	Last    uint64       // index of the last entry on disk
	LogTerm uint64       // term of that entry
	LastAt  int64        // when the leader appended that entry, in Unix nanoseconds by the leader's clock; 0 if unknown
	Term    uint64       // current Raft term
	Epoch   uint64       // epoch of its copy of the state
	Known   uint64       // newest epoch that it has seen
	Leader  cluster.ID   // its leader, or zero
	Seats   []cluster.ID // servers in its Raft configuration
	Voters  []cluster.ID // the voters among Seats
	Heard   int64        // last contact with a leader, in Unix nanoseconds; 0 if none since it started
	Clock   int64        // its current time, in Unix nanoseconds; 0 if it does not trust its clock, or is too old to report it
	Disk    string       `json:",omitempty"` // why it cannot write its log, or ""

	// ClockBehind is set if its clock is behind its last known time.
	ClockBehind bool `json:",omitempty"`
	// StateIndex is the index of its state snapshot, which skips Raft's own entries. Older servers
	// report 0.
	StateIndex uint64
	// Rejoining means that it has lost its Raft data, and cannot vote until a leader has removed it.
	Rejoining bool `json:",omitempty"`
	// NoCAKey means that it has not received the CA key, or has lost it. Older servers report false.
	NoCAKey bool `json:",omitempty"`
}

// progressPath is the path at which a server reports its Progress to other nodes. A querying server
// adds its own epoch.
const progressPath = "/v1/internal/progress"

// progressTimeout limits a progress query.
const progressTimeout = time.Second

// Progress returns this server's replication progress.
func (s *Server) Progress() Progress {
	r, epoch := s.raftNode.raft, s.epochs.current()
	p := Progress{Node: s.config.Identity.ID(), Applied: r.AppliedIndex(), Last: r.LastIndex(), Term: r.CurrentTerm(),
		Epoch: epoch.Epoch, Known: max(epoch.Known, epoch.Epoch), Leader: s.Leadership().ID}
	if p.ClockBehind = s.config.Clock.IsBehind(); !p.ClockBehind {
		p.Clock = s.now().UnixNano()
	}
	p.StateIndex = s.Snapshot().Index()
	p.Rejoining = s.raftNode.rejoining.Load()
	p.NoCAKey = !s.ca.hasKey.Load()
	p.Disk = s.raftNode.logs.DiskProblem()
	p.LogTerm, _ = strconv.ParseUint(r.Stats()["last_log_term"], 10, 64)
	p.LastAt = s.raftNode.logs.LastAppendedAt()
	if at := r.LastContact(); !at.IsZero() {
		p.Heard = at.UnixNano()
	}
	if future := r.GetConfiguration(); future.Error() == nil {
		for _, member := range future.Configuration().Servers {
			id, err := cluster.ParseID(string(member.ID))
			if err != nil {
				continue
			}
			p.Seats = append(p.Seats, id)
			if member.Suffrage == raft.Voter {
				p.Voters = append(p.Voters, id)
			}
		}
	}
	return p
}

// FsyncTime returns how long the fsyncs of the Raft log have taken of late, or 0 if there were too few.
func (s *Server) FsyncTime() time.Duration { return s.raftNode.logs.FsyncTime() }

// ProgressHandler returns the handler for [QueryProgress]. It must be served only to cluster members.
func (s *Server) ProgressHandler() (path string, handler http.Handler) {
	return progressPath, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if epoch, err := strconv.ParseUint(r.URL.Query().Get("epoch"), 10, 64); err == nil && link.FromServer(r) {
			s.recovery.observeEpoch(epoch)
		}
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(s.Progress())
	})
}

// QueryProgress queries a server's Progress. epoch is the calling server's epoch; clients pass 0.
func QueryProgress(ctx context.Context, dialer *link.Dialer, id cluster.ID, epoch uint64) (Progress, error) {
	ctx, cancel := context.WithTimeout(ctx, progressTimeout)
	defer cancel()
	var progress Progress
	err := dialer.GetJSON(ctx, id, fmt.Sprintf("%s?epoch=%d", progressPath, epoch), &progress)
	return progress, err
}

const (
	// replicationTimeout is how long [Server.WaitForReplication] waits for live servers that have
	// not applied the entry.
	replicationTimeout = 500 * time.Millisecond
	// replicationPollInterval is the time between its progress queries.
	replicationPollInterval = 5 * time.Millisecond
)

// WaitForReplication returns when all live servers have applied the entry at index, or after
// replicationTimeout. It must be called on the leader.
func (s *Server) WaitForReplication(ctx context.Context, index uint64) {
	ctx, cancel := context.WithTimeout(ctx, replicationTimeout)
	defer cancel()
	var behind []cluster.ID
	for id, m := range s.nodes.membersByID() {
		if m.Server && m.State == cluster.MemberAlive && id != s.config.Identity.ID() {
			behind = append(behind, id)
		}
	}
	for len(behind) > 0 && ctx.Err() == nil {
		copies, _ := QueryAllProgress(ctx, s.config.Dialer, behind, s.Epoch())
		behind = slices.DeleteFunc(behind, func(id cluster.ID) bool { return copies[id].Applied >= index })
		if len(behind) > 0 {
			timeutil.Sleep(ctx, replicationPollInterval)
		}
	}
}
