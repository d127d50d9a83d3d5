package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/internal/timeutil"
)

// bridgeJob has one bridge-mode allocation per node.
const bridgeJob = `job "apart" {
  group "apart" {
    count = 3
    constraint {
      distinct_hosts = true
    }
    update {
      min_healthy_time = "0s"
    }
    network {
      mode = "bridge"
    }
    task "apart" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["infinity"]
      }
    }
  }
}
`

// tunnels measures the memory and CPU of idle WireGuard processes.
func (b *bench) tunnels(ctx context.Context) (err error) {
	f, err := b.open(ctx, threeNodes)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	job := filepath.Join(b.dir, "apart.hcl")
	if err := os.WriteFile(job, []byte(bridgeJob), 0o644); err != nil {
		return err
	}
	if _, err := f.Named(threeNodes.first()).CLI(ctx, "job", "run", job); err != nil {
		return err
	}
	timeutil.Sleep(ctx, 15*time.Second) // let the startup activity end
	before, start := map[string]time.Duration{}, time.Now()
	for _, n := range f.Nodes() {
		before[n.Name] = cpu(n.TaskIDs("cluster tunnel"))
	}
	timeutil.Sleep(ctx, b.idle)
	for _, n := range f.Nodes() {
		pids := n.TaskIDs("cluster tunnel")
		fmt.Printf("  %s: %.1f MB private memory, %.2f %% of a core\n", n.Name, float64(privateKB(pids))/1024, 100*(cpu(pids)-before[n.Name]).Seconds()/time.Since(start).Seconds())
	}
	return nil
}

// privateKB returns the private memory of the processes in kB.
func privateKB(pids []int) (total int) {
	for _, pid := range pids {
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", pid))
		for line := range strings.Lines(string(text)) {
			if fields := strings.Fields(line); len(fields) == 3 && strings.HasPrefix(fields[0], "Private_") {
				kb, _ := strconv.Atoi(fields[1])
				total += kb
			}
		}
	}
	return total
}

// hostCPU returns the CPU time of all processes on a host.
func hostCPU(n *fleet.Node) time.Duration { return cpu(n.Processes()) }

// cpu returns the CPU time of the processes, with 10 ms resolution.
func cpu(pids []int) (total time.Duration) {
	for _, pid := range pids {
		text, _ := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "stat"))
		_, rest, _ := strings.Cut(string(text), ") ")
		if fields := strings.Fields(rest); len(fields) > 12 {
			user, _ := strconv.Atoi(fields[11])
			system, _ := strconv.Atoi(fields[12])
			total += time.Duration(user+system) * 10 * time.Millisecond
		}
	}
	return total
}
