// This file parses the flags -since, -until, -grep and -timestamps of the logs commands.

package tasklog

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cmd/internal/cli"
)

// TimeHelp is the part of the help that the logs commands share.
const TimeHelp = "TIME is a duration before now (10m, 2h, 3d), an RFC 3339 time (2026-03-01T12:00:00Z), a local\n" +
	"time or date (02:14, 2026-03-01T12:00, 2026-03-01) or a Unix timestamp."

// SearchHelp describes the flags that search.
const SearchHelp = "-since, -until and -grep search all the logs that the nodes have kept, including those of replaced\n" +
	"and removed containers. A warning names what is missing.\n" + TimeHelp

// TimeFlags returns the time flags and -grep. -t is an alias only in Compose, because it is the template
// flag of the other commands.
func TimeFlags(timestampsAliases ...string) []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "since", Usage: "show only lines written at or after `TIME`"},
		&cli.StringFlag{Name: "until", Usage: "show only lines written before `TIME`"},
		&cli.StringFlag{Name: "grep", Usage: "show only lines that match the regular expression `REGEXP`; (?i) at its start ignores case"},
		&cli.BoolFlag{Name: "timestamps", Aliases: timestampsAliases, Usage: "prefix each line with its time, in UTC"},
	}
}

// Range is the value of the time flags and -grep. Times are Unix nanoseconds.
type Range struct {
	since      int64 // 0 if unset
	until      int64 // noUntil if unset
	timestamps bool
	grep       *regexp.Regexp // nil if unset
	searches   bool
}

// Searches reports whether -since, -until or -grep is set. r may be nil.
func (r *Range) Searches() bool { return r != nil && r.searches }

// prefix returns what precedes a line that was written at the time, which is 0 if unknown.
func (r *Range) prefix(label string, at int64) string {
	switch {
	case !r.timestamps:
		return label
	case at == 0:
		return label + "- "
	}
	return label + time.Unix(0, at).UTC().Format(timestampLayout) + " "
}

const noUntil = math.MaxInt64

// AllTimes returns the range without limits.
func AllTimes() *Range { return &Range{until: noUntil} }

// Searching returns the range, or that without limits for nil, with a search of the nodes' archives.
func (r *Range) Searching() *Range {
	searching := *cmp.Or(r, AllTimes())
	searching.searches = true
	return &searching
}

// Bounds returns the first time in the range, and the first after it, which is math.MaxInt64 if
// the range has no end.
func (r *Range) Bounds() (since, until int64) { return r.since, r.until }

// RangeFromFlags returns nil if none of TimeFlags is set.
func RangeFromFlags(c *cli.Context) (*Range, error) {
	searches := c.String("since")+c.String("until")+c.String("grep") != ""
	if !searches && !c.Bool("timestamps") {
		return nil, nil
	}
	r := &Range{timestamps: c.Bool("timestamps"), searches: searches}
	var err error
	if text := c.String("grep"); text != "" {
		if r.grep, err = regexp.Compile(text); err != nil {
			return nil, fmt.Errorf("read flag -grep: %w; put a backslash before a special character to search for it", err)
		}
	}
	if r.since, r.until, err = parseBounds(c.String("since"), c.String("until"), c.App.Now()); err != nil {
		return nil, err
	}
	return r, nil
}

// parseBounds parses -since and -until, which can be empty.
func parseBounds(sinceText, untilText string, now time.Time) (since, until int64, err error) {
	until = noUntil
	if sinceText != "" {
		if since, err = ParseTime(sinceText, now); err != nil {
			return 0, 0, fmt.Errorf("read flag -since %q: %w", cli.TruncateInput(sinceText), err)
		}
	}
	if untilText != "" {
		if until, err = ParseTime(untilText, now); err != nil {
			return 0, 0, fmt.Errorf("read flag -until %q: %w", cli.TruncateInput(untilText), err)
		}
	}
	if today, ok := parseTimeOfDay(untilText, now); ok && until < since && today.UnixNano() >= since {
		until = today.UnixNano() // the range has not ended yet
	}
	if since > until {
		return 0, 0, fmt.Errorf("read logs: -since (%s) is later than -until (%s): swap them",
			time.Unix(0, since).UTC().Format(time.RFC3339), time.Unix(0, until).UTC().Format(time.RFC3339))
	}
	return since, until, nil
}

// parseTimeOfDay returns a time such as 04:30 on the date of now.
func parseTimeOfDay(text string, now time.Time) (time.Time, bool) {
	for _, layout := range []string{"15:04", "15:04:05"} {
		if t, err := time.Parse(layout, strings.TrimSpace(text)); err == nil {
			return time.Date(now.Year(), now.Month(), now.Day(), t.Hour(), t.Minute(), t.Second(), 0, now.Location()), true
		}
	}
	return time.Time{}, false
}

// unixTimestamp needs nine digits, so that a duration without its unit is an error.
var unixTimestamp = regexp.MustCompile(`^(\d{9,10})(?:\.(\d{1,9}))?$`)

// ParseTime returns Unix nanoseconds, clamped to the non-negative values. A time without a zone
// is in that of now.
func ParseTime(text string, now time.Time) (int64, error) {
	clamp := func(t time.Time) int64 { return max(int64(t.Sub(time.Unix(0, 0))), 0) } // Sub saturates
	text = strings.TrimSpace(text)
	if text == "0" { // as in Docker, the epoch and not a duration
		return 0, nil
	}
	if found := unixTimestamp.FindStringSubmatch(text); found != nil {
		seconds, _ := strconv.ParseInt(found[1], 10, 64)
		nanos, _ := strconv.ParseInt((found[2] + "000000000")[:9], 10, 64)
		return clamp(time.Unix(seconds, nanos)), nil
	}
	var ago cli.TTLValue
	if ago.Set(text) == nil {
		return clamp(now.Add(-time.Duration(ago))), nil
	}
	if at, ok := parseTimeOfDay(text, now); ok { // the last time that the clock showed it
		if at.After(now) {
			at = at.AddDate(0, 0, -1)
		}
		return clamp(at), nil
	}
	for _, layout := range []string{"2006-01-02T15:04:05", "2006-01-02T15:04", "2006-01-02T15", "2006-01-02"} {
		for _, zone := range []string{"Z07:00", ""} {
			if t, err := time.ParseInLocation(layout+zone, strings.Replace(text, " ", "T", 1), now.Location()); err == nil {
				return clamp(t), nil
			}
		}
	}
	return 0, errors.New("expected a duration such as 10m, or a time such as 2026-03-01T12:00:00Z")
}

// DefaultTailLines applies to -tail without a number.
const DefaultTailLines = 10

// StartFromFlags returns the number of trailing lines or bytes to start with. If both are negative, the
// log is read from the start.
func StartFromFlags(c *cli.Context) (tail int, bytes int64, err error) {
	tail, bytes = -1, -1
	for _, name := range []string{"tail", "n"} {
		if n, ok := c.Generic(name).(*cli.LineCountValue); ok && n.IsSet {
			tail = n.N
		}
	}
	if text := c.String("c"); text != "" {
		bytes, err = strconv.ParseInt(text, 10, 64)
		if err != nil || bytes < 0 {
			return 0, 0, fmt.Errorf("read flag -c %q: expected a number of bytes", cli.TruncateInput(text))
		}
		tail = -1
	}
	return tail, bytes, nil
}
