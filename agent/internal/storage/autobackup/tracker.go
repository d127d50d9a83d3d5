// This file tracks when scheduled backups are due and whether they fail.

package autobackup

import (
	"bytes"
	"maps"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// Status is the state of the scheduled backups of one volume, or of the cluster state.
type Status struct {
	Volume cluster.ID // zero for the cluster state
	// Due is when the next backup is or was due. It stays in the past until a backup succeeds.
	// After a start of the agent, it is derived from the newest stored backup.
	Due      time.Time
	Period   time.Duration // the interval, or the gap between two cron times around Due
	Err      string        // the error of the last attempt, or "" if it succeeded
	FailedAt time.Time     // the first of the consecutive failures, or zero
}

// Tracker holds the status of a node's scheduled backups. It is safe for concurrent use. The zero
// value is ready to use, and a nil Tracker records nothing.
type Tracker struct {
	mu       sync.Mutex
	statuses map[cluster.ID]Status
	// snapshotPolicy is zero unless this server follows the stored policy for snapshots.
	snapshotPolicy Status
}

// Statuses returns the status of the cluster state, if this node backs it up, and then those of the
// selected volumes, ordered by ID.
func (t *Tracker) Statuses() []Status {
	if t == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	all := map[cluster.ID]Status{}
	maps.Copy(all, t.statuses)
	if policy := t.snapshotPolicy; !policy.Due.IsZero() { // with a backup block too, the worse one counts
		if block, ok := all[cluster.ID{}]; !ok || block.Err == "" && (policy.Err != "" || policy.Due.Before(block.Due)) {
			all[cluster.ID{}] = policy
		}
	}
	return lists.Sorted(maps.Values(all), func(a, b Status) int { return bytes.Compare(a.Volume[:], b.Volume[:]) })
}

func (t *Tracker) setSnapshotPolicy(s Status) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.snapshotPolicy = s
}

// status returns the status of a volume. Its Due is zero if the volume is not tracked.
func (t *Tracker) status(id cluster.ID) Status {
	if t == nil {
		return Status{}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.statuses[id]
}

func (t *Tracker) update(id cluster.ID, change func(*Status)) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.statuses == nil {
		t.statuses = map[cluster.ID]Status{}
	}
	s := t.statuses[id]
	s.Volume = id
	change(&s)
	t.statuses[id] = s
}

// setDue records when the backup after the one at newest is due. newest is zero if there is no
// backup: the first is then due from the time it was first found missing.
func (t *Tracker) setDue(id cluster.ID, times timetable, newest, now time.Time) {
	t.update(id, func(s *Status) {
		if !newest.IsZero() {
			s.Due = times.after(newest)
		} else if s.Due.IsZero() || s.Due.After(now) {
			s.Due = now
		}
		s.Period = times.period(s.Due)
	})
}

// setResult records the outcome of an attempt.
func (t *Tracker) setResult(id cluster.ID, at time.Time, err error) {
	t.update(id, func(s *Status) {
		if err == nil {
			s.Err, s.FailedAt = "", time.Time{}
		} else if s.Err = err.Error(); s.FailedAt.IsZero() {
			s.FailedAt = at
		}
	})
}

// forgetVolumes drops the volumes for which gone returns true. gone must not use the tracker.
func (t *Tracker) forgetVolumes(gone func(cluster.ID) bool) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.statuses, func(id cluster.ID, _ Status) bool { return !id.IsZero() && gone(id) })
}
