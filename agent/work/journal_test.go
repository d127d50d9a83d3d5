package work

import (
	"bytes"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

func TestJournalRoundTrip(t *testing.T) {
	j, err := openJournal(filepath.Join(t.TempDir(), "allocs"))
	if err != nil {
		t.Fatal(err)
	}
	a := testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
		j.TaskGroups[0].Tasks[0].Config = map[string]any{"command": "x", "args": []any{"1", 2.5, true}}
	}, "web", "side")
	r := newAllocRecord(a, false, "boot", 5).withNewAttempt(0, 6).withStarted(0, 7).withShutdown(0, reasonStop, 9, 8).withDerivedState(8)
	r = r.withExit(0, driver.Exit{Code: 1, Signal: 2, OOMKilled: true, Message: "m"}, stepInput{Now: 10}).withCheckResult("c", cluster.CheckSuccess)
	for _, keep := range []durability{persistWrite, persistIntact, persistSync} {
		if err := j.save(r, keep); err != nil {
			t.Fatal(err)
		}
		got, problems, err := j.load(false)
		if err != nil || len(problems) > 0 || len(got) != 1 {
			t.Fatal(got, problems, err)
		}
		got[0].Alloc.Rare, r.Alloc.Rare = nil, nil
		if !reflect.DeepEqual(got[0], r) {
			t.Errorf("got  %+v\nwant %+v", got[0], r)
		}
	}
	if info, err := os.Stat(j.path(a.ID)); err != nil {
		t.Error(err)
	} else if info.Mode().Perm() != 0o600 {
		t.Errorf("%s has mode %v, want 0600", info.Name(), info.Mode())
	}
	if err := errors.Join(j.remove(a.ID), j.remove(a.ID)); err != nil {
		t.Error(err)
	}
	if got, _, _ := j.load(false); len(got) != 0 {
		t.Errorf("records after removal = %v, want none", got)
	}
}

func TestCorruptJournalIsRenamed(t *testing.T) {
	dir := t.TempDir()
	j, err := openJournal(dir)
	if err != nil {
		t.Fatal(err)
	}
	good := newAllocRecord(testAlloc(1, cluster.JobTypeService, nil, "web"), false, "boot", 5)
	if err := j.save(good, persistWrite); err != nil {
		t.Fatal(err)
	}
	text, _ := os.ReadFile(j.path(good.Alloc.ID))
	other := cluster.ID{2, 15: 2}
	for name, content := range map[string]string{
		cluster.ID{3}.String() + ".json": "{}", cluster.ID{4}.String() + ".json": "garbage", cluster.ID{5}.String() + ".json": "",
		other.String() + ".json": string(text), cluster.ID{6}.String() + ".json.tmp": "half",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	got, problems, err := j.load(false)
	if err != nil || len(got) != 1 || len(problems) != 4 {
		t.Fatalf("got %d records, problems %v, %v; want 1 record and 4 problems", len(got), problems, err)
	}
	if _, err := os.Stat(j.path(other) + ".bad"); err != nil {
		t.Error(err)
	}
	if got, problems, err := j.load(false); err != nil || len(got) != 1 || len(problems) != 0 {
		t.Errorf("second load: %d records, %v, %v; want 1 record and no problems", len(got), problems, err)
	}
	newer := bytes.Replace(text, []byte(`"Version":1`), []byte(`"Version":2`), 1)
	if err := os.WriteFile(j.path(good.Alloc.ID), newer, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, _, err := j.load(false); err == nil || !strings.Contains(err.Error(), "newer version") {
		t.Errorf("load = %v, want a \"newer version\" error", err)
	}
}

func TestCorruptJournalIsAnErrorOnlyWithinItsBoot(t *testing.T) {
	w := newTestEnv(t)
	dir := filepath.Join(w.dir, "client", "allocs")
	for i, step := range []struct {
		boot          string
		corrupt       bool
		errors, files int
	}{
		{"first", true, 1, 1}, // an older version did not record its boot
		{"first", true, 1, 2},
		{"first", false, 0, 2},
		{"second", true, 0, 0},
		{"second", true, 1, 1},
	} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if step.corrupt {
			if err := os.WriteFile(filepath.Join(dir, cluster.ID{byte(i + 1)}.String()+".json"), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		var log strings.Builder
		if _, err := Open(Config{Dir: w.dir + "/client", AllocDir: w.dir + "/alloc", Control: &testAgent{testEnv: w},
			BootID: step.boot, Logger: slog.New(slog.NewTextHandler(&log, nil))}); err != nil {
			t.Fatal(err)
		}
		files, _ := filepath.Glob(filepath.Join(dir, "*"+badSuffix))
		if strings.Count(log.String(), "level=ERROR") != step.errors || len(files) != step.files {
			t.Errorf("start %d, %+v: the journal has %v, and the log is %q", i, step, files, log.String())
		}
	}
}

func TestNodeIDPersists(t *testing.T) {
	w := newTestEnv(t)
	open := func() (*Node, error) {
		return Open(Config{Dir: w.dir + "/client", AllocDir: w.dir + "/alloc", Control: &testAgent{testEnv: w}})
	}
	first, err := open()
	if err != nil {
		t.Fatal(err)
	}
	second, err := open()
	if err != nil || first.ID() != second.ID() || first.ID().IsZero() {
		t.Errorf("got %v, %v, %v; want the same non-zero ID twice", first.ID(), second.ID(), err)
	}
	if info, err := os.Stat(nodeIDFile(w.dir + "/client")); err != nil {
		t.Error(err)
	} else if info.Mode().Perm() != 0o600 {
		t.Errorf("%s has mode %v, want 0600", info.Name(), info.Mode())
	}
	if info, err := os.Stat(w.dir + "/client"); err != nil {
		t.Error(err)
	} else if info.Mode().Perm() != 0o700 {
		t.Errorf("%s has mode %v, want 0700", info.Name(), info.Mode())
	}
	os.WriteFile(nodeIDFile(w.dir+"/client"), []byte("nonsense"), 0o600)
	if _, err := open(); err == nil || !strings.Contains(err.Error(), "restore the file") {
		t.Errorf("corrupt ID: error = %v, want \"restore the file\"", err)
	}
}

// Nothing starts without being journaled, the node accepts no new allocations, and the reason is
// reported.
func TestFullDiskBlocksStarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		defer n.stop()
		sleep(time.Second)
		w.diskFull.Store(true)
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
		sleep(20 * time.Second)
		const impediment = "journal cannot be written: no space left on device"
		web := taskState(t, w.alloc(a.ID), "web")
		if len(w.started()) != 0 || eventTypes(web) != "Received, Setup Failure" || web.Failed {
			t.Fatalf("starts %v, %s; want no start and a non-fatal Setup Failure", w.started(), eventTypes(web))
		}
		if message := web.Events[1].DisplayMessage(); message != impediment+": the task starts once the journal is writable" {
			t.Errorf("event = %q, want one about the unwritable journal", message)
		}
		if all := w.registrations(); all[len(all)-1].Impediment != impediment {
			t.Errorf("impediment = %q, want %q", all[len(all)-1].Impediment, impediment)
		}
		w.diskFull.Store(false)
		sleep(5 * time.Second)
		if web := taskState(t, w.alloc(a.ID), "web"); len(w.running()) != 1 || web.Restarts != 0 {
			t.Errorf("running %v, %s; want 1 task and no restarts", w.running(), eventTypes(web))
		}
		if all := w.registrations(); len(all) != 3 || all[2].Impediment != "" {
			t.Errorf("%d registrations, last impediment %q; want 3, none", len(all), all[len(all)-1].Impediment)
		}
	})
}

// Servers that cannot store a registration still receive heartbeats.
func TestHeartbeatContinuesWhileRegistrationFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		defer n.stop()
		sleep(time.Second)
		w.fail("register", 1000)
		w.diskFull.Store(true)
		n.node.setJournalError(errors.New("no space left on device"))
		beats := func() int {
			w.mu.Lock()
			defer w.mu.Unlock()
			return w.heartbeats
		}
		before := beats()
		sleep(time.Minute)
		if later := beats(); later-before < 30 || len(w.registrations()) != 1 {
			t.Errorf("%d heartbeats in a minute, %d registrations; want at least 30, and 1", later-before, len(w.registrations()))
		}
		w.diskFull.Store(false)
		w.fail("register", 0)
		sleep(10 * time.Second)
		if all := w.registrations(); all[len(all)-1].Impediment != "" {
			t.Errorf("last registered impediment = %q, want none", all[len(all)-1].Impediment)
		}
	})
}

func FuzzJournal(f *testing.F) {
	r := newAllocRecord(testAlloc(1, cluster.JobTypeService, nil, "web", "side"), false, "boot", 5).withNewAttempt(0, 6).withStarted(0, 7)
	text, err := json.Marshal(r)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(text)
	f.Add([]byte(`{"Version":1}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		r, err := decodeRecord(text)
		if err != nil {
			return
		}
		// Every record that decodes must survive the operations of an agent start.
		r = r.withBootID("another", 9).withDerivedState(10)
		r, _ = r.decideHealth(true, 10)
		state := allocState{allocRecord: r, Ops: make([]pendingOp, len(r.Tasks)), Now: 11}
		for _, w := range []desiredState{{}, {Stop: true}} {
			if s := nextStep(w, state); s.Task < 0 || s.Task >= max(len(r.Tasks), 1) {
				t.Errorf("task index %d is out of range for %d tasks", s.Task, len(r.Tasks))
			}
		}
		r.allocUpdate()
		if _, err := json.Marshal(r); err != nil {
			t.Error(err)
		}
	})
}
