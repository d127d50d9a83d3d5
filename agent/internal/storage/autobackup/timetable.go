// This file computes when a backup is due, by interval or by cron expression.

package autobackup

import (
	"time"

	"github.com/cluster/cluster/cluster"
)

// timetable is the schedule of one kind of backup.
type timetable struct {
	interval time.Duration
	cron     *cluster.Schedule // takes precedence if it is not nil
}

// newTimetable returns the timetable for settings that package config has validated.
func newTimetable(interval time.Duration, cron, zone string) timetable {
	t := timetable{interval: interval}
	if cron != "" {
		t.cron, _ = (&cluster.PeriodicConfig{Spec: cron, TimeZone: zone}).Schedule()
	}
	return t
}

// never is the time from a backup to the next once a cron expression has no more matches.
const never = 100 * 365 * 24 * time.Hour

// after returns when the backup that follows one made at the given time is due. However many cron
// times have been missed, one backup therefore catches up.
func (t timetable) after(backup time.Time) time.Time {
	if t.cron == nil {
		return backup.Round(0).Add(t.interval) // the monotonic clock stops while the host is suspended
	}
	if next := t.cron.Next(backup); !next.IsZero() {
		return next
	}
	return backup.Add(never)
}

// period returns the interval, or the gap between the first cron time from due on and the next.
func (t timetable) period(due time.Time) time.Duration {
	first := t.after(due.Add(-time.Second))
	return t.after(first).Sub(first)
}

// wasSetBack reports whether the wall clock went back between two readings. The due times that were
// computed before may then be years away.
func wasSetBack(before, now time.Time) bool { return now.Round(0).Before(before.Round(0)) }
