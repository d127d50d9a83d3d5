package work

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// doRequest sends a request to a node's handler.
func doRequest(n *testAgent, method, path string, body io.Reader) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	n.node.Handler().ServeHTTP(w, httptest.NewRequest(method, path, body))
	return w
}

func (ta *testAgent) makeVolume(v cluster.Volume) (made cluster.Volume) {
	ta.t.Helper()
	text, _ := json.Marshal(v)
	got := doRequest(ta, "PUT", "/v1/client/volume/"+v.ID.String(), strings.NewReader(string(text)))
	if got.Code != http.StatusOK {
		ta.t.Fatal(got.Body)
	}
	if err := json.Unmarshal(got.Body.Bytes(), &made); err != nil {
		ta.t.Fatal(err)
	}
	return made
}

// A job gets the volume of its namespace, which cannot be deleted while in use.
func TestDynamicVolumeLifecycle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0, func(c *Config) { c.VolumeDir = w.dir + "/volumes" })
		defer n.stop()
		if n.node.Self().Attributes[cluster.AttributeDynamicVolumes] != "1" {
			t.Error("the node does not advertise dynamic volumes")
		}
		id := cluster.ID{7}
		path := "/v1/client/volume/" + id.String()
		made := n.makeVolume(cluster.Volume{ID: id, Namespace: "default", Name: "data"})
		if repeated := n.makeVolume(cluster.Volume{ID: id, Namespace: "default", Name: "data"}); repeated.HostPath != made.HostPath {
			t.Errorf("repeated create = %+v, want path %s", repeated, made.HostPath)
		}
		n.makeVolume(cluster.Volume{ID: cluster.ID{8}, Namespace: "other", Name: "data"})
		own := w.putAlloc(testAlloc(1, "service", dataJob, "a"), func(*cluster.Allocation) {})
		theirs := testAlloc(2, "service", dataJob, "b")
		theirs.Job.Namespace = "other"
		w.putAlloc(theirs, func(*cluster.Allocation) {})
		sleep(3 * time.Second)
		if got := w.running(); len(got) != 2 {
			t.Fatalf("running = %v, want 2 tasks, as the volumes are in different namespaces", got)
		}
		if got := doRequest(n, "DELETE", path, nil); got.Code == http.StatusOK || !strings.Contains(got.Body.String(), `volume "data" is in use by allocation `+own.ID.Short()) {
			t.Errorf("delete while mounted = %d %s, want an \"in use\" error", got.Code, got.Body)
		}
		w.putAlloc(own, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		sleep(time.Minute)
		for range 2 {
			if got := doRequest(n, "DELETE", path, nil); got.Code != http.StatusOK {
				t.Errorf("delete = %d %s, want 200", got.Code, got.Body)
			}
		}
		if _, err := os.Stat(made.HostPath); err == nil {
			t.Error("the volume's directory was not removed")
		}
	})
}

// Freeze records freezes and thaws.
func (ta *testAgent) Freeze(_ context.Context, id string, frozen bool) error {
	ta.mu.Lock()
	defer ta.mu.Unlock()
	if !frozen {
		if err := ta.fault("thaw"); err != nil {
			return err
		}
	}
	sign := "thaw "
	if frozen {
		sign = "freeze "
	}
	ta.signals = append(ta.signals, sign+id)
	return nil
}

// A volume in use is copied while its tasks are frozen, including the output of the before-backup
// action. A restore into it is refused immediately.
func TestVolumeBackupAndRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0, func(c *Config) { c.VolumeDir = w.dir + "/volumes" })
		defer n.stop()
		made := n.makeVolume(cluster.Volume{ID: cluster.ID{7}, Namespace: "default", Name: "data"})
		path := "/v1/client/volume/" + made.ID.String() + "/data"
		if err := os.WriteFile(made.HostPath+"/rows", []byte("one"), 0o600); err != nil {
			t.Fatal(err)
		}
		a := w.putAlloc(testAlloc(1, "service", func(j *cluster.Job) {
			dataJob(j)
			j.TaskGroups[0].Tasks[0].Actions = []cluster.Action{{Name: "before-backup", Command: "save"}}
		}, "a"), func(*cluster.Allocation) {})
		sleep(3 * time.Second)
		saved, status := "two", 0
		w.onExec = func(context.Context, driver.ExecRequest) (driver.Exit, error) {
			return driver.Exit{Code: status}, os.WriteFile(made.HostPath+"/rows", []byte(saved), 0o600)
		}
		w.fail("thaw", 3) // a temporary failure
		got := doRequest(n, "GET", path, nil)
		if got.Code != http.StatusOK {
			t.Fatal(got.Body)
		}
		stream := got.Body.Bytes()
		id := taskID(a.ID, "a", 1)
		if want := []string{"freeze " + id, "thaw " + id}; !slices.Equal(w.signals, want) {
			t.Errorf("there was %v, want %v", w.signals, want)
		}
		status = 3
		if got := doRequest(n, "GET", path, nil); got.Code == http.StatusOK || !strings.Contains(got.Body.String(), `action "before-backup" of task "a": exited with status 3`) {
			t.Errorf("with an action that fails: %d %s, want an error with exit status 3", got.Code, got.Body)
		}
		w.onExec = func(ctx context.Context, _ driver.ExecRequest) (driver.Exit, error) {
			<-ctx.Done()
			return driver.Exit{}, ctx.Err()
		}
		if got := doRequest(n, "GET", path, nil); got.Code == http.StatusOK || !strings.Contains(got.Body.String(), `action "before-backup" of task "a": timed out after 5m0s`) {
			t.Errorf("with an action that hangs: %d %s, want a timeout error", got.Code, got.Body)
		}
		if got := doRequest(n, "PUT", path+"?replace=true", bytes.NewReader(stream)); got.Code == http.StatusOK || !strings.Contains(got.Body.String(), "is in use by allocation") {
			t.Errorf("restore while mounted = %d %s, want an \"in use\" error", got.Code, got.Body)
		}
		w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		sleep(time.Minute)
		if err := os.WriteFile(made.HostPath+"/rows", []byte("three"), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := doRequest(n, "PUT", path, bytes.NewReader(stream)); got.Code == http.StatusOK || !strings.Contains(got.Body.String(), "it is not empty") {
			t.Errorf("restore over data = %d %s, want a \"not empty\" error", got.Code, got.Body)
		}
		if got := doRequest(n, "PUT", path+"?replace=true", bytes.NewReader(stream)); got.Code != http.StatusOK {
			t.Errorf("restore = %d %s, want 200", got.Code, got.Body)
		}
		if text, err := os.ReadFile(made.HostPath + "/rows"); string(text) != "two" {
			t.Errorf("restored file = %q, %v; want \"two\"", text, err)
		}
	})
}

// A starting task has the volume, cannot be frozen yet, and could write during the copy.
func TestBackupIsRefusedWhileTaskStarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["a"] = func(int) taskScript { return taskScript{startDelay: time.Minute} }
		n := w.start(0, func(c *Config) { c.VolumeDir = w.dir + "/volumes" })
		defer n.stop()
		made := n.makeVolume(cluster.Volume{ID: cluster.ID{7}, Namespace: "default", Name: "data"})
		w.putAlloc(testAlloc(1, "service", dataJob, "a"), func(*cluster.Allocation) {})
		sleep(3 * time.Second)
		path := "/v1/client/volume/" + made.ID.String() + "/data"
		if got := doRequest(n, "GET", path, nil); got.Code == http.StatusOK || !strings.Contains(got.Body.String(), `task "a" of allocation`) {
			t.Errorf("backup while the task starts = %d %.200q, want an error that names the task", got.Code, got.Body)
		}
		if err := n.node.SaveVolume(t.Context(), made, io.Discard); !errors.Is(err, ErrTaskStarting) {
			t.Errorf("scheduled backup = %v, want ErrTaskStarting", err)
		}
		sleep(time.Minute)
		if got := doRequest(n, "GET", path, nil); got.Code != http.StatusOK {
			t.Errorf("backup while the task runs = %d %.200q, want 200", got.Code, got.Body)
		}
	})
}

func TestVolumeStreamEndsWithItsError(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, "some data")
		abortVolumeStream(w, errors.New("the disk fails"))
	}))
	defer server.Close()
	resp, err := server.Client().Get(server.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if data, err := io.ReadAll(volume.WatchFailure(resp.Body)); string(data) != "some data" || err == nil || !strings.HasSuffix(err.Error(), "the disk fails") {
		t.Errorf("got %q, %v; want \"some data\" and the disk error", data, err)
	}
}

// An unmounted disk leaves an empty directory, which must be neither backed up nor migrated.
func TestUnmountedDiskIsNotTreatedAsEmpty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		start := func() *testAgent { return w.start(0, func(c *Config) { c.VolumeDir = w.dir + "/volumes" }) }
		n := start()
		made := n.makeVolume(cluster.Volume{ID: cluster.ID{7}, Namespace: "default", Name: "data", HostPath: t.TempDir()})
		n.stop()
		file := w.dir + "/volumes/" + made.ID.String() + "/volume.json"
		text, err := os.ReadFile(file)
		noted := map[string]json.RawMessage{}
		if err == nil {
			err = json.Unmarshal(text, &noted)
		}
		noted["Mount"], _ = json.Marshal(made.HostPath) // as if a disk had been mounted there
		text, _ = json.Marshal(noted)
		if err = errors.Join(err, os.WriteFile(file, text, 0o600)); err != nil {
			t.Fatal(err)
		}
		n = start()
		defer n.stop()
		for _, path := range []string{"/v1/client/volume/" + made.ID.String() + "/data", "/v1/client/follow/x?last=true&volume=" + made.ID.String()} {
			if got := doRequest(n, "GET", path, nil); got.Code == http.StatusOK || !strings.Contains(got.Body.String(), "its disk is no longer mounted at "+made.HostPath) {
				t.Errorf("%s: %d %.200q, want a \"no longer mounted\" error", path, got.Code, got.Body)
			}
		}
		if len(n.node.Volumes()) == 0 {
			t.Error("the volume is migrating, want it to stay on this node")
		}
	})
}

// An agent that was killed while tasks were frozen thaws them when it restarts.
func TestFrozenTasksThawAfterAgentRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0, func(c *Config) { c.VolumeDir = w.dir + "/volumes" })
		made := n.makeVolume(cluster.Volume{ID: cluster.ID{7}, Namespace: "default", Name: "data"})
		a := w.putAlloc(testAlloc(1, "service", dataJob, "a"), func(*cluster.Allocation) {})
		sleep(3 * time.Second)
		if _, err := n.node.volumes.Freeze(t.Context(), made); err != nil {
			t.Fatal(err)
		}
		n.stop()
		n = w.start(0, func(c *Config) { c.VolumeDir = w.dir + "/volumes" })
		defer n.stop()
		sleep(time.Second)
		id := taskID(a.ID, "a", 1)
		if want := []string{"freeze " + id, "thaw " + id}; !slices.Equal(w.signals, want) {
			t.Errorf("there was %v, want %v", w.signals, want)
		}
	})
}

// Tasks that failed to thaw do so when their driver responds or the agent restarts, despite other
// backups in between.
func TestThawIsRetried(t *testing.T) {
	for _, restarted := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			start := func() *testAgent { return w.start(0, func(c *Config) { c.VolumeDir = w.dir + "/volumes" }) }
			n := start()
			var want, thawed []string
			for i, name := range []string{"data", "rest"} {
				n.makeVolume(cluster.Volume{ID: cluster.ID{byte(i + 1)}, Namespace: "default", Name: name})
				a := w.putAlloc(testAlloc(byte(i+1), "service", func(j *cluster.Job) {
					dataJob(j)
					j.TaskGroups[0].Volumes["v"].Source = name
				}, name), func(*cluster.Allocation) {})
				want, thawed = append(want, "freeze "+taskID(a.ID, name, 1)), append(thawed, "thaw "+taskID(a.ID, name, 1))
			}
			sleep(3 * time.Second)
			w.fail("thaw", 1<<40)
			for i := range want {
				if got := doRequest(n, "GET", "/v1/client/volume/"+cluster.ID{byte(i + 1)}.String()+"/data", nil); got.Code == http.StatusOK || !strings.Contains(got.Body.String(), "engine away") {
					t.Errorf("backup with a failing thaw = %d %.200q, want the engine's error", got.Code, got.Body)
				}
			}
			sleep(time.Minute)
			if restarted {
				n.stop()
				n = start()
			}
			defer n.stop()
			w.fail("thaw", 0)
			sleep(time.Minute)
			if want = append(want, thawed...); !slices.Equal(w.signals, want) {
				t.Errorf("there was %v, want %v", w.signals, want)
			}
			if _, err := os.Stat(w.dir + "/client/frozen.json"); err == nil {
				t.Error("frozen.json was not removed")
			}
		})
	}
}

// slowDestroyDriver takes a while to remove a task that has exited.
type slowDestroyDriver struct {
	driver.Driver
	driver.VolumeMounter
}

func (d slowDestroyDriver) Destroy(ctx context.Context, id string) error {
	time.Sleep(5 * time.Second)
	return d.Driver.Destroy(ctx, id)
}

// `compose down -v` deletes a volume as soon as the servers list its allocation as complete.
func TestVolumeIsDeletableOnceItsAllocationIsReportedTerminal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0, func(c *Config) {
			c.VolumeDir = w.dir + "/volumes"
			for name, d := range c.Drivers {
				if mounter, ok := d.(driver.VolumeMounter); ok {
					c.Drivers[name] = slowDestroyDriver{d, mounter}
				}
			}
		})
		defer n.stop()
		v := n.makeVolume(cluster.Volume{ID: cluster.ID{7}, Namespace: "default", Name: "data"})
		a := w.putAlloc(testAlloc(1, "service", dataJob, "a"), nil)
		sleep(3 * time.Second)
		w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		for !w.alloc(a.ID).ClientStatus.Terminal() {
			sleep(100 * time.Millisecond)
		}
		if got := doRequest(n, "DELETE", "/v1/client/volume/"+v.ID.String(), nil); got.Code != http.StatusOK {
			t.Errorf("delete = %d %s, want 200", got.Code, got.Body)
		}
	})
}
