package autobackup

import (
	"testing"
	"time"
	_ "time/tzdata"
)

func TestNextBackupTime(t *testing.T) {
	for _, c := range []struct {
		name, cron, backup, due string // times in UTC
		period                  time.Duration
	}{
		{"interval", "", "2026-03-01 12:34", "2026-03-01 18:34", 6 * time.Hour},
		{"winter", "30 2 * * *", "2026-03-01 01:30", "2026-03-02 01:30", 24 * time.Hour},
		{"a late backup does not shift the next", "30 2 * * *", "2026-03-01 15:00", "2026-03-02 01:30", 24 * time.Hour},
		{"the skipped hour runs at the change", "30 2 * * *", "2026-03-28 01:30", "2026-03-29 01:00", 23*time.Hour + 30*time.Minute},
		{"the repeated hour runs once", "30 2 * * *", "2026-10-25 00:30", "2026-10-26 01:30", 24 * time.Hour},
		{"no more matches", "0 0 1 1 * 2020", "2026-03-01 12:00", "2126-02-05 12:00", never},
	} {
		const layout = "2006-01-02 15:04"
		backup, _ := time.Parse(layout, c.backup)
		times := newTimetable(6*time.Hour, c.cron, "Europe/Berlin")
		if due := times.after(backup); due.UTC().Format(layout) != c.due || times.period(due) != c.period {
			t.Errorf("%s: due %s with period %s, want %s and %s", c.name, due.UTC(), times.period(due), c.due, c.period)
		}
	}
}

func TestIntervalFollowsTheWallClock(t *testing.T) {
	if due := newTimetable(time.Hour, "", "").after(time.Now()); due != due.Round(0) {
		t.Errorf("the due time %v has a monotonic reading", due)
	}
}
