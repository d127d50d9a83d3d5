// This file decides which backups the retention settings delete, and which one the shrink guard holds.

package autobackup

import (
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// datedBackup is what retention knows of a backup in any format.
type datedBackup struct {
	at time.Time
	// size is in bytes, measured in the same way for all backups of a list. If it is 0 for all, the
	// shrink guard holds nothing.
	size int64
	dump bool // sizes of dumps and of files are not compared
}

// noneHeld is the index of the held backup if there is none.
const noneHeld = -1

// applyRetention returns the indexes of the backups to delete, in ascending order, and that of the
// backup which the shrink guard holds. backups are sorted oldest first. The newest is always kept,
// and so is the newest dump.
// dismissed is [cluster.VolumeBackup.ShrinkDismissed].
//
// The result depends only on the stored backups, so a restart of the agent does not change it.
func applyRetention(backups []datedBackup, policy cluster.BackupPolicy, now time.Time, dismissed int64) (expired []int, held int) {
	policy = policy.WithDefaults()
	kept := make([]bool, len(backups))
	for i := firstRecent(backups, policy, now); i < len(backups); i++ {
		kept[i] = true
	}
	zone := policy.Location()
	keepPerPeriod(backups, kept, policy.KeepDaily, func(t time.Time) (int, int) { return t.In(zone).Year(), t.In(zone).YearDay() })
	keepPerPeriod(backups, kept, policy.KeepWeekly, func(t time.Time) (int, int) { return t.In(zone).ISOWeek() })
	keepPerPeriod(backups, kept, policy.KeepMonthly, func(t time.Time) (int, int) { return t.In(zone).Year(), int(t.In(zone).Month()) })
	for i, b := range slices.Backward(backups) {
		if b.dump { // later backups of files can be of a replacement that has not loaded it
			kept[i] = true
			break
		}
	}
	held = lastLarge(backups, dismissed)
	for i := range backups {
		if !kept[i] && i != held {
			expired = append(expired, i)
		}
	}
	return expired, held
}

// firstRecent returns the index of the oldest backup that Keep and KeepFor cover.
//
// A gap of more than half the retention period, in which backups were missed, does not count towards
// their age. After a jump of the clock or a long outage, one new backup would otherwise replace all.
func firstRecent(backups []datedBackup, policy cluster.BackupPolicy, now time.Time) int {
	first := max(0, len(backups)-max(1, policy.Keep))
	times := newTimetable(policy.Interval, policy.Cron, policy.TimeZone)
	var age time.Duration
	for i, next := len(backups)-1, now; i >= first && policy.KeepFor > 0; i, next = i-1, backups[i].at {
		at := backups[i].at
		if gap := next.Sub(at); gap <= policy.KeepFor/2 || !next.After(times.after(times.after(at))) {
			age += gap
		}
		if age > policy.KeepFor && i < len(backups)-1 {
			return i + 1
		}
	}
	return first
}

// keepPerPeriod marks the newest backup in each of the latest count periods that have a backup.
// While there are fewer such periods, it also marks the oldest backup.
func keepPerPeriod(backups []datedBackup, kept []bool, count int, periodOf func(time.Time) (year, number int)) {
	var previous [2]int
	for i := len(backups) - 1; i >= 0 && count > 0; i-- {
		year, number := periodOf(backups[i].at)
		if period := [2]int{year, number}; period != previous || i == 0 {
			kept[i], previous = true, period
			count--
		}
	}
}

// minShrink is the least loss in bytes that the shrink guard notices. The backups of a nearly empty
// volume easily halve.
const minShrink = 64 << 10

// lastLarge returns the index of the backup that is more than twice as large as every later one, or
// noneHeld. After several shrinks it returns the oldest such backup, which is the largest.
func lastLarge(backups []datedBackup, dismissed int64) int {
	held, largest := noneHeld, map[bool]int64{} // of the later backups, by dump
	for i, b := range slices.Backward(backups) {
		if b.at.UnixNano() <= dismissed {
			break
		}
		later, hasLater := largest[b.dump]
		if hasLater && b.size-later > max(later, minShrink) {
			held = i
		}
		largest[b.dump] = max(later, b.size)
	}
	return held
}

// expiredSnapshots returns the times of the cluster snapshots to delete. times are sorted oldest first.
func expiredSnapshots(times []time.Time, policy cluster.BackupPolicy, now time.Time) (expired []time.Time) {
	backups := make([]datedBackup, len(times))
	for i, at := range times {
		backups[i].at = at
	}
	indexes, _ := applyRetention(backups, policy, now, 0)
	for _, i := range indexes {
		expired = append(expired, times[i])
	}
	return expired
}
