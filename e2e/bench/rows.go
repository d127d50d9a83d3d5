package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/cluster/cluster/server/api"
)

// start measures from the exec of `agent -dev` to the first job that is accepted.
//
// In a trace, 18 % passes until the supervisor has started the agent, 32 % until it has read its
// configuration and opened its ports, 11 % creates keys and certificates, and 38 % is Raft's
// election, barrier and first entries, with about 20 fdatasync calls.
func (b *bench) start(ctx context.Context) error {
	var output, accepted []time.Duration
	for range b.runs {
		begin := time.Now()
		a, err := b.launch(ctx, "-dev")
		if err != nil {
			return err
		}
		output = append(output, time.Since(begin))
		err = until(ctx, "a job is accepted", func(ctx context.Context) error {
			return a.submit(ctx, "first", "batch", 1, "/bin/true")
		})
		accepted = append(accepted, time.Since(begin))
		a.stop()
		if err != nil {
			return err
		}
	}
	fmt.Printf("start: agent start to the first accepted job: %s\n", summarize(accepted))
	fmt.Printf("  agent start to ports open: %s\n", summarize(output))
	return nil
}

// startOnDisk starts a node with a persistent data directory, and waits until it is ready.
func (b *bench) startOnDisk(ctx context.Context, name string, args ...string) (*agent, error) {
	a, err := b.launch(ctx, append(args, "-bootstrap", "-data-dir", filepath.Join(b.dir, name))...)
	if err != nil {
		return nil, err
	}
	if err := a.awaitReady(ctx); err != nil {
		a.stop()
		return nil, err
	}
	return a, nil
}

// settledUsage returns the agent's processes and their usage after the settling time.
func (b *bench) settledUsage(a *agent) (procs processGroup, at usage, err error) {
	wait(b.settle)
	if procs, err = findProcesses(a.cmd.Process.Pid); err == nil {
		at, err = procs.usage()
	}
	return procs, at, err
}

// usageOver returns the usage at the start and at the end of a period.
func (g processGroup) usageOver(rest time.Duration) (from, to usage, err error) {
	if from, err = g.usage(); err == nil {
		wait(rest)
		to, err = g.usage()
	}
	return from, to, err
}

// idleTasks is the number of tasks that the row "tasks" starts.
const idleTasks = 200

// tasks measures the agent's overhead for many idle tasks.
func (b *bench) tasks(ctx context.Context) error {
	a, err := b.startOnDisk(ctx, "tasks")
	if err != nil {
		return err
	}
	defer a.stop()
	return b.measureIdleTasks(ctx, a, task("/bin/sleep", "1000000"))
}

// measureIdleTasks measures the agent's overhead for many allocations of the given idle task.
func (b *bench) measureIdleTasks(ctx context.Context, a *agent, idle map[string]any) (err error) {
	procs, before, err := b.settledUsage(a)
	if err != nil {
		return err
	}
	if err := a.register(ctx, "many", "service", idleTasks, idle); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, a.purge(ctx, "many")) }()
	if err := a.awaitRunning(ctx, "many", idleTasks); err != nil {
		return err
	}
	start, err := procs.usage()
	if err != nil {
		return err
	}
	wait(3 * b.settle)
	from, to, err := procs.usageOver(b.settle)
	if err != nil {
		return err
	}
	fmt.Printf("tasks: %d idle tasks add %.1f MB to the agent and supervisor: %.1f MB before, %.1f MB when all ran, %.1f MB %v later\n",
		idleTasks, megabytes(from.pss-before.pss), megabytes(before.pss), megabytes(start.pss), megabytes(from.pss), 3*b.settle)
	fmt.Printf("  starting them took %v and %v of CPU\n", start.at.Sub(before.at).Round(time.Millisecond), start.ticks-before.ticks)
	fmt.Printf("  idle with the tasks: %s\n", to.since(from))
	return nil
}

// purge purges a job and waits until its tasks have stopped. Only with -dev do tasks stop with the
// agent.
func (a *agent) purge(ctx context.Context, id string) error {
	if _, err := a.api.DeregisterJob(ctx, id, true, api.Query{}); err != nil {
		return err
	}
	return a.awaitRunning(ctx, id, 0)
}

// idleNode measures an idle node with a persistent data directory.
//
// Three quarters of the idle CPU are the runtime's wakeups for timers, such as those of heartbeats and Raft.
// The binary runs from its own copy, because PSS halves pages that another agent maps. Two and ten seconds
// after its start, the agent releases unused pages of the binary. Its periodic checks map 20 MB again within
// half a minute, because the kernel maps 64 kB around each page that is used. No caller dominates these page
// faults: 36 % are in code, 23 % in read-only data, and 41 % in the tables with which Go scans and grows stacks.
func (b *bench) idleNode(ctx context.Context) error {
	a, err := b.startOnDisk(ctx, "idle")
	if err != nil {
		return err
	}
	defer a.stop()
	procs, from, err := b.settledUsage(a)
	if err != nil {
		return err
	}
	wait(b.idle)
	to, err := procs.usage()
	if err != nil {
		return err
	}
	fmt.Printf("idle: %.1f MB PSS at first, %.1f MB at the end; %s\n", megabytes(from.pss), megabytes(to.pss), to.since(from))
	procs.describe()
	return nil
}

func megabytes(bytes int64) float64 { return float64(bytes) / (1 << 20) }
