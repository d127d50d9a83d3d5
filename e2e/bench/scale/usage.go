// This file records the CPU time, peak memory and profiles of the processes.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/server/api"
)

// recording measures CPU time from its start, and records CPU profiles if they are wanted.
type recording struct {
	cluster   *testCluster
	start     map[int]time.Duration // CPU time by process ID
	cancel    context.CancelFunc
	profilers sync.WaitGroup
}

// record starts a recording, which must be stopped.
func (c *testCluster) record(ctx context.Context, row string) *recording {
	stopped, cancel := context.WithCancel(ctx)
	r := &recording{cluster: c, start: map[int]time.Duration{}, cancel: cancel}
	for _, s := range c.liveServers() {
		r.start[s.agentPID] = cpuTime(s.agentPID)
		if c.profiles == "" {
			continue
		}
		name := row + "-" + c.roleOf(s)
		r.profilers.Go(func() { // the API records for a fixed time, so the profile comes in parts
			for part := 0; stopped.Err() == nil; part++ {
				if c.saveProfile(ctx, s, "profile", url.Values{"seconds": {"2"}}, fmt.Sprintf("%s-cpu-%d", name, part)) != nil {
					return
				}
			}
		})
	}
	for _, p := range c.liveNodeProcesses() {
		r.start[p.cmd.Process.Pid] = cpuTime(p.cmd.Process.Pid)
		if c.profiles != "" {
			p.send(nodeCommand{StartProfile: filepath.Join(c.profiles, fmt.Sprintf("%s-nodes-cpu-%d.pprof", row, p.config.First))})
		}
	}
	return r
}

// stop returns when all profiles are written.
func (r *recording) stop() {
	r.cancel()
	for _, p := range r.cluster.liveNodeProcesses() {
		p.send(nodeCommand{StopProfile: true})
	}
	r.profilers.Wait()
}

// printCPU prints the CPU time since the start, of each server and of all simulated nodes.
func (r *recording) printCPU() {
	c := r.cluster
	used := func(pid int) float64 { return (cpuTime(pid) - r.start[pid]).Seconds() }
	text, nodes := "  CPU time:", 0.0
	for _, s := range c.liveServers() {
		text += fmt.Sprintf(" %s %.2f s,", c.roleOf(s), used(s.agentPID))
	}
	for _, p := range c.liveNodeProcesses() {
		nodes += used(p.cmd.Process.Pid)
	}
	fmt.Fprintf(c.out, "%s simulated nodes %.2f s\n", text, nodes)
}

// printPeakMemory prints each process's largest resident set since its start.
func (c *testCluster) printPeakMemory() {
	text, nodes := "  peak memory:", 0
	for _, s := range c.liveServers() {
		text += fmt.Sprintf(" %s %d MB,", c.roleOf(s), peakMemoryMB(s.agentPID))
	}
	for _, p := range c.liveNodeProcesses() {
		nodes += peakMemoryMB(p.cmd.Process.Pid)
	}
	fmt.Fprintf(c.out, "%s simulated nodes %d MB\n", text, nodes)
}

// roleOf returns "leader", or the name of another server.
func (c *testCluster) roleOf(s *serverProcess) string {
	if s == c.leader && len(c.liveServers()) == len(c.servers) {
		return "leader"
	}
	return s.name
}

func (c *testCluster) writeHeapProfiles(ctx context.Context, row string) error {
	for _, s := range c.liveServers() {
		if c.profiles == "" {
			break
		}
		if err := c.saveProfile(ctx, s, "heap", url.Values{"gc": {"1"}}, row+"-"+c.roleOf(s)+"-heap"); err != nil {
			return fmt.Errorf("save heap profile of %s: %w", s.name, err)
		}
	}
	return nil
}

func (c *testCluster) saveProfile(ctx context.Context, s *serverProcess, profile string, params url.Values, name string) error {
	body, err := s.api.Stream(ctx, api.AgentProfile.URL(profile), api.Query{Params: params})
	if err != nil {
		return err
	}
	data, err := io.ReadAll(body)
	if err := errors.Join(err, body.Close()); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(c.profiles, name+".pprof"), data, 0o644)
}

// procFields returns the words of a file in /proc, or nothing if its process is gone.
func procFields(format string, args ...any) []string {
	text, _ := os.ReadFile("/proc/" + fmt.Sprintf(format, args...))
	return strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:])) // skips the process name in stat
}

// cpuTime returns a process's user and system time, with a resolution of 10 ms.
func cpuTime(pid int) (total time.Duration) {
	if fields := procFields("%d/stat", pid); len(fields) > 12 {
		for _, field := range fields[11:13] {
			ticks, _ := strconv.Atoi(field)
			total += time.Duration(ticks) * 10 * time.Millisecond
		}
	}
	return total
}

func peakMemoryMB(pid int) int {
	fields := procFields("%d/status", pid)
	for i, field := range fields {
		if field == "VmHWM:" {
			kilobytes, _ := strconv.Atoi(fields[i+1])
			return kilobytes * 1024 / 1e6
		}
	}
	return 0
}

// firstChild returns the ID of a child of the process, or 0.
func firstChild(pid int) int {
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	for _, thread := range threads {
		for _, child := range procFields("%d/task/%s/children", pid, thread.Name()) {
			id, _ := strconv.Atoi(child)
			return id
		}
	}
	return 0
}

func loadAverage() string { return append(procFields("loadavg"), "unknown")[0] }
