package autobackup

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

func TestRetentionByCountAndAge(t *testing.T) {
	now := time.Date(2026, 3, 10, 12, 0, 0, 0, time.UTC)
	var daily []time.Time
	for days := 9; days >= 0; days-- {
		daily = append(daily, now.AddDate(0, 0, -days))
	}
	const day = 24 * time.Hour
	for _, test := range []struct {
		keep int
		age  time.Duration
		left int
	}{{14, 0, 10}, {3, 0, 3}, {14, 4*day + time.Hour, 5}, {2, 4 * day, 2}, {14, time.Second, 1}} {
		if expired := expiredSnapshots(daily, cluster.BackupPolicy{Keep: test.keep, KeepFor: test.age}, now); len(daily)-len(expired) != test.left {
			t.Errorf("keep %d for %s: %d are left, want %d", test.keep, test.age, len(daily)-len(expired), test.left)
		}
	}
	if expired := expiredSnapshots(daily[:1], cluster.BackupPolicy{Keep: 1, KeepFor: day}, now.Add(99*day)); len(expired) > 0 {
		t.Error("the newest backup expired")
	}
}

// After a jump of the clock or a long outage, the old backups expire one by one, as new ones are made.
func TestGapDoesNotExpireBackups(t *testing.T) {
	const day = 24 * time.Hour
	retention, now := cluster.BackupPolicy{Keep: 100, KeepFor: 7 * day}, time.Date(2026, 3, 10, 12, 0, 0, 0, time.UTC)
	var backups []time.Time
	for i := range 30 {
		if now = now.Add(day); i == 10 {
			now = now.AddDate(10, 0, 0)
		}
		backups = append(backups, now)
		backups = backups[len(expiredSnapshots(backups, retention, now)):]
		if i >= 7 && (len(backups) < 8 || len(backups) > 9) {
			t.Fatalf("backup %d leaves %d backups, want 8 or 9", i+1, len(backups))
		}
	}
	if oldest := now.Sub(backups[0]); oldest != retention.KeepFor {
		t.Errorf("the oldest backup is %v old, want %v", oldest, retention.KeepFor)
	}
}

// Retention runs after each backup, so a rule must not delete a backup that it needs later.
func TestCalendarRulesKeepTheLastBackupOfEachPeriod(t *testing.T) {
	for _, c := range []struct {
		policy cluster.BackupPolicy
		want   string
	}{
		{cluster.BackupPolicy{KeepDaily: 3}, "01-04T18 01-05T18 01-06T06"},
		{cluster.BackupPolicy{KeepDaily: 2, TimeZone: "Asia/Tokyo"}, "01-05T12 01-06T06"},
		{cluster.BackupPolicy{KeepWeekly: 3}, "12-27T18 01-03T18 01-06T06"}, // week 53 spans the years
		{cluster.BackupPolicy{Keep: 2, KeepDaily: 2, KeepMonthly: 3}, "11-30T18 12-31T18 01-05T18 01-06T00 01-06T06"},
		{cluster.BackupPolicy{KeepMonthly: 12}, "10-20T00 10-31T18 11-30T18 12-31T18 01-06T06"},
		{cluster.BackupPolicy{Keep: 99, KeepFor: 7 * time.Hour, KeepMonthly: 2}, "12-31T18 01-06T00 01-06T06"},
	} {
		var stored []time.Time
		c.policy.Interval = 6 * time.Hour
		last := time.Date(2027, 1, 6, 6, 0, 0, 0, time.UTC)
		for now := time.Date(2026, 10, 20, 0, 0, 0, 0, time.UTC); !now.After(last); now = now.Add(c.policy.Interval) {
			stored = append(stored, now)
			expired := expiredSnapshots(stored, c.policy, now)
			stored = slices.DeleteFunc(stored, func(at time.Time) bool { return slices.Contains(expired, at) })
		}
		var got []string
		for _, at := range stored {
			got = append(got, at.Format("01-02T15"))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: kept %s, want %s", c.policy, got, c.want)
		}
	}
}

func TestShrinkGuardHoldsOneLargeBackup(t *testing.T) {
	start := time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
	for name, c := range map[string]struct {
		sizes     []int64 // KiB, one a day
		dismissed int     // the number of backups
		held      int
		expired   []int
	}{
		"emptied":                 {[]int64{900, 900, 0, 0, 0}, 0, 1, []int{0, 2}},
		"reported before expiry":  {[]int64{900, 900, 400}, 0, 1, []int{0}},
		"exactly half":            {[]int64{900, 450, 450}, 0, noneHeld, []int{0}},
		"gradual":                 {[]int64{900, 600, 400, 250}, 0, noneHeld, []int{0, 1}},
		"grown again":             {[]int64{900, 0, 0, 500}, 0, noneHeld, []int{0, 1}},
		"tiny":                    {[]int64{60, 0, 0}, 0, noneHeld, []int{0}},
		"only one":                {[]int64{900}, 0, noneHeld, nil},
		"twice":                   {[]int64{900, 200, 0, 0}, 0, 0, []int{1}},
		"dismissed":               {[]int64{900, 0, 0}, 1, noneHeld, []int{0}},
		"again after a dismissal": {[]int64{900, 200, 0, 0}, 1, 1, []int{0}},
	} {
		var backups []datedBackup
		for i, size := range c.sizes {
			backups = append(backups, datedBackup{start.AddDate(0, 0, i), size << 10, false})
		}
		policy := cluster.BackupPolicy{Keep: 2, KeepFor: 30 * time.Hour}
		expired, held := applyRetention(backups, policy, backups[len(backups)-1].at, start.AddDate(0, 0, c.dismissed-1).UnixNano())
		if held != c.held || !slices.Equal(expired, c.expired) {
			t.Errorf("%s: held %d, expired %v; want %d, %v", name, held, expired, c.held, c.expired)
		}
	}
}

func TestShrinkGuardComparesDumpsOnlyWithDumps(t *testing.T) {
	at := func(day int) time.Time { return time.Date(2026, 3, day, 12, 0, 0, 0, time.UTC) }
	backups := []datedBackup{{at(1), 100 << 20, false}, {at(2), 10 << 20, true}, {at(3), 11 << 20, true}, {at(4), 1 << 20, true}}
	if got := lastLarge(backups[:3], 0); got != noneHeld {
		t.Errorf("backup %d is held after a change to dumps", got)
	}
	if got := lastLarge(backups, 0); got != 2 {
		t.Errorf("backup %d is held after the dump has shrunk, want 2", got)
	}
}

func TestNewestDumpNeverExpires(t *testing.T) {
	at := func(day int) time.Time { return time.Date(2026, 3, day, 12, 0, 0, 0, time.UTC) }
	backups := []datedBackup{{at(1), 1, true}, {at(2), 1, true}, {at(3), 1, false}, {at(4), 1, false}}
	if got, _ := applyRetention(backups, cluster.BackupPolicy{Keep: 1}, at(4), 0); !slices.Equal(got, []int{0, 2}) {
		t.Errorf("the expired backups are %v, want 0 and 2", got)
	}
}
