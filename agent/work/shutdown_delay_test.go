package work

import (
	"bytes"
	"net/http/httptest"
	"path/filepath"
	"runtime/debug"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil/hostclock"
)

// withLongDelays gives a job a shutdown delay of hours, and makes its second task a poststop task.
func withLongDelays(j *cluster.Job) {
	g := &j.TaskGroups[0]
	g.ShutdownDelay, g.Tasks[0].ShutdownDelay = time.Hour, time.Hour
	g.Tasks[1].Lifecycle = &cluster.Lifecycle{Hook: cluster.HookPoststop}
}

func TestStopWithoutShutdownDelayStillRunsPoststopTasks(t *testing.T) {
	for _, alreadyWaiting := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			n := w.start(0)
			defer n.stop()
			a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withLongDelays, "web", "cleanup"), nil)
			sleep(time.Second)
			if alreadyWaiting {
				w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
				sleep(time.Minute)
			}
			if len(w.sentSignals()) != 0 {
				t.Fatalf("signals before the request: %v, want none", w.sentSignals())
			}
			w.putAlloc(a, func(a *cluster.Allocation) {
				a.DesiredStatus = cluster.DesiredStop
				a.Rare = &cluster.AllocationExtra{DesiredDescription: "stopped by a user" + cluster.NoShutdownDelaySuffix}
			})
			sleep(time.Second)
			if want := []string{a.ID.String() + "/cleanup/1"}; !slices.Equal(w.running(), want) || len(w.sentSignals()) != 1 {
				t.Errorf("already waiting %v: running %v, signals %v; want %v and 1 signal", alreadyWaiting, w.running(), w.sentSignals(), want)
			}
		})
	}
}

func TestEvictionLimitsShutdownDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withLongDelays, "web", "cleanup"), nil)
		sleep(time.Second)
		w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredEvict })
		sleep(cluster.MaxEvictionDelay - time.Second)
		if len(w.sentSignals()) != 0 {
			t.Fatalf("signals during the delay: %v, want none", w.sentSignals())
		}
		sleep(2 * time.Second)
		if len(w.sentSignals()) != 1 {
			t.Errorf("signals after the delay: %v, want 1", w.sentSignals())
		}
	})
}

func TestRestartSkipsShutdownDelayOnRequest(t *testing.T) {
	for query, want := range map[string]uint32{"": 0, "?no_shutdown_delay=true": 1} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			n := w.start(0)
			defer n.stop()
			a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withLongDelays, "web", "cleanup"), nil)
			sleep(time.Second)
			got := httptest.NewRecorder()
			n.node.Handler().ServeHTTP(got, httptest.NewRequest("PUT", "/v1/client/allocation/"+a.ID.String()+"/restart"+query, nil))
			sleep(time.Second)
			if restarts := taskState(t, w.alloc(a.ID), "web").Restarts; got.Code != 200 || restarts != want {
				t.Errorf("%q: status %d, %d restarts, want %d", query, got.Code, restarts, want)
			}
		})
	}
}

func TestClockStepAtTheStartOfAShutdownDelayDoesNotExtendIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stepOnStop atomic.Pointer[allocRunner]
		// The runner's loop reads this clock after it has looked for a step, and before it sets a deadline.
		// Other goroutines read it too, and must not touch the runner's fields.
		isRunnerLoop := func() bool { return bytes.Contains(debug.Stack(), []byte("(*allocRunner).advance(")) }
		clock := hostclock.Open(hostclock.Config{Path: filepath.Join(t.TempDir(), "clock.json"), Wall: func() time.Time {
			if r := stepOnStop.Load(); r != nil && isRunnerLoop() && r.record().Alloc.ServerTerminal() {
				stepOnStop.Store(nil)
				r.clockShowed -= int64(11 * time.Hour)
			}
			return time.Now()
		}})
		w := newTestEnv(t)
		n := w.start(0, func(c *Config) { c.Clock = clock })
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) { j.TaskGroups[0].ShutdownDelay = time.Minute }, "web"), nil)
		sleep(time.Second)
		stepOnStop.Store(n.node.runner(a.ID))
		w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		for want, wait := range []time.Duration{59 * time.Second, 2 * time.Second} {
			if sleep(wait); len(w.sentSignals()) != want || stepOnStop.Load() != nil {
				t.Fatalf("signals: %v, want %d after a step of the clock", w.sentSignals(), want)
			}
		}
	})
}
