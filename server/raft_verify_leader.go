package server

import (
	"sync"

	"github.com/hashicorp/raft"
)

// leaderAcks are what other servers have said to being led by this one. Raft takes the answer to any request for consent, be it one that lay in
// a socket since before the question: while this machine slept, or its network did, another may have begun to lead. So it counts which answers
// belong to requests that were sent after a question.
type leaderAcks struct {
	mu       sync.Mutex // guards what follows
	round    uint64     // the newest question
	byServer map[raft.ServerID]leaderAck
	changed  chan struct{} // closed when of changes
}

// leaderAck is the newest question before a request to which a server has agreed, and in which term.
type leaderAck struct{ round, term uint64 }

func newLeaderAcks() *leaderAcks {
	return &leaderAcks{byServer: map[raft.ServerID]leaderAck{}, changed: make(chan struct{})}
}

// startRound begins a question.
func (a *leaderAcks) startRound() (round uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.round++
	return a.round
}

// currentRound is what a request that is sent now can answer.
func (a *leaderAcks) currentRound() (round uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.round
}

// recordAck notes that a server follows the leader of the term, having answered what was sent in that round.
func (a *leaderAcks) recordAck(id raft.ServerID, round, term uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if before := a.byServer[id]; term < before.term || term == before.term && round <= before.round {
		return
	}
	a.byServer[id] = leaderAck{round, term}
	close(a.changed)
	a.changed = make(chan struct{})
}

// hasQuorum reports whether, with this server itself, most voters have agreed to the question in that term, and when to look again.
func (a *leaderAcks) hasQuorum(self raft.ServerID, servers []raft.Server, round, term uint64) (bool, <-chan struct{}) {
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
