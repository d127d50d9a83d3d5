package web

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// upgradeNode registers the node again as one that can skip the shutdown delay.
func (a *testAPI) upgradeNode() {
	node := newNode(nodeID, "one")
	node.Attributes[cluster.AttributeSkipShutdownDelay] = "1"
	a.apply(&state.RegisterNode{At: 1, Node: node})
}

func TestStopOptionsReachTheNode(t *testing.T) {
	for _, c := range []struct {
		requests    []string // ID stands for the allocation's
		description string
	}{
		{[]string{"PUT /v1/allocation/ID/stop?reschedule=true"}, "rescheduled by a user"},
		{[]string{"PUT /v1/allocation/ID/stop?no_shutdown_delay=true"}, "stopped by a user, without the shutdown delay"},
		{[]string{"PUT /v1/allocation/ID/stop?reschedule=true&no_shutdown_delay=true"}, "rescheduled by a user, without the shutdown delay"},
		{[]string{"DELETE /v1/job/web?no_shutdown_delay=true", "DELETE /v1/job/web?no_shutdown_delay=true"}, "the job was stopped, without the shutdown delay"},
		{[]string{"DELETE /v1/job/web?no_shutdown_delay=true&purge=true"}, "the job was purged, without the shutdown delay"},
		{[]string{"PUT /v1/allocation/ID/stop", "DELETE /v1/job/web?no_shutdown_delay=true"}, "stopped by a user, without the shutdown delay"},
	} {
		w := newTestAPI(t)
		allocs := w.populate("web", "other")
		w.upgradeNode()
		for _, request := range c.requests {
			method, path, _ := strings.Cut(strings.Replace(request, "ID", allocs[0].ID.String(), 1), " ")
			w.mustDo(method, path, "")
		}
		got := w.Snapshot().Alloc(allocs[0].ID)
		if !got.ServerTerminal() || got.Details().DesiredDescription != c.description || got.AllocModifyIndex <= allocs[0].AllocModifyIndex {
			t.Errorf("%v: %s, %q; want stopped with %q", c.requests, got.DesiredStatus, got.Details().DesiredDescription, c.description)
		}
		if shown := api.StubOf(got).DesiredTransition; (shown.Reschedule != nil) != strings.Contains(c.description, "resched") || (shown.NoShutdownDelay != nil) != strings.Contains(c.description, "delay") {
			t.Errorf("%v: transition %+v, want it to match %q", c.requests, shown, c.description)
		}
		if w.Snapshot().Alloc(allocs[1].ID).ServerTerminal() {
			t.Errorf("%v stopped another job", c.requests)
		}
	}
}

func TestNoShutdownDelayIsRefusedForOlderNode(t *testing.T) {
	w := newTestAPI(t)
	id := w.populate("web")[0].ID
	for path, method := range map[string]string{api.AllocStop.URL(id.String()): "PUT", api.AllocRestart.URL(id.String()): "PUT", "/v1/job/web": "DELETE"} {
		if got := w.do(method, path+"?no_shutdown_delay=true", ""); got.status != 501 || !strings.Contains(got.body, "node one runs an older version") {
			t.Errorf("%s: %d %s, want 501 about the older node", path, got.status, got.body)
		}
	}
	if w.Snapshot().Alloc(id).ServerTerminal() || w.Snapshot().Job("default", "web").Stop {
		t.Error("a rejected request stopped the job or its allocation")
	}
}

func TestRefusedJobStopLeavesAllocationsRunning(t *testing.T) {
	w := newTestAPI(t)
	id := w.populate("web")[0].ID
	_, err := w.Apply(t.Context(), &state.SkipShutdownDelay{Stop: &state.DeregisterJob{Namespace: "default", ID: "web", JobModifyIndex: 1}})
	if cluster.CodeOf(err) != cluster.CodeConflict || w.Snapshot().Alloc(id).ServerTerminal() {
		t.Errorf("got %v, allocation %s; want CodeConflict and run", err, w.Snapshot().Alloc(id).DesiredStatus)
	}
}
