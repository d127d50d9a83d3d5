// This file evaluates cron expressions in a time zone, for periodic jobs and task schedules.

package cluster

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/cronexpr"
)

const (
	maxCrons      = 64  // expressions per schedule
	maxCronLength = 500 // bytes per expression
)

// Schedule is the set of times, called slots, at which a periodic job launches. It is immutable.
//
// Its expressions are evaluated in its time zone, and a slot is identified by its local time, to
// the second. When daylight saving time ends, a repeated local time is one slot, at its first
// occurrence. When it starts, all skipped local times become one slot at the moment of the change.
// A job that runs every 15 minutes therefore pauses for an hour in autumn, except in UTC, the
// default.
type Schedule struct {
	crons []cronexpr.Expression
	zone  *time.Location
}

// Schedule parses the cron expressions and the time zone.
func (p *PeriodicConfig) Schedule() (*Schedule, error) {
	texts := p.Specs
	if p.Spec != "" {
		texts = append(slices.Clone(texts), p.Spec)
	}
	if len(texts) == 0 || len(texts) > maxCrons {
		return nil, Errorf(CodeInvalid, "read schedule: expected 1 to %d cron expressions, got %d", maxCrons, len(texts))
	}
	s := new(Schedule)
	for _, text := range texts {
		cron, err := parseCron(text)
		if err != nil {
			return nil, err
		}
		s.crons = append(s.crons, *cron)
	}
	var err error
	if s.zone, err = loadZone(p.TimeZone); err != nil {
		return nil, err
	}
	return s, nil
}

// taskWindow is the recurring time window in which a task runs.
type taskWindow struct {
	starts *Schedule
	end    time.Duration // local time of day
}

// window parses the task's schedule.
func (s *TaskSchedule) window() (*taskWindow, error) {
	if s.Cron == nil || s.Cron.Start == "" || s.Cron.End == "" {
		return nil, Errorf(CodeInvalid, `read schedule: expected cron { start = "0 9 * * MON-FRI", end = "30 17" }`)
	}
	starts, err := (&PeriodicConfig{Spec: s.Cron.Start, TimeZone: s.Cron.Timezone}).Schedule()
	if err != nil {
		return nil, err
	}
	fields := strings.Fields(s.Cron.End)
	if len(fields) == 2 {
		minute, err := strconv.Atoi(fields[0])
		hour, err2 := strconv.Atoi(fields[1])
		if err == nil && err2 == nil && minute >= 0 && minute < 60 && hour >= 0 && hour < 24 {
			return &taskWindow{starts, time.Duration(hour)*time.Hour + time.Duration(minute)*time.Minute}, nil
		}
	}
	return nil, Errorf(CodeInvalid, `read end %s: expected the minute and the hour, such as "30 17"`, quote(s.Cron.End))
}

// Open reports whether the task should run at the given time, and when that changes (zero for
// never). An invalid schedule is always open.
func (s *TaskSchedule) Open(now time.Time) (open bool, until time.Time) {
	h, err := s.window()
	if err != nil {
		return true, time.Time{}
	}
	if start := h.starts.Last(now.Add(-49*time.Hour), now); !start.IsZero() { // a day has up to 25 hours
		if ends := h.endOf(start); ends.After(now) {
			return true, ends
		}
	}
	return false, h.starts.Next(now)
}

// endOf returns the end of the window that opened at start.
func (w *taskWindow) endOf(start time.Time) time.Time {
	wall := wallOf(start.In(w.starts.zone))
	end := wall.Truncate(24 * time.Hour).Add(w.end)
	if !end.After(wall) {
		end = end.Add(24 * time.Hour)
	}
	return w.starts.moment(end)
}

// loadZone loads a time zone by name.
func loadZone(name string) (*time.Location, error) {
	if name == "Local" {
		return nil, Errorf(CodeInvalid, `read time zone "Local": it can differ between servers; use a name such as "Europe/Berlin"`)
	}
	zone, err := time.LoadLocation(name)
	if err != nil {
		return nil, Errorf(CodeInvalid, `read time zone %s: not found; use a name such as "Europe/Berlin"`, quote(name))
	}
	return zone, nil
}

// parseCron parses an expression, and rejects one that never matches.
func parseCron(text string) (*cronexpr.Expression, error) {
	if len(text) > maxCronLength {
		return nil, Errorf(CodeInvalid, "read cron expression %s…: it is %d bytes long, the limit is %d", quote(text), len(text), maxCronLength)
	}
	fields := strings.Fields(text)
	days := len(fields) - 1 // index of the day-of-week field: the last, unless a year follows
	if len(fields) > 5 {
		days = min(len(fields), 7) - 2
	}
	for i, field := range fields {
		plain, err := normalizeRanges(field, i == days)
		if err != nil {
			return nil, Errorf(CodeInvalid, "read cron expression %s: %w", quote(text), err)
		}
		fields[i] = plain
	}
	cron, err := cronexpr.Parse(strings.Join(fields, " "))
	if err != nil {
		return nil, Errorf(CodeInvalid, `read cron expression %s: %w; expected 5 to 7 fields such as "*/15 * * * *", or @daily`, quote(text), err)
	}
	if cron.Next(time.Unix(1, 0).UTC()).IsZero() {
		return nil, Errorf(CodeInvalid, "read cron expression %s: it never matches", quote(text))
	}
	return cron, nil
}

// cronHasExtraFields reports whether the expression has text that is ignored: after 7 fields, or
// after an @word.
func cronHasExtraFields(text string) bool {
	fields := strings.Fields(text)
	return len(fields) > 7 || len(fields) > 1 && strings.HasPrefix(fields[0], "@")
}

// cronNames maps the first three letters of month and day names to their numbers.
var cronNames = map[string]int{
	"jan": 1, "feb": 2, "mar": 3, "apr": 4, "may": 5, "jun": 6, "jul": 7, "aug": 8, "sep": 9, "oct": 10, "nov": 11, "dec": 12,
	"sun": 0, "mon": 1, "tue": 2, "wed": 3, "thu": 4, "fri": 5, "sat": 6,
}

// normalizeRanges works around faults in the cron library. It expands day ranges that end on
// Sunday, which the library would drop, or that have a single day. It rejects a reversed range, for
// which the library would search forever.
func normalizeRanges(field string, days bool) (string, error) {
	parts := strings.Split(field, ",")
	for i, part := range parts {
		from, to, ok := strings.Cut(part, "-")
		if !ok {
			continue
		}
		to, step, stepped := strings.Cut(to, "/")
		first, known := cronNumber(from)
		last, too := cronNumber(to)
		if !known || !too {
			continue // not a range, or one that the library rejects
		}
		if days && last == 0 && first > 0 {
			last = 7
		}
		if first > last {
			return "", fmt.Errorf("the range %s ends before it starts", quote(part))
		}
		if !days || last > 7 || last != 7 && last != first {
			continue
		}
		by, err := strconv.Atoi(step)
		if stepped && (err != nil || by < 1) {
			continue // the library reports the error
		}
		var each []string
		for day := first; day <= last; day += max(by, 1) {
			each = append(each, strconv.Itoa(day%7))
		}
		parts[i] = strings.Join(each, ",")
	}
	return strings.Join(parts, ","), nil
}

func cronNumber(text string) (int, bool) {
	if n, err := strconv.Atoi(text); err == nil {
		return n, true
	}
	if len(text) < 3 {
		return 0, false
	}
	n, ok := cronNames[strings.ToLower(text[:3])]
	return n, ok
}

// Next returns the first slot after the given time, or zero if there is none.
func (s *Schedule) Next(after time.Time) time.Time {
	wall := s.wallAt(after)
	var first time.Time
	for _, cron := range s.crons { // a copy, because Next modifies it
		if next := cron.Next(wall); !next.IsZero() && (first.IsZero() || next.Before(first)) {
			first = next
		}
	}
	if first.IsZero() {
		return first
	}
	return s.moment(first)
}

// Last returns the last slot in the interval (after, until], or zero if there is none.
func (s *Schedule) Last(after, until time.Time) time.Time {
	isDue := func(next time.Time) bool { return !next.IsZero() && !next.After(until) }
	slot := s.Next(after)
	if !isDue(slot) {
		return time.Time{}
	}
	if !isDue(s.Next(slot)) {
		return slot
	}
	low, high := slot.Unix(), until.Unix() // a due slot follows low, and none follows high
	for high-low > 1 {
		if middle := low + (high-low)/2; isDue(s.Next(time.Unix(middle, 0))) {
			low = middle
		} else {
			high = middle
		}
	}
	return s.Next(time.Unix(low, 0))
}

// Local times are represented as UTC times, in which each occurs exactly once. The cron library
// only sees such times, because its own handling of daylight saving time runs `30 2 * * *` twice in
// autumn.

// wallAt returns the latest local time that maps to a moment at or before the given one.
func (s *Schedule) wallAt(at time.Time) time.Time {
	at = time.Unix(at.Unix(), 0).In(s.zone)
	wall := wallOf(at)
	if start, _ := at.ZoneBounds(); !start.IsZero() {
		_, before := start.Add(-time.Second).Zone()
		again := time.Unix(start.Unix()+int64(before), 0).UTC() // the first local time that occurs only after the change
		if wall.Before(again) {
			wall = again.Add(-time.Second)
		}
	}
	return wall
}

// moment converts a local time to a moment, by the rules described at Schedule.
func (s *Schedule) moment(wall time.Time) time.Time {
	t := time.Date(wall.Year(), wall.Month(), wall.Day(), wall.Hour(), wall.Minute(), wall.Second(), 0, s.zone)
	start, ends := t.ZoneBounds()
	shown := wallOf(t)
	switch {
	case shown.After(wall): // skipped, and t is after the change
		return start
	case shown.Before(wall): // skipped, and t is before the change
		return ends
	case start.IsZero():
		return t
	}
	_, offset := t.Zone()
	_, before := start.Add(-time.Second).Zone()
	if first := t.Add(time.Duration(offset-before) * time.Second); before > offset && first.Before(start) {
		return first
	}
	return t
}

// wallOf returns the local time at a moment.
func wallOf(t time.Time) time.Time {
	_, offset := t.Zone()
	return time.Unix(t.Unix()+int64(offset), 0).UTC()
}
