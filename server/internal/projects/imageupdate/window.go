// This file implements the time windows in which updates are applied.

package imageupdate

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Window is a range of the day, on some days of the week. The zero value is always open.
type Window struct {
	days       []time.Weekday // on which it opens; none means all
	start, end time.Time      // only their clock counts; it closes on the next day unless end is later
	zone       *time.Location
}

// ParseWindow parses "[DAYS] HH:MM-HH:MM [ZONE]", where DAYS is like Sat,Sun or Mon-Fri. "" is always open.
func ParseWindow(text string) (w Window, err error) {
	fields := strings.Fields(text)
	if len(fields) == 0 {
		return w, nil
	}
	invalid := func(format string, args ...any) (Window, error) {
		return Window{}, fmt.Errorf("invalid time window %.80q: %s", text, fmt.Sprintf(format, args...))
	}
	if !strings.Contains(fields[0], ":") {
		if w.days = parseDays(fields[0]); w.days == nil {
			return invalid("use days such as Sat,Sun or Mon-Fri, and then a time such as 02:00-05:00")
		}
		fields = fields[1:]
	}
	if len(fields) == 0 || len(fields) > 2 {
		return invalid("use a form such as 02:00-05:00, or \"Sat,Sun 22:00-04:00 Europe/Berlin\"")
	}
	from, to, _ := strings.Cut(fields[0], "-")
	if w.start, err = time.Parse("15:04", from); err == nil {
		w.end, err = time.Parse("15:04", strings.Replace(to, "24:00", "00:00", 1))
	}
	if err != nil {
		return invalid("use two times of day, such as 02:00-05:00")
	}
	if w.zone = time.UTC; len(fields) == 2 {
		if w.zone, err = time.LoadLocation(fields[1]); err != nil || fields[1] == "Local" {
			return invalid("unknown time zone %.40q: use a name such as Europe/Berlin", fields[1])
		}
	}
	return w, nil
}

func parseDays(text string) (days []time.Weekday) {
	names := strings.Fields("sun mon tue wed thu fri sat")
	for part := range strings.SplitSeq(strings.ToLower(text), ",") {
		from, to, isRange := strings.Cut(part, "-")
		if !isRange {
			to = from
		}
		first, last := slices.Index(names, from), slices.Index(names, to)
		if first < 0 || last < 0 {
			return nil
		}
		for i := range (last-first+len(names))%len(names) + 1 {
			days = append(days, time.Weekday((first+i)%len(names)))
		}
	}
	return days
}

// Next returns t if the window is open then, and otherwise the time at which it opens.
func (w Window) Next(t time.Time) time.Time {
	if w.zone == nil {
		return t
	}
	year, month, today := t.In(w.zone).Date()
	for day := today - 1; ; day++ {
		lastDay := day
		if !w.end.After(w.start) {
			lastDay++
		}
		opens := time.Date(year, month, day, w.start.Hour(), w.start.Minute(), 0, 0, w.zone)
		closes := time.Date(year, month, lastDay, w.end.Hour(), w.end.Minute(), 0, 0, w.zone)
		weekday := time.Date(year, month, day, 0, 0, 0, 0, time.UTC).Weekday()
		switch {
		case w.days != nil && !slices.Contains(w.days, weekday), !closes.After(t), !closes.After(opens):
		case opens.After(t):
			return opens
		default:
			return t
		}
	}
}
