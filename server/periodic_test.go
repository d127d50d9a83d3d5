package server

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// everySecondJob returns a periodic job that launches every second.
func everySecondJob(overlap bool) *cluster.Job {
	job := newJob("tick", 1, 100)
	job.Type, job.Periodic = cluster.JobTypeBatch, &cluster.PeriodicConfig{Enabled: true, Specs: []string{"* * * * * * *"}, TimeZone: "UTC", ProhibitOverlap: !overlap}
	return job
}

// launchSlots returns the slots of the existing launches, in ascending order.
func launchSlots(sn *state.Snapshot) (all []int64) {
	for launch := range sn.Launched("default", "tick") {
		var slot int64
		fmt.Sscanf(launch.ID, "tick/periodic-%d", &slot)
		all = append(all, slot)
	}
	slices.Sort(all)
	return all
}

// A server restarts while a job launches every second. Each slot is either launched once or
// reported as missed, and the latest missed slot is launched.
func TestPeriodicLaunchesSurviveRestart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		l := startOffline(t, dir)
		l.registerNode(nodeID, 100_000)
		stopHeartbeats := l.startHeartbeats(nodeID)
		if _, err := l.Apply(context.Background(), &state.RegisterJob{At: time.Now().UnixNano(), Job: everySecondJob(true)}); err != nil {
			t.Fatal(err)
		}
		l.eventually("two launches", func(sn *state.Snapshot) bool { return len(launchSlots(sn)) >= 2 })
		stopHeartbeats()
		if err := l.stop(); err != nil {
			t.Fatal(err)
		}
		last := launchSlots(l.Snapshot())
		awake, cancel := context.WithDeadline(context.Background(), time.Unix(last[len(last)-1]+4, 0))
		<-awake.Done() // let some slots pass
		cancel()
		l = startOffline(t, dir)
		defer l.startHeartbeats(nodeID)()
		before := len(last)
		sn := l.eventually("more launches", func(sn *state.Snapshot) bool { return len(launchSlots(sn)) >= before+3 })
		all, launches := launchSlots(sn), sn.Launches("default", "tick")
		if missed := int(launches.Last-all[0]) + 1 - len(all); missed < 2 || int(launches.Missed) != missed {
			t.Errorf("%d launches, %d reported as missed: %v, %+v; want %d missed, at least 2", len(all), launches.Missed, all, launches, missed)
		}
		after := before
		for i := before + 1; i < len(all); i++ {
			if all[i] > all[i-1]+1 { // a slow host has missed more slots since
				after = i
			}
		}
		if launches.LastMissed.To+1 != all[after] {
			t.Errorf("after %v: launches %v, missed %+v; want the next launch right after the missed range", last, all, launches.LastMissed)
		}
		for _, slot := range all {
			evals := slices.Collect(sn.EvalsByJob("default", fmt.Sprintf("tick/periodic-%d", slot)))
			if !slices.ContainsFunc(evals, func(e *cluster.Evaluation) bool { return e.TriggeredBy == cluster.TriggerPeriodicJob }) {
				t.Errorf("slot %d has evaluations %+v, want a periodic-job evaluation", slot, evals)
			}
		}
		if !strings.Contains(l.log.String(), "launches missed") {
			t.Error("the missed launches were not logged")
		}
	})
}

// Without prohibit_overlap too, launches do not pile up while no node can run them.
func TestOnlyOneLaunchWaitsForANode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := startOffline(t, t.TempDir())
		register := func(job *cluster.Job) {
			_, err := l.Apply(t.Context(), &state.RegisterJob{At: time.Now().UnixNano(), Job: job})
			l.must(err)
		}
		expectLaunches := func(skipped uint64, want int) {
			t.Helper()
			sn := l.eventually("skipped launches", func(sn *state.Snapshot) bool { return sn.Launches("default", "tick").Skipped >= skipped })
			if got := launchSlots(sn); len(got) != want {
				t.Fatalf("launches: %v, want %d", got, want)
			}
		}
		register(everySecondJob(true))
		expectLaunches(5, 1)

		changed := everySecondJob(true)
		changed.TaskGroups[0].Tasks[0].Resources.CPU = 50 // this might fit
		register(changed)
		expectLaunches(10, 2)

		l.registerNode(nodeID, 100_000)
		defer l.startHeartbeats(nodeID)()
		l.eventually("overlapping launches", func(sn *state.Snapshot) bool { return len(launchSlots(sn)) >= 5 })
	})
}

func TestLaunchStopsThePreviousOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := startOffline(t, t.TempDir())
		l.registerNode(nodeID, 100_000)
		l.startClients(nodeID)
		defer l.startHeartbeats(nodeID)()
		job := everySecondJob(true)
		job.Periodic.StopPrevious = true
		if _, err := l.Apply(context.Background(), &state.RegisterJob{At: time.Now().UnixNano(), Job: job}); err != nil {
			t.Fatal(err)
		}
		sn := l.eventually("three launches", func(sn *state.Snapshot) bool { return len(launchSlots(sn)) >= 3 })
		slots := launchSlots(sn)
		for _, slot := range slots[:len(slots)-1] {
			if !sn.Job("default", fmt.Sprintf("tick/periodic-%d", slot)).Stop {
				t.Errorf("launch %d of %v is not stopped", slot, slots)
			}
		}
	})
}

// While one launch is unfinished, no other starts, and the skipped launches are counted.
func TestLaunchesDoNotOverlap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := startOffline(t, t.TempDir())
		l.registerNode(nodeID, 100_000)
		l.startClients(nodeID)
		defer l.startHeartbeats(nodeID)()
		ctx := context.Background()
		if _, err := l.Apply(ctx, &state.RegisterJob{At: time.Now().UnixNano(), Job: everySecondJob(false)}); err != nil {
			t.Fatal(err)
		}
		sn := l.eventually("two skipped", func(sn *state.Snapshot) bool { return sn.Launches("default", "tick").Skipped >= 2 })
		first := launchSlots(sn)
		if len(first) != 1 {
			t.Fatalf("launches: %v, want 1", first)
		}
		l.must(l.deregister(fmt.Sprintf("tick/periodic-%d", first[0])))
		l.eventually("another launch", func(sn *state.Snapshot) bool { return len(launchSlots(sn)) == 2 })
	})
}
