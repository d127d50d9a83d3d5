// This file measures how a cluster of real agents recovers from overload.

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

const (
	joinInterval    = 300 * time.Millisecond
	starvation      = 30 * time.Second
	spinnersPerCPU  = 200 // processes that compete with the agents
	recoveryTimeout = 2 * time.Minute
	// stableFor is how long a cluster must stay whole to count as recovered.
	stableFor = 5 * time.Second
)

const clusterAgentConfig = `ports {
  http = 0
  dns  = 0
}
plugin "raw_exec" {
  config { enabled = true }
}
`

// agentCluster is three servers and further clients, on loopback addresses.
type agentCluster struct {
	*bench
	agents []*exec.Cmd
	api    *api.Client // of the first server
}

// agents grows a cluster, deploys a service on it, starves it of CPU, and then kills and restarts all of its agents
// at once.
func (b *bench) agents(ctx context.Context) (err error) {
	size, c := 150, &agentCluster{bench: b}
	if c.api, err = api.New(api.Config{Address: c.socket()}); err != nil {
		return err
	}
	if err := errors.Join(number("BENCH_AGENTS", &size), os.WriteFile(filepath.Join(b.dir, "agent.hcl"), []byte(clusterAgentConfig), 0o644)); err != nil {
		return err
	}
	defer c.kill()
	if err := c.grow(ctx, size); err != nil {
		return err
	}
	fmt.Printf("agents: %d, of which three are servers\n", size)
	c.reportRecovery(ctx, "the last join", time.Now(), 0)
	if err := c.deployEverywhere(ctx); err != nil {
		return err
	}

	_, deaths := c.readMembership()
	if err := starve(ctx); err != nil {
		return err
	}
	c.reportRecovery(ctx, fmt.Sprint(starvation, " of CPU starvation"), time.Now(), deaths)

	c.kill()
	start := time.Now()
	for range size {
		if err := c.start(); err != nil {
			return err
		}
	}
	c.reportRecovery(ctx, "a cold start of all", start, 0)
	return nil
}

// deployEverywhere runs a service on each node, prints its cost until gossip has settled, and removes it.
func (c *agentCluster) deployEverywhere(ctx context.Context) error {
	wait(c.settle)
	group := map[string]any{"Name": "group", "Tasks": []any{task("/bin/sleep", "1000000")},
		"Networks": []any{map[string]any{"DynamicPorts": []any{map[string]any{"Label": "port"}}}},
		"Services": []any{map[string]any{"Name": "everywhere", "PortLabel": "port", "Provider": "nomad"}}}
	job := map[string]any{"Job": map[string]any{"ID": "everywhere", "Type": "system", "TaskGroups": []any{group}}}
	before, err := loopbackBytes()
	if err != nil {
		return err
	}
	start, server := time.Now(), &agent{api: c.api}
	if _, err := c.api.Put(ctx, "/v1/jobs", api.Query{}, job, nil); err != nil {
		return err
	}
	for running := 0; running < len(c.agents); wait(100 * time.Millisecond) {
		summary, _, err := c.api.JobSummary(ctx, "everywhere", api.Query{})
		if err == nil {
			running = summary.Summary["group"].Running
		}
		if time.Since(start) > recoveryTimeout {
			return fmt.Errorf("the service runs on %d nodes after %v: %w", running, recoveryTimeout, cmp.Or(err, errNotYet))
		}
	}
	took := time.Since(start)
	wait(c.settle)
	after, err := loopbackBytes()
	if err != nil {
		return err
	}
	fmt.Printf("  a service on each node runs after %v; %d kB per node until %v later\n", took.Round(100*time.Millisecond), (after-before)/1000/len(c.agents), c.settle)
	return server.purge(ctx, "everywhere")
}

// loopbackBytes returns the traffic of the network namespace's loopback interface.
func loopbackBytes() (int, error) {
	bytes, err := process(os.Getpid()).field("net/dev", "lo:")
	return int(bytes), err
}

// starve keeps many processes busy for the duration of the starvation. Each has its own session, because Linux
// shares the CPUs among sessions first.
func starve(ctx context.Context) error {
	gate, open, err := os.Pipe()
	if err != nil {
		return err
	}
	defer gate.Close()
	defer open.Close()
	ctx, stop := context.WithCancel(ctx)
	for range spinnersPerCPU * runtime.NumCPU() {
		spinner := exec.CommandContext(ctx, "sh", "-c", "read _; while :; do :; done")
		spinner.Stdin, spinner.SysProcAttr = gate, &syscall.SysProcAttr{Setsid: true}
		if err = spinner.Start(); err != nil {
			break
		}
		defer spinner.Wait()
	}
	defer stop()
	if open.Close(); err == nil {
		wait(starvation)
	}
	return err
}

func (c *agentCluster) dataDir(i int) string { return filepath.Join(c.dir, fmt.Sprint("n", i)) }

func (c *agentCluster) socket() string { return "unix://" + filepath.Join(c.dataDir(0), "api.sock") }

// start starts the next agent, with an empty log.
func (c *agentCluster) start(args ...string) error {
	i := len(c.agents)
	log, err := os.Create(c.dataDir(i) + ".log")
	if err != nil {
		return err
	}
	defer log.Close()
	address := fmt.Sprintf("127.0.%d.%d", 1+i/200, 1+i%200)
	agent := exec.Command(c.program, append([]string{"agent", "-config", filepath.Join(c.dir, "agent.hcl"), "-data-dir", c.dataDir(i),
		"-name", fmt.Sprint("n", i), "-bind", address, "-advertise", address}, args...)...)
	agent.Stdout, agent.Stderr = log, log
	if err := agent.Start(); err != nil {
		return err
	}
	c.agents = append(c.agents, agent)
	return nil
}

func (c *agentCluster) grow(ctx context.Context, size int) error {
	if err := c.start("-bootstrap"); err != nil {
		return err
	}
	if err := (&agent{api: c.api}).awaitReady(ctx); err != nil {
		return err
	}
	for _, step := range []struct {
		role string
		size int
	}{{"server", min(size, 3)}, {"client", size}} {
		token, err := exec.CommandContext(ctx, c.program, "join-token", "-address", c.socket(), step.role).Output()
		for ; err == nil && len(c.agents) < step.size; wait(joinInterval) {
			err = c.start("-join", strings.TrimSpace(string(token)))
		}
		if err != nil {
			return fmt.Errorf("add a %s: %w", step.role, err)
		}
	}
	return nil
}

// kill ends all agents and their supervisors, as a power cut does.
func (c *agentCluster) kill() {
	var all processGroup
	for _, agent := range c.agents {
		procs, _ := findProcesses(agent.Process.Pid) // it may have exited
		all = append(all, procs...)
	}
	for _, p := range all {
		if found, err := os.FindProcess(int(p)); err == nil {
			_ = found.Signal(syscall.SIGKILL)
		}
	}
	for _, agent := range c.agents {
		_ = agent.Wait()
	}
	c.agents = nil
}

// readMembership returns, summed over the agents' logs, the members that are alive and the times that one has
// died. A member whose record arrives first is logged as dead before it was alive, which does not count.
func (c *agentCluster) readMembership() (alive, deaths int) {
	for i := range c.agents {
		log, _ := os.ReadFile(c.dataDir(i) + ".log") // without it, its members are missing
		members := map[string]bool{}
		for line := range strings.Lines(string(log)) {
			if _, node, found := strings.Cut(line, `msg="member is alive"`); found {
				members[node] = true
			} else if _, node, found := strings.Cut(line, `msg="member is dead"`); found && members[node] {
				delete(members, node)
				deaths++
			}
		}
		alive += len(members)
	}
	return alive, deaths
}

// faults returns how many nodes are not ready, and how many pairs of agents do not see each other alive.
func (c *agentCluster) faults(ctx context.Context) (unready, unseen int) {
	ctx, cancel := context.WithTimeout(ctx, stableFor)
	defer cancel()
	size := len(c.agents)
	nodes, _, _ := c.api.Nodes(ctx, api.Query{}) // without a leader, none is ready
	for _, n := range nodes {
		if n.Status == cluster.NodeStatusReady {
			unready--
		}
	}
	alive, _ := c.readMembership()
	return unready + size, size*(size-1) - alive
}

// reportRecovery prints the time until the cluster is whole. The logs already have earlierDeaths.
func (c *agentCluster) reportRecovery(ctx context.Context, event string, start time.Time, earlierDeaths int) {
	result := ""
	for whole := (time.Time{}); result == ""; wait(500 * time.Millisecond) { // when it was first seen whole
		switch unready, unseen := c.faults(ctx); {
		case unready+unseen > 0 && time.Since(start) >= recoveryTimeout:
			result = fmt.Sprintf("NOT whole after %v: %d nodes are not ready, and %d members are missing in gossip", recoveryTimeout, unready, unseen)
		case unready+unseen > 0:
			whole = time.Time{}
		case whole.IsZero():
			whole = time.Now()
		case time.Since(whole) >= stableFor:
			result = fmt.Sprint("whole after ", whole.Sub(start).Round(time.Second))
		}
	}
	_, deaths := c.readMembership()
	fmt.Printf("  after %s: %s; members were declared dead %d times\n", event, result, deaths-earlierDeaths)
}
