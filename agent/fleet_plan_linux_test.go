package agent

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// plan requests a job plan through a node.
func (f *fleet) plan(n *fleetNode, job *cluster.Job) *api.JobPlanResponse {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.t.Context(), 20*time.Second)
	defer cancel()
	start := time.Now()
	resp, err := n.client.PlanJob(ctx, job, true)
	f.logEvent("plan %s through %s in %s: %v", job.ID, n.name, time.Since(start), err)
	if err != nil {
		f.t.Fatalf("%s: plan through %s: %v", fakeNow(), n.name, err)
	}
	return resp
}

// planSummary formats a plan for comparison.
func planSummary(resp *api.JobPlanResponse) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s at %d: %+v", resp.Diff.Type, resp.JobModifyIndex, resp.Annotations.DesiredTGUpdates)
	for _, p := range resp.Placements {
		fmt.Fprintf(&b, " %s on %s", p.Name, p.NodeName)
	}
	return b.String()
}

// Every node must return the leader's plan, and planning must change nothing. The leader then fails
// between a plan and the registration of that job.
func TestPlanWorksThroughAnyNode(t *testing.T) {
	runFleet(t, 1, 3, 1, func(f *fleet) {
		f.advance(30 * time.Second)
		f.register("job-0")
		f.advance(20 * time.Second)
		job := f.jobs["job-0"].candidates[0]
		more := *job
		more.TaskGroups = []cluster.TaskGroup{job.TaskGroups[0]}
		more.TaskGroups[0].Count++
		leader := f.leader()
		unchanged, want := planSummary(f.plan(leader, job)), planSummary(f.plan(leader, &more))
		if !strings.HasPrefix(unchanged, cluster.DiffNone) || !strings.HasPrefix(want, cluster.DiffEdited) || !strings.Contains(want, "Place:1") {
			f.t.Errorf("plans = %q and %q, want no change and one placement", unchanged, want)
		}
		for _, n := range f.nodes {
			if have := planSummary(f.plan(n, job)); have != unchanged {
				f.t.Errorf("plan through %s = %q, want the leader's %q", n.name, have, unchanged)
			}
			if have := planSummary(f.plan(n, &more)); have != want {
				f.t.Errorf("plan through %s = %q, want the leader's %q", n.name, have, want)
			}
		}
		index := f.plan(leader, &more).JobModifyIndex

		f.logEvent("crash %s", leader.name)
		leader.crash(true)
		start, side := time.Now(), f.nodes[3]
		if resp := f.plan(side, &more); resp.JobModifyIndex != index || resp.Diff.Type != cluster.DiffEdited || resp.Annotations.DesiredTGUpdates[more.TaskGroups[0].Name].Place != 1 {
			f.t.Errorf("plan after losing the leader = %s, want one placement", planSummary(resp))
		}
		if took := time.Since(start); took > 10*time.Second {
			f.t.Errorf("after the leader's loss a plan took %v, want at most 10s", took)
		}
		f.mu.Lock()
		f.limit["job-0"] += 2
		f.mu.Unlock()
		before := index - 1
		if _, err := side.client.RegisterJob(f.t.Context(), &more, api.RegisterOptions{CheckIndex: &before}); cluster.CodeOf(err) != cluster.CodeConflict && cluster.CodeOf(err) != cluster.CodeRejected {
			f.t.Errorf("register with check index %d instead of %d: error = %v, want a conflict", before, index, err)
		}
		f.entryNode = side
		f.write("register job-0 as planned", "job-0", &more, func(ctx context.Context, client *api.Client) error {
			_, err := client.RegisterJob(ctx, &more, api.RegisterOptions{CheckIndex: &index})
			return err
		})
		if len(f.jobs["job-0"].candidates) != 1 {
			f.t.Errorf("%s: the planned job was not registered", fakeNow())
		}
		f.entryNode = nil
		leader.recoverNode()
	})
}
