package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// agentConfig lets the kernel choose ports, and enables raw_exec.
const agentConfig = `bind_addr = "127.0.0.1"
ports {
  http = 0
  rpc  = 0
  serf = 0
  dns  = 0
}
plugin "raw_exec" {
  config { enabled = true }
}
`

const (
	// waitTimeout limits every wait.
	waitTimeout = 30 * time.Second
	// pollInterval is the time between two checks of a condition.
	pollInterval = 500 * time.Microsecond
)

// agent is a running supervisor and agent, with an API client.
type agent struct {
	cmd     *exec.Cmd
	log     *os.File
	address string // API address
	api     *api.Client
}

// measuredCommand returns a command that is pinned to the CPUs in BENCH_CPU (taskset syntax), if
// that is set.
func measuredCommand(ctx context.Context, path string, args ...string) *exec.Cmd {
	if cpus := os.Getenv("BENCH_CPU"); cpus != "" {
		path, args = "taskset", append([]string{"-c", cpus, path}, args...)
	}
	return exec.CommandContext(ctx, path, args...)
}

// launch starts an agent, whose flags can override agentConfig. It returns when the agent prints
// its API address, which is before the node is ready.
func (b *bench) launch(ctx context.Context, args ...string) (*agent, error) {
	config := filepath.Join(b.dir, "agent.hcl")
	if err := os.WriteFile(config, []byte(agentConfig), 0o644); err != nil {
		return nil, err
	}
	log, err := os.Create(filepath.Join(b.dir, "agent.log"))
	if err != nil {
		return nil, err
	}
	a := &agent{log: log, cmd: measuredCommand(ctx, b.program, append([]string{"agent", "-config", config}, args...)...)}
	a.cmd.Stderr = log
	output, err := a.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := a.cmd.Start(); err != nil {
		return nil, err
	}
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if _, address, ok := strings.Cut(lines.Text(), "API on http"); ok {
			a.address = "http" + address
			a.api, err = api.New(api.Config{Address: a.address})
			return a, err
		}
	}
	a.stop()
	text, _ := os.ReadFile(log.Name())
	return nil, fmt.Errorf("the agent did not log its API address; its log:\n%s", text)
}

// stop sends SIGTERM and waits for the agent. With -dev, its tasks stop too. An agent that hangs
// prints its stacks.
func (a *agent) stop() {
	_ = a.cmd.Process.Signal(syscall.SIGTERM)
	watchdog := time.AfterFunc(waitTimeout, func() { _ = a.cmd.Process.Signal(syscall.SIGQUIT) })
	defer watchdog.Stop()
	_ = a.cmd.Wait()
	a.log.Close()
}

// until calls try until it succeeds.
func until(ctx context.Context, what string, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	for {
		err := try(ctx)
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("timed out waiting until %s: %w", what, err)
		}
		wait(pollInterval)
	}
}

var errNotYet = errors.New("not yet")

// awaitReady waits until the agent's node is ready.
func (a *agent) awaitReady(ctx context.Context) error {
	return until(ctx, "the node is ready", func(ctx context.Context) error {
		nodes, _, err := a.api.Nodes(ctx, api.Query{})
		if err == nil && (len(nodes) != 1 || nodes[0].Status != cluster.NodeStatusReady) {
			err = errNotYet
		}
		return err
	})
}

// task returns a minimal raw_exec task.
func task(command string, args ...string) map[string]any {
	return map[string]any{
		"Name": "task", "Driver": "raw_exec",
		"Config":    map[string]any{"command": command, "args": args},
		"Resources": map[string]any{"CPU": 1, "MemoryMB": 10},
		"LogConfig": map[string]any{"MaxFiles": 1, "MaxFileSizeMB": 1},
	}
}

// submit registers a job with one raw_exec task per allocation.
func (a *agent) submit(ctx context.Context, id, kind string, count int, command string, args ...string) error {
	return a.register(ctx, id, kind, count, task(command, args...))
}

// register registers a job with one task per allocation.
func (a *agent) register(ctx context.Context, id, kind string, count int, task map[string]any) error {
	logs := task["LogConfig"].(map[string]any)
	job := map[string]any{"ID": id, "Type": kind, "TaskGroups": []any{map[string]any{
		"Name": "group", "Count": count, "Tasks": []any{task}, "EphemeralDisk": map[string]any{"SizeMB": 10 + logs["MaxFiles"].(int)*logs["MaxFileSizeMB"].(int)},
	}}}
	_, err := a.api.Put(ctx, "/v1/jobs", api.Query{}, map[string]any{"Job": job}, nil)
	return err
}

// awaitRunning waits until count allocations of the job are running.
func (a *agent) awaitRunning(ctx context.Context, id string, count int) error {
	return until(ctx, fmt.Sprintf("%d allocations of %s are running", count, id), func(ctx context.Context) error {
		allocs, _, err := a.api.JobAllocations(ctx, id, false, api.Query{})
		if err != nil {
			return err
		}
		n := 0
		for _, alloc := range allocs {
			if alloc.ClientStatus == cluster.ClientRunning {
				n++
			}
		}
		if n != count {
			wait(time.Duration(len(allocs)) * pollInterval) // listing 200 allocations costs the agent CPU
			return fmt.Errorf("%d of %d are running: %w", n, count, errNotYet)
		}
		return nil
	})
}
