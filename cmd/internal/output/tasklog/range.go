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
	r, now := &Range{until: noUntil, timestamps: c.Bool("timestamps"), searches: searches}, c.App.Now()
	if text := c.String("grep"); text != "" {
		var err error
		if r.grep, err = regexp.Compile(text); err != nil {
			return nil, fmt.Errorf("read flag -grep: %w; put a backslash before a special character to search for it", err)
		}
	}
	for _, flag := range []struct {
		name string
		into *int64
	}{{"since", &r.since}, {"until", &r.until}} {
		text := c.String(flag.name)
		if text == "" {
			continue
		}
		at, err := ParseTime(text, now)
		if err != nil {
			return nil, fmt.Errorf("read flag -%s %q: %w", flag.name, cli.TruncateInput(text), err)
		}
		*flag.into = at
	}
	if r.since > r.until {
		return nil, fmt.Errorf("read logs: -since (%s) is later than -until (%s): swap them",
			time.Unix(0, r.since).UTC().Format(time.RFC3339), time.Unix(0, r.until).UTC().Format(time.RFC3339))
	}
	return r, nil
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
	for _, layout := range []string{"15:04", "15:04:05"} { // the last time that the clock showed it
		if t, err := time.Parse(layout, text); err == nil {
			at := time.Date(now.Year(), now.Month(), now.Day(), t.Hour(), t.Minute(), t.Second(), 0, now.Location())
			if at.After(now) {
				at = at.AddDate(0, 0, -1)
			}
			return clamp(at), nil
		}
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
