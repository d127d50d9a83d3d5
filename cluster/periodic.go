// This file decides when a periodic job launches, from its launch history and the time.

package cluster

import (
	"slices"
	"time"
)

const (
	// ClockSlack is the clock skew, or backward step, that is tolerated. A new leader's clock can
	// be behind, and it must not launch slots that were just counted as missed.
	ClockSlack = 10 * time.Minute
	// maxSlotRanges limits the launch history of a periodic job.
	maxSlotRanges = 16
	// maxMissed limits the missed slots that are counted at once.
	maxMissed = 10000
)

// Launches is the stored launch history of a periodic job. A slot is a scheduled launch time. Any
// leader can decide what to launch from the history and the clock alone, so no slot runs twice
// across leader changes and clock steps:
//
//   - The newest due slot runs, unless it already has. Slots between it and the previous launch are
//     counted as missed, and are not made up.
//   - The history keeps the gaps between launches, so a clock that is set back repeats nothing. If
//     the clock was far ahead and is corrected, the slots in the gap run as they become due, and
//     those that ran early do not run again. A clock that is set back by at most ClockSlack
//     launches nothing until it has caught up.
//   - A schedule that starts in the future, because a clock was ahead at registration, restarts
//     now.
type Launches struct {
	Since       int64       // start of the schedule in unix nanoseconds; only later slots count
	Ran         []SlotRange // launched or skipped slots, ascending; the gaps were missed
	Last        int64       // the slot handled last, in unix seconds, or 0; it can decrease if the clock is set back
	Missed      uint64      // slots that passed while there was no leader
	LastMissed  SlotRange   // the most recent missed range
	Skipped     uint64      // slots skipped because of prohibit_overlap, or because a launch was waiting for a node
	LastSkipped int64       // the most recent skipped slot, in unix seconds
	Index       uint64      // of the last change; set by the state store
}

// SlotRange is an inclusive range of slots, in unix seconds.
type SlotRange struct{ From, To int64 }

// PeriodicAction is the action that is due for a periodic job at one moment.
type PeriodicAction struct {
	Slot     int64     // the slot to launch or skip now, in unix seconds, or 0
	Missed   uint64    // slots missed before it, at most maxMissed
	Range    SlotRange // range of the missed slots
	Restated bool      // the schedule started at a wrong time, and restarts
	Next     time.Time // the next slot; zero if there is none
	After    *Launches // the history to store if Slot is launched; nil if unchanged
}

// NextAction returns the action that is due now.
func (l *Launches) NextAction(s *Schedule, now time.Time) PeriodicAction {
	last, current := l.current(now)
	begin := l.end(current)
	if begin.After(now.Add(ClockSlack)) && begin.UnixNano() == l.Since {
		after := *l
		after.Since = now.UnixNano()
		return PeriodicAction{Restated: true, Next: after.next(s, now), After: &after}
	}
	t := PeriodicAction{Next: l.next(s, latest(begin, now))}
	slot := s.Last(begin, now)
	if slot.IsZero() || l.ranAt(slot.Unix()) >= 0 {
		return t
	}
	t.Slot = slot.Unix()
	t.Missed, t.Range = l.missed(s, l.end(last), slot)
	t.After = l.after(t, current)
	return t
}

// Skip returns the history to store if the slot is skipped.
func (a PeriodicAction) Skip() *Launches {
	after := *a.After
	after.Skipped++
	after.LastSkipped = a.Slot
	return &after
}

// current returns the index in Ran of the last range before now, or -1. That is the final range
// unless the clock was set back. last is the index of the range that was really handled last, if it
// is not after current; the ranges between the two ran early.
func (l *Launches) current(now time.Time) (last, current int) {
	current = len(l.Ran) - 1
	for current >= 0 && l.Ran[current].From > l.Last && l.Ran[current].From > now.Unix() {
		current-- // not due yet
	}
	for current >= 0 && l.Ran[current].From > now.Add(ClockSlack).Unix() {
		current--
	}
	last = current
	for last >= 0 && l.Ran[last].From > l.Last {
		last--
	}
	return last, current
}

// end returns the time after which slots have not run: the end of range i, or the start of the
// schedule.
func (l *Launches) end(i int) time.Time {
	begin := time.Unix(0, l.Since)
	if i < 0 {
		return begin
	}
	return latest(begin, time.Unix(l.Ran[i].To, 0))
}

// ranAt returns the index in Ran of the range that contains the slot, or -1.
func (l *Launches) ranAt(slot int64) int {
	return slices.IndexFunc(l.Ran, func(r SlotRange) bool { return r.From <= slot && slot <= r.To })
}

// next returns the first slot after the given time that has not already run.
func (l *Launches) next(s *Schedule, after time.Time) time.Time {
	slot := s.Next(after)
	for !slot.IsZero() {
		i := l.ranAt(slot.Unix())
		if i < 0 {
			break
		}
		slot = s.Next(time.Unix(l.Ran[i].To, 0))
	}
	return slot
}

// missed counts the slots between two times that have not run.
func (l *Launches) missed(s *Schedule, after, before time.Time) (n uint64, r SlotRange) {
	for slot := l.next(s, after); !slot.IsZero() && slot.Before(before); slot = l.next(s, slot) {
		if n == 0 {
			r.From = slot.Unix()
		}
		r.To = slot.Unix()
		if n++; n == maxMissed {
			r.To = s.Last(slot.Add(-time.Second), before.Add(-time.Second)).Unix()
			break
		}
	}
	return n, r
}

// after returns the history after launching the slot of t. current is the index of the preceding
// range.
func (l *Launches) after(t PeriodicAction, current int) *Launches {
	after := *l
	after.Ran, after.Last = slices.Clone(l.Ran), t.Slot
	follows := current >= 0 && t.Missed == 0 && l.end(current).Unix() == l.Ran[current].To &&
		(current+1 == len(l.Ran) || l.Ran[current+1].From > t.Slot)
	if follows {
		after.Ran[current].To = t.Slot
	} else {
		place, _ := slices.BinarySearchFunc(after.Ran, t.Slot, func(r SlotRange, slot int64) int { return int(r.From - slot) })
		after.Ran = slices.Insert(after.Ran, place, SlotRange{t.Slot, t.Slot})
		if len(after.Ran) > maxSlotRanges {
			after.Ran = withoutSmallestGap(after.Ran, place)
		}
	}
	if t.Missed > 0 {
		after.Missed += t.Missed
		after.LastMissed = t.Range
	}
	return &after
}

// withoutSmallestGap merges the two closest ranges of the older half. The slots between them can no
// longer run. A recent gap, or one next to the added range, can be from a wrong clock, and then has the
// true time in it.
func withoutSmallestGap(ran []SlotRange, added int) []SlotRange {
	at := 0
	for i := 1; i <= len(ran)/2; i++ {
		if i != added && i-1 != added && (at == 0 || ran[i].From-ran[i-1].To < ran[at].From-ran[at-1].To) {
			at = i
		}
	}
	ran[at-1].To = ran[at].To
	return slices.Delete(ran, at, at+1)
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// Begin returns the history for a new schedule that starts at the given time, in unix nanoseconds.
// l is the history of the previous schedule, or nil.
func (l *Launches) Begin(at int64) *Launches {
	if l == nil {
		return &Launches{Since: at}
	}
	started := *l
	started.Since = at
	return &started
}
