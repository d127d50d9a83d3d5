package work

import (
	"errors"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
)

func TestGCArchivesLogsUntilTheyExpireOrDiskFills(t *testing.T) {
	for name, c := range map[string]struct {
		diskUsage float64
		ampleFree int64
		after     time.Duration
		want      string
	}{
		"kept":       {100, 1 << 60, 58 * time.Minute, "the reason\n"},
		"expired":    {100, 1 << 60, 62 * time.Minute, "they have expired"},
		"disk full":  {1e-9, 1 << 60, time.Minute, "its disk was too full"},
		"large disk": {1e-9, 1, time.Minute, "the reason\n"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newTestEnv(t)
				w.scripts["work"] = func(int) taskScript { return taskScript{runFor: time.Millisecond} }
				n := w.start(0, func(config *Config) {
					config.LogRetention, config.LogRetentionBytes, config.GCDiskUsage = time.Hour, 1<<20, c.diskUsage
					config.ampleFreeBytes = c.ampleFree
				})
				defer n.stop()
				a := testAlloc(1, cluster.JobTypeBatch, nil, "work")
				logs := filepath.Join(string(n.node.allocDir(a.ID)), "alloc", "logs")
				if err := errors.Join(os.MkdirAll(logs, 0o700), os.WriteFile(filepath.Join(logs, "work.stdout.0"), []byte("the reason\n"), 0o600)); err != nil {
					t.Fatal(err)
				}
				w.putAlloc(a, nil)
				sleep(time.Second)
				w.forget(a.ID)
				sleep(c.after)
				if _, err := os.Stat(logs); err == nil {
					t.Error("the allocation was not removed")
				}
				got := httptest.NewRecorder()
				n.node.Handler().ServeHTTP(got, httptest.NewRequest("GET", "/v1/client/logs?namespace="+a.Namespace()+"&job="+a.JobID(), nil))
				if body := got.Body.String(); !strings.Contains(body, c.want) || strings.Contains(body, "the reason") != (c.want == "the reason\n") {
					t.Errorf("got %q, want only %q", body, c.want)
				}
			})
		})
	}
}
