package ui

import (
	"net/url"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// TestRestartStreamsProgress restarts one allocation, fails on the next, and skips the last.
func TestRestartStreamsProgress(t *testing.T) {
	w := newTestUI(t)
	var stubs []api.AllocListStub
	for i := range byte(3) {
		a := api.AllocListStub{}
		a.ID, a.Name, a.CreateIndex, a.ClientStatus = cluster.ID{i + 1}, "x.web["+string('0'+i)+"]"+hostileText, uint64(i), cluster.ClientRunning
		a.TaskStates = map[string]cluster.TaskStateView{"web": {State: cluster.TaskRunning}}
		stubs = append(stubs, a)
		w.responses["GET /v1/allocation/"+a.ID.String()] = &cluster.Allocation{ID: a.ID, Job: &cluster.Job{ID: "x", TaskGroups: []cluster.TaskGroup{{Name: "web", Tasks: []cluster.Task{{Name: "web"}}}}}, TaskGroup: "web", ClientStatus: cluster.ClientRunning,
			TaskStates: []cluster.TaskState{{Name: "web", State: cluster.TaskRunning, Events: []cluster.TaskEvent{{Type: cluster.EventStarted, Time: 5}}}}}
		w.responses["PUT /v1/client/allocation/"+a.ID.String()+"/restart"] = map[string]any{}
	}
	w.responses["PUT /v1/client/allocation/"+stubs[1].ID.String()+"/restart"] = cluster.Errorf(cluster.CodeUnavailable, "its node does not answer")
	w.responses["GET /v1/job/x/allocations"] = stubs
	if got := w.post("/ui/jobs/x/restart", url.Values{"batch": {"1"}}); got.Code != 403 {
		t.Errorf("without an origin: status %d, want 403", got.Code)
	}
	got := w.post("/ui/jobs/x/restart", url.Values{"batch": {"1"}}, sameOriginHeaders...).Body.String()
	at := 0
	for _, want := range []string{"[0]", "restarting on", "[0]", "is running again", "[1]", "restarting on", "[1]", "failed to restart: its node does not answer", "Restart aborted", "</html>"} {
		next := strings.Index(got[at:], want)
		if next < 0 {
			t.Fatalf("want %q next in:\n%s", want, got)
		}
		at += next
	}
	if strings.Contains(got, "<img") || strings.Contains(got, "\u202e") || w.wasRequested("PUT /v1/client/allocation/"+stubs[2].ID.String()+"/restart") {
		t.Errorf("user text is not escaped, or the last allocation was restarted too:\n%s", got)
	}
}
