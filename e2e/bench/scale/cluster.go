// This file starts and stops the servers and the processes of simulated nodes.

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/server/api"
)

// serverConfig lets the kernel choose ports.
const serverConfig = `bind_addr = "127.0.0.1"
ports {
  http = 0
  rpc  = 0
  serf = 0
  dns  = 0
}
`

// nodesPerProcess keeps a process's connections below the usual hard limit on open files.
const nodesPerProcess = 1000

// testCluster is three servers and their simulated nodes.
type testCluster struct {
	options
	size     int // number of nodes
	capacity int // allocations per node

	dataDir       string
	identityDir   string // of the nodes; in memory if possible, because joining syncs several files
	servers       []*serverProcess
	leader        *serverProcess
	nodeProcesses []*nodeProcess // the first has the nodes that nodeLoss kills
	jobs          map[string]int // count by job ID
	lostAllocs    int            // that ran on killed nodes
}

// serverProcess is a server's supervisor, and the agent that is its child.
type serverProcess struct {
	name, dir string
	cmd       *exec.Cmd
	agentPID  int
	api       *api.Client
	killed    bool
}

func (c *testCluster) withTimeout(ctx context.Context, f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	return f(ctx)
}

// start returns when all servers vote and all nodes watch their allocations.
func (c *testCluster) start(ctx context.Context) (err error) {
	if c.dataDir, err = os.MkdirTemp(c.dir, "cluster-scale-"); err != nil {
		return err
	}
	if c.identityDir, err = os.MkdirTemp("/dev/shm", "cluster-scale-"); err != nil {
		c.identityDir = filepath.Join(c.dataDir, "nodes")
	}
	if c.profiles != "" {
		if err := os.MkdirAll(c.profiles, 0o755); err != nil {
			return err
		}
	}
	if err := c.startServer(ctx, "", "-bootstrap"); err != nil {
		return err
	}
	c.leader = c.servers[0]
	for range 2 {
		token, err := c.joinToken(ctx, "server")
		if err == nil {
			err = c.startServer(ctx, token)
		}
		if err != nil {
			return err
		}
	}
	if err := c.findLeader(ctx); err != nil {
		return err
	}
	token, err := c.joinToken(ctx, "client")
	if err != nil {
		return err
	}
	for first, count := 0, lostNodes(c.size); first < c.size; first, count = first+count, min(nodesPerProcess, c.size-first-count) {
		p, err := startNodeProcess(ctx, nodeProcessConfig{Token: token, Dir: c.identityDir, First: first, Count: count, Capacity: c.capacity, ClusterSize: c.size})
		if err != nil {
			return err
		}
		c.nodeProcesses = append(c.nodeProcesses, p)
	}
	return errors.Join(c.awaitLeases(ctx, time.Now()), c.findLeader(ctx))
}

func (c *testCluster) joinToken(ctx context.Context, role string) (text string, err error) {
	err = until(ctx, "the leader issues a join token", func() error {
		token, err := c.leader.api.MakeJoinToken(ctx, api.JoinTokenRequest{Role: role})
		text = token.Token
		return err
	})
	return text, err
}

// startServer starts an agent without a client, and returns when it has printed its API address.
func (c *testCluster) startServer(ctx context.Context, token string, flags ...string) error {
	s := &serverProcess{name: fmt.Sprint("server", len(c.servers)+1)}
	s.dir = filepath.Join(c.dataDir, s.name)
	if err := os.WriteFile(s.dir+".hcl", []byte(serverConfig), 0o644); err != nil {
		return err
	}
	log, err := os.Create(s.dir + ".log")
	if err != nil {
		return err
	}
	defer log.Close()
	s.cmd = exec.Command(c.program, append([]string{"agent", "-no-client", "-config", s.dir + ".hcl", "-data-dir", s.dir, "-name", s.name}, flags...)...)
	s.cmd.Env, s.cmd.Stderr = append(os.Environ(), "CLUSTER_JOIN="+token), log
	output, err := s.cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := s.cmd.Start(); err != nil {
		return fmt.Errorf("%w: run `make build`, or name the binary with -bin", err)
	}
	c.servers = append(c.servers, s)
	defer context.AfterFunc(ctx, func() { output.Close() })()
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if _, address, ok := strings.Cut(lines.Text(), "API on http"); ok {
			s.agentPID = firstChild(s.cmd.Process.Pid)
			s.api, err = api.New(api.Config{Address: "http" + address})
			return err
		}
	}
	return fmt.Errorf("%s did not print its API address", s.name)
}

// findLeader waits until all servers are voters, and sets c.leader.
func (c *testCluster) findLeader(ctx context.Context) error {
	return until(ctx, "the servers have a leader", func() error {
		peers, err := c.leader.api.RaftConfiguration(ctx, api.Query{})
		if err != nil {
			return err
		}
		voters := slices.DeleteFunc(peers.Servers, func(p api.RaftServer) bool { return !p.Voter })
		for _, s := range c.liveServers() {
			if len(voters) >= len(c.liveServers()) && slices.Contains(leaderNames(voters), s.name) {
				c.leader = s
				return nil
			}
		}
		return fmt.Errorf("the voters are %+v", voters)
	})
}

func leaderNames(peers []api.RaftServer) (names []string) {
	for _, p := range peers {
		if p.Leader {
			names = append(names, strings.TrimSuffix(p.Node, ".global"))
		}
	}
	return names
}

func (c *testCluster) liveServers() []*serverProcess {
	return slices.DeleteFunc(slices.Clone(c.servers), func(s *serverProcess) bool { return s.killed })
}

func (c *testCluster) liveNodeProcesses() []*nodeProcess {
	return slices.DeleteFunc(slices.Clone(c.nodeProcesses), func(p *nodeProcess) bool { return p.killed })
}

// nodeStats returns the totals of all live nodes.
func (c *testCluster) nodeStats() (nodeStats, error) {
	total := nodeStats{OldestLease: time.Now().UnixNano()}
	for _, p := range c.liveNodeProcesses() {
		stats, err := p.stats()
		if err != nil {
			return total, err
		}
		total = total.plus(stats)
	}
	return total, nil
}

// kill sends SIGKILL to the supervisor and the agent.
func (s *serverProcess) kill() {
	if s.killed {
		return
	}
	s.killed = true
	_ = s.cmd.Process.Signal(syscall.SIGSTOP) // so that it neither restarts nor reaps the agent
	if agent := firstChild(s.cmd.Process.Pid); agent != 0 {
		_ = syscall.Kill(agent, syscall.SIGKILL)
	}
	_ = s.cmd.Process.Kill()
	_ = s.cmd.Wait()
}

// stop kills all processes and removes their files.
func (c *testCluster) stop() {
	for _, p := range c.nodeProcesses {
		p.kill()
	}
	for _, s := range c.servers {
		s.kill()
		fleet.RemoveCgroups(filepath.Join(s.dir, "supervisor"))
		if log, err := os.ReadFile(s.dir + ".log"); err == nil && c.profiles != "" {
			_ = os.WriteFile(filepath.Join(c.profiles, fmt.Sprintf("%s-%d-nodes.log", s.name, c.size)), log, 0o644)
		}
	}
	os.RemoveAll(c.identityDir)
	os.RemoveAll(c.dataDir)
}

// logTails returns the last lines of the servers' logs, to append to an error.
func (c *testCluster) logTails() (text string) {
	for _, s := range c.servers {
		log, _ := os.ReadFile(s.dir + ".log")
		lines := strings.Split(strings.TrimSpace(string(log)), "\n")
		lines = slices.DeleteFunc(lines, func(line string) bool { return strings.Contains(line, "deployment finished") })
		text += fmt.Sprintf("\n\nThe log of %s ends with:\n%s", s.name, strings.Join(lines[max(0, len(lines)-10):], "\n"))
	}
	return text
}
