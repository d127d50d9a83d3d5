// This file defines the rows of the benchmark, and how each is measured.

package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// row is one measurement.
type row struct {
	name               string
	nodes, jobs, count int
	connections        int  // over which jobs are submitted
	spread             bool // jobs have a spread block on the node ID
	// event is the failure to measure once the jobs run. If it is empty, their placement is measured.
	event string
}

// The events of rows.
const (
	nodeLoss   = "2 % of the nodes are killed"
	leaderLoss = "the leader is killed"
)

// lostShare is the number of nodes for each one that nodeLoss kills.
const lostShare = 50

// allRows are in the order in which they run. Rows with an event share the jobs of the row "full".
//
// What limits them, in shares of the leader's CPU time:
//
//   - small: a fixed cost per job. HTTP takes 30 %, planning 24 %, deployments 9 % and the Raft log 8 %.
//   - large: planning competes with the nodes' requests (28 %) and TLS handshakes (27 %).
//   - full: node requests take 39 %, garbage collection 18 %, planning 11 % and the state store 10 %. The
//     leader's heap also has the buffers of 15,000 TLS connections. It paces its responses and handshakes,
//     so that Raft is not starved.
//   - loss: the nodes' last heartbeats are spread over 5 s, and so are their timeouts. Planning, on one
//     goroutine, takes 40 %: each affected job reads its 1,000 allocations and scores all nodes.
var allRows = []row{
	{name: "small", nodes: 1000, jobs: 1000, count: 10, connections: 8},
	{name: "spread", nodes: 1000, jobs: 5, count: 300, connections: 1, spread: true},
	{name: "large", nodes: 5000, jobs: 10, count: 1000, connections: 1},
	{name: "full", nodes: 5000, jobs: 1000, count: 1000, connections: 8},
	{name: "loss", nodes: 5000, jobs: 1000, count: 1000, connections: 8, event: nodeLoss},
	{name: "leader", nodes: 5000, jobs: 1000, count: 1000, connections: 8, event: leaderLoss},
}

func (r row) describe() string {
	text := fmt.Sprintf("%d nodes, %d jobs of %d", r.nodes, r.jobs, r.count)
	switch {
	case r.event != "":
		return text + "; " + r.event
	case r.spread:
		return text + ", spread over nodes"
	case r.connections > 1:
		return fmt.Sprintf("%s, submitted over %d connections", text, r.connections)
	}
	return text
}

// jobPrefix starts the IDs of the row's jobs.
func (r row) jobPrefix() string {
	if r.event != "" {
		return "full-"
	}
	return r.name + "-"
}

// selectRows returns the named rows, or all rows, with the non-zero sizes of size.
func selectRows(names []string, size row) (rows []row, err error) {
	for _, name := range names {
		if !slices.ContainsFunc(allRows, func(r row) bool { return r.name == name }) {
			return nil, fmt.Errorf("unknown row %q: -h lists the rows", name)
		}
	}
	if size.nodes < 0 || size.nodes == 1 || size.nodes > maxNodes || size.jobs < 0 || size.count < 0 {
		return nil, fmt.Errorf("invalid size: expected 2 to %d nodes, and a positive number of jobs and allocations", maxNodes)
	}
	for _, r := range allRows {
		if len(names) == 0 || slices.Contains(names, r.name) {
			r.nodes, r.jobs, r.count = cmp.Or(size.nodes, r.nodes), cmp.Or(size.jobs, r.jobs), cmp.Or(size.count, r.count)
			rows = append(rows, r)
		}
	}
	return rows, nil
}

// nodeCapacity returns how many allocations must fit on a node, so that the jobs of all rows fit
// with 3 % to spare after the loss of nodes. It is at least 200, or 10 times the average.
func nodeCapacity(rows []row) int {
	total, counted := 0, map[string]bool{}
	for _, r := range rows {
		if !counted[r.jobPrefix()] {
			counted[r.jobPrefix()] = true
			total += r.jobs * r.count
		}
	}
	average := total*103/100/(rows[0].nodes-lostNodes(rows[0].nodes)) + 1
	return max(average, min(200, 10*average))
}

// lostNodes returns how many of the nodes nodeLoss kills.
func lostNodes(nodes int) int { return max(1, nodes/lostShare) }

// runRow measures a row, checks the resulting state, and prints the result.
func (c *testCluster) runRow(ctx context.Context, r row) error {
	fmt.Fprintf(c.out, "\n%s: %s (load average %s)\n", r.name, r.describe(), loadAverage())
	measure := c.measurePlacement
	if r.event != "" {
		if _, exists := c.jobs[r.jobPrefix()+"0"]; !exists {
			if err := c.submit(ctx, r); err != nil {
				return err
			}
			if err := c.awaitSettled(ctx); err != nil {
				return err
			}
		}
		measure = map[string]func(context.Context, row) error{nodeLoss: c.measureNodeLoss, leaderLoss: c.measureLeaderLoss}[r.event]
	}
	if err := measure(ctx, r); err != nil {
		return err
	}
	if err := c.awaitSettled(ctx); err != nil {
		return err
	}
	if err := c.check(ctx); err != nil {
		return err
	}
	c.printPeakMemory()
	return c.writeHeapProfiles(ctx, r.name)
}

// measurePlacement measures the time from the first submission until all placements are committed,
// and until all allocations are reported running.
func (c *testCluster) measurePlacement(ctx context.Context, r row) error {
	recording := c.record(ctx, r.name)
	defer recording.stop()
	start := time.Now()
	if err := c.submit(ctx, r); err != nil {
		return err
	}
	submitted := time.Since(start)
	if err := c.awaitPlanned(ctx); err != nil {
		return err
	}
	placed := time.Since(start)
	if err := c.awaitRunning(ctx, r.jobPrefix()); err != nil {
		return err
	}
	total := r.jobs * r.count
	fmt.Fprintf(c.out, "  submitted after %.3f s; %d placements committed after %.3f s (%.0f per second); all running after %.3f s\n",
		submitted.Seconds(), total, placed.Seconds(), float64(total)/placed.Seconds(), time.Since(start).Seconds())
	recording.printCPU()
	return nil
}

// measureNodeLoss measures the time from when the first lost node is declared down until all
// replacements are committed, and until they are reported running.
func (c *testCluster) measureNodeLoss(ctx context.Context, r row) error {
	victim := c.nodeProcesses[0]
	before, err := victim.stats()
	if err != nil {
		return err
	}
	victim.kill()
	killed := time.Now()
	var (
		first     time.Time
		recording *recording
		once      sync.Once
	)
	group, watching := errgroup.WithContext(ctx)
	for i := range victim.config.Count {
		group.Go(func() error {
			err := c.awaitDown(watching, nodeID(victim.config.First+i))
			once.Do(func() { first, recording = time.Now(), c.record(ctx, r.name) })
			return err
		})
	}
	err = group.Wait()
	defer recording.stop()
	if err != nil {
		return err
	}
	detected := time.Since(first)
	if err := c.awaitPlanned(ctx); err != nil {
		return err
	}
	placed := time.Since(first)
	if err := c.awaitRunning(ctx, ""); err != nil {
		return err
	}
	fmt.Fprintf(c.out, "  %d nodes with %d allocations killed; the first was declared down after %.1f s. From then:\n", victim.config.Count, before.Running, first.Sub(killed).Seconds())
	fmt.Fprintf(c.out, "  all declared down after %.3f s; replacements committed after %.3f s; all running after %.3f s\n",
		detected.Seconds(), placed.Seconds(), time.Since(first).Seconds())
	recording.printCPU()
	c.lostAllocs = before.Running
	return nil
}

// measureLeaderLoss measures the time from the leader's death until a job that is submitted at that
// moment is placed, and until all nodes hold a lease with the new leader.
func (c *testCluster) measureLeaderLoss(ctx context.Context, r row) error {
	c.leader.kill()
	start := time.Now()
	recording := c.record(ctx, r.name)
	defer recording.stop()
	c.leader = c.liveServers()[0] // it forwards requests until the new leader is known
	probe := row{name: "probe", jobs: 1, count: 1, connections: 1}
	if err := until(ctx, "a job is accepted", func() error { return c.submit(ctx, probe) }); err != nil {
		return err
	}
	accepted := time.Since(start)
	if err := c.awaitPlanned(ctx); err != nil {
		return err
	}
	placed := time.Since(start)
	if err := c.findLeader(ctx); err != nil {
		return err
	}
	if err := c.awaitLeases(ctx, start.Add(accepted)); err != nil {
		return err
	}
	fmt.Fprintf(c.out, "  a new job was accepted after %.3f s and placed after %.3f s; all nodes had a new lease after %.3f s\n",
		accepted.Seconds(), placed.Seconds(), time.Since(start).Seconds())
	recording.printCPU()
	return nil
}

// The resources of one allocation.
const allocCPU, allocMemoryMB, allocDiskMB = 100, 128, 300

// submit registers the row's jobs.
func (c *testCluster) submit(ctx context.Context, r row) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(r.connections)
	for i := range r.jobs {
		id := fmt.Sprint(r.jobPrefix(), i)
		c.jobs[id] = r.count
		job := map[string]any{"ID": id, "Type": cluster.JobTypeService, "TaskGroups": []any{map[string]any{
			"Name": "app", "Count": r.count, "EphemeralDisk": map[string]any{"SizeMB": allocDiskMB},
			"Tasks": []any{map[string]any{
				"Name": "app", "Driver": "docker", "Config": map[string]any{"image": "registry.example/app:1"},
				"Resources": map[string]any{"CPU": allocCPU, "MemoryMB": allocMemoryMB},
			}},
		}}}
		if r.spread {
			job["Spreads"] = []any{map[string]any{"Attribute": "${node.unique.id}", "Weight": 100}}
		}
		group.Go(func() error {
			if _, err := c.leader.api.Put(ctx, api.JobsRegister.Path, api.Query{}, map[string]any{"Job": job}, nil); err != nil {
				return fmt.Errorf("submit job %s: %w", id, err)
			}
			return nil
		})
	}
	return group.Wait()
}
