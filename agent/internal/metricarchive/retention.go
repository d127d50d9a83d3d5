// This file decides the step and the expiry of each metrics file.

package metricarchive

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

const (
	day = 24 * time.Hour
	// finestStep is the step of new files.
	finestStep = time.Minute
	// maxBytes and maxFiles limit the directory. Only a clock that is set often reaches maxFiles.
	maxBytes = 128 << 20
	maxFiles = 64
)

// dayFile describes a file with the metrics of one day, in UTC. A day has several files if the
// clock returned to it.
type dayFile struct {
	sequence int // orders the files as they were written, regardless of the clock
	day      time.Time
	step     time.Duration
	size     int64
}

// name returns a name such as 000012_2027-01-06_10m.
func (f dayFile) name() string {
	return fmt.Sprintf("%06d_%s_%dm", f.sequence, f.day.UTC().Format(time.DateOnly), f.step/time.Minute)
}

func parseFileName(name string) (f dayFile, ok bool) {
	parts := strings.Split(name, "_")
	if len(parts) != 3 {
		return f, false
	}
	// After an error, the name differs.
	f.sequence, _ = strconv.Atoi(parts[0])
	f.day, _ = time.Parse(time.DateOnly, parts[1])
	f.step, _ = time.ParseDuration(parts[2])
	return f, f.name() == name
}

// stepAtAge returns the step of a file that is that many days old, or 0 if it has expired.
func stepAtAge(days int) time.Duration {
	switch {
	case days <= 1:
		return finestStep
	case days <= 7:
		return 10 * time.Minute
	case days <= 30:
		return time.Hour
	}
	return 0
}

// plannedSteps returns the step that each file should have, or 0 if it has expired. The files are
// in sequence.
//
// A file is at most as many days old as there are newer files. A clock that jumps by months
// therefore ages the history by one day, and does not erase it.
func plannedSteps(files []dayFile, now time.Time) []time.Duration {
	steps := make([]time.Duration, len(files))
	for i, f := range files {
		newer := len(files) - 1 - i
		age := min(newer, int(now.Truncate(day).Sub(f.day).Abs()/day))
		if step := stepAtAge(age); step != 0 && newer < maxFiles {
			steps[i] = max(step, f.step)
		}
	}
	return steps
}

// excessFiles returns how many of the oldest files must go, so that more bytes fit into the limit.
func excessFiles(files []dayFile, more, limit int64) int {
	for i := len(files) - 1; i >= 0; i-- {
		if more += files[i].size; more > limit {
			return i + 1
		}
	}
	return 0
}
