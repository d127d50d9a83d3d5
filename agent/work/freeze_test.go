package work

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

func TestPausedTaskResumes(t *testing.T) {
	for _, cause := range []string{"unpause", "signal", "restart", "agent restart"} {
		t.Run(cause, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newTestEnv(t)
				n := w.start(0, func(c *Config) { c.VolumeDir = w.dir + "/volumes" })
				defer func() { n.stop() }()
				v := n.makeVolume(cluster.Volume{ID: cluster.ID{7}, Namespace: "default", Name: "data"})
				a := w.putAlloc(testAlloc(1, "service", dataJob, "a"), func(*cluster.Allocation) {})
				sleep(3 * time.Second)
				path, thaw := "/v1/client/allocation/"+a.ID.String(), "thaw "+taskID(a.ID, "a", 1)
				request := func(method, path string, body string) string {
					t.Helper()
					got := doRequest(n, method, path, strings.NewReader(body))
					if got.Code != http.StatusOK {
						t.Fatalf("%s %s: %d %s", method, path, got.Code, got.Body)
					}
					return strings.TrimSpace(got.Body.String())
				}
				request("PUT", path+"/freeze", "")
				request("GET", "/v1/client/volume/"+v.ID.String()+"/data", "")
				if got := request("GET", path+"/frozen", ""); got != `["a"]` || slices.Contains(w.signals, thaw) {
					t.Fatalf("after a backup, %s are paused and the driver got %v; want the task to stay paused", got, w.signals)
				}
				switch cause {
				case "unpause":
					request("PUT", path+"/freeze?frozen=false", "")
				case "signal":
					request("PUT", path+"/signal", `{"Signal": "SIGHUP"}`)
				case "restart":
					request("PUT", path+"/restart", "")
				default:
					n.stop()
					n = w.start(0, func(c *Config) { c.VolumeDir = w.dir + "/volumes" })
				}
				sleep(time.Second)
				if got := request("GET", path+"/frozen", ""); got != "[]" || !slices.Contains(w.signals, thaw) {
					t.Errorf("%s are paused and the driver got %v; want the task resumed", got, w.signals)
				}
			})
		})
	}
}

// A paused task fails every kind of check. It gets no traffic, but is not restarted, and does not fail
// its deployment.
func TestChecksExcusePausedTask(t *testing.T) {
	for kind, edit := range map[string]func(*cluster.TaskGroup){
		"service": func(g *cluster.TaskGroup) {
			g.Services[0].Checks = []cluster.Check{{Type: cluster.CheckScript, TaskName: "a", Command: "test",
				Interval: time.Second, Timeout: time.Second, CheckRestart: &cluster.CheckRestart{Limit: 2}}}
		},
		"container": func(g *cluster.TaskGroup) {
			g.Tasks[0].Driver, g.Tasks[0].Config = "docker", map[string]any{"healthchecks": map[string]any{"retries": 1}}
		},
		"probes": func(g *cluster.TaskGroup) {
			g.Tasks[0].ReadinessProbe, g.Tasks[0].LivenessProbe = execProbe("ready"), execProbe("live")
		},
	} {
		for _, by := range []string{"user", "backup"} {
			t.Run(kind+"/"+by, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { testChecksExcusePausedTask(t, edit, by == "user") })
			})
		}
	}
}

func testChecksExcusePausedTask(t *testing.T, edit func(*cluster.TaskGroup), byUser bool) {
	w := newTestEnv(t)
	var exitCode atomic.Int32
	w.onExec = func(context.Context, driver.ExecRequest) (driver.Exit, error) {
		return driver.Exit{Code: int(exitCode.Load())}, nil
	}
	w.imageCheck = &cluster.Check{Type: cluster.CheckScript, Command: "test", Interval: time.Second, Timeout: time.Second}
	n := w.start(0, func(c *Config) { c.VolumeDir, c.Drivers["docker"] = w.dir+"/volumes", c.Drivers["fake"] })
	defer n.stop()
	v := n.makeVolume(cluster.Volume{ID: cluster.ID{7}, Namespace: "default", Name: "data"})
	id := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
		dataJob(j)
		g := &j.TaskGroups[0]
		g.Services, g.Update.MinHealthyTime = []cluster.Service{{Name: "web"}}, time.Minute
		edit(g)
	}, "a"), func(a *cluster.Allocation) { a.DeploymentID = cluster.ID{5} }).ID
	expect := func(when string, passing uint64, health cluster.HealthStatus) {
		t.Helper()
		if a := w.alloc(id); a.Passing != passing || a.Health != health || w.startsAndExits() != "+a" {
			t.Errorf("%s: passing %b, health %v, tasks %q; want %b, %v and no restart",
				when, a.Passing, a.Health, w.startsAndExits(), passing, health)
		}
	}
	sleep(5500 * time.Millisecond)
	expect("before the pause", 1, cluster.HealthUnknown)

	var resume func() error
	var err error
	if byUser {
		resume = func() error { return n.node.volumes.ThawForUser(t.Context(), taskID(id, "a", 1)) }
		err = n.node.volumes.FreezeForUser(t.Context(), "fake", taskID(id, "a", 1))
	} else {
		resume, err = n.node.volumes.Freeze(t.Context(), v)
		exitCode.Store(2) // a user's pause also fails the checks that would pass
	}
	if err != nil {
		t.Fatal(err)
	}
	sleep(time.Minute)
	expect("during the pause", 0, cluster.HealthUnknown)
	exitCode.Store(0)
	if err := resume(); err != nil {
		t.Fatal(err)
	}
	sleep(2 * time.Minute)
	expect("after the pause", 1, cluster.HealthHealthy)
}
