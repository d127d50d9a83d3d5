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
	web := Service{"web", &cluster.Job{TaskGroups: []cluster.TaskGroup{{Tasks: []cluster.Task{{Name: "web"}}}}}}
	for _, test := range []struct {
		before, now int
		follow      bool
		codes       []int
		waiting     bool
	}{
		{2, 2, false, nil, true}, {2, 5, false, []int{137}, false}, {2, 7, false, []int{137}, false},
		{5, 5, false, nil, true}, {5, 7, false, []int{3}, false}, {2, 7, true, []int{137, 3}, true}, {5, 7, true, []int{3}, true},
	} {
		w := newExitWatch("shop", web, []api.AllocListStub{crashingAlloc(test.before)}, test.follow)
		var codes []int
		for range 2 { // each exit is reported once
			exits, err := w.next([]api.AllocListStub{crashingAlloc(test.now)})
			if err != nil {
				t.Fatal(err)
			}
			for _, c := range exits {
				codes = append(codes, c.ExitCode)
			}
		}
		if waiting := len(w.containers) > 0; !slices.Equal(codes, test.codes) || waiting != test.waiting {
			t.Errorf("%+v: got the codes %v, and waiting = %t", test, codes, waiting)
		}
	}
}

func TestExitWatchFollowsReplacement(t *testing.T) {
	web := Service{"web", &cluster.Job{TaskGroups: []cluster.TaskGroup{{Tasks: []cluster.Task{{Name: "web"}}}}}}
	old, replacement := crashingAlloc(2), crashingAlloc(3)
	w := newExitWatch("shop", web, []api.AllocListStub{old}, true)
	old.ClientStatus, replacement.ID, replacement.CreateIndex = cluster.ClientLost, cluster.ID{1}, 1
	exits, err := w.next([]api.AllocListStub{old, replacement})
	if err != nil || len(exits) != 2 || exits[0].State != Lost || exits[1].ExitCode != 137 {
		t.Errorf("exits = %+v, %v, want a lost container and the exit of its replacement", exits, err)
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

func TestFailedRestartHidesEarlierExitCode(t *testing.T) {
	state := cluster.TaskState{State: cluster.TaskDead, Events: []cluster.TaskEvent{
		{Type: cluster.EventTerminated, Time: 1, Details: &cluster.EventDetails{}}, {Type: cluster.EventDriverFailure, Time: 2}}}
	a := api.AllocListStub{AllocFields: api.AllocFields{Name: "shop-web.web[0]", ClientStatus: cluster.ClientFailed, TaskStates: map[string]cluster.TaskStateView{"web": state.View()}}}
	if p := Assess([]Container{NewContainer("shop", a, "web", nil)}, 1, nil, nil); p.Failure != "shop/web-1 could not start" {
		t.Errorf("progress = %+v, want a failure to start", p)
	}
}
