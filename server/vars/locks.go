// This file implements variable locks and their expiry.

package vars

import (
	"bytes"
	"sync"
	"time"

	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// Lock is a variable's lock. After its holder has lost it, it cannot be acquired until Delay has
// passed.
type Lock struct {
	ID    string
	TTL   time.Duration
	Delay time.Duration
	Lost  bool   `json:",omitempty"`
	By    string `json:",omitempty"` // the ID of the acquiring request, so that a retry returns the same lock ID
}

// Conflicts reports whether a change conflicts with the variable, which is nil if it does not exist.
// check is the required index: nil means any, and 0 means that it must not exist. lock is the
// caller's lock ID, or "".
func (r *Record) Conflicts(check *uint64, lock string) bool {
	if r == nil {
		return lock != "" || check != nil && *check != 0
	}
	held := r.Lock != nil && (r.Lock.Lost || r.Lock.ID != lock)
	return held || r.Lock == nil && lock != "" || check != nil && *check != r.ModifyIndex
}

// Held returns the variables that are locked or in their lock delay.
func Held(sn *state.Snapshot) (held []*Record) {
	for key, text := range sn.Metas(metakey.VariablePrefix) {
		if !bytes.HasPrefix(text, []byte(`{"Lock":`)) {
			continue
		}
		if r, err := decodeRecord(sn, key, text); err == nil { // otherwise from a newer server
			held = append(held, r)
		}
	}
	return held
}

// Renewals tracks the TTLs and delays of locks in the leader's memory. An unknown lock counts as
// renewed when it is first seen, so a new leader has nothing to restore. The zero value is ready
// for concurrent use.
type Renewals struct {
	mu    sync.Mutex // guards since
	since map[lockPhase]*time.Time
}

// lockPhase identifies a lock that is held, or lost and in its delay. Each phase has its own timer.
type lockPhase struct {
	id   string
	lost bool
}

// Renew restarts a lock's TTL. It returns false if the lock is already being revoked.
func (r *Renewals) Renew(id string, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if at, known := r.since[lockPhase{id, false}]; known && at == nil {
		return false
	}
	r.startPhase(lockPhase{id, false}, now)
	return true
}

func (r *Renewals) startPhase(p lockPhase, now time.Time) {
	if r.since == nil {
		r.since = map[lockPhase]*time.Time{}
	}
	r.since[p] = &now
}

// Forget restarts all timers. It is called after a leadership change or a pause of this server.
func (r *Renewals) Forget() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.since = nil
}

// Due returns the variables whose lock phase has expired, with the lock in its next phase. Those
// locks can no longer be renewed. next is the time of the next expiry, or zero.
func (r *Renewals) Due(held []*Record, now time.Time) (due []*Record, next time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := r.since
	r.since = map[lockPhase]*time.Time{}
	for _, record := range held {
		p, lasts := lockPhase{record.Lock.ID, record.Lock.Lost}, record.Lock.TTL
		if p.lost {
			lasts = record.Lock.Delay
		}
		at, known := before[p]
		if !known {
			at = &now
		}
		if at == nil || !now.Before(at.Add(lasts)) {
			r.since[p] = nil
			due = append(due, record.nextLockPhase())
			continue
		}
		r.since[p] = at
		if end := at.Add(lasts); next.IsZero() || end.Before(next) {
			next = end
		}
	}
	return due, next
}

// nextLockPhase returns a copy of the record with a held lock marked as lost, or a lost lock
// removed.
func (r *Record) nextLockPhase() *Record {
	after := *r
	after.ModifyIndex, after.Lock = 0, nil
	if !r.Lock.Lost {
		lost := *r.Lock
		lost.Lost = true
		after.Lock = &lost
	}
	return &after
}
