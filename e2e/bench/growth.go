// This file measures whether the agent's CPU time per operation grows with the size of the state.
// Each row measures at one size, and at ten times that size.

package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// growthFactor is the ratio of the two sizes.
const growthFactor = 10

// growthRun is an agent whose CPU time is measured.
type growthRun struct {
	*agent
	procs        processGroup
	measurements []measurement
}

// startGrowthRun starts `agent -dev`, and waits until its node is ready.
func (b *bench) startGrowthRun(ctx context.Context) (*growthRun, error) {
	a, err := b.launch(ctx, "-dev")
	if err != nil {
		return nil, err
	}
	g := &growthRun{agent: a}
	if err = a.awaitReady(ctx); err == nil {
		g.procs, err = findProcesses(a.cmd.Process.Pid)
	}
	if err != nil {
		a.stop()
		return nil, err
	}
	return g, nil
}

// awaitIdle returns the usage once the agent uses less than 2 % of a core.
func (g *growthRun) awaitIdle(ctx context.Context) (last usage, err error) {
	const period = 200 * time.Millisecond
	err = until(ctx, "the agent is idle", func(context.Context) error {
		from, to, err := g.procs.usageOver(period)
		if last = to; err == nil && to.cpu-from.cpu > period/50 {
			return errNotYet
		}
		return err
	})
	return last, err
}

// record adds a measurement: the CPU time per operation of work, which performs n operations. It
// includes what the agent does afterwards, until it is idle.
func (g *growthRun) record(ctx context.Context, name string, n int, work func() error) error {
	before, err := g.awaitIdle(ctx)
	if err != nil {
		return err
	}
	if err := work(); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	after, err := g.awaitIdle(ctx)
	g.measurements = append(g.measurements, milliseconds(name, (after.cpu-before.cpu)/time.Duration(n)))
	return err
}

// repeat calls do with the numbers from first up to, but not including, end.
func repeat(first, end int, do func(i int) error) error {
	for i := first; i < end; i++ {
		if err := do(i); err != nil {
			return err
		}
	}
	return nil
}

// unplaceableJobs measures the registration of service jobs that no node can run, and a change of
// node metadata, after which all of them are scheduled again.
func (b *bench) unplaceableJobs(ctx context.Context) ([]measurement, error) {
	g, err := b.startGrowthRun(ctx)
	if err != nil {
		return nil, err
	}
	defer g.stop()
	register := func(i int) error {
		t := task("/bin/true")
		if i%2 == 0 {
			t["Resources"] = map[string]any{"CPU": 1, "MemoryMB": 4 << 20}
		} else {
			t["Constraints"] = []any{map[string]any{"LTarget": "${meta.rack}", "Operand": "=", "RTarget": "none"}}
		}
		return g.register(ctx, "job-"+strconv.Itoa(i), "service", 1, t)
	}
	step, have := 2*b.jobs, 0
	for _, size := range []int{step, growthFactor * step} {
		if err := repeat(have, size-step, register); err != nil {
			return nil, err
		}
		have = size
		err := g.record(ctx, fmt.Sprintf("CPU to register an unplaceable job, of %d", size), step, func() error { return repeat(size-step, size, register) })
		if err != nil {
			return nil, err
		}
		err = g.record(ctx, fmt.Sprintf("CPU for a node meta change with %d unplaceable jobs", size), 1, func() error { return g.setNodeMeta(ctx, strconv.Itoa(size)) })
		if err != nil {
			return nil, err
		}
	}
	return g.measurements, nil
}

// setNodeMeta changes the node's metadata, and waits until the servers have it.
func (a *agent) setNodeMeta(ctx context.Context, value string) error {
	nodes, _, err := a.api.Nodes(ctx, api.Query{})
	if err != nil {
		return err
	}
	if _, err := a.api.Put(ctx, "/v1/client/metadata", api.Query{}, map[string]any{"Meta": map[string]string{"bench": value}}, nil); err != nil {
		return err
	}
	return until(ctx, "the node has its new metadata", func(ctx context.Context) error {
		wait(100 * pollInterval)
		node, _, err := a.api.Node(ctx, nodes[0].ID, api.Query{})
		if err == nil && node.Meta["bench"] != value {
			return errNotYet
		}
		return err
	})
}

// concurrentDispatches shortens the row: a node reports at most every 150 ms, so jobs that run one
// after the other would take that long each.
const concurrentDispatches = 10

// dispatches measures dispatched jobs from the request to their end, beside those that have ended.
func (b *bench) dispatches(ctx context.Context) ([]measurement, error) {
	g, err := b.startGrowthRun(ctx)
	if err != nil {
		return nil, err
	}
	defer g.stop()
	job := map[string]any{"ID": "parent", "Type": "batch", "ParameterizedJob": map[string]any{}, "TaskGroups": []any{map[string]any{
		"Name": "group", "Tasks": []any{task("/bin/true")}, "EphemeralDisk": map[string]any{"SizeMB": 11},
	}}}
	if _, err := g.api.Put(ctx, "/v1/jobs", api.Query{}, map[string]any{"Job": job}, nil); err != nil {
		return nil, err
	}
	dispatch := func() error {
		var out struct{ DispatchedJobID string }
		if _, err := g.api.Put(ctx, "/v1/job/parent/dispatch", api.Query{}, map[string]any{}, &out); err != nil {
			return err
		}
		var query api.Query // a blocking query, because polling would add CPU time
		return until(ctx, out.DispatchedJobID+" is dead", func(ctx context.Context) error {
			job, meta, err := g.api.Job(ctx, out.DispatchedJobID, query)
			if err == nil && job.Status != cluster.JobStatusDead {
				query.Index, err = meta.Index, errNotYet
			}
			return err
		})
	}
	dispatchAll := func(n int) error {
		var workers sync.WaitGroup
		errs := make([]error, concurrentDispatches)
		for i := range errs {
			workers.Go(func() {
				for job := i; job < n && errs[i] == nil; job += len(errs) {
					errs[i] = dispatch()
				}
			})
		}
		workers.Wait()
		return errors.Join(errs...)
	}
	step, have := 3*b.jobs, 0
	for _, size := range []int{step, growthFactor * step} {
		if err := dispatchAll(size - step - have); err != nil {
			return nil, err
		}
		have = size
		if err := g.record(ctx, fmt.Sprintf("CPU to run a dispatched job, of %d", size), step, func() error { return dispatchAll(step) }); err != nil {
			return nil, err
		}
	}
	return g.measurements, nil
}

// keyRotation measures a rotation of the root key, until all variables are re-encrypted and the old
// key is deleted.
func (b *bench) keyRotation(ctx context.Context) ([]measurement, error) {
	g, err := b.startGrowthRun(ctx)
	if err != nil {
		return nil, err
	}
	defer g.stop()
	put := func(i int) error {
		path := "bench/" + strconv.Itoa(i)
		_, err := g.api.Put(ctx, "/v1/var/"+path, api.Query{}, map[string]any{"Path": path, "Items": map[string]string{"value": "some text"}}, nil)
		return err
	}
	rotate := func() error {
		if _, err := g.api.RotateRootKey(ctx); err != nil {
			return err
		}
		return until(ctx, "the old key is deleted", func(ctx context.Context) error {
			wait(400 * pollInterval) // listing the keys counts the variables of each
			keys, err := g.api.RootKeys(ctx)
			if err == nil && len(keys) != 1 {
				return errNotYet
			}
			return err
		})
	}
	step, have := 5*b.jobs, 0
	for _, size := range []int{step, growthFactor * step} {
		if err := repeat(have, size, put); err != nil {
			return nil, err
		}
		have = size
		if err := g.record(ctx, fmt.Sprintf("CPU for a key rotation over %d variables", size), 1, rotate); err != nil {
			return nil, err
		}
	}
	return g.measurements, nil
}
