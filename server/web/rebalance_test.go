package web

import (
	"context"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// TestRebalance lists the moves of the named jobs, and rebalances one.
func TestRebalance(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web", "api")
	ctx := context.Background()
	for _, c := range []struct {
		jobs []string
		want int
	}{{nil, 2}, {[]string{"web"}, 1}, {[]string{"web", "api"}, 2}, {[]string{"nothing"}, 0}} {
		if found, err := w.client.Moves(ctx, c.jobs, api.Query{}); err != nil || len(found.Moves) != c.want || found.Stays == nil {
			t.Errorf("jobs %v: %+v, %v; want %d moves", c.jobs, found, err, c.want)
		}
	}
	before := w.Snapshot().Index()
	response, err := w.client.RebalanceJob(ctx, "web", api.Query{})
	if err != nil {
		t.Fatal(err)
	}
	eval := w.Snapshot().Eval(response.EvalID)
	if eval == nil || eval.TriggeredBy != cluster.TriggerRebalance || eval.NodeModifyIndex != before || eval.JobID != "web" {
		t.Errorf("evaluation = %+v, want a rebalance of web at index %d", eval, before)
	}
	if _, err := w.client.RebalanceJob(ctx, "nothing", api.Query{}); cluster.CodeOf(err) != cluster.CodeNotFound {
		t.Errorf("unknown job: %v, want CodeNotFound", err)
	}
}
