package cluster

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"time"
)

func excluding(patterns ...string) BackupPolicy {
	return BackupPolicy{Exclude: NewExcludePatterns(patterns)}
}

func TestInvalidBackupPoliciesAreRefused(t *testing.T) {
	for _, c := range []struct {
		policy BackupPolicy
		want   string
	}{
		{BackupPolicy{KeepDaily: 7, TimeZone: "Europe/Berlin"}, "<nil>"},
		{BackupPolicy{KeepDaily: 7, TimeZone: "Mars"}, "not found"},
		{BackupPolicy{TimeZone: "Europe/Berlin"}, "needs a cron expression"},
		{BackupPolicy{TestEvery: time.Minute}, "at least 1h"},
		{BackupPolicy{TestSample: true}, "needs a test interval"},
		{BackupPolicy{KeepWeekly: -1}, "negative"},
		{BackupPolicy{KeepMonthly: 1, KeepFor: time.Hour}, "no effect"},
		{BackupPolicy{Off: true, Exclude: &ExcludePatterns{"cache"}}, "is off"},
		{excluding("cache/", "**/*.log", `\!a[0-9]`), "<nil>"},
		{excluding("/var/cache"), "relative"},
		{excluding("a/../b"), "relative"},
		{excluding(""), "relative"},
		{excluding("a "), "a space"},
		{excluding("!keep"), "exceptions"},
		{excluding("a/b["), "malformed"},
		{excluding("**.log"), "inside a name"},
		{excluding("**/*"), "only wildcards"},
		{excluding("a\nb"), "control character"},
		{excluding(strings.Repeat("a", 257)), "longer"},
		{excluding(slices.Repeat([]string{"a"}, 65)...), "limit"},
	} {
		if err := c.policy.Validate(); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: error = %v, want %q", c.policy, err, c.want)
		}
	}
}

func TestPoliciesWithTheSamePatternsAreEqual(t *testing.T) {
	a, same, other := excluding("cache"), excluding("cache"), excluding("logs")
	if !a.Equal(&same) || a.Equal(&other) {
		t.Errorf("equal to the same = %v, to another = %v", a.Equal(&same), a.Equal(&other))
	}
}

func TestBackupPolicyShowsAllSettings(t *testing.T) {
	p := excluding("cache", "a b")
	p.Destination, p.KeepDaily, p.KeepMonthly, p.TimeZone = "nas", 7, 12, "Asia/Tokyo"
	if want := `every 24h to nas, keep 1 + 7 daily + 12 monthly (Asia/Tokyo), exclude ["cache" "a b"]`; p.String() != want {
		t.Errorf("got %s, want %s", p, want)
	}
}

func TestExcludePatternsMatchFromTheRoot(t *testing.T) {
	for pattern, c := range map[string]struct{ excluded, kept string }{
		"cache/":   {"cache cache/a/b", ". caches a/cache"},
		"*.log":    {"a.log .log a.log/b", "a/b.log"},
		"**/*.log": {"a.log a/b/c.log", "a/b a.logs"},
		"tmp/**":   {"tmp/a tmp/a/b", "tmp"},
		"a/**/b/c": {"a/b/c a/b/b/c a/x/b/y/b/c/d", "a/b a/b/x/c x/a/b/c"},
	} {
		for _, name := range strings.Fields(c.excluded + " " + c.kept) {
			if got := excluding(pattern).Exclude.Matches(name); got != slices.Contains(strings.Fields(c.excluded), name) {
				t.Errorf("%s matches %s = %v", pattern, name, got)
			}
		}
	}
}

// FuzzExcludePatterns compares the matcher with one that tries every length for "**".
func FuzzExcludePatterns(f *testing.F) {
	f.Add("a/**/b/**/c", "a/b/x/b/c")
	f.Add("**/**/[a-c]?/**", "x/b1/y")
	var matches func(pattern, elements []string) bool
	matches = func(pattern, elements []string) bool {
		if len(pattern) == 0 || len(elements) == 0 {
			return len(pattern) == 0
		}
		if pattern[0] == "**" {
			return matches(pattern[1:], elements) || matches(pattern, elements[1:])
		}
		matched, _ := path.Match(pattern[0], elements[0])
		return matched && matches(pattern[1:], elements[1:])
	}
	f.Fuzz(func(t *testing.T, pattern, name string) {
		p := excluding(pattern)
		if p.Validate() != nil || name == "" || name == "." || len(pattern)+len(name) > 50 {
			return
		}
		if got := p.Exclude.Matches(name); got != matches(splitPattern(pattern), strings.Split(name, "/")) {
			t.Errorf("%q matches %q = %v", pattern, name, got)
		}
	})
}
