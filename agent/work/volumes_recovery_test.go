package work

import (
	"bytes"
	"encoding/json"
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
)

func (e *testEnv) startWithVolumes() *testAgent {
	return e.start(0, func(c *Config) { c.VolumeDir = e.dir + "/volumes" })
}

func TestInterruptedRestoreCanBeRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.startWithVolumes()
		defer n.stop()
		var backup bytes.Buffer
		if _, err := volume.Write(t.Context(), &backup, t.TempDir()); err != nil {
			t.Fatal(err)
		}
		made := n.makeVolume(cluster.Volume{ID: cluster.ID{7}, Namespace: "default", Name: "data", Parameters: map[string]string{"content": "backup"}})
		path := "/v1/client/volume/" + made.ID.String() + "/data"
		a := w.putAlloc(testAlloc(1, "service", dataJob, "a"), nil)
		sleep(3 * time.Second)
		if got := doRequest(n, "PUT", path, bytes.NewReader(backup.Bytes()[:100])); got.Code == http.StatusOK || strings.Contains(got.Body.String(), "in use") {
			t.Errorf("a truncated backup: %d %s, want an error other than \"in use\"", got.Code, got.Body)
		}
		sleep(3 * time.Second)
		events := taskState(t, w.alloc(a.ID), "a").Events
		if last := events[len(events)-1].DisplayMessage(); len(w.started()) > 0 || !strings.Contains(last, cluster.VolumeAwaitsRestore) {
			t.Errorf("before the restore: started %v, last event %q; want the task to wait for the restore", w.started(), last)
		} else if code := events[len(events)-1].Details.Cause; code != cluster.CauseVolumeMissing {
			t.Errorf("the event has the code %q, want %q", code, cluster.CauseVolumeMissing)
		}
		if len(n.node.Volumes()) > 0 {
			t.Error("the empty volume is offered for scheduled backups")
		}
		if got := doRequest(n, "PUT", path, bytes.NewReader(backup.Bytes())); got.Code != http.StatusOK {
			t.Fatalf("the second restore: %d %s, want 200", got.Code, got.Body)
		}
		sleep(3 * time.Second)
		if len(w.running()) != 1 {
			t.Errorf("running after the restore: %v, want 1 task", w.running())
		}
		if got := doRequest(n, "PUT", path+"?replace=true", bytes.NewReader(backup.Bytes())); !strings.Contains(got.Body.String(), "is in use") {
			t.Errorf("a restore after the task has opened the volume: %d %s, want an \"in use\" error", got.Code, got.Body)
		}
	})
}

func TestRebootedNodeConfirmsVolumeAssignment(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(*testEnv, *cluster.Allocation)
		outage    time.Duration
		starts    int
	}{
		"still wanted": {func(*testEnv, *cluster.Allocation) {}, 5 * time.Second, 2},
		"no servers":   {func(*testEnv, *cluster.Allocation) {}, time.Hour, 2},
		"forgotten":    {func(w *testEnv, a *cluster.Allocation) { w.forget(a.ID) }, 5 * time.Second, 1},
		"restored elsewhere": {func(w *testEnv, a *cluster.Allocation) {
			w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus, a.ClientStatus = cluster.DesiredStop, cluster.ClientLost })
		}, 5 * time.Second, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newTestEnv(t)
				n := w.startWithVolumes()
				n.makeVolume(cluster.Volume{ID: cluster.ID{7}, Namespace: "default", Name: "data"})
				a := w.putAlloc(testAlloc(1, "service", dataJob, "a"), nil)
				sleep(3 * time.Second)
				n.stop()
				w.reboot("boot-2")
				c.meanwhile(w, a)
				w.setDown(true)
				defer time.AfterFunc(c.outage, func() { w.setDown(false) }).Stop()
				n = w.startWithVolumes()
				defer n.stop()
				sleep(time.Minute)
				if len(w.started()) != c.starts {
					t.Errorf("started %v, want %d starts", w.started(), c.starts)
				}
			})
		})
	}
}

func TestNodeReportsAndUpdatesVolumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.startWithVolumes()
		made := n.makeVolume(cluster.Volume{ID: cluster.ID{7}, Namespace: "default", Name: "data"})
		n.makeVolume(cluster.Volume{ID: cluster.ID{8}, Namespace: "default", Name: "logs"})
		path := "/v1/client/volume/" + made.ID.String()
		reports := func(want string) {
			t.Helper()
			sleep(time.Second)
			var names []string
			all := w.registrations()
			for _, c := range all[len(all)-1].VolumeCopies() {
				names = append(names, c.Name)
			}
			if got := strings.Join(names, " "); got != want {
				t.Errorf("the node reports %q, want %q", got, want)
			}
		}
		update := func(name string, parameters map[string]string) int {
			body, _ := json.Marshal(cluster.Volume{ID: made.ID, Name: name, Parameters: parameters})
			return doRequest(n, "PUT", path+"?update=true", bytes.NewReader(body)).Code
		}
		reports("data logs")
		if update("logs", nil) == http.StatusOK || update("data", map[string]string{"mode": "rwx"}) == http.StatusOK {
			t.Error("a name that is taken or an invalid mode is accepted")
		}
		status := update("old", map[string]string{"mode": "0750"})
		if info, err := os.Stat(made.HostPath); status != http.StatusOK || err != nil || info.Mode().Perm() != 0o750 {
			t.Errorf("update: %d, %v, %v; want 200 and mode 0750", status, info, err)
		}
		n.stop()
		n = w.startWithVolumes()
		defer n.stop()
		reports("old logs")
		doRequest(n, "DELETE", path, nil)
		reports("logs")
		w.mu.Lock()
		w.epoch++ // a snapshot with an older registration is restored
		w.mu.Unlock()
		before := len(w.registrations())
		w.forget(cluster.ID{})
		if reports("logs"); len(w.registrations()) == before {
			t.Error("the node did not register again")
		}
	})
}
