package scheduler

import (
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

// newDeployingSim returns a cluster in the first deployment of a service with three running
// allocations, none healthy yet.
func newDeployingSim(extra string) *clusterSim {
	w := newClusterSim()
	w.addNode([]string{"n1"})
	w.setJob("service / web count=3 " + extra)
	w.schedule()
	for _, a := range w.allocs {
		w.report(a, cluster.ClientRunning, cluster.HealthUnknown)
	}
	return w
}

// Only a newly healthy allocation extends the deadline.
func TestDeadlineMovesWithHealth(t *testing.T) {
	w := newDeployingSim("progress_deadline=10m")
	expect := func(wake time.Duration, stored bool) {
		t.Helper()
		progress := Watch(w.input(nil))
		if got := progress.Wake.Sub(w.now); got != wake {
			t.Errorf("next check in %s, want %s", got, wake)
		}
		if (progress.Deployment != nil) != stored {
			t.Errorf("a deployment to store: %t, want %t", progress.Deployment != nil, stored)
		}
		if progress.Deployment != nil {
			w.storeDeployment(progress.Deployment)
		}
	}
	expect(10*time.Minute, false)
	w.now = w.now.Add(4 * time.Minute)
	expect(6*time.Minute, false)
	w.report(w.find("web[0]"), cluster.ClientRunning, cluster.HealthHealthy)
	expect(10*time.Minute, true)
	expect(10*time.Minute, false)
	w.now = w.now.Add(9 * time.Minute)
	w.report(w.find("web[1]"), cluster.ClientRunning, cluster.HealthUnknown)
	expect(time.Minute, false)

	// A node whose clock is a year ahead does not extend it further.
	w.report(w.find("web[2]"), cluster.ClientRunning, cluster.HealthHealthy)
	w.edit(w.find("web[2]").ID, func(a *cluster.Allocation) { a.HealthTime = w.now.Add(365 * 24 * time.Hour).UnixNano() })
	expect(10*time.Minute, true)
	w.now = w.now.Add(time.Minute)
	expect(9*time.Minute, false)
	w.now = w.now.Add(9 * time.Minute)
	if progress := Watch(w.input(nil)); progress.Deployment == nil || progress.Deployment.Status != cluster.DeploymentFailed {
		t.Errorf("progress after the deadline = %+v, want a failed deployment", progress)
	}
}

// The deadline starts with the first placement.
func TestBlockedDeploymentHasNoDeadline(t *testing.T) {
	w := newClusterSim()
	w.setJob("service / web")
	w.schedule()
	w.now = w.now.Add(time.Hour)
	if progress := Watch(w.input(nil)); progress != (Progress{}) {
		t.Errorf("there is progress without an allocation: %+v", progress)
	}
	w.addNode([]string{"n1"})
	w.schedule()
	if got := Watch(w.input(nil)).Wake.Sub(w.now); got != 10*time.Minute {
		t.Errorf("the deadline is in %s, want 10m", got)
	}
}

// Watch requests each step once, and none for an outdated deployment.
func TestWatchRequestsEachStepOnce(t *testing.T) {
	w := newDeployingSim("")
	w.runAgents()
	w.watch()
	w.setJob("service / web count=3 command=v1")
	if progress := Watch(w.input(nil)); progress != (Progress{}) {
		t.Errorf("the deployment of an older version progresses: %+v", progress)
	}
	w.schedule()
	w.runAgents()
	progress := Watch(w.input(nil))
	if progress.Eval == nil || progress.Eval.TriggeredBy != cluster.TriggerDeploymentWatcher {
		t.Fatalf("progress = %+v, want an evaluation for the next step", progress)
	}
	w.evals = append(w.evals, progress.Eval)
	if again := Watch(w.input(nil)); again.Eval != nil {
		t.Errorf("the step was requested twice: %+v", again.Eval)
	}
	w.plan(progress.Eval)
	if again := Watch(w.input(nil)); again.Eval != nil {
		t.Errorf("a step was requested while another is in progress: %+v", again.Eval)
	}
}

// A job that was purged and registered again is unrelated to its old allocations, although the
// version number is the same.
func TestPurgedJobStartsFresh(t *testing.T) {
	w := newDeployingSim("")
	w.runAgents()
	w.watch()
	w.job = nil
	w.setJob("service / web count=2 command=v1")
	plan := w.schedule()
	if len(plan.Stops) != 2 || len(plan.Places) != 1 || len(plan.Deployments) != 1 {
		t.Errorf("want 2 stops, 1 placement and 1 deployment, got\n%s", w.describe(&plan))
	}
	batch := newClusterSim()
	batch.addNode([]string{"n1"})
	batch.setJob("batch / work")
	batch.schedule()
	batch.report(batch.find("work[0]"), cluster.ClientComplete, cluster.HealthUnknown)
	batch.job = nil
	batch.setJob("batch / work")
	if plan := batch.schedule(); len(plan.Places) != 1 {
		t.Errorf("want 1 placement despite the purged job's completed allocation, got\n%s", batch.describe(&plan))
	}
}

func TestDeploymentOfPurgedJobIsCanceled(t *testing.T) {
	for name, job := range map[string]*cluster.Job{"purged": nil, "registered again": {CreateIndex: 9}} {
		for _, status := range []string{cluster.DeploymentRunning, cluster.DeploymentPaused} {
			d := Watch(Input{Job: job, Deployment: &cluster.Deployment{JobCreateIndex: 5, Status: status}}).Deployment
			if d == nil || d.Status != cluster.DeploymentCancelled {
				t.Errorf("%s while %s: the deployment is %+v, want it canceled", name, status, d)
			}
		}
	}
}

// A deployment fails as soon as it cannot succeed, without waiting for its deadline.
func TestCertainFailureEndsDeployment(t *testing.T) {
	const healthy, unhealthy, unknown = cluster.HealthHealthy, cluster.HealthUnhealthy, cluster.HealthUnknown
	retried := []cluster.RescheduleEvent{{RescheduleTime: 20}}
	instance := func(status cluster.ClientStatus, health cluster.HealthStatus, events ...cluster.RescheduleEvent) *cluster.Allocation {
		return &cluster.Allocation{DeploymentID: cluster.ID{1}, Job: &cluster.Job{}, TaskGroup: "web", ClientStatus: status, Health: health,
			Rare: &cluster.AllocationExtra{Reschedules: events}}
	}
	ending := instance(cluster.ClientRunning, unhealthy)
	ending.TaskStates = []cluster.TaskState{{State: cluster.TaskDead, Failed: true}, {State: cluster.TaskRunning}}
	for _, c := range []struct {
		name   string
		allocs []*cluster.Allocation
		want   bool
	}{
		{"nothing started", nil, false},
		{"starting", []*cluster.Allocation{instance(cluster.ClientPending, unknown)}, false},
		{"running and unhealthy", []*cluster.Allocation{instance(cluster.ClientRunning, unhealthy), instance(cluster.ClientRunning, healthy)}, true},
		{"the only one has failed", []*cluster.Allocation{instance(cluster.ClientFailed, unhealthy)}, true},
		{"one has failed, another may become healthy", []*cluster.Allocation{instance(cluster.ClientFailed, unhealthy), instance(cluster.ClientPending, unknown)}, false},
		{"one has failed, another is healthy", []*cluster.Allocation{instance(cluster.ClientFailed, unhealthy), instance(cluster.ClientRunning, healthy)}, false},
		{"failed after rescheduling", []*cluster.Allocation{instance(cluster.ClientFailed, unhealthy, retried...), instance(cluster.ClientRunning, healthy)}, true},
		{"a task has failed, the others are stopping", []*cluster.Allocation{ending}, false},
		{"its node was lost", []*cluster.Allocation{instance(cluster.ClientLost, unknown)}, false},
	} {
		d := &cluster.Deployment{ID: cluster.ID{1}, CreateTime: 10}
		if got := countProgress(c.allocs, d, "web").certainToFail(); got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}
