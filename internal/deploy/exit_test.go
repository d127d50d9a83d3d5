package deploy

import (
	"fmt"
	"slices"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// crashingAlloc returns a running allocation whose task has had the first n events of a crash loop.
func crashingAlloc(n int) api.AllocListStub {
	events := []cluster.TaskEvent{
		{Type: cluster.EventReceived, Time: 1}, {Type: cluster.EventStarted, Time: 2},
		{Type: cluster.EventTerminated, Time: 3, Details: &cluster.EventDetails{Signal: 9, OOMKilled: true}},
		{Type: cluster.EventRestarting, Time: 3}, {Type: cluster.EventStarted, Time: 4},
		{Type: cluster.EventTerminated, Time: 5, Details: &cluster.EventDetails{ExitCode: 3}}, {Type: cluster.EventStarted, Time: 6},
	}
	state := cluster.TaskState{State: cluster.TaskRunning, Events: events[:n]}
	return api.AllocListStub{AllocFields: api.AllocFields{Name: "shop-web.web[0]", ClientStatus: cluster.ClientRunning,
		TaskStates: map[string]cluster.TaskStateView{"web": state.View()}}}
}

func TestExitIsSeenAfterRestart(t *testing.T) {
	for _, test := range []struct {
		before, now int
		exited      bool
		code        int
	}{{2, 2, false, 0}, {2, 5, true, 137}, {2, 7, true, 137}, {5, 5, false, 0}, {5, 7, true, 3}} {
		if c, exited := exitSince("shop", crashingAlloc(test.before), crashingAlloc(test.now), "web"); exited != test.exited || c.ExitCode != test.code {
			t.Errorf("%+v: got %v and code %d", test, exited, c.ExitCode)
		}
	}
}

func TestEventFeedReportsEachEventOnce(t *testing.T) {
	var feed EventFeed
	for _, step := range []struct {
		events int
		want   []string
	}{{2, []string{"create ", "start "}}, {2, nil}, {6, []string{"oom 137", "die 137", "start ", "die 3"}}} {
		var got []string
		for _, e := range feed.Next("shop", []api.AllocListStub{crashingAlloc(step.events)}) {
			got = append(got, fmt.Sprint(e.Action, " ", e.Attributes["exitCode"]))
		}
		if !slices.Equal(got, step.want) {
			t.Errorf("after %d task events: got %q, want %q", step.events, got, step.want)
		}
	}
}
