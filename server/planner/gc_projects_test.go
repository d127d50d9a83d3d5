package planner

import (
	"slices"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

var yearLater = time.Unix(0, garbageTime).AddDate(1, 0, 0)

func TestGCKeepsTheJobsThatAProjectDeclares(t *testing.T) {
	w := newTestState(t)
	register := func(id, service string, meta map[string]string) {
		job := newJob(id, 1, 100)
		job.Stop, job.Meta, job.TaskGroups[0].Name = true, meta, service
		w.apply(&state.RegisterJob{At: garbageTime, Job: job})
	}
	oneOff := func(project string) map[string]string {
		return map[string]string{cluster.MetaComposeProject: project, cluster.MetaComposeOneOff: "true"}
	}
	register("file", "web", nil)
	register("shop-web", "web", map[string]string{cluster.MetaComposeProject: "shop"})
	register("shop-web-run-b", "web", oneOff("shop"))
	register("shop-web-run-a", "web", oneOff("shop"))
	register("shop-db-run", "db", oneOff("shop"))
	register("blog-web-run", "web", oneOff("blog"))
	for _, forced := range []bool{false, true} {
		var got []string
		for _, key := range garbageAt(w.Snapshot(), yearLater, forced).Jobs {
			got = append(got, key.ID)
		}
		if want := []string{"file", "shop-web-run-b"}; !slices.Equal(got, want) {
			t.Errorf("forced %t: collected %q, want %q", forced, got, want)
		}
	}
}

// runProjectJob registers a new version of a project's job, and returns its allocation, which has
// ended with the given status.
func (w *testState) runProjectJob(kind string, version int, status cluster.ClientStatus) cluster.ID {
	job := newJob("shop-app", 1, 100+version)
	job.Type, job.Meta = kind, map[string]string{cluster.MetaComposeProject: "shop"}
	eval := job.NewEval(cluster.ID{byte(version + 1)}, cluster.TriggerJobRegister, time.Unix(0, garbageTime))
	w.apply(&state.RegisterJob{At: garbageTime, Job: job, Eval: &eval})
	sn := w.Snapshot()
	eval.Status = cluster.EvalComplete
	w.apply(&state.CommitPlan{At: garbageTime, Seed: [16]byte{byte(version + 1)}, Plan: cluster.Plan{Namespace: "default", JobID: job.ID, Eval: eval,
		CreateIndex: sn.Job("default", job.ID).CreateIndex, Version: sn.Job("default", job.ID).Version, SnapshotIndex: sn.Index(),
		Places: []cluster.Placement{{NodeID: nodeID, TaskGroup: "app"}}}})
	for a := range w.Snapshot().AllocsByEval(eval.ID) {
		w.apply(&state.ReportAllocs{At: garbageTime, Updates: []cluster.AllocUpdate{{ID: a.ID, ClientStatus: status}}})
		return a.ID
	}
	panic("no allocation was placed")
}

func TestGCKeepsOnlyTheLatestResultOfAProjectsJob(t *testing.T) {
	for name, c := range map[string]struct {
		kind   string
		result cluster.ClientStatus
		stop   bool
	}{
		"completed migration": {cluster.JobTypeBatch, cluster.ClientComplete, false},
		"failed migration":    {cluster.JobTypeBatch, cluster.ClientFailed, false},
		"stopped service":     {cluster.JobTypeService, cluster.ClientComplete, true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newTestState(t)
			w.readyNode()
			first := w.runProjectJob(c.kind, 0, cluster.ClientComplete)
			last := w.runProjectJob(c.kind, 1, c.result)
			if c.stop {
				w.apply(&state.StopAllocs{At: garbageTime, Stops: []cluster.Stop{{ID: first}, {ID: last}}})
				w.apply(&state.DeregisterJob{At: garbageTime, Namespace: "default", ID: "shop-app"})
			}
			reap := garbageAt(w.Snapshot(), yearLater, false)
			if len(reap.Jobs) != 0 || !slices.Equal(reap.Allocs, []cluster.ID{first}) {
				t.Errorf("collected jobs %v and allocations %v, want only allocation %v", reap.Jobs, reap.Allocs, first)
			}

			w.apply(&state.DeregisterJob{At: garbageTime, Namespace: "default", ID: "shop-app", Purge: true})
			if w.apply(garbageAt(w.Snapshot(), yearLater, false)); w.Snapshot().AllocCount() != 0 {
				t.Errorf("%d allocations outlive the purged job", w.Snapshot().AllocCount())
			}
		})
	}
}
