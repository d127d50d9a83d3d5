package cmd

import (
	"context"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/exitcode"
	"github.com/cluster/cluster/server/api"
)

func TestParseLogTime(t *testing.T) {
	now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.FixedZone("", 3600))
	for text, want := range map[string]string{
		"90m": "2026-03-01T09:30:00Z", "1d": "2026-02-28T11:00:00Z", "0s": "2026-03-01T11:00:00Z", "0": "1970-01-01T00:00:00Z",
		"2026-03-01T08:00:00.25Z": "2026-03-01T08:00:00.25Z", "2026-03-01T08:00:00-02:00": "2026-03-01T10:00:00Z",
		"2026-03-01 08:30": "2026-03-01T07:30:00Z", "2026-03-01": "2026-02-28T23:00:00Z", "2026-03-01Z": "2026-03-01T00:00:00Z",
		"1772366400.5": "2026-03-01T12:00:00.5Z", "0001-01-01": "1970-01-01T00:00:00Z", "9999-01-01": "2262-04-11T23:47:16.854775807Z",
		"10": "", "-5m": "", "yesterday": "", "2026-02-30": "", " ": "",
	} {
		got := ""
		if at, err := parseLogTime(text, now); err == nil {
			got = time.Unix(0, at).UTC().Format(time.RFC3339Nano)
		}
		if got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func FuzzParseLogTime(f *testing.F) {
	for _, seed := range []string{"10m", "2w3d", "2026-03-01T08:00:00Z", "9999999999.999999999"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if at, _ := parseLogTime(text, fakeNow); at < 0 {
			t.Errorf("%q is %d", text, at)
		}
	})
}

// Following continues after the merged backlog without a gap or a repeat, also for a user who may
// not list files.
func TestTimedLogsFollowAfterBacklog(t *testing.T) {
	for _, command := range []string{"alloc logs 800005", "job logs web"} {
		for _, mayList := range []bool{true, false} {
			s := newSession(t)
			s.run("run", "-detach", "testdata/jobs/web.hcl")
			s.fake.apply("settle")
			s.fake.apply(`write server.stdout -2h ` + strings.Repeat("old ", 30) + `\n-9m first\n-5m third\n-4m unfin`)
			s.fake.apply(`write server.stderr -7m second\n`)
			s.fake.mu.Lock()
			s.fake.allocs = s.fake.allocs[:1]
			if !mayList {
				s.fake.handler[api.FSList] = func(string, url.Values, []byte) (any, error) {
					return nil, cluster.Errorf(cluster.CodeForbidden, "Permission denied")
				}
			}
			s.fake.mu.Unlock()
			ctx, stop := context.WithTimeout(t.Context(), time.Minute)
			out := &outputWatcher{until: "end\n", onMatch: stop}
			seen := &outputWatcher{until: "third\n", onMatch: func() { s.fake.apply(`write server.stdout ished\n-1m end\n`) }}
			status := s.app(tee{out, seen}, tee{out, seen}).Run(ctx, strings.Fields(command+" -f -since 1h"))
			stop()
			got := strings.ReplaceAll(out.text.String(), "web[0] | ", "")
			if want := "-9m first\n-7m second\n-5m third\n-4m unfinished\n-1m end\n"; status != exitcode.OK || got != want {
				t.Errorf("%s, may list %t: status %d, printed\n%s", command, mayList, status, got)
			}
		}
	}
}
