package work

import (
	"errors"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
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
				writeStdout(t, n.node, a.ID, "the reason\n")
				w.putAlloc(a, nil)
				sleep(time.Second)
				w.forget(a.ID)
				sleep(c.after)
				if _, err := os.Stat(string(n.node.allocDir(a.ID))); err == nil {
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

// writeStdout gives the task "work" of an allocation a log file.
func writeStdout(t *testing.T, n *Node, id cluster.ID, text string) {
	t.Helper()
	logs := filepath.Join(string(n.allocDir(id)), "alloc", "logs")
	if err := errors.Join(os.MkdirAll(logs, 0o700), os.WriteFile(filepath.Join(logs, "work.stdout.0"), []byte(text), 0o600)); err != nil {
		t.Fatal(err)
	}
}

func TestLogRoutesKeepToNamespaceAndPurgeCoversRunningAllocations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0, func(config *Config) { config.LogRetention, config.LogRetentionBytes = time.Hour, 1<<20 })
		defer n.stop()
		run := func(number byte, namespace, text string) *cluster.Allocation {
			a := testAlloc(number, cluster.JobTypeService, func(j *cluster.Job) { j.Namespace = namespace }, "work")
			writeStdout(t, n.node, a.ID, text+"\n")
			w.putAlloc(a, nil)
			sleep(time.Second)
			return a
		}
		collect := func(a *cluster.Allocation) {
			w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
			sleep(time.Minute)
			w.forget(a.ID)
			if sleep(time.Minute); n.node.runner(a.ID) != nil {
				t.Fatal("the allocation was not removed")
			}
		}
		expect := func(method, path, want string) {
			t.Helper()
			got := httptest.NewRecorder()
			n.node.Handler().ServeHTTP(got, httptest.NewRequest(method, path, nil))
			found := slices.DeleteFunc([]string{"archived", "running", "foreign"}, func(text string) bool { return !strings.Contains(got.Body.String(), text+"\n") })
			if got.Code != 200 || strings.Join(found, " ") != want {
				t.Errorf("%s %s: got %d %q, want the lines %q", method, path, got.Code, got.Body, want)
			}
		}
		const ofTeam, ofOther = "/v1/client/logs?job=job&namespace=team", "/v1/client/logs?job=job&namespace=other"
		archived, running := run(1, "team", "archived"), run(2, "team", "running")
		run(3, "other", "foreign")
		collect(archived)
		expect("GET", ofTeam, "archived running")
		expect("GET", ofTeam+"&min_index=1000", "")
		expect("GET", ofTeam+"&deny=j*", "")
		expect("GET", "/v1/client/fs/logs/"+archived.ID.String()+"?task=work&type=stdout&plain=true", "archived")
		expect("DELETE", ofTeam, "")
		expect("GET", ofTeam, "")
		collect(running)
		expect("GET", ofTeam, "")
		expect("GET", ofOther, "foreign")
	})
}
