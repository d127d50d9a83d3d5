// This file decides whether a disk is short of space or inodes.

package hosthealth

// Level is the severity of a shortage.
type Level int

// The levels, in ascending order.
const (
	OK Level = iota
	Warning
	Critical
)

// A disk is short of space if it is below both the percentage and the size.
const (
	warningPercent, warningBytes              = 10, 10 << 30
	criticalPercent, criticalBytes            = 3, 1 << 30
	warningInodePercent, criticalInodePercent = 5, 1
)

// DiskSpace judges a disk's free bytes. A total of 0 means no limit. If a warning is active, it ends
// only a fifth above the thresholds.
func DiskSpace(free, total uint64, active bool) Level {
	switch {
	case below(free, total, criticalPercent) && free < criticalBytes:
		return Critical
	case below(free, total, warningPercent*margin(active)) && float64(free) < warningBytes*margin(active):
		return Warning
	}
	return OK
}

// DiskInodes is like DiskSpace, for free inodes.
func DiskInodes(free, total uint64, active bool) Level {
	switch {
	case below(free, total, criticalInodePercent):
		return Critical
	case below(free, total, warningInodePercent*margin(active)):
		return Warning
	}
	return OK
}

func below(free, total uint64, percent float64) bool {
	return 100*float64(free) < percent*float64(total)
}

func margin(active bool) float64 {
	if active {
		return 1.2
	}
	return 1
}
