package work

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/work/internal/allocfs"
	"github.com/cluster/cluster/cluster"
)

// stickyDisk gives a job a sticky ephemeral disk.
func stickyDisk(migrate bool) func(*cluster.Job) {
	return func(j *cluster.Job) {
		j.TaskGroups[0].EphemeralDisk.Sticky, j.TaskGroups[0].EphemeralDisk.Migrate = true, migrate
	}
}

func writeTestFile(t *testing.T, file, text string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(text), 0o640)); err != nil {
		t.Fatal(err)
	}
}

// wantFile checks a file's content; "" means that it must not exist.
func wantFile(t *testing.T, file, want string) {
	t.Helper()
	got, err := os.ReadFile(file)
	if string(got) != want || want == "" && !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("%s: %q %v, want %q", file, got, err, want)
	}
}

// stickyReplacement is replacementAlloc with a sticky disk.
func stickyReplacement(number byte, before *cluster.Allocation, migrate bool, tasks ...string) *cluster.Allocation {
	next := replacementAlloc(number, before, tasks...)
	stickyDisk(migrate)(next.Job)
	return next
}

// On one node the data passes to the replacement, skipping one that never started. Prepared files
// are kept, and files that tasks remove do not come back.
func TestStickyDiskIsReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["web"] = func(int) taskScript { return taskScript{ignoresSignals: true} }
		n := w.start(0)
		first := w.putAlloc(testAlloc(1, cluster.JobTypeService, stickyDisk(false), "web", "gone"), nil)
		sleep(time.Second)
		dir := func(a *cluster.Allocation) string { return string(n.node.allocDir(a.ID)) }
		writeTestFile(t, dir(first)+"/alloc/data/db", "data")
		writeTestFile(t, dir(first)+"/web/local/app/config", "old")
		writeTestFile(t, dir(first)+"/web/local/app/state", "state")
		writeTestFile(t, dir(first)+"/web/tmp/scratch", "scratch")

		never := w.putAlloc(stickyReplacement(2, first, false, "web"), nil) // in standby
		sleep(time.Second)
		w.putAlloc(never, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		second := w.putAlloc(stickyReplacement(3, never, false, "web"), nil)
		w.putAlloc(first, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		sleep(time.Second)
		writeTestFile(t, dir(second)+"/web/local/app/config", "new") // as an artifact does
		wantFile(t, dir(first)+"/alloc/data/db", "data")             // it is still stopping
		sleep(time.Minute)
		if got := w.alloc(second.ID); got.ClientStatus != cluster.ClientRunning {
			t.Fatalf("second allocation is %v, want running: %s", got.ClientStatus, eventTypes(taskState(t, got, "web")))
		}
		wantFile(t, dir(second)+"/alloc/data/db", "data")
		wantFile(t, dir(second)+"/web/local/app/state", "state")
		wantFile(t, dir(second)+"/web/local/app/config", "new")
		wantFile(t, dir(second)+"/web/tmp/scratch", "")

		if err := os.RemoveAll(dir(second) + "/web/local/app"); err != nil {
			t.Fatal(err)
		}
		n.stop()
		n = w.start(0)
		defer n.stop()
		n.restart(second.ID)
		sleep(time.Minute)
		wantFile(t, dir(second)+"/web/local/app/config", "")
	})
}

// Data from another node arrives complete, and only after its tasks have stopped. A truncated
// transfer is retried.
func TestDiskMigratesFromOtherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		source := t.TempDir()
		writeTestFile(t, source+"/alloc/data/db", strings.Repeat("data", 10000))
		writeTestFile(t, source+"/web/local/state", "state")
		if err := os.Symlink("/etc", source+"/web/local/etc"); err != nil {
			t.Fatal(err)
		}
		var whole bytes.Buffer
		if err := allocfs.Pack(&whole, source, []string{"alloc/data", "web/local"}, true); err != nil {
			t.Fatal(err)
		}
		req := 0
		w.remoteDisk = func(cluster.ID) (io.ReadCloser, error) {
			req++
			text := whole.Bytes()
			if req == 1 {
				text = text[:len(text)/2]
			}
			return io.NopCloser(bytes.NewReader(text)), nil
		}
		elsewhere := testAlloc(1, cluster.JobTypeService, stickyDisk(true), "web")
		elsewhere.NodeID, elsewhere.NodeName, elsewhere.ClientStatus = cluster.ID{8}, "n8", cluster.ClientRunning
		elsewhere.TaskStates = []cluster.TaskState{{Name: "web", StartedAt: 1}}
		elsewhere.DesiredStatus = cluster.DesiredStop
		n := w.start(0)
		defer n.stop()
		sleep(time.Second) // a starting node receives all existing allocations
		w.mu.Lock()
		w.allocs[elsewhere.ID] = elsewhere
		w.mu.Unlock()
		next := w.putAlloc(stickyReplacement(2, elsewhere, true, "web"), nil)
		sleep(time.Minute)
		events := taskState(t, w.alloc(next.ID), "web").Events
		if last := events[len(events)-1]; len(w.started()) != 0 || last.Details == nil || !strings.HasPrefix(last.Details.Message, "waiting for allocation") ||
			last.Details.Cause != cluster.CauseWaitsForOther {
			t.Fatalf("while the old allocation runs: starts %v, events %s; want no start and a waiting event", w.started(), eventMessages(events))
		}
		w.mu.Lock()
		ended := *elsewhere
		ended.ClientStatus = cluster.ClientComplete
		w.allocs[elsewhere.ID] = &ended
		w.mu.Unlock()
		w.putAlloc(testAlloc(7, cluster.JobTypeBatch, nil, "news"), nil)
		sleep(time.Minute)
		if got := w.alloc(next.ID); got.ClientStatus != cluster.ClientRunning || req != 2 {
			t.Fatalf("status = %v after %d requests, want running after 2: %+v", got.ClientStatus, req, taskState(t, got, "web").Events)
		}
		dir := string(n.node.allocDir(next.ID))
		wantFile(t, dir+"/alloc/data/db", strings.Repeat("data", 10000))
		wantFile(t, dir+"/web/local/state", "state")
		if target, err := os.Readlink(dir + "/web/local/etc"); err != nil || target != "/etc" {
			t.Errorf("link target = %q, %v; want /etc", target, err)
		}
		if _, err := os.Stat(dir + "/.arriving"); err == nil {
			t.Error("the staging directory was not removed")
		}
	})
}

// Lost data is reported in an event and does not block the start.
func TestEmptyDiskIsReported(t *testing.T) {
	for _, c := range []struct {
		node    cluster.ID
		migrate bool
		want    string
	}{
		{lostNode, true, "Starting with an empty ephemeral disk: node n8, which has the data of allocation 01000000, is lost"},
		{cluster.ID{8}, true, "Starting with an empty ephemeral disk: node n8 cannot provide the data of allocation 01000000: the data was garbage collected, or the node runs an older version"},
		{cluster.ID{8}, false, "Starting with an empty ephemeral disk: the data of allocation 01000000 stayed on node n8; set ephemeral_disk { migrate = true } to migrate it"},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			before := testAlloc(1, cluster.JobTypeService, stickyDisk(c.migrate), "web")
			before.NodeID, before.NodeName, before.ClientStatus = c.node, "n8", cluster.ClientComplete
			before.TaskStates = []cluster.TaskState{{Name: "web", StartedAt: 1}}
			w.allocs[before.ID] = before
			n := w.start(0)
			defer n.stop()
			next := w.putAlloc(stickyReplacement(2, before, c.migrate, "web"), nil)
			sleep(time.Minute)
			got := w.alloc(next.ID)
			reported := false
			for _, e := range taskState(t, got, "web").Events {
				reported = reported || e.Details != nil && e.Details.Message == c.want
			}
			if got.ClientStatus != cluster.ClientRunning || !reported {
				t.Errorf("it is %v: %+v; want %s", got.ClientStatus, taskState(t, got, "web").Events, c.want)
			}
		})
	}
}

// A node serves snapshots only of finished allocations, and without secrets.
func TestAllocSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
		sleep(time.Second)
		dir := string(n.node.allocDir(a.ID))
		writeTestFile(t, dir+"/web/local/state", "state")
		writeTestFile(t, dir+"/web/secrets/key", "secret")
		if err := os.Link(dir+"/web/local/state", dir+"/alloc/data/again"); err != nil {
			t.Fatal(err)
		}
		query := func(params string) *httptest.ResponseRecorder {
			resp := httptest.NewRecorder()
			n.node.Handler().ServeHTTP(resp, httptest.NewRequest("GET", "/v1/client/allocation/"+a.ID.String()+"/snapshot"+params, nil))
			return resp
		}
		if resp := query(""); resp.Code == 200 || !strings.Contains(resp.Body.String(), "its tasks are still running") {
			t.Errorf("running allocation: got %d %s, want a \"still running\" error", resp.Code, resp.Body)
		}
		w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		sleep(time.Minute)
		resp := query("")
		if resp.Code != 200 || bytes.Contains(resp.Body.Bytes(), []byte("secret")) {
			t.Errorf("stopped allocation: got %d, %d bytes; want 200 and no secrets", resp.Code, resp.Body.Len())
		}
		// Nodes up to 0.4.0 send no parameter, and would skip a hard link.
		for params, linked := range map[string]bool{"": false, "?exact=true": true} {
			into := t.TempDir()
			if err := allocfs.Unpack(t.Context(), query(params).Body, into); err != nil {
				t.Fatal(err)
			}
			wantFile(t, into+"/web/local/state", "state")
			wantFile(t, into+"/alloc/data/again", "state")
			one, _ := os.Stat(into + "/web/local/state")
			other, _ := os.Stat(into + "/alloc/data/again")
			if os.SameFile(one, other) != linked {
				t.Errorf("snapshot%s: linked = %v, want %v", params, !linked, linked)
			}
		}
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		if resp := query(""); resp.Code != 404 { // after any other response, the receiver retries
			t.Errorf("removed directory: got %d %q, want 404", resp.Code, resp.Body)
		}
	})
}

// eventMessages formats events with their messages.
func eventMessages(events []cluster.TaskEvent) string {
	var all []string
	for i := range events {
		all = append(all, string(events[i].Type)+": "+events[i].DisplayMessage())
	}
	return strings.Join(all, "\n")
}
