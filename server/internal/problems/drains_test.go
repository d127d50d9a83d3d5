package problems

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/replicas/replicastest"
	"github.com/cluster/cluster/server/state"
)

func TestDrainThatWillStopAServiceIsAProblem(t *testing.T) {
	type world = *replicastest.Cluster
	drain := func(w world, node cluster.ID, deadline time.Duration) {
		w.Commit(&state.DrainNode{At: w.Now.UnixNano(), ID: node, Spec: &cluster.DrainSpec{Deadline: deadline}})
	}
	start := func(w world, nodes string, volumes ...string) {
		w.Start(w.Submit("db", nodes, volumes...), nodeA, cluster.ClientRunning)
		drain(w, nodeA, time.Hour)
	}
	local := func(w world) { w.AddLocal("data", nodeA); start(w, "abc", "data") }
	replicated := func(w world) { w.Add("data", nodeA, nodeB); start(w, "abc", "data") }
	block := func(w world) {
		eval := w.Snapshot().Job("default", "db").NewEval(w.NewID(), cluster.TriggerNodeDrain, w.Now)
		eval.Status, eval.FailedTGAllocs = cluster.EvalBlocked, map[string]cluster.AllocMetric{"app": {}}
		w.Commit(&state.UpsertEvals{Evals: []cluster.Evaluation{eval}})
	}
	for name, test := range map[string]struct {
		prepare func(world)
		want    string // a part of the detail and command; "" for no problem
	}{
		"local volume":    {local, "its volume data is only on this node: cluster volume move "},
		"no other node":   {func(w world) { start(w, "a"); block(w) }, "No nodes were eligible for evaluation: cluster job why db"},
		"can migrate":     {func(w world) { start(w, "abc") }, ""},
		"no deadline":     {func(w world) { local(w); drain(w, nodeA, 0) }, ""},
		"canceled":        {func(w world) { local(w); w.Commit(&state.DrainNode{ID: nodeA}) }, ""},
		"past":            {func(w world) { local(w); w.Now = w.Now.Add(time.Hour) }, ""},
		"volume on both":  {func(w world) { local(w); w.AddLocal("data", nodeB) }, ""},
		"switching over":  {func(w world) { replicated(w); block(w) }, ""},
		"stale secondary": {func(w world) { replicated(w); w.Exclude("data") }, "it has no other current replica"},
		"both draining":   {func(w world) { replicated(w); drain(w, nodeB, 0) }, "node b is ineligible"},
		"volume is moving": {func(w world) {
			local(w)
			block(w)
			v := *w.Volume("data")
			v.Move = &cluster.VolumeMove{From: nodeA, To: nodeB}
			w.Commit(&state.UpsertVolume{Volume: &v, Seen: v.ModifyIndex})
		}, ""},
		"system job": {func(w world) {
			w.AddLocal("data", nodeA)
			job := newJob("db", cluster.JobTypeSystem, 1)
			job.TaskGroups[0].Volumes = map[string]*cluster.VolumeRequest{"data": {Type: "host", Source: "data"}}
			w.Commit(&state.RegisterJob{Job: job, Eval: new(job.NewEval(w.NewID(), cluster.TriggerJobRegister, w.Now))})
			w.Start(w.Snapshot().Job("default", "db"), nodeA, cluster.ClientRunning)
			drain(w, nodeA, time.Hour)
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			w := replicastest.New(t)
			test.prepare(w)
			found := slices.DeleteFunc(Find(Input{Snapshot: w.Snapshot(), Now: w.Now}), func(p api.Problem) bool { return p.Code != api.ProblemDrainBlocked })
			if len(found) != min(1, len(test.want)) {
				t.Fatalf("problems = %+v, want %q", found, test.want)
			}
			for _, p := range found {
				if !strings.Contains(p.Detail+": "+p.Command, test.want) || p.JobID != "db" ||
					p.Title != "The drain of node a will stop job db at 2030-01-10 13:00 UTC" {
					t.Errorf("problem = %+v, want one of job db with the deadline and %q", p, test.want)
				}
			}
		})
	}
}
