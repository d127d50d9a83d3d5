// This file tests the guards before an allocation's files are deleted or taken over.

package work

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/work/internal/allocfs"
	"github.com/cluster/cluster/cluster"
)

func stopAlloc(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop }

func TestAllocIsCollectedOnlyAfterServersKnowItsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["work"] = func(int) taskScript { return taskScript{runFor: time.Minute} }
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeBatch, nil, "work"), nil)
		sleep(time.Second)
		w.setDown(true)
		for _, code := range []cluster.Code{cluster.CodeRejected, cluster.CodeUnavailable} { // running, then unreported
			if err := n.node.gcAlloc(a.ID); err == nil || cluster.CodeOf(err) != code {
				t.Fatalf("error = %v, want the code %v", err, code)
			}
			sleep(2 * time.Minute)
		}
	})
}

// A runner also exits when the agent stops, and its tasks keep running.
func TestAllocWithRunningTasksIsNotCollectable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
		sleep(time.Second)
		n.stop()
		r := n.node.runner(a.ID)
		r.forgotten.Store(true)
		if r.isCollectable() {
			t.Error("an allocation with a running task is collectable")
		}
		cleaningUp := newAllocRunner(n.node, allocRecord{Alloc: a}, false)
		cleaningUp.forgotten.Store(true)
		if cleaningUp.isCollectable() {
			t.Error("an allocation whose runner has not exited is collectable")
		}
	})
}

func TestGCSparesStickyDiskForItsReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0, func(c *Config) { c.GCMaxAllocs = 1 })
		defer n.stop()
		var ids []cluster.ID
		for i, edit := range []func(*cluster.Job){stickyDisk(true), nil} {
			a := w.putAlloc(testAlloc(byte(i+1), cluster.JobTypeService, edit, "web"), nil)
			sleep(time.Second)
			ids = append(ids, w.putAlloc(a, stopAlloc).ID)
			sleep(2 * time.Minute)
		}
		if sticky, newer := n.node.runner(ids[0]), n.node.runner(ids[1]); sticky == nil || newer != nil {
			t.Errorf("sticky disk kept = %v, other kept = %v; want only the sticky one", sticky != nil, newer != nil)
		}
	})
}

func TestGCSkipsAllocThatGetsReaderMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["work"] = func(int) taskScript { return taskScript{runFor: time.Second} }
		n := w.start(0)
		defer n.stop()
		first := w.putAlloc(testAlloc(1, cluster.JobTypeBatch, nil, "work"), nil)
		next := w.putAlloc(testAlloc(2, cluster.JobTypeBatch, nil, "work"), nil)
		sleep(10 * time.Second)
		removed := make(chan struct{})
		w.removal.Store(&removed)
		n.node.runner(next.ID).forgotten.Store(true)
		n.node.runner(first.ID).forgotten.Store(true)
		n.node.triggerGC()
		synctest.Wait()
		n.node.runner(next.ID).readers.Add(1)
		close(removed)
		synctest.Wait()
		if n.node.runner(first.ID) != nil || n.node.runner(next.ID) == nil {
			t.Error("want only the allocation without a reader removed")
		}
	})
}

func TestEvictionDeletesOnlyDisposableDataOfKilledTasks(t *testing.T) {
	for _, c := range []struct {
		name                   string
		sticky, scratch, ended bool
		evicted, kept          bool
	}{
		{name: "plain disk", evicted: true},
		{name: "sticky disk", sticky: true, kept: true},
		{name: "sticky disk beside a full scratch volume", sticky: true, scratch: true, evicted: true, kept: true},
		{name: "tasks have ended meanwhile", ended: true, evicted: true, kept: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			w.scripts["web"] = func(int) taskScript { return taskScript{ignoresSignals: true} }
			n := w.start(0)
			defer n.stop()
			a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
				j.TaskGroups[0].EphemeralDisk.Sticky, j.TaskGroups[0].EphemeralDisk.SizeMB = c.sticky, 0
			}, "web"), nil)
			sleep(time.Second)
			dir, large := n.node.allocDir(a.ID), strings.Repeat("x", 64<<10)
			file := dir.Shared() + "/data/db"
			writeTestFile(t, file, large)
			if c.scratch {
				writeTestFile(t, dir.Scratch("cache")+"/large", large)
			}
			if c.ended {
				w.putAlloc(a, stopAlloc)
				sleep(time.Minute)
			}
			w.fail("destroy", 1) // the task outlives the first attempt to kill it
			evicted := make(chan bool, 1)
			go func() {
				evicted <- n.node.evictOne(t.Context(), w.dir, diskSpace{total: 1 << 20}, []*allocRunner{n.node.runner(a.ID)})
			}()
			synctest.Wait()
			if _, err := os.Stat(file); err != nil {
				t.Errorf("%s: before the task has exited: %v", c.name, err)
			}
			got := <-evicted
			if _, err := os.Stat(file); got != c.evicted || (err == nil) != c.kept {
				t.Errorf("%s: evicted = %v, stat of the data = %v", c.name, got, err)
			}
		})
	}
}

func TestStickyDiskIsNotTakenFromRunningTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		defer n.stop()
		var runners []*allocRunner
		for number := range byte(2) {
			a := w.putAlloc(testAlloc(number+1, cluster.JobTypeService, stickyDisk(false), "web"), nil)
			sleep(time.Second)
			runners = append(runners, n.node.runner(a.ID))
		}
		from, to := runners[0], runners[1]
		writeTestFile(t, n.node.allocDir(from.id).Shared()+"/data/db", "data")
		go to.migrateLocalDisk(t.Context(), *to.record(), from, func(string) {})
		sleep(time.Minute)
		wantFile(t, n.node.allocDir(from.id).Shared()+"/data/db", "data")
		if from.readers.Load() == 0 {
			t.Error("garbage collection can remove the data before it is taken")
		}
		w.putAlloc(from.record().Alloc, stopAlloc)
		sleep(time.Minute)
		wantFile(t, n.node.allocDir(to.id).Shared()+"/data/db", "data")
	})
}

func TestTruncatedDiskIsNotUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		source := t.TempDir()
		writeTestFile(t, source+"/alloc/data/db", "data")
		var whole bytes.Buffer
		if err := allocfs.Pack(&whole, source, []string{"alloc/data"}, true); err != nil {
			t.Fatal(err)
		}
		w.remoteDisk = func(cluster.ID) (io.ReadCloser, error) {
			return io.NopCloser(io.LimitReader(&whole, int64(whole.Len()-1))), nil
		}
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, stickyDisk(true), "web"), nil)
		sleep(time.Second)
		r := n.node.runner(a.ID)
		if r.fetchDisk(t.Context(), *r.record(), &cluster.PreviousAlloc{NodeID: cluster.ID{8}}, func(string) {}) == nil {
			t.Error("a truncated archive was accepted")
		}
		wantFile(t, n.node.allocDir(a.ID).Shared()+"/data/db", "")
	})
}

func TestAnonymousVolumesAreInUseUntilNoTaskCanWrite(t *testing.T) {
	for _, c := range []struct {
		name  string
		dead  bool
		stage taskStage
		want  bool
	}{
		{"will restart", false, stageIdle, true},
		{"failed while it starts", true, stageStarting, true},
		{"failed while it runs", true, stageRunning, true},
		{"finished", true, stageIdle, false},
	} {
		task := taskRecord{Stage: c.stage}
		if c.dead {
			task.State = cluster.TaskDead
		}
		if got := (allocRecord{Tasks: []taskRecord{task}}).mayStillWrite(); got != c.want {
			t.Errorf("%s: mayStillWrite = %v, want %v", c.name, got, c.want)
		}
	}
}

func TestDirectoryWithoutAJournalIsRemovedOnceTheServersForgetIt(t *testing.T) {
	for _, rebooted := range []bool{false, true} {
		w := newTestEnv(t)
		open := func(boot string) *Node {
			n, err := Open(Config{Dir: w.dir + "/client", AllocDir: w.dir + "/alloc", Control: &testAgent{testEnv: w},
				BootID: boot, Logger: slog.New(slog.DiscardHandler)})
			if err != nil {
				t.Fatal(err)
			}
			return n
		}
		n, id := open("first"), cluster.ID{1}
		dir := string(n.allocDir(id))
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(n.journal.path(id), nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		if rebooted {
			open("second")
			n = open("second") // a further restart of the agent
		} else {
			n = open("first")
		}
		expect := func(when string, want bool) {
			n.gc(t.Context())
			journal, _ := os.ReadDir(n.journal.dir)
			if _, err := os.Stat(dir); (err == nil) != want || (len(journal) == 1) != want {
				t.Errorf("rebooted %t, %s: directory: %v, journal: %v; want kept = %t", rebooted, when, err, journal, want)
			}
		}
		expect("before the servers respond", true)
		n.applyAssignments(t.Context(), Assignments{IDs: []cluster.ID{id}})
		expect("while they list it", true)
		n.applyAssignments(t.Context(), Assignments{})
		expect("afterwards", !rebooted)
	}
}
