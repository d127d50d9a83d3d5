package planner

import (
	"slices"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/build/buildjob"
	"github.com/cluster/cluster/server/state"
)

// gcCases lists states, their age, and what is collected. All objects of a case have the same
// timestamp.
var gcCases = []struct {
	name  string
	build func(w *testState)
	age   time.Duration
	all   bool
	want  gcCounts
}{
	{"a running job is kept", func(w *testState) { w.addJob("service", cluster.ClientRunning, false) }, 1000 * time.Hour, true, gcCounts{}},
	{"the last allocation of an index is kept with its deployment", func(w *testState) { w.addJob("service", cluster.ClientFailed, false) }, 1000 * time.Hour, true, gcCounts{}},
	{"a lost last allocation is kept", func(w *testState) {
		w.addJob("service", cluster.ClientRunning, false)
		for a := range w.Snapshot().Allocs() {
			w.apply(&state.StopAllocs{At: garbageTime, Stops: []cluster.Stop{{ID: a.ID, Lost: true}}})
		}
	}, 1000 * time.Hour, true, gcCounts{}},
	{"a recently stopped job", func(w *testState) { w.addJob("service", cluster.ClientComplete, true) }, 59 * time.Minute, false, gcCounts{}},
	{"a stopped job's allocations after an hour", func(w *testState) { w.addJob("service", cluster.ClientComplete, true) }, 61 * time.Minute, false,
		gcCounts{allocs: 1, evals: 1, deployments: 1}},
	{"a stopped job after four hours", func(w *testState) { w.addJob("service", cluster.ClientComplete, true) }, 241 * time.Minute, false,
		gcCounts{allocs: 1, evals: 1, deployments: 1, jobs: 1}},
	{"a stopped job, forced GC", func(w *testState) { w.addJob("service", cluster.ClientComplete, true) }, time.Second, true,
		gcCounts{allocs: 1, evals: 1, deployments: 1, jobs: 1}},
	{"a stopped job with live allocations", func(w *testState) { w.addJob("service", cluster.ClientRunning, true) }, 1000 * time.Hour, true, gcCounts{}},
	{"a recently finished batch job", func(w *testState) { w.addJob("batch", cluster.ClientComplete, false) }, 239 * time.Minute, false, gcCounts{}},
	{"a batch job that is done after four hours", func(w *testState) { w.addJob("batch", cluster.ClientComplete, false) }, 241 * time.Minute, false,
		gcCounts{allocs: 1, evals: 1, deployments: 1, jobs: 1}},
	{"a live batch job keeps its completed allocations", func(w *testState) {
		w.addJob("batch", cluster.ClientComplete, false)
		more := w.Snapshot().Job("default", "web").NewEval(cluster.ID{3}, cluster.TriggerQueuedAllocs, time.Unix(0, garbageTime))
		more.Status = cluster.EvalBlocked
		w.apply(&state.UpsertEvals{At: garbageTime, Evals: []cluster.Evaluation{more}})
	}, 1000 * time.Hour, true, gcCounts{}},
	{"a purged job's allocations", func(w *testState) {
		w.addJob("batch", cluster.ClientComplete, false)
		w.apply(&state.DeregisterJob{At: garbageTime, Namespace: "default", ID: "web", Purge: true})
	}, 25 * time.Hour, false, gcCounts{allocs: 1, evals: 1, deployments: 1}},
	{"an allocation whose evaluation was deleted", func(w *testState) {
		w.addJob("service", cluster.ClientComplete, true)
		w.pauseBroker(true)
		w.apply(&state.DeleteEvals{At: garbageTime, IDs: []cluster.ID{{1}}})
	}, 61 * time.Minute, false, gcCounts{allocs: 1, deployments: 1}},
	{"a node that is down stays", func(w *testState) { w.downNode() }, 1000 * time.Hour, true, gcCounts{}},
	{"a node that is ready stays", func(w *testState) { w.readyNode() }, 1000 * time.Hour, true, gcCounts{}},
}

// gcCounts counts the objects that findGarbage returns.
type gcCounts struct{ jobs, evals, allocs, deployments, nodes int }

const garbageTime = int64(1_700_000_000e9)

func garbageAt(sn *state.Snapshot, now time.Time, all bool) *state.GC {
	return findGarbage(sn, all, now.Sub)
}

func (w *testState) readyNode() {
	w.apply(&state.RegisterNode{At: garbageTime, Node: newNode(nodeID, "one")})
	w.apply(&state.NodeStatus{At: garbageTime, ID: nodeID, Status: cluster.NodeStatusReady})
}

func (w *testState) downNode() {
	w.readyNode()
	w.apply(&state.NodeStatus{At: garbageTime, ID: nodeID, Status: cluster.NodeStatusDown})
}

// addJob adds a job of the given type, with one allocation in the given status and a finished
// deployment.
func (w *testState) addJob(kind string, status cluster.ClientStatus, stop bool) {
	w.readyNode()
	job := newJob("web", 1, 100)
	job.Type, job.SubmitTime = kind, garbageTime
	eval := job.NewEval(cluster.ID{1}, cluster.TriggerJobRegister, time.Unix(0, garbageTime))
	w.apply(&state.RegisterJob{At: garbageTime, Job: job, Eval: &eval})
	sn := w.Snapshot()
	eval.Status = cluster.EvalComplete
	deployment := cluster.Deployment{ID: cluster.ID{2}, Namespace: "default", JobID: "web", JobCreateIndex: sn.Job("default", "web").CreateIndex,
		Status: cluster.DeploymentSuccessful, TaskGroups: map[string]cluster.DeploymentGroup{"app": {}}}
	w.apply(&state.CommitPlan{At: garbageTime, Seed: [16]byte{1}, Plan: cluster.Plan{Namespace: "default", JobID: "web",
		CreateIndex: sn.Job("default", "web").CreateIndex, SnapshotIndex: sn.Index(), Eval: eval,
		Deployments: []cluster.Deployment{deployment}, Places: []cluster.Placement{{NodeID: nodeID, TaskGroup: "app", DeploymentID: deployment.ID}}}})
	for a := range w.Snapshot().Allocs() {
		w.apply(&state.ReportAllocs{At: garbageTime, Updates: []cluster.AllocUpdate{{ID: a.ID, ClientStatus: status}}})
		if stop {
			w.apply(&state.StopAllocs{At: garbageTime, Stops: []cluster.Stop{{ID: a.ID}}})
		}
	}
	if stop {
		w.apply(&state.DeregisterJob{At: garbageTime, Namespace: "default", ID: "web"})
	}
}

func TestGCCollectsOldTerminalObjects(t *testing.T) {
	for _, c := range gcCases {
		t.Run(c.name, func(t *testing.T) {
			w := newTestState(t)
			c.build(w)
			reap := garbageAt(w.Snapshot(), time.Unix(0, garbageTime).Add(c.age), c.all)
			got := gcCounts{len(reap.Jobs), len(reap.Evals), len(reap.Allocs), len(reap.Deployments), len(reap.Nodes)}
			if got != c.want {
				t.Errorf("after %v goes %+v, want %+v", c.age, got, c.want)
			}
			if result := w.apply(reap); result.Reaped != got.jobs+got.evals+got.allocs+got.deployments+got.nodes {
				t.Errorf("GC deleted %d objects, want all of %+v", result.Reaped, got)
			}
			again := garbageAt(w.Snapshot(), time.Unix(0, garbageTime).Add(c.age), c.all)
			if len(again.Jobs)+len(again.Evals)+len(again.Allocs)+len(again.Deployments)+len(again.Nodes) > 0 {
				t.Errorf("there is still garbage: %+v", again)
			}
		})
	}
}

func TestGCCollectsAbandonedBuildEarly(t *testing.T) {
	w := newTestState(t)
	const image = "docker.io/library/shop:1"
	job, err := buildjob.Spec{Request: buildjob.Request{Architecture: "amd64"}, ID: buildjob.JobID(image, [4]byte{}), Image: image,
		Namespace: &cluster.Namespace{Name: "default"}}.Job()
	if err != nil {
		t.Fatal(err)
	}
	eval := job.NewEval(cluster.ID{1}, cluster.TriggerJobRegister, time.Unix(0, garbageTime))
	w.apply(&state.RegisterJob{At: garbageTime, Job: job, Eval: &eval})
	later := time.Unix(0, garbageTime).Add(2 * time.Minute)
	if jobs := garbageAt(w.Snapshot(), later, false).Jobs; len(jobs) != 0 {
		t.Errorf("collected a pending build: %v", jobs)
	}
	w.readyNode()
	eval.Status = cluster.EvalComplete
	sn := w.Snapshot()
	w.apply(&state.CommitPlan{At: garbageTime, Seed: [16]byte{1}, Plan: cluster.Plan{Namespace: "default", JobID: job.ID, Eval: eval,
		CreateIndex: sn.Job("default", job.ID).CreateIndex, SnapshotIndex: sn.Index(), Places: []cluster.Placement{{NodeID: nodeID, TaskGroup: buildjob.TaskName}}}})
	for a := range w.Snapshot().Allocs() {
		w.apply(&state.ReportAllocs{At: garbageTime, Updates: []cluster.AllocUpdate{{ID: a.ID, ClientStatus: cluster.ClientComplete}}})
	}
	if reap := garbageAt(w.Snapshot(), later, false); len(reap.Jobs) != 1 || len(reap.Allocs) != 1 {
		t.Errorf("collected %+v, want the finished build", reap)
	}
}

// Launches are collected before their parent, which must be stopped.
func TestGCCollectsLaunchesBeforeParent(t *testing.T) {
	w := newTestState(t)
	job := w.registerPeriodic("nightly", cluster.PeriodicConfig{Enabled: true, Specs: []string{"@daily"}})
	eval := w.launch(job, 86400)
	later := time.Now().Add(1000 * time.Hour)
	collected := func() (names []string) {
		reap := garbageAt(w.Snapshot(), later, false)
		for _, key := range reap.Jobs {
			names = append(names, key.ID)
		}
		reap.At = later.UnixNano()
		w.apply(reap)
		return names
	}
	w.apply(&state.DeregisterJob{At: 1, Namespace: "default", ID: "nightly"})
	if got := collected(); len(got) != 0 {
		t.Errorf("while a launch is pending: %v, want nothing collected", got)
	}
	eval.Status = cluster.EvalComplete
	w.apply(&state.UpsertEvals{At: 1, Evals: []cluster.Evaluation{eval}})
	if got := collected(); !slices.Equal(got, []string{eval.JobID}) {
		t.Errorf("with a finished launch: %v, want only the launch", got)
	}
	if got := collected(); !slices.Equal(got, []string{"nightly"}) {
		t.Errorf("without launches: %v, want nightly", got)
	}
}

func TestGCKeepsLastFailedLaunch(t *testing.T) {
	w := newTestState(t)
	w.readyNode()
	job := w.registerPeriodic("nightly", cluster.PeriodicConfig{Enabled: true, Specs: []string{"@daily"}})
	run := func(day int64, result cluster.ClientStatus) string {
		eval := w.launch(job, day*86400)
		w.apply(&state.ReportAllocs{At: 1, Updates: []cluster.AllocUpdate{{ID: w.place(eval.JobID, eval).ID, ClientStatus: result}}})
		return eval.JobID
	}
	expect := func(when string, all bool, want ...string) {
		t.Helper()
		var got []string
		for _, key := range garbageAt(w.Snapshot(), time.Now().Add(1000*time.Hour), all).Jobs {
			got = append(got, key.ID)
		}
		if slices.Sort(want); !slices.Equal(got, want) {
			t.Errorf("%s: collected %q, want %q", when, got, want)
		}
	}
	first := run(1, cluster.ClientFailed)
	expect("after a failure", false)
	expect("on request", true, first)
	second := run(2, cluster.ClientFailed)
	w.launch(job, 3*86400)
	expect("while the next launch is pending", false, first)
	third := run(4, cluster.ClientComplete)
	expect("after a success", false, first, second, third)
}

func TestEmptyGCWritesNothing(t *testing.T) {
	w := newTestState(t)
	w.addJob("service", cluster.ClientRunning, false)
	p, _ := w.planner()
	before := w.Snapshot().Index()
	if err := p.collect(t.Context(), false); err != nil {
		t.Fatal(err)
	}
	if after := w.Snapshot().Index(); after != before {
		t.Errorf("collecting nothing wrote entries %d to %d", before+1, after)
	}
}

// The evaluation of an allocation that ran for days is old, but the allocation has only just
// stopped.
func TestGCKeepsRecentlyStoppedAllocs(t *testing.T) {
	w := newTestState(t)
	w.addJob("service", cluster.ClientRunning, false)
	ended := time.Unix(0, garbageTime).Add(48 * time.Hour)
	for a := range w.Snapshot().Allocs() {
		w.apply(&state.StopAllocs{At: ended.UnixNano(), Stops: []cluster.Stop{{ID: a.ID}}})
		w.apply(&state.ReportAllocs{At: ended.UnixNano(), Updates: []cluster.AllocUpdate{{ID: a.ID, ClientStatus: cluster.ClientComplete}}})
	}
	for after, want := range map[time.Duration]int{59 * time.Minute: 0, 61 * time.Minute: 1} {
		if reap := garbageAt(w.Snapshot(), ended.Add(after), false); len(reap.Allocs) != want {
			t.Errorf("%v after stopping: %d allocations collected, want %d", after, len(reap.Allocs), want)
		}
	}
}

// A surge allocation that completes keeps its role, and is the only record that its work is done.
func TestGCKeepsCompletedSurgeAlloc(t *testing.T) {
	w := newTestState(t)
	w.readyNode()
	job := newJob("web", 1, 100)
	task := &job.TaskGroups[0].Tasks[0]
	task.RestartPolicy.OnlyOnFailure = true
	w.apply(&state.RegisterJob{At: garbageTime, Job: job})
	sn := w.Snapshot()
	w.apply(&state.CommitPlan{At: garbageTime, Seed: [16]byte{1}, Plan: cluster.Plan{Namespace: "default", JobID: "web", CreateIndex: sn.Job("default", "web").CreateIndex,
		SnapshotIndex: sn.Index(), Places: []cluster.Placement{{NodeID: nodeID, TaskGroup: "app", Role: cluster.RoleSurge}}}})
	for a := range w.Snapshot().Allocs() {
		w.apply(&state.ReportAllocs{At: garbageTime, Updates: []cluster.AllocUpdate{{ID: a.ID, ClientStatus: cluster.ClientComplete,
			TaskStates: []cluster.TaskState{{Name: task.Name, State: cluster.TaskDead, Events: []cluster.TaskEvent{{Type: cluster.EventTerminated}}}}}}})
	}
	if got := garbageAt(w.Snapshot(), time.Unix(0, garbageTime), true); len(got.Allocs)+len(got.Jobs) > 0 || w.Snapshot().AllocCount() != 1 {
		t.Errorf("collected %+v, want nothing", got)
	}
}

func TestGCDoesNotAgeByAClockThatIsOrWasBehind(t *testing.T) {
	w := newTestState(t)
	for id, at := range map[string]int64{"old": garbageTime, "recent": time.Unix(60, 0).UnixNano()} {
		job := newJob(id, 1, 100)
		job.Stop = true
		w.apply(&state.RegisterJob{At: at, Job: job})
	}
	p, _ := w.planner()
	clock, set := pastClock(t)
	p.config.Clock = clock
	expect := func(when string, want ...string) {
		t.Helper()
		err := p.collect(t.Context(), false)
		var got []string
		for job := range w.Snapshot().Jobs(cluster.AllNamespaces, "") {
			got = append(got, job.ID)
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: jobs %q, error %v; want %q", when, got, err, want)
		}
	}
	expect("in 1970", "old", "recent")
	set()
	expect("after the clock was set", "recent")
}
