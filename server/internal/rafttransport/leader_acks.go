// This file tracks followers' acknowledgements, to verify leadership for consistent reads.

package rafttransport

import (
	"sync"

	"github.com/hashicorp/raft"
)

// LeaderAcks records which followers have acknowledged this server as their leader, and in which
// round. Raft's own check accepts any response, even one that sat in a socket buffer since before
// the check began. Another server may have become the leader meanwhile, for example while this host
// was suspended. LeaderAcks therefore counts only responses to requests that were sent after a
// round started.
type LeaderAcks struct {
	mu       sync.Mutex // guards the fields below
	round    uint64     // the newest round
	byServer map[raft.ServerID]leaderAck
	changed  chan struct{} // closed when byServer changes
}

// leaderAck is the round and term of the newest request that a follower has acknowledged.
type leaderAck struct{ round, term uint64 }

func newLeaderAcks() *LeaderAcks {
	return &LeaderAcks{byServer: map[raft.ServerID]leaderAck{}, changed: make(chan struct{})}
}

// StartRound starts a verification round and returns its number.
func (a *LeaderAcks) StartRound() (round uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.round++
	return a.round
}

// currentRound returns the round that a request sent now belongs to.
func (a *LeaderAcks) currentRound() (round uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.round
}

// recordAck records that a server accepted the leader of the term, in response to a request sent in
// the given round.
func (a *LeaderAcks) recordAck(id raft.ServerID, round, term uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if before := a.byServer[id]; term < before.term || term == before.term && round <= before.round {
		return
	}
	a.byServer[id] = leaderAck{round, term}
	close(a.changed)
	a.changed = make(chan struct{})
}

// HasQuorum reports whether a quorum of voters, including self, has acknowledged the round in the
// given term. The returned channel is closed when the result may have changed.
func (a *LeaderAcks) HasQuorum(self raft.ServerID, servers []raft.Server, round, term uint64) (bool, <-chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	voters, agree := 0, 0
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if given := a.byServer[s.ID]; s.ID == self || given.term == term && given.round >= round {
			agree++
		}
	}
	return agree > voters/2, a.changed
}
