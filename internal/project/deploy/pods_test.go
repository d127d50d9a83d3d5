package deploy

import (
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

func TestPodStatus(t *testing.T) {
	g := &cluster.TaskGroup{Tasks: []cluster.Task{{Name: "main", ReadinessProbe: new(cluster.Probe)},
		{Name: "init", Lifecycle: &cluster.Lifecycle{Hook: cluster.HookPrestart}}}}
	done, running := cluster.TaskStateView{State: cluster.TaskDead}, cluster.TaskStateView{State: cluster.TaskRunning}
	for _, c := range []struct {
		client     cluster.ClientStatus
		init, main cluster.TaskStateView
		want       PodStatus
		ready      bool
	}{
		{cluster.ClientPending, cluster.TaskStateView{}, cluster.TaskStateView{}, PodPending, false},
		{cluster.ClientRunning, running, cluster.TaskStateView{}, PodInitializing, false},
		{cluster.ClientRunning, done, running, PodRunning, true},
		{cluster.ClientRunning, done, cluster.TaskStateView{State: cluster.TaskRunning, NotReady: true}, PodRunning, false},
		{cluster.ClientRunning, done, cluster.TaskStateView{State: cluster.TaskRunning, Starting: true}, PodRunning, false},
		{cluster.ClientRunning, done, cluster.TaskStateView{State: cluster.TaskPending, Restarts: 2}, PodCrashLoop, false},
		{cluster.ClientPending, done, cluster.TaskStateView{Restarts: 1, Events: []cluster.TaskEventView{{Facts: &cluster.EventDetails{Cause: cluster.CauseImageMissing}}}}, PodImageMissing, false},
		{cluster.ClientLost, done, running, PodUnknown, false},
		{cluster.ClientComplete, done, done, PodCompleted, false},
	} {
		var a api.AllocListStub
		a.ClientStatus, a.DesiredStatus, a.TaskStates = c.client, cluster.DesiredRun, map[string]cluster.TaskStateView{"init": c.init, "main": c.main}
		if got := NewPod(g, a); got.Status != c.want || got.IsReady() != c.ready || got.Containers != 1 {
			t.Errorf("got %+v, want %s and ready = %t", got, c.want, c.ready)
		}
		if status := rollout.StatusOf(&cluster.Job{TaskGroups: []cluster.TaskGroup{*g}}, a); (status == rollout.Ready) != c.ready {
			t.Errorf("a pod that is %s has the status %d, want ready = %t", c.want, status, c.ready)
		}
	}
}

func TestCrashLoopFailsOnlyWhenNothingElseStarts(t *testing.T) {
	newJob := func(name, crashLoop string) *startingJob {
		return &startingJob{services: []string{name}, pods: project.PodsReady, crashLoop: crashLoop, job: new(cluster.Job),
			progress: map[string]Progress{}, status: map[string]ServiceStatus{}}
	}
	e, web, db := New(Config{}), newJob("web", "it restarts"), newJob("db", "")
	jobs := []*startingJob{web, db}
	if e.failCrashLoops(jobs, false); web.done {
		t.Fatal("web has failed while db starts")
	}
	db.done = true
	e.failCrashLoops(jobs, true)
	if e.failCrashLoops(jobs, false); web.done {
		t.Fatal("web has failed for its restarts before db was ready")
	}
	web.crashLoop = "it restarts"
	if e.failCrashLoops(jobs, false); !web.done || web.failure != "it restarts" {
		t.Errorf("web is done: %t, with the failure %q", web.done, web.failure)
	}
}

func TestPodBetweenCrashesIsNotReady(t *testing.T) {
	for run, ready := range map[time.Duration]bool{time.Minute: false, time.Hour: true} {
		job := &cluster.Job{TaskGroups: []cluster.TaskGroup{{Count: 1, Tasks: []cluster.Task{{Name: "main"}}}}}
		j := &startingJob{services: []string{"web"}, pods: project.PodsReady, job: job, done: true,
			progress: map[string]Progress{}, status: map[string]ServiceStatus{}, restarts: map[string]map[cluster.ID]int{}}
		a := api.AllocListStub{AllocFields: api.AllocFields{TaskStates: map[string]cluster.TaskStateView{"main": betweenCrashes(run - time.Second)}}}
		a.DesiredStatus, a.ClientStatus = cluster.DesiredRun, cluster.ClientRunning
		New(Config{}).observePods(t.Context(), j, new(rollout.State), []api.AllocListStub{a})
		if j.done != ready {
			t.Errorf("after runs of %v: ready = %v, want %v", run, j.done, ready)
		}
	}
}

func TestLostPodFailsOnlyAWaitWithoutDeadline(t *testing.T) {
	for failsIfLost, want := range map[bool]string{true: "node a, which has shop/web-1, is unreachable", false: ""} {
		job := &cluster.Job{TaskGroups: []cluster.TaskGroup{{Count: 1, Tasks: []cluster.Task{{Name: "main"}}}}}
		j := &startingJob{services: []string{"web"}, pods: project.PodsReady, job: job, failsIfLost: failsIfLost,
			progress: map[string]Progress{}, status: map[string]ServiceStatus{}, restarts: map[string]map[cluster.ID]int{}}
		a := api.AllocListStub{ContainerName: "shop/web-1"}
		a.NodeName, a.DesiredStatus, a.ClientStatus = "a", cluster.DesiredRun, cluster.ClientUnknown
		New(Config{}).observePods(t.Context(), j, new(rollout.State), []api.AllocListStub{a})
		if got := j.progress["web"].Failure; got != want {
			t.Errorf("failsIfLost = %t: failure = %q, want %q", failsIfLost, got, want)
		}
	}
}
