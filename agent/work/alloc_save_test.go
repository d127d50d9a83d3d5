package work

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
)

// journalWrites returns the durability of each write of a record so far.
func (ta *testAgent) journalWrites() string {
	ta.pmu.Lock()
	defer ta.pmu.Unlock()
	names := map[durability]string{persistWrite: "write", persistSoon: "write", persistIntact: "intact", persistSync: "sync"}
	var writes []string
	for _, point := range ta.points {
		if strings.HasPrefix(point, "after save ") {
			writes = append(writes, names[durability(point[len(point)-1]-'0')])
		}
	}
	return strings.Join(writes, " ")
}

func TestWhichChangesAreSynced(t *testing.T) {
	for name, c := range map[string]struct {
		jobType           string
		runFor, stopAgent time.Duration
		want              string
	}{
		"a service's start":              {cluster.JobTypeService, 0, time.Minute, "write sync"},
		"only a short batch's exit":      {cluster.JobTypeBatch, syncDelay / 2, time.Minute, "write write sync intact"},
		"a long batch's start":           {cluster.JobTypeBatch, 2 * syncDelay, time.Minute, "write write sync sync intact"},
		"a start before the agent exits": {cluster.JobTypeBatch, 0, syncDelay / 2, "write write sync"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newTestEnv(t)
				w.scripts["main"] = func(int) taskScript { return taskScript{runFor: c.runFor} }
				n := w.start(0)
				w.putAlloc(testAlloc(1, c.jobType, func(j *cluster.Job) { j.TaskGroups[0].Migrate = nil }, "main"), nil)
				sleep(c.stopAgent)
				if n.stop(); n.journalWrites() != c.want {
					t.Errorf("writes = %s, want %s", n.journalWrites(), c.want)
				}
			})
		})
	}
}

func TestNextAgentSyncsTheStartOfABatchTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["main"] = func(int) taskScript { return taskScript{} }
		crashed := w.start(0)
		w.putAlloc(testAlloc(1, cluster.JobTypeBatch, nil, "main"), nil)
		sleep(syncDelay / 2)
		crashed.pmu.Lock()
		crashed.dead = true
		crashed.pmu.Unlock()
		crashed.stop()
		next := w.start(0)
		defer next.stop()
		if sleep(2 * syncDelay); crashed.journalWrites() != "write write" || next.journalWrites() != "intact sync" {
			t.Errorf("writes = %q and then %q, want a sync only by the next agent", crashed.journalWrites(), next.journalWrites())
		}
	})
}

func TestResultOfAllocationThatNeverRanIsSynced(t *testing.T) {
	pending := newAllocRecord(testAlloc(1, cluster.JobTypeService, nil, "main"), true, "boot", 1).withDerivedState(1)
	if got := finalDurability(pending, pending.withFinished(0, 2).withDerivedState(2)); got != persistSync {
		t.Errorf("durability = %d, want %d", got, persistSync)
	}
}

// On XFS, a power cut can empty a file that replaced another without a sync.
func TestSyncedRecordIsNotReplacedByAnUnsyncedOne(t *testing.T) {
	for _, jobType := range []string{cluster.JobTypeBatch, cluster.JobTypeService} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			w.scripts["migrate"] = func(int) taskScript { return taskScript{runFor: time.Second} }
			n := w.start(0)
			a := w.putAlloc(testAlloc(1, jobType, func(j *cluster.Job) {
				j.TaskGroups[0].Migrate = nil
				j.TaskGroups[0].Tasks[0].Lifecycle = &cluster.Lifecycle{Hook: cluster.HookPrestart}
			}, "migrate", "main"), nil)
			sleep(time.Minute)
			w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
			sleep(time.Minute)
			n.stop()
			if _, later, _ := strings.Cut(n.journalWrites(), "sync"); len(w.started()) != 2 || strings.Contains(later, "write") {
				t.Errorf("%s: started %v with the writes %q, want two tasks and no plain write after a sync", jobType, w.started(), n.journalWrites())
			}
		})
	}
}
