// This file implements both ends of a process of simulated nodes. The parent sends JSON commands
// on standard input, and each gets the nodes' statistics on standard output.

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"runtime/pprof"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
)

// nodeProcessVariable holds a nodeProcessConfig. If it is set, this program simulates nodes.
const nodeProcessVariable = "CLUSTER_SCALE_NODES"

type nodeProcessConfig struct {
	Token        string // join token
	Dir          string // parent of the nodes' identity directories
	First, Count int    // node numbers
	Capacity     int    // allocations per node
	ClusterSize  int
}

type nodeCommand struct {
	StartProfile string // path of a CPU profile to start
	StopProfile  bool
}

// nodeStats describes a set of nodes.
type nodeStats struct {
	Running     int           // allocations
	Fullest     int           // allocations on the fullest node
	OldestLease int64         // the least recent of the nodes' last heartbeats to a leader, in Unix nanoseconds
	LongestGap  time.Duration // between two of a node's heartbeats that a leader confirmed
}

func (s nodeStats) plus(other nodeStats) nodeStats {
	return nodeStats{s.Running + other.Running, max(s.Fullest, other.Fullest), min(s.OldestLease, other.OldestLease), max(s.LongestGap, other.LongestGap)}
}

// nodeProcess is the parent's end.
type nodeProcess struct {
	config   nodeProcessConfig
	cmd      *exec.Cmd
	commands *json.Encoder
	replies  *json.Decoder
	killed   bool
}

// startNodeProcess returns when all of the process's nodes have registered.
func startNodeProcess(ctx context.Context, config nodeProcessConfig) (*nodeProcess, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	text, _ := json.Marshal(config)
	p := &nodeProcess{config: config, cmd: exec.Command(self)}
	// The simulation shares the CPUs with the servers, so it trades memory for time.
	p.cmd.Env, p.cmd.Stderr = append(os.Environ(), nodeProcessVariable+"="+string(text), "GOMAXPROCS=1", "GOGC=200"), os.Stderr
	input, err := p.cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	output, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	p.commands, p.replies = json.NewEncoder(input), json.NewDecoder(output)
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { output.Close() })()
	if _, err := p.stats(); err != nil {
		p.kill()
		return nil, err
	}
	return p, nil
}

func (p *nodeProcess) stats() (nodeStats, error) { return p.send(nodeCommand{}) }

func (p *nodeProcess) send(command nodeCommand) (stats nodeStats, err error) {
	if err = p.commands.Encode(command); err == nil {
		err = p.replies.Decode(&stats)
	}
	if err != nil {
		return stats, fmt.Errorf("query the process of nodes %d to %d: %w", p.config.First, p.config.First+p.config.Count-1, err)
	}
	return stats, nil
}

func (p *nodeProcess) kill() {
	if !p.killed {
		p.killed = true
		_ = p.cmd.Process.Kill()
		_ = p.cmd.Wait()
	}
}

// runNodeProcess is the child's main function. It returns when standard input is closed.
func runNodeProcess(text string) (exitCode int) {
	var config nodeProcessConfig
	err := json.Unmarshal([]byte(text), &config)
	if err == nil {
		err = simulateNodes(config, os.Stdin, os.Stdout)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "simulate nodes:", err)
		return 1
	}
	return 0
}

// concurrentJoins limits the nodes of a process that join at once.
const concurrentJoins = 16

func simulateNodes(config nodeProcessConfig, input io.Reader, output io.Writer) error {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	nodes := make([]*simulatedNode, config.Count)
	jobs := &jobCache{jobs: map[string]*cluster.Job{}}
	turns := make(chan struct{}, concurrentReads)
	joins, joining := errgroup.WithContext(ctx)
	joins.SetLimit(concurrentJoins)
	for i := range nodes {
		joins.Go(func() (err error) {
			if nodes[i], err = joinNode(joining, config, config.First+i, jobs, turns); err == nil {
				running.Go(func() { nodes[i].run(ctx) })
			}
			return err
		})
	}
	if err := joins.Wait(); err != nil {
		return err
	}
	for commands := json.NewDecoder(input); ; {
		var command nodeCommand
		if commands.Decode(&command) != nil {
			return nil
		}
		if err := command.run(); err != nil {
			return err
		}
		total := nodeStats{OldestLease: math.MaxInt64}
		for _, n := range nodes {
			total = total.plus(n.stats())
		}
		if err := json.NewEncoder(output).Encode(total); err != nil {
			return err
		}
	}
}

func (c nodeCommand) run() error {
	if c.StopProfile {
		pprof.StopCPUProfile()
	}
	if c.StartProfile == "" {
		return nil
	}
	file, err := os.Create(c.StartProfile) // stays open until the process exits
	if err != nil {
		return err
	}
	return pprof.StartCPUProfile(file)
}
