package planner

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/state"
)

// The previous leader marked the deployment as failed, but did not revert the job.
func TestNextLeaderCompletesAutoRevert(t *testing.T) {
	l := newTestState(t)
	job := func(command string) *cluster.Job {
		return &cluster.Job{ID: "web", Name: "web", Namespace: "default", Type: cluster.JobTypeService, TaskGroups: []cluster.TaskGroup{{Name: "web", Tasks: []cluster.Task{{
			Name: "web", Driver: "raw_exec", Config: map[string]any{"command": command}}}}}}
	}
	l.register(job("good"))
	created := l.Snapshot().Job("default", "web").CreateIndex
	l.apply(&state.UpsertDeployments{StableJob: &state.JobVersion{Namespace: "default", ID: "web", CreateIndex: created}})
	l.register(job("bad"))
	l.apply(&state.UpsertDeployments{Deployments: []cluster.Deployment{{ID: cluster.ID{1}, Namespace: "default", JobID: "web", JobVersion: 1, JobCreateIndex: created,
		Status: cluster.DeploymentFailed, StatusDescription: "why" + cluster.RollingBack + "0", TaskGroups: map[string]cluster.DeploymentGroup{"web": {AutoRevert: true}}}}})

	p, _ := l.planner()
	for range 2 { // the second run has nothing to do
		p.autoRevertAll(t.Context())
	}
	now := l.Snapshot().Job("default", "web")
	if now.Version != 2 || now.TaskGroups[0].Tasks[0].Config["command"] != "good" || now.Stable {
		t.Errorf("the job is %+v, want version 2 with the good command, not stable", now)
	}
	pending := 0
	for eval := range l.Snapshot().EvalsByJob("default", "web") {
		if eval.TriggeredBy == cluster.TriggerDeploymentWatcher && eval.Status == cluster.EvalPending && eval.CreateTime > time.Now().Add(-time.Minute).UnixNano() {
			pending++
		}
	}
	if pending != 1 {
		t.Errorf("%d pending evaluations, want 1", pending)
	}
}

func TestDeploymentThatMissesItsDeadlineAutoReverts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestState(t)
		l.apply(&state.RegisterNode{At: 1, Node: newNode(nodeID, "one")})
		l.apply(&state.NodeStatus{At: 1, ID: nodeID, Status: cluster.NodeStatusReady})
		l.register(newJob("web", 1, 100))
		created := l.Snapshot().Job("default", "web").CreateIndex
		l.apply(&state.UpsertDeployments{StableJob: &state.JobVersion{Namespace: "default", ID: "web", CreateIndex: created}})
		bad := newJob("web", 1, 200)
		bad.TaskGroups[0].Update.AutoRevert = true
		l.register(bad)
		p, _ := l.planner()
		for eval := range l.Snapshot().EvalsByJob("default", "web") {
			if err := p.planOne(t.Context(), eval.ID, &blockedEvals{}); err != nil {
				t.Fatal(err)
			}
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Hour) // no node reports any health
		defer cancel()
		if err := p.watchDeployments(ctx); err != nil {
			t.Fatal(err)
		}
		if got := l.Snapshot().Job("default", "web").Version; got != 2 {
			t.Errorf("job version = %d, want the rollback as version 2", got)
		}
	})
}

func TestProgressDeadlineRestartsAfterOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestState(t)
		l.apply(&state.RegisterNode{At: 1, Node: newNode(nodeID, "one")})
		l.apply(&state.NodeStatus{At: 1, ID: nodeID, Status: cluster.NodeStatusReady})
		l.register(newJob("web", 1, 100))
		p, _ := l.planner()
		for eval := range l.Snapshot().EvalsByJob("default", "web") {
			if err := p.planOne(t.Context(), eval.ID, &blockedEvals{}); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(24 * time.Hour) // without a leader

		// The second leader continues with the deadline of the first.
		for _, want := range []string{cluster.DeploymentRunning, cluster.DeploymentFailed} {
			ctx, cancel := context.WithTimeout(t.Context(), 6*time.Minute)
			defer cancel()
			if err := p.watchDeployments(ctx); err != nil {
				t.Fatal(err)
			}
			if got := l.Snapshot().LatestDeployment("default", "web").Status; got != want {
				t.Fatalf("the deployment is %v, want %v", got, want)
			}
		}
	})
}

// The job is reverted before the evaluation from the operator's update is planned.
func TestManuallyFailedDeploymentAutoReverts(t *testing.T) {
	l := newTestState(t)
	l.apply(&state.RegisterNode{At: 1, Node: newNode(nodeID, "one")})
	l.register(newJob("web", 1, 100))
	created := l.Snapshot().Job("default", "web").CreateIndex
	l.apply(&state.UpsertDeployments{StableJob: &state.JobVersion{Namespace: "default", ID: "web", CreateIndex: created}})
	l.register(newJob("web", 1, 200))
	d := cluster.Deployment{ID: cluster.ID{1}, Namespace: "default", JobID: "web", JobVersion: 1, JobCreateIndex: created,
		Status: cluster.DeploymentRunning, TaskGroups: map[string]cluster.DeploymentGroup{"app": {AutoRevert: true}}}
	l.apply(&state.UpsertDeployments{Deployments: []cluster.Deployment{d}})
	failed, err := scheduler.Fail(l.Snapshot().Deployment(d.ID))
	if err != nil {
		t.Fatal(err)
	}
	failed.StatusDescription += cluster.RollingBack + "0"
	eval := scheduler.Step(failed, l.Snapshot().Job("default", "web"), randomSeed())
	l.apply(&state.UpdateDeployment{At: 2, Deployment: *failed, Eval: eval})

	p, _ := l.planner()
	if err := p.planOne(t.Context(), eval.ID, &blockedEvals{}); err != nil {
		t.Fatal(err)
	}
	sn := l.Snapshot()
	if now := sn.Job("default", "web"); now.Version != 2 || now.TaskGroups[0].Tasks[0].Resources.CPU != 100 || !sn.Eval(eval.ID).Done() {
		t.Errorf("the job is %+v, the evaluation %+v; want version 2 with 100 MHz and a finished evaluation", now, sn.Eval(eval.ID))
	}
}

// A new leader, which has only the state, replaces the remaining allocations of the bad version.
func TestAutoRevertNeedsNoPromotion(t *testing.T) {
	l := newTestState(t)
	l.apply(&state.RegisterNode{At: 1, Node: newNode(nodeID, "one")})
	l.apply(&state.NodeStatus{At: 1, ID: nodeID, Status: cluster.NodeStatusReady})
	version := func(cpu int) *cluster.Job {
		job := newJob("web", 1, cpu)
		job.TaskGroups[0].Update.Canary, job.TaskGroups[0].Update.AutoRevert = 1, true
		return job
	}
	plan := func() *cluster.Deployment {
		p, _ := l.planner()
		for eval := range l.Snapshot().EvalsByJob("default", "web") {
			if err := p.planOne(t.Context(), eval.ID, &blockedEvals{}); err != nil {
				t.Fatal(err)
			}
		}
		return l.Snapshot().LatestDeployment("default", "web")
	}
	l.register(version(100))
	l.apply(&state.UpsertDeployments{StableJob: &state.JobVersion{Namespace: "default", ID: "web", CreateIndex: l.Snapshot().Job("default", "web").CreateIndex}})
	l.register(version(200))
	failed, err := scheduler.Fail(plan())
	if err != nil {
		t.Fatal(err)
	}
	failed.StatusDescription += cluster.RollingBack + "0"
	l.apply(&state.UpdateDeployment{At: 2, Deployment: *failed})
	p, _ := l.planner()
	p.autoRevertAll(t.Context())
	if d := plan(); d.JobVersion != 2 || !d.Active() || d.AwaitsPromotion() {
		t.Errorf("rollback deployment = %+v, want version 2, active and not awaiting promotion", d)
	}
}

// An operator fails the deployment before the leader's update that marks it successful is
// committed.
func TestConcurrentlyFailedDeploymentIsNotStable(t *testing.T) {
	for _, before := range []bool{false, true} { // stability from an earlier deployment of the same version is kept
		l := newTestState(t)
		l.register(newJob("web", 1, 100))
		created := l.Snapshot().Job("default", "web").CreateIndex
		if before {
			l.apply(&state.UpsertDeployments{StableJob: &state.JobVersion{Namespace: "default", ID: "web", CreateIndex: created}})
		}
		l.apply(&state.UpsertDeployments{Deployments: []cluster.Deployment{{ID: cluster.ID{1}, Namespace: "default", JobID: "web", JobCreateIndex: created,
			Status: cluster.DeploymentRunning, TaskGroups: map[string]cluster.DeploymentGroup{"app": {}}}}})
		seen := l.Snapshot().Deployment(cluster.ID{1})
		failed, err := scheduler.Fail(seen)
		if err != nil {
			t.Fatal(err)
		}
		l.apply(&state.UpdateDeployment{At: 2, Deployment: *failed, Eval: scheduler.Step(failed, l.Snapshot().Job("default", "web"), randomSeed())})
		done := *seen
		done.Status = cluster.DeploymentSuccessful
		p, _ := l.planner()
		if err := p.recordProgress(t.Context(), seen, scheduler.Progress{Deployment: &done, Stable: true}, time.Now()); err != nil {
			t.Fatal(err)
		}
		if sn := l.Snapshot(); sn.Deployment(seen.ID).Status != cluster.DeploymentFailed || sn.Job("default", "web").Stable != before {
			t.Errorf("stable before: %v, now %v, with a deployment that is %s; want no change and failed", before, sn.Job("default", "web").Stable, sn.Deployment(seen.ID).Status)
		}
	}
}

// deployOrdered runs a planner until the test ends, and waits until it has placed the first of two ordered
// allocations, which share a volume on the only node. It must be called in a synctest bubble.
func deployOrdered(t *testing.T, edit func(*Config)) (*testState, *cluster.Allocation) {
	l, node := newTestState(t), newNode(nodeID, "one")
	node.Attributes = map[string]string{"driver.raw_exec.host_volumes": "1", cluster.AttributeDynamicVolumes: "1",
		cluster.AttributeJobFeatures: strconv.Itoa(cluster.NewestFeatureLevel())}
	l.apply(&state.RegisterNode{At: 1, Node: node})
	l.apply(&state.NodeStatus{At: 1, ID: nodeID, Status: cluster.NodeStatusReady})
	l.apply(&state.SwapVolumes{Volumes: []*cluster.Volume{{ID: cluster.ID{7}, Namespace: "default", Name: "data", NodeID: nodeID, State: cluster.VolumeReady}}})
	job := newJob("db", 2, 100)
	job.TaskGroups[0].Ordered = true
	job.TaskGroups[0].Volumes = map[string]*cluster.VolumeRequest{"data": {Name: "data", Type: "host", Source: "data"}}
	l.register(job)

	p, _ := l.planner()
	edit(&p.config)
	var loops sync.WaitGroup
	loops.Go(func() { p.config.Persevere(t.Context(), "plan", p.planEvaluations) })
	loops.Go(func() { p.config.Persevere(t.Context(), "watch", p.watchDeployments) })
	t.Cleanup(loops.Wait)
	time.Sleep(time.Second)
	placed := slices.Collect(l.Snapshot().AllocsByJob("default", "db"))
	if len(placed) != 1 {
		t.Fatalf("%d allocations, want that of the first index", len(placed))
	}
	return l, placed[0]
}

// expectFewEvals fails if the watcher keeps requesting a step that only its trial plan has.
func (l *testState) expectFewEvals() {
	l.t.Helper()
	time.Sleep(10 * time.Second)
	if evals := slices.Collect(l.Snapshot().EvalsByJob("default", "db")); len(evals) > 5 {
		l.t.Errorf("%d evaluations in ten seconds, want at most 5", len(evals))
	}
}

func TestDeploymentWaitsForTheNodeOfItsVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, first := deployOrdered(t, func(*Config) {})
		now := time.Now()
		l.apply(&state.NodeStatus{At: now.UnixNano(), ID: nodeID, Status: cluster.NodeStatusDown})
		l.apply(&state.UpsertEvals{At: now.UnixNano(), Evals: []cluster.Evaluation{first.Job.NewEval(cluster.ID{8}, cluster.TriggerNodeUpdate, now)}})
		l.expectFewEvals()
	})
}

func TestDeploymentWaitsForANodeThatIsDeadInGossip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type gossip struct {
			members map[cluster.ID]cluster.Member
			changed chan struct{}
		}
		var current atomic.Pointer[gossip]
		current.Store(&gossip{changed: make(chan struct{})})
		setState := func(s cluster.MemberState) {
			close(current.Swap(&gossip{map[cluster.ID]cluster.Member{nodeID: {State: s}}, make(chan struct{})}).changed)
		}
		l, first := deployOrdered(t, func(c *Config) {
			c.Members = func() map[cluster.ID]cluster.Member { return current.Load().members }
			c.MembersChanged = func() <-chan struct{} { return current.Load().changed }
		})
		setState(cluster.MemberDead)
		now := time.Now().UnixNano()
		l.apply(&state.ReportAllocs{At: now, Updates: []cluster.AllocUpdate{{ID: first.ID, ClientStatus: cluster.ClientRunning,
			TaskStates: []cluster.TaskState{{Name: "main", State: cluster.TaskRunning}},
			Health:     cluster.HealthHealthy, HealthTime: now, DeploymentID: first.DeploymentID}}})
		l.expectFewEvals()

		setState(cluster.MemberAlive)
		time.Sleep(10 * time.Second)
		if placed := slices.Collect(l.Snapshot().AllocsByJob("default", "db")); len(placed) != 2 {
			t.Errorf("%d allocations after the node is back, want 2", len(placed))
		}
	})
}
