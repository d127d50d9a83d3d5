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
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/planner"
)

// Progress is how far a server's copy of the state goes, and whom it follows.
type Progress struct {
	Node    cluster.ID
	Applied uint64       // the newest entry that its state shows
	Last    uint64       // the newest entry that it has on disk
	LogTerm uint64       // in which that was written
	LastAt  int64        // when, by the clock of the leader that wrote it; 0 if that is not known. Unix nanoseconds
	Term    uint64       // of its newest election
	Epoch   uint64       // of its copy
	Known   uint64       // the newest epoch that it has heard of
	Leader  cluster.ID   // whom it follows, zero: nobody
	Seats   []cluster.ID // who has the log, as far as it knows
	Voters  []cluster.ID // of these those who decide
	Heard   int64        // when it heard of a leader last, 0: never since its start. Unix nanoseconds
	Clock   int64        // what it says the time is, unix nanoseconds; 0: it is older than this field
	Disk    string       `json:",omitempty"` // why it cannot write its log; "" if it can

	// StateIndex is the index of its state snapshot, which skips Raft's own entries. Older servers report 0.
	StateIndex uint64
}

// progressPath is where a server tells other nodes its Progress. A server that asks adds its own epoch.
const progressPath = "/v1/internal/progress"

// progressTimeout is what the answer may take.
const progressTimeout = time.Second

// Progress is how far this server's copy goes.
func (s *Server) Progress() Progress {
	r, epoch := s.raftNode.raft, s.epochs.current()
	p := Progress{Node: s.config.Identity.ID(), Applied: r.AppliedIndex(), Last: r.LastIndex(), Term: r.CurrentTerm(),
		Epoch: epoch.Epoch, Known: max(epoch.Known, epoch.Epoch), Leader: s.Leadership().ID, Clock: s.now().UnixNano()}
	p.StateIndex = s.Snapshot().Index()
	p.Disk = s.raftNode.logs.diskProblem()
	p.LogTerm, _ = strconv.ParseUint(r.Stats()["last_log_term"], 10, 64)
	var entry raft.Log
	if s.raftNode.logs.GetLog(p.Last, &entry) == nil && !entry.AppendedAt.IsZero() {
		p.LastAt = entry.AppendedAt.UnixNano()
	}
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

// ProgressHandler answers AskProgress. It is for nodes of the cluster alone.
func (s *Server) ProgressHandler() (path string, handler http.Handler) {
	return progressPath, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if epoch, err := strconv.ParseUint(r.URL.Query().Get("epoch"), 10, 64); err == nil && link.FromServer(r) {
			s.observeEpoch(epoch)
		}
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(s.Progress())
	})
}

// AskProgress asks a server for its Progress. It tells it the epoch of the server that asks; other nodes say 0.
func AskProgress(ctx context.Context, dialer *link.Dialer, id cluster.ID, epoch uint64) (Progress, error) {
	ctx, cancel := context.WithTimeout(ctx, progressTimeout)
	defer cancel()
	var progress Progress
	err := dialer.Ask(ctx, id, fmt.Sprintf("%s?epoch=%d", progressPath, epoch), &progress)
	return progress, err
}

const (
	// replicationTimeout is how long a change waits for servers that live and do not say that they have it.
	replicationTimeout = 500 * time.Millisecond
	// replicationPollInterval is between two looks who has it.
	replicationPollInterval = 5 * time.Millisecond
)

// Spread returns when all servers that live have the entry in their state, or after replicationTimeout. For the leader.
func (s *Server) Spread(ctx context.Context, index uint64) {
	ctx, cancel := context.WithTimeout(ctx, replicationTimeout)
	defer cancel()
	var behind []cluster.ID
	for id, m := range s.membersByID() {
		if m.Server && m.State == cluster.MemberAlive && id != s.config.Identity.ID() {
			behind = append(behind, id)
		}
	}
	for len(behind) > 0 && ctx.Err() == nil {
		copies, _ := AskCopies(ctx, s.config.Dialer, behind, s.Epoch())
		behind = slices.DeleteFunc(behind, func(id cluster.ID) bool { return copies[id].Applied >= index })
		if len(behind) > 0 {
			planner.Pause(ctx, replicationPollInterval)
		}
	}
}
