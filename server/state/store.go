// This file defines Store, which applies Raft log entries and publishes snapshots.

package state

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
)

// Store holds the state of one server. See the package comment.
type Store struct {
	published atomic.Pointer[Snapshot]
	watches   watchSet
	events    eventBroker

	mu      sync.Mutex // guards the fields below; held by Apply and Restore
	w       *writer
	haltErr error // error of an entry that this release cannot read; no further entries are applied
}

// New returns a store that contains only the default namespace.
func New() *Store {
	s := &Store{w: newWriter()}
	s.published.Store(s.w.publish())
	return s
}

// Snapshot returns the newest published state. It never blocks.
func (s *Store) Snapshot() *Snapshot { return s.published.Load() }

// Entry is one Raft log entry: its index, and commands encoded by Encode.
type Entry struct {
	Index   uint64
	Command []byte
}

// Reply is the outcome of one entry.
type Reply struct {
	Results []Result // one per command, in order; nil if the entry was already applied
	Err     error    // the entry could not be decoded, and nothing was applied
}

// Apply applies one entry and publishes the resulting state. It ignores an index that was already
// applied.
//
// An error means that the entry could not be decoded. A corrupt entry is skipped, identically on
// every server. An entry from a newer release (ErrNewer) should never have been written, and
// skipping it would make this server's state diverge. The store then halts at the previous index,
// keeps serving readers, and returns the same error for every later entry until a Restore. The
// server should stop and ask its operator to upgrade.
func (s *Store) Apply(index uint64, command []byte) ([]Result, error) {
	reply := s.ApplyBatch([]Entry{{index, command}})[0]
	return reply.Results, reply.Err
}

// ApplyBatch is like Apply for several entries in ascending order, which become visible together.
func (s *Store) ApplyBatch(entries []Entry) []Reply {
	s.mu.Lock()
	defer s.mu.Unlock()
	replies := make([]Reply, len(entries))
	changed := false
	var batches []*EventBatch
	for i, entry := range entries {
		if entry.Index <= s.w.index && s.haltErr == nil {
			continue
		}
		replies[i] = s.applyLocked(entry)
		if batch := s.w.takeEvents(entry.Command); batch != nil && s.haltErr == nil {
			batches = append(batches, batch)
		}
		changed = changed || s.haltErr == nil
	}
	if changed {
		s.published.Store(s.w.publish())
		if s.w.replaced {
			s.watches.wakeAll()
		} else {
			s.watches.notify(&s.w.touched)
		}
		s.w.replaced = false
		s.w.touched.reset()
		s.events.publish(s.w.index, batches)
	}
	return replies
}

func (s *Store) applyLocked(entry Entry) Reply {
	if s.haltErr != nil {
		return Reply{Err: s.haltErr}
	}
	commands, err := decodeEntry(entry.Command, &s.w.intern)
	if errors.Is(err, ErrNewer) {
		s.haltErr = fmt.Errorf("apply entry %d: %w", entry.Index, err)
		return Reply{Err: s.haltErr}
	}
	if err != nil {
		err = fmt.Errorf("apply entry %d: %w", entry.Index, err)
	}
	results := s.w.apply(entry.Index, commands)
	if s.w.restoreErr != nil { // other servers may have applied it, so continuing would diverge
		s.haltErr = fmt.Errorf("apply entry %d: %w", entry.Index, s.w.restoreErr)
		return Reply{Err: s.haltErr}
	}
	return Reply{Results: results, Err: err}
}
