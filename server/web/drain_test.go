package web

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func TestDrainEndpoints(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web")
	ctx := context.Background()
	path := "/v1/node/" + nodeID.String()
	out, err := w.client.DrainNode(ctx, nodeID, api.NodeDrainRequest{DrainSpec: &cluster.DrainSpec{Deadline: time.Hour, IgnoreSystemJobs: true},
		Meta: map[string]string{"message": "new disk"}})
	if err != nil || out.NodeModifyIndex != w.Snapshot().Node(nodeID).ModifyIndex || len(out.EvalIDs) != 0 {
		t.Fatalf("got %+v, %v; want the node's index and no evaluations", out, err)
	}
	for _, want := range []string{`"Drain":true`, `"DrainStrategy":{"Deadline":3600000000000,"IgnoreSystemJobs":true,"ForceDeadline":"20`,
		`"SchedulingEligibility":"ineligible"`, `"Status":"draining"`, `"Meta":{"message":"new disk"}`, `"Message":"Node drain strategy set","Subsystem":"Drain"`} {
		if got := w.do("GET", path, "").body; !strings.Contains(got, want) {
			t.Errorf("%s is not in %s", want, got)
		}
	}
	var stubs []api.NodeListStub
	if err := json.Unmarshal([]byte(w.do("GET", "/v1/nodes", "").body), &stubs); err != nil || !stubs[0].Drain || stubs[0].LastDrain.Status != cluster.DrainStatusDraining {
		t.Errorf("in the list: %+v, %v; want a draining node", stubs, err)
	}
	if _, err := w.client.SetNodeEligibility(ctx, nodeID, true); cluster.CodeOf(err) != cluster.CodeRejected || !strings.Contains(err.Error(), "it is draining") {
		t.Errorf("marking a draining node eligible: %v, want CodeRejected", err)
	}
	if _, err := w.client.SetNodeEligibility(ctx, nodeID, false); err != nil {
		t.Error(err)
	}
	if _, err := w.client.DrainNode(ctx, nodeID, api.NodeDrainRequest{DrainSpec: &cluster.DrainSpec{}}); err != nil {
		t.Error(err)
	}
	out, err = w.client.DrainNode(ctx, nodeID, api.NodeDrainRequest{MarkEligible: true})
	if node := w.Snapshot().Node(nodeID); err != nil || !node.Ready() || len(out.EvalIDs) != 1 || node.LastDrain.Status != cluster.DrainStatusCanceled {
		t.Errorf("got %+v, %v; want a canceled drain, a ready node and 1 evaluation", out, err)
	}
	var messages []string
	for _, e := range w.Snapshot().Node(nodeID).Events {
		messages = append(messages, e.Message)
	}
	if text := strings.Join(messages, "; "); !strings.HasSuffix(text, "Node drain strategy set; Node drain strategy updated; Node drain disabled") {
		t.Errorf("node events = %s, want drain set, updated, disabled", text)
	}
	for _, c := range []struct {
		path, body string
		status     int
	}{
		{path + "/drain", `{"DrainSpec": {"Deadline": "1h"}}`, http.StatusBadRequest},
		{path + "/drain", ``, http.StatusBadRequest},
		{"/v1/node/" + otherID.String() + "/drain", `{}`, http.StatusNotFound},
		{"/v1/node/nobody/drain", `{}`, http.StatusNotFound},
	} {
		if got := w.do("PUT", c.path, c.body); got.status != c.status {
			t.Errorf("%s %s: %d %s, want %d", c.path, c.body, got.status, got.body, c.status)
		}
	}
}

// Purging a live node must not stop its allocations.
func TestPurgedLiveNodeReregisters(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web")[0]
	w.apply(&state.DrainNode{At: 1, ID: nodeID, Spec: &cluster.DrainSpec{}, Event: &cluster.NodeEvent{Message: "drain"}})
	before := w.Snapshot().Node(nodeID)
	out, err := w.client.PurgeNode(context.Background(), nodeID)
	if err != nil || out.NodeModifyIndex <= before.ModifyIndex {
		t.Fatalf("got %+v, %v; want a newer node index", out, err)
	}
	sn := w.Snapshot()
	node := sn.Node(nodeID)
	if node == nil || !node.Ready() || node.CreateIndex <= before.CreateIndex || node.DrainStrategy != nil || node.LastDrain != nil || len(node.Events) > 1 || node.Name != before.Name {
		t.Errorf("node = %+v, want a fresh, ready registration", node)
	}
	if after := sn.Alloc(alloc.ID); after == nil || after.ClientStatus != alloc.ClientStatus || after.DesiredStatus != alloc.DesiredStatus {
		t.Errorf("allocation = %+v, want its status unchanged", after)
	}
}

func TestEvaluateAndPurgeNode(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web")[0]
	ctx := context.Background()
	out, err := w.client.EvaluateNode(ctx, nodeID)
	if err != nil || len(out.EvalIDs) != 1 || w.Snapshot().Eval(out.EvalIDs[0]).JobID != "web" {
		t.Fatalf("got %+v, %v; want 1 evaluation of web", out, err)
	}
	w.apply(&state.NodeStatus{At: 1, ID: nodeID, Status: cluster.NodeStatusDown})
	out, err = w.client.PurgeNode(ctx, nodeID)
	if err != nil || len(out.EvalIDs) != 1 || w.Snapshot().Node(nodeID) != nil || w.Snapshot().Alloc(alloc.ID) == nil {
		t.Fatalf("got %+v, %v; want 1 evaluation, the node purged and its allocation kept", out, err)
	}
	if _, err := w.client.PurgeNode(ctx, nodeID); cluster.CodeOf(err) != cluster.CodeNotFound {
		t.Errorf("second purge: %v, want CodeNotFound", err)
	}
	if err := w.Register(ctx, newNode(otherID, "two")); err != nil {
		t.Fatal(err)
	}
	if out, err := w.client.EvaluateNode(ctx, otherID); err != nil || len(out.EvalIDs) != 0 {
		t.Errorf("a node that runs nothing: %+v, %v; want no evaluations", out, err)
	}
}

// TestDrainPreview checks the reported moves, and that the preview changes nothing.
func TestDrainPreview(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web")
	before := w.Snapshot().Index()
	moves, err := w.client.PreviewDrain(context.Background(), nodeID)
	if err != nil || len(moves) != 1 || moves[0].JobID != "web" || moves[0].FromID != nodeID || !moves[0].ToID.IsZero() || !moves[0].Stays || moves[0].Why != "there is no other node" {
		t.Errorf("got %+v, %v; want web to stay for lack of another node", moves, err)
	}
	if w.Snapshot().Index() != before || w.Snapshot().Node(nodeID).DrainStrategy != nil {
		t.Error("the preview changed the state")
	}
	w.expectError("GET", "/v1/node/00000000-0000-4000-8000-0000000000ff/drain", "", 404, "node not found")
}

func TestDrainThatIsCanceledWithoutEligibilityEvaluatesItsJobs(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web")
	if _, err := w.client.DrainNode(t.Context(), nodeID, api.NodeDrainRequest{DrainSpec: &cluster.DrainSpec{}}); err != nil {
		t.Fatal(err)
	}
	if out, err := w.client.DrainNode(t.Context(), nodeID, api.NodeDrainRequest{}); err != nil || len(out.EvalIDs) != 1 {
		t.Errorf("got %+v, %v; want 1 evaluation", out, err)
	}
}
