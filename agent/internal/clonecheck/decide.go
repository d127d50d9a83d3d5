package clonecheck

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Copying a data directory, as when cloning a machine, creates two nodes with one ID. The directory
// therefore records its location (see datadir.Origin), and a node that finds itself elsewhere
// searches for the other before it takes part. The search precedes opening Raft and gossip, so they
// need no special handling. docs/concepts/failure-detection.md describes the cases.

const (
	// searchTimeout limits how long a normal start waits for responses from other nodes.
	searchTimeout = 600 * time.Millisecond
	// movedSearchTimeout is how long a node with a copied or moved data directory searches. The
	// original starts at once, and is found within that time.
	movedSearchTimeout = 5 * time.Second
	// maxPeersQueried is the number of nodes that a search queries.
	maxPeersQueried = 5
	// recentStartTTL is how long a node remembers that another was starting.
	recentStartTTL = 3 * time.Second
	// maxInstances limits the instances remembered per node ID, and maxAddressLen the length of
	// their addresses.
	maxInstances, maxAddressLen = 8, 256
)

// Instance is an agent that is starting or running under a node ID. Only one instance per ID may
// run.
type Instance struct {
	At      string // RPC address, host:port
	Moved   int64  // when its data directory was found moved, in Unix nanoseconds; 0 if never
	Started int64  // when the agent started, in Unix nanoseconds
	Nonce   uint64 // random, chosen at start
}

// yieldsTo reports whether i must stop in favor of other. The instance whose directory was moved
// later yields, then the one that started later, then the one with the higher nonce. Both sides
// reach the same result.
func (i Instance) yieldsTo(other Instance) bool {
	return cmp.Or(cmp.Compare(i.Moved, other.Moved), cmp.Compare(i.Started, other.Started), cmp.Compare(i.Nonce, other.Nonce)) > 0
}

// searchState is what a starting node has learned about other instances with its ID.
type searchState struct {
	moved     bool          // the data directory was moved or copied
	peers     int           // number of nodes that might know another instance
	roundDone bool          // a round of queries has finished
	found     string        // address of a running instance; empty if none
	rival     bool          // another instance is starting and takes precedence
	rivalAt   time.Duration // value of elapsed when the rival was last seen
	elapsed   time.Duration // since the search started
}

// searchStep is what a starting node does next.
type searchStep uint8

const (
	stepRetry searchStep = iota // search again
	stepClaim                   // take the ID and continue to start
	stepYield                   // stop, because another instance has the ID
)

// next decides the next step. A node claims its ID once it has searched long enough to have found
// any other instance.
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

// recentStarts remembers briefly which instances are starting under which ID. It is safe for
// concurrent use.
type recentStarts struct {
	mu  sync.Mutex // guards the field all
	all map[cluster.ID][]recentStart
}

type recentStart struct {
	Instance
	at time.Time
}

// add records that c is starting under id, and returns the other instances that recently did.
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
