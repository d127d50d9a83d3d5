package tasklog

import (
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cmd/internal/cli/clitest"
)

func TestParseLogTime(t *testing.T) {
	now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.FixedZone("", 3600))
	for text, want := range map[string]string{
		"90m": "2026-03-01T09:30:00Z", "1d": "2026-02-28T11:00:00Z", "0s": "2026-03-01T11:00:00Z", "0": "1970-01-01T00:00:00Z",
		"2026-03-01T08:00:00.25Z": "2026-03-01T08:00:00.25Z", "2026-03-01T08:00:00-02:00": "2026-03-01T10:00:00Z",
		"2026-03-01 08:30": "2026-03-01T07:30:00Z", "2026-03-01": "2026-02-28T23:00:00Z", "2026-03-01Z": "2026-03-01T00:00:00Z",
		"1772366400.5": "2026-03-01T12:00:00.5Z", "0001-01-01": "1970-01-01T00:00:00Z", "9999-01-01": "2262-04-11T23:47:16.854775807Z",
		"02:14": "2026-03-01T01:14:00Z", "23:30:15": "2026-02-28T22:30:15Z", "24:00": "",
		"10": "", "-5m": "", "yesterday": "", "2026-02-30": "", " ": "",
	} {
		got := ""
		if at, err := ParseTime(text, now); err == nil {
			got = time.Unix(0, at).UTC().Format(time.RFC3339Nano)
		}
		if got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestRangeOfTimesOfDay(t *testing.T) {
	now := time.Date(2026, 3, 2, 3, 28, 0, 0, time.UTC)
	format := func(at int64) string { return time.Unix(0, at).UTC().Format("2 15:04") }
	for _, c := range []struct{ since, until, want string }{
		{"02:00", "03:00", "2 02:00 to 2 03:00"},
		{"02:00", "04:30", "2 02:00 to 2 04:30"},
		{"1h", "04:30", "2 02:28 to 2 04:30"},
		{"23:00", "04:30", "1 23:00 to 2 04:30"},
		{"04:00", "04:30", "1 04:00 to 1 04:30"},
		{"03:00", "02:00", "swap them"},
	} {
		since, until, err := parseBounds(c.since, c.until, now)
		got := format(since) + " to " + format(until)
		if err != nil {
			got = err.Error()
		}
		if !strings.HasSuffix(got, c.want) {
			t.Errorf("-since %s -until %s: got %q, want %q", c.since, c.until, got, c.want)
		}
	}
}

func FuzzParseLogTime(f *testing.F) {
	for _, seed := range []string{"10m", "2w3d", "2026-03-01T08:00:00Z", "9999999999.999999999"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if at, _ := ParseTime(text, clitest.Now); at < 0 {
			t.Errorf("ParseTime(%q) = %d, want at least 0", text, at)
		}
	})
}
