package buildjob

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestEndedNamesTheCause(t *testing.T) {
	started := cluster.TaskEvent{Type: cluster.EventStarted}
	exited := cluster.TaskEvent{Type: cluster.EventTerminated, Details: &cluster.EventDetails{ExitCode: 1}}
	diskFull := cluster.TaskEvent{Type: cluster.EventDriverFailure, Details: &cluster.EventDetails{Message: "the disk is full"}}
	task := func(failed bool, events ...cluster.TaskEvent) []cluster.TaskState {
		return []cluster.TaskState{{Name: TaskName, Failed: failed, Events: events}}
	}
	ready, down := &cluster.Node{Status: cluster.NodeStatusReady}, &cluster.Node{Status: cluster.NodeStatusDown}
	for _, tc := range []struct {
		name   string
		status cluster.ClientStatus
		tasks  []cluster.TaskState
		node   *cluster.Node
		want   string
	}{
		{"not reported yet", cluster.ClientPending, nil, ready, ""},
		{"running", cluster.ClientRunning, task(false, started), ready, ""},
		{"complete", cluster.ClientComplete, task(false, started, cluster.TaskEvent{Type: cluster.EventTerminated}), ready, "the build task has exited"},
		{"failed without a task state", cluster.ClientFailed, nil, ready, "the build task failed on node a"},
		{"failed with an exit code", cluster.ClientFailed, task(true, started, exited), ready, "the build task failed on node a: Exit Code: 1"},
		{"driver failure before the exit", cluster.ClientFailed, task(true, diskFull, exited), ready, "the build task failed on node a: the disk is full"},
		{"node down", cluster.ClientRunning, task(false, started), down, "node a is down"},
		{"node purged", cluster.ClientRunning, task(false, started), nil, "node a was removed"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			a := &cluster.Allocation{NodeName: "a", ClientStatus: tc.status, TaskStates: tc.tasks}
			if got := Ended(a, tc.node); got != tc.want {
				t.Errorf("Ended = %q, want %q", got, tc.want)
			}
		})
	}
}
