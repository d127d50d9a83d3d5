package standbyimages

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/replicas/replicastest"
	"github.com/cluster/cluster/server/state"
)

var (
	a, b, c  = replicastest.A, replicastest.B, replicastest.C
	webImage = api.ServiceImage{Namespace: "default", JobID: "web", Group: "app", Task: "main", Image: "web:1"}
)

// testCluster has the nodes a, b and c. Without other reasons, b is the standby node of its job.
type testCluster struct {
	*replicastest.Cluster
	job     cluster.Job
	members map[cluster.ID]cluster.Member
}

func newTestCluster(t *testing.T) *testCluster {
	w := &testCluster{replicastest.New(t), cluster.DefaultJob(cluster.JobTypeService), map[cluster.ID]cluster.Member{}}
	for _, id := range []cluster.ID{a, b, c} {
		w.setMode(id, "true")
	}
	g := cluster.DefaultGroup(&w.job)
	g.Name, g.Count, g.Tasks = "app", 1, []cluster.Task{cluster.DefaultTask(&g)}
	g.Tasks[0].Name, g.Tasks[0].Driver, g.Tasks[0].Config = "main", "docker", map[string]any{"image": "web:1"}
	w.job.ID, w.job.Namespace, w.job.Datacenters, w.job.TaskGroups = "web", "default", []string{"*"}, []cluster.TaskGroup{g}
	return w
}

func (w *testCluster) edit(id cluster.ID, edit func(*cluster.Node)) {
	w.Register(id, func(n *cluster.Node) {
		n.Attributes[cluster.AttributeStandbyImages], n.Drivers["docker"] = "true", n.Drivers["raw_exec"]
		edit(n)
	})
}

func (w *testCluster) setMode(id cluster.ID, mode string) {
	w.edit(id, func(n *cluster.Node) { n.Attributes[cluster.AttributeStandbyImages] = mode })
}

func (w *testCluster) fill(id cluster.ID) {
	var m cluster.Member
	m.Faults = []cluster.NodeFault{{Kind: cluster.FaultDiskSpace}}
	w.members[id] = m
}

func (w *testCluster) mount() {
	w.job.TaskGroups[0].Volumes = map[string]*cluster.VolumeRequest{"data": {Type: "host", Source: "data"}}
}

// run registers the job, and starts an allocation on each node.
func (w *testCluster) run(nodes ...cluster.ID) {
	job := w.job
	job.TaskGroups = slices.Clone(job.TaskGroups)
	job.TaskGroups[0].Count = len(nodes)
	w.Commit(&state.RegisterJob{Job: &job, Eval: new(job.NewEval(w.NewID(), cluster.TriggerJobRegister, w.Now))})
	sn := w.Snapshot()
	plan := cluster.Plan{Namespace: "default", JobID: job.ID, CreateIndex: sn.Job("default", job.ID).CreateIndex, SnapshotIndex: sn.Index(),
		Eval: *slices.Collect(sn.EvalsByJob("default", job.ID))[0]}
	plan.Eval.Status = cluster.EvalComplete
	for i, node := range nodes {
		plan.Places = append(plan.Places, cluster.Placement{NodeID: node, TaskGroup: "app", Index: int32(i)})
	}
	w.Commit(&state.CommitPlan{Seed: plan.Eval.ID, Plan: plan})
	allocs := slices.Collect(w.Snapshot().AllocsByJob("default", job.ID))
	if len(allocs) != len(nodes) {
		w.T.Fatalf("%d of %d allocations were placed", len(allocs), len(nodes))
	}
	for _, alloc := range allocs {
		w.Commit(&state.ReportAllocs{Updates: []cluster.AllocUpdate{{ID: alloc.ID, ClientStatus: cluster.ClientRunning,
			TaskStates: []cluster.TaskState{{Name: "main", State: cluster.TaskRunning, StartedAt: 1}}}}})
	}
}

func (w *testCluster) view() *View { return NewView(w.Snapshot(), w.members) }

func TestStandbyNodeCouldRunTheService(t *testing.T) {
	for name, tc := range map[string]struct {
		setup func(*testCluster)
		also  []cluster.ID // run the job besides a
		want  string
	}{
		"one allocation":       {want: "a>b"},
		"two on one node":      {also: []cluster.ID{a}, want: "a>b"},
		"on two nodes already": {also: []cluster.ID{c}},
		"node down":            {setup: func(w *testCluster) { w.Down(b) }, want: "a>c"},
		"other pool":           {setup: func(w *testCluster) { w.edit(b, func(n *cluster.Node) { n.NodePool = "gpu" }) }, want: "a>c"},
		"too small":            {setup: func(w *testCluster) { w.edit(b, func(n *cluster.Node) { n.NodeResources.Memory.MemoryMB = 1 }) }, want: "a>c"},
		"disk filling":         {setup: func(w *testCluster) { w.fill(b) }, want: "a>c"},
		"all disks filling":    {setup: func(w *testCluster) { w.fill(b); w.fill(c) }, want: "a>b"},
		"off on the target":    {setup: func(w *testCluster) { w.setMode(b, "false") }, want: "a>c"},
		"off on the source":    {setup: func(w *testCluster) { w.setMode(a, "false") }},
		"old target":           {setup: func(w *testCluster) { w.setMode(b, "") }, want: "a>c"},
		"old source":           {setup: func(w *testCluster) { w.setMode(a, "") }, want: "0>b"},
		"replicated volume":    {setup: func(w *testCluster) { w.Add("data", a, c); w.mount() }, want: "a>c"},
		"secondary down":       {setup: func(w *testCluster) { w.Add("data", a, c); w.mount(); w.Down(c) }},
		"shared volume":        {setup: func(w *testCluster) { w.AddShared("data"); w.mount() }, want: "a>b"},
		"local volume":         {setup: func(w *testCluster) { w.AddLocal("data", a); w.mount() }},
		"batch job":            {setup: func(w *testCluster) { w.job.Type = cluster.JobTypeBatch }},
		"force_pull":           {setup: func(w *testCluster) { w.job.TaskGroups[0].Tasks[0].Config["force_pull"] = true }},
		"a replicated volume each": {also: []cluster.ID{b}, want: "b>c", setup: func(w *testCluster) {
			w.Add("data[0]", b, c)
			w.Add("data[1]", a, b)
			w.mount()
			w.job.TaskGroups[0].Volumes["data"].PerAlloc = true
		}},
		"pushed image": {setup: func(w *testCluster) {
			swap, err := w.Snapshot().PutImage(&cluster.PushedImage{Namespace: "default", Name: "docker.io/library/web:1"})
			w.Must(err)
			w.Commit(&state.SwapMeta{Swaps: []state.MetaSwap{swap}})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newTestCluster(t)
			if tc.setup != nil {
				tc.setup(w)
			}
			w.run(append(tc.also, a)...)
			got := ""
			for node, images := range w.view().Assignments() {
				for _, image := range images {
					got += fmt.Sprintf("%x>%x", image.Source[0], node[0])
				}
			}
			if got != tc.want {
				t.Errorf("copies = %q, want %q", got, tc.want)
			}
		})
	}
}

func TestOnlyNodesOfTheJobGetItsImage(t *testing.T) {
	w := newTestCluster(t)
	expect := func(node cluster.ID, image api.ServiceImage, allowed bool, need api.ImageNeed, holders ...cluster.ID) {
		t.Helper()
		if got := w.view().Status(node, image); got.Allowed != allowed || got.Need != need || !slices.Equal(got.Holders, holders) {
			t.Errorf("status = %+v, want %v, %v, %s", got, allowed, holders, need)
		}
	}
	expect(b, webImage, false, api.ImageUnused)
	w.run(a)
	expect(a, webImage, true, api.ImageSpare, b, c)
	expect(b, webImage, true, api.ImageRequired, a, c)
	expect(c, webImage, false, api.ImageSpare)
	replaced := webImage
	replaced.Image = "web:0"
	expect(c, replaced, false, api.ImageUnused)
	w.Down(a) // now nothing is assigned, and b has the only copy
	expect(b, webImage, false, api.ImageRequired)
	w.Commit(&state.DeregisterJob{At: 1, Namespace: webImage.Namespace, ID: webImage.JobID})
	expect(b, webImage, false, api.ImageStopped)
	expect(b, replaced, false, api.ImageUnused)
}

func TestNewNodeTakesOverOnlyItsShare(t *testing.T) {
	w := newTestCluster(t)
	const jobs = 30
	w.job.TaskGroups[0].Tasks[0].Resources.MemoryMB = 10
	for i := range jobs {
		w.job.ID = fmt.Sprint("web", i)
		w.run(a)
	}
	before, d := w.view().Assignments(), cluster.ID{0xd}
	w.setMode(d, "true")
	after := w.view().Assignments()
	for _, node := range []cluster.ID{b, c, d} {
		moved := slices.ContainsFunc(after[node], func(i api.StandbyImage) bool { return !slices.Contains(before[node], i) })
		if len(after[node]) < jobs/6 || moved != (node == d) {
			t.Errorf("node %x has %d of %d images, and got new ones: %v", node[0], len(after[node]), jobs, moved)
		}
	}
}

func TestLeaderSendsOnlyChangesRetriesAndRenewals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t)
		var mu sync.Mutex
		var calls []string
		failure := errors.New("unreachable")
		go Run(t.Context(), Config{Store: w.Store, Members: func() map[cluster.ID]cluster.Member { return nil }, Logger: slog.New(slog.DiscardHandler),
			CallNode: func(_ context.Context, node cluster.ID, _, _ string, body []byte, _ any) error {
				mu.Lock()
				defer mu.Unlock()
				var images []api.StandbyImage
				err := errors.Join(json.Unmarshal(body, &images), failure)
				calls, failure = append(calls, fmt.Sprintf("%x:%d", node[0], len(images))), nil
				return err
			}})
		expect := func(within time.Duration, want string) {
			t.Helper()
			time.Sleep(within)
			mu.Lock()
			defer mu.Unlock()
			if got := strings.Join(calls, " "); got != want {
				t.Errorf("calls = %q, want %q", got, want)
			}
			calls = nil
		}
		expect(time.Hour, "")
		w.run(a)
		expect(time.Minute, "b:1 b:1")
		expect(resendInterval, "b:1")
		w.Down(a)
		expect(time.Hour, "b:0")
	})
}
