// This file waits for the cluster to reach a state, and checks the state after each row.

package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// until calls try until it succeeds. It pauses longer after a slow call, so that polling takes a
// small share of the CPU.
func until(ctx context.Context, what string, try func() error) error {
	var last error
	for {
		start := time.Now()
		err := try()
		if err == nil {
			return nil
		}
		if ctx.Err() == nil || last == nil {
			last = err
		}
		if !timeutil.Sleep(ctx, min(max(3*time.Since(start), 2*time.Millisecond), 500*time.Millisecond)) {
			return fmt.Errorf("wait until %s: %w: %w", what, ctx.Err(), last)
		}
	}
}

// awaitPlanned waits until no evaluation is pending. A plan and its evaluation's new status are
// committed together.
func (c *testCluster) awaitPlanned(ctx context.Context) error {
	return until(ctx, "all evaluations are planned", func() error {
		evals, _, err := c.leader.api.Evaluations(ctx, api.Query{PerPage: 1, Params: url.Values{"status": {cluster.EvalPending}}})
		if err == nil && len(evals) > 0 {
			err = fmt.Errorf("job %s has a pending evaluation", evals[0].JobID)
		}
		return err
	})
}

// awaitRunning waits until the leader has all allocations of the jobs with the prefix as running.
func (c *testCluster) awaitRunning(ctx context.Context, prefix string) error {
	return until(ctx, "all allocations run", func() error {
		_, err := c.checkJobs(ctx, c.leader, prefix)
		return err
	})
}

// checkJobs returns an error unless exactly the wanted allocations of the jobs with the prefix run,
// according to the server's own state. It also returns the number of their lost allocations.
func (c *testCluster) checkJobs(ctx context.Context, s *serverProcess, prefix string) (lost int, err error) {
	var jobs []struct {
		ID         string
		JobSummary cluster.JobSummary
	}
	if _, err := s.api.Get(ctx, api.JobsList.Path, api.Query{Stale: true, Prefix: prefix}, &jobs); err != nil {
		return 0, err
	}
	summaries := map[string]cluster.GroupSummary{}
	for _, job := range jobs {
		summaries[job.ID] = job.JobSummary.Summary["app"]
	}
	for id, count := range c.jobs {
		got := summaries[id]
		if strings.HasPrefix(id, prefix) && got != (cluster.GroupSummary{Running: count, Lost: got.Lost}) {
			return 0, fmt.Errorf("job %s should run %d allocations, but %s has %+v", id, count, s.name, got)
		}
		lost += got.Lost
	}
	return lost, nil
}

// awaitSettled waits until all allocations run and all deployments have succeeded.
func (c *testCluster) awaitSettled(ctx context.Context) error {
	if err := errors.Join(c.awaitPlanned(ctx), c.awaitRunning(ctx, "")); err != nil {
		return err
	}
	return until(ctx, "all deployments have succeeded", func() error {
		var deployments []struct{ JobID, Status string }
		_, err := c.leader.api.Get(ctx, api.DeploysList.Path, api.Query{}, &deployments)
		for _, d := range deployments {
			if d.Status != cluster.DeploymentSuccessful {
				timeutil.Sleep(ctx, 250*time.Millisecond) // this wait is not measured
				return fmt.Errorf("the deployment of job %s is %s", d.JobID, d.Status)
			}
		}
		return err
	})
}

// awaitDown waits until the leader declares the node down.
func (c *testCluster) awaitDown(ctx context.Context, id cluster.ID) error {
	for index := uint64(0); ; {
		node, meta, err := c.leader.api.Node(ctx, id, api.Query{Index: index, Stale: true})
		if err != nil || node.Status == cluster.NodeStatusDown {
			return err
		}
		index = meta.Index
	}
}

// awaitLeases waits until a leader has confirmed a heartbeat of every live node after the time.
func (c *testCluster) awaitLeases(ctx context.Context, after time.Time) error {
	return until(ctx, "all nodes hold a lease", func() error {
		stats, err := c.nodeStats()
		if err == nil && stats.OldestLease < after.UnixNano() {
			timeutil.Sleep(ctx, 50*time.Millisecond)
			err = errors.New("some nodes have not reached the leader")
		}
		return err
	})
}

// check verifies that no live node was ever declared down, that every server has the wanted
// allocations as running, and that the nodes run as many within their capacity.
func (c *testCluster) check(ctx context.Context) error {
	nodes, _, err := c.leader.api.Nodes(ctx, api.Query{})
	if err != nil {
		return err
	}
	killed := map[cluster.ID]bool{}
	for _, p := range c.nodeProcesses {
		for i := range p.config.Count {
			killed[nodeID(p.config.First+i)] = p.killed
		}
	}
	for _, n := range nodes {
		if !killed[n.ID] && (n.Status != cluster.NodeStatusReady || n.ModifyIndex != n.CreateIndex) {
			return fmt.Errorf("node %s was wrongly declared down; it is now %s, and its events are %+v", n.Name, n.Status, c.nodeEvents(ctx, n.ID))
		}
	}
	if len(nodes) != c.size {
		return fmt.Errorf("the servers know %d of %d nodes", len(nodes), c.size)
	}
	for _, s := range c.liveServers() {
		lost := 0
		if err := until(ctx, s.name+" has caught up", func() (err error) { lost, err = c.checkJobs(ctx, s, ""); return err }); err != nil {
			return err
		}
		if lost != c.lostAllocs {
			return fmt.Errorf("%s has %d lost allocations, but the killed nodes ran %d", s.name, lost, c.lostAllocs)
		}
	}
	stats, err := c.nodeStats()
	if err != nil {
		return err
	}
	want := 0
	for _, count := range c.jobs {
		want += count
	}
	if stats.Running != want || stats.Fullest > c.capacity {
		return fmt.Errorf("the nodes run %d allocations instead of %d, and up to %d each with capacity for %d", stats.Running, want, stats.Fullest, c.capacity)
	}
	fmt.Fprintf(c.out, "  checked: %d allocations run and are healthy, and no live node was declared down\n", want)
	fmt.Fprintf(c.out, "  longest time between a node's heartbeats so far: %.1f s\n", stats.LongestGap.Seconds())
	return nil
}

// nodeEvents returns a node's events for an error message, or nothing if they cannot be read.
func (c *testCluster) nodeEvents(ctx context.Context, id cluster.ID) []cluster.NodeEvent {
	node, _, err := c.leader.api.Node(ctx, id, api.Query{})
	if err != nil {
		return nil
	}
	return node.Events
}
