package jobwatch

import (
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestAllocWaitReason(t *testing.T) {
	job := &cluster.Job{ID: "j", Version: 1, TaskGroups: []cluster.TaskGroup{{Name: "g", Count: 2}}}
	event := func(kinds ...cluster.EventType) func(*api.AllocListStub) {
		return func(a *api.AllocListStub) {
			var events []cluster.TaskEventView
			for _, k := range kinds {
				events = append(events, cluster.TaskEventView{Type: k.String()})
			}
			a.TaskStates = map[string]cluster.TaskStateView{"t": {Events: events}}
		}
	}
	now := func(a *api.AllocListStub) { a.JobVersion = 1 }
	found := func(healthy, canary bool) func(*api.AllocListStub) {
		return func(a *api.AllocListStub) {
			a.DeploymentStatus = &cluster.AllocationHealth{Healthy: &healthy, Canary: canary}
		}
	}
	tries := cluster.DeploymentGroup{DesiredCanaries: 1}
	for _, c := range []struct {
		name, want string
		status     string
		group      cluster.DeploymentGroup
		alloc      api.AllocListStub
		failing    bool
	}{
		{"no status reported", "node", "running", cluster.DeploymentGroup{}, allocStub("g", cluster.ClientPending, now), false},
		{"pulling its image", "image", "running", cluster.DeploymentGroup{}, allocStub("g", cluster.ClientPending, now, event(cluster.EventReceived, cluster.EventDriver)), false},
		{"about to start", "start", "running", cluster.DeploymentGroup{}, allocStub("g", cluster.ClientPending, now, event(cluster.EventReceived)), false},
		{"waiting for the old allocation", "earlier updates", "running", cluster.DeploymentGroup{}, allocStub("g", cluster.ClientPending, now, event(cluster.EventReceived, cluster.EventReady)), false},
		{"just started", "health", "running", cluster.DeploymentGroup{}, allocStub("g", cluster.ClientRunning, now), false},
		{"a check fails", "check", "running", cluster.DeploymentGroup{}, allocStub("g", cluster.ClientRunning, now), true},
		{"healthy", "", "running", cluster.DeploymentGroup{}, allocStub("g", cluster.ClientRunning, now, found(true, false)), false},
		{"old allocation", "earlier updates", "running", cluster.DeploymentGroup{}, allocStub("g", cluster.ClientRunning), false},
		{"old allocation, deployment paused", "resume", "paused", cluster.DeploymentGroup{}, allocStub("g", cluster.ClientRunning), false},
		{"old allocation with a canary", "promotion", "running", tries, allocStub("g", cluster.ClientRunning), false},
		{"a canary", "promotion", "running", tries, allocStub("g", cluster.ClientRunning, now, found(true, true)), false},
		{"a canary that is not healthy", "health", "running", tries, allocStub("g", cluster.ClientRunning, now, found(false, true)), false},
		{"after the deployment", "", "failed", cluster.DeploymentGroup{}, allocStub("g", cluster.ClientRunning), false},
	} {
		s := State{Target: Target{Job: job}}
		s.Deployment = &cluster.Deployment{Status: c.status, TaskGroups: map[string]cluster.DeploymentGroup{"g": c.group}}
		if c.failing {
			s.FailingChecks = map[cluster.ID][]string{c.alloc.ID: {"no"}}
		}
		if got := s.waitReason(c.alloc); got != c.want {
			t.Errorf("%s: wait reason = %q, want %q", c.name, got, c.want)
		}
	}
}
