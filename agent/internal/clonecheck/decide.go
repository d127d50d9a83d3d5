package clonecheck

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
)

// A data directory that was copied, as with a cloned machine, makes two nodes of one ID. So it remembers its place (see
// residence), and a node in a new place looks around before it takes part. That is before Raft and gossip are opened:
// they have nothing to hold back. docs/operations/troubleshooting.md has the cases.

const (
	// searchTimeout bounds how long a start waits for those who know, or for whoever has its ID.
	searchTimeout = 600 * time.Millisecond
	// movedSearchTimeout is how long a node whose data directory was copied or moved looks for another with its ID. The one
	// whose directory is where it was starts at once, and is found.
	movedSearchTimeout = 5 * time.Second
	// maxPeersQueried is how many others are asked.
	maxPeersQueried = 5
	// recentStartTTL is for how long it is remembered that a node was starting.
	recentStartTTL = 3 * time.Second
	// maxInstances bounds those of one ID that are remembered, and maxAddressLen an address.
	maxInstances, maxAddressLen = 8, 256
)

// Instance is one of those who start or run under one node ID. Only one of them may.
type Instance struct {
	At      string // host:port of its port 4647
	Moved   int64  // when its data directory was found elsewhere than before; 0: never. Unix nanoseconds
	Started int64  // when its program started. Unix nanoseconds
	Nonce   uint64 // drawn at its start
}

// yieldsTo reports whether c has to make way for the other: whose directory was moved, or moved later, has the copy; else
// who started later; else chance decides. Of two, one yields, and both find the same one.
func (i Instance) yieldsTo(other Instance) bool {
	return cmp.Or(cmp.Compare(i.Moved, other.Moved), cmp.Compare(i.Started, other.Started), cmp.Compare(i.Nonce, other.Nonce)) > 0
}

// searchState is what a node that starts has found out about others with its ID.
type searchState struct {
	moved     bool          // its data directory is not where it was
	peers     int           // nodes that may know of another
	roundDone bool          // all questions of one round have come to an end
	found     string        // where another answers under this ID, "" if none does
	rival     bool          // another that starts just now was heard of, to which this one yields
	rivalAt   time.Duration // when that was, since the beginning
	elapsed   time.Duration // since the beginning
}

// searchStep is what a node that starts does next.
type searchStep uint8

const (
	stepRetry searchStep = iota // look again
	stepClaim                   // the ID is its own: it takes part
	stepYield                   // another has it
)

// next is the rule: a node takes its ID when it has looked for others for as long as it takes to find them.
func (s searchState) next() searchStep {
	timeout := searchTimeout
	if s.moved && s.peers > 0 {
		timeout = movedSearchTimeout
	}
	if s.rival {
		timeout = max(timeout, s.rivalAt+movedSearchTimeout)
	}
	switch {
	case s.found != "":
		return stepYield
	case s.elapsed >= timeout, s.roundDone && timeout == searchTimeout:
		return stepClaim
	}
	return stepRetry
}

// recentStarts remembers for a moment who starts under which ID. It may be used concurrently.
type recentStarts struct {
	mu  sync.Mutex // guards all
	all map[cluster.ID][]recentStart
}

type recentStart struct {
	Instance
	at time.Time
}

// add takes in that the claimant starts under the ID, and returns the others that did a moment ago.
func (r *recentStarts) add(id cluster.ID, c Instance, now time.Time) (others []Instance) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.all == nil {
		r.all = map[cluster.ID][]recentStart{}
	}
	for id, seen := range r.all {
		seen = slices.DeleteFunc(seen, func(old recentStart) bool { return now.Sub(old.at) > recentStartTTL })
		if r.all[id] = seen; len(seen) == 0 {
			delete(r.all, id)
		}
	}
	seen := slices.DeleteFunc(r.all[id], func(old recentStart) bool { return old.At == c.At || old.Nonce == c.Nonce })
	for _, old := range seen {
		others = append(others, old.Instance)
	}
	if len(seen) < maxInstances {
		seen = append(seen, recentStart{c, now})
	}
	r.all[id] = seen
	return others
}
