package vars

import (
	"bytes"
	"sync"
	"time"

	"github.com/cluster/cluster/server/state"
)

// Lock says that somebody holds a variable, or lost it a moment ago: then nobody holds it yet.
type Lock struct {
	ID    string
	TTL   time.Duration
	Delay time.Duration
	Lost  bool   `json:",omitempty"`
	By    string `json:",omitempty"` // the request that made it: who repeats that is told the same ID
}

// Resists reports whether the variable (nil: there is none) is not as who wants to change it believes: check is the index that it must have
// (nil: any, 0: it must not be there), lock the ID by which he holds it, "" if he does not.
func (r *Record) Resists(check *uint64, lock string) bool {
	if r == nil {
		return lock != "" || check != nil && *check != 0
	}
	held := r.Lock != nil && (r.Lock.Lost || r.Lock.ID != lock)
	return held || r.Lock == nil && lock != "" || check != nil && *check != r.ModifyIndex
}

// Held are the variables that somebody holds or has just lost.
func Held(sn *state.Snapshot) (held []*Record) {
	for key, text := range sn.Metas(variableKeyPrefix) {
		if !bytes.HasPrefix(text, []byte(`{"Lock":`)) {
			continue
		}
		if r, err := decodeRecord(sn, key, text); err == nil { // else a newer server's
			held = append(held, r)
		}
	}
	return held
}

// Renewals remembers when the holders of variables renewed their locks. It is the leader's memory alone: what it does not know was renewed when
// it first sees it, so a new leader has nothing to restore. Its zero value is ready, its methods may be called concurrently.
type Renewals struct {
	mu    sync.Mutex // guards seen
	since map[lockPhase]*time.Time
}

// lockPhase is a part of a lock's life, and has its own time: being held, or being lost.
type lockPhase struct {
	id   string
	lost bool
}

// Renew gives the lock its whole time from now on, unless it is being taken from its holder.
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

// Forget has all locks count from now on as if they had just been renewed: another server led before, or this one stood still.
func (r *Renewals) Forget() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.since = nil
}

// Due are those of the held variables whose time is over, with what becomes of their locks: nobody renews them from now on. next is when to
// look again, zero if nothing is held.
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

// nextLockPhase is the variable when the present part of its lock's life is over.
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
