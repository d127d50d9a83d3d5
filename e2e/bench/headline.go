// This file measures the headline results. It uses only what the first release has, so that
// `make bench-compare` works with every commit since.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/server/api"
)

const (
	// earlyMemoryDelay is the time between a ready node and the reading of its memory.
	earlyMemoryDelay = 3 * time.Second
	// extraProcesses is the number of idle processes that make the host busy.
	extraProcesses = 500
)

// headline measures one life of `agent -dev`. Every request opens a new connection, as scripts and
// the CLI do, so the agent must identify the caller each time.
func (b *bench) headline(ctx context.Context) (measurements []measurement, err error) {
	file, err := os.Stat(b.program)
	if err != nil {
		return nil, err
	}
	begin := time.Now()
	a, err := b.launch(ctx, "-dev")
	if err != nil {
		return nil, err
	}
	defer a.stop()
	if err := a.awaitReady(ctx); err != nil {
		return nil, err
	}
	ready := time.Since(begin)
	if a.api, err = api.New(api.Config{Address: a.address, HTTP: oneShotClient}); err != nil {
		return nil, err
	}
	wait(earlyMemoryDelay)
	procs, err := findProcesses(a.cmd.Process.Pid)
	if err != nil {
		return nil, err
	}
	early, err := procs.usage()
	if err != nil {
		return nil, err
	}
	measurements = []measurement{
		{"binary size", "MB", megabytes(file.Size())},
		milliseconds("agent start to node ready", ready),
		{"memory 3 s later", "MB", megabytes(early.pss)},
	}
	for _, measure := range []func(context.Context, *agent, processGroup) ([]measurement, error){localRequests, b.taskStarts, jobBurst} {
		more, err := measure(ctx, a, procs)
		if err != nil {
			return nil, err
		}
		measurements = append(measurements, more...)
	}
	return measurements, nil
}

// oneShotClient opens a connection for each request.
var oneShotClient = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

// timeRequest returns the duration of a small authenticated request on a new connection.
func timeRequest(address string) (time.Duration, error) {
	begin := time.Now()
	resp, err := oneShotClient.Get(address + "/v1/jobs")
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if body, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != http.StatusOK {
		return 0, errors.Join(err, fmt.Errorf("list jobs: %s: %s", resp.Status, body))
	}
	return time.Since(begin), nil
}

// medianOf returns the median of n measurements.
func medianOf(n int, measure func(i int) (time.Duration, error)) (time.Duration, error) {
	all := make([]time.Duration, n)
	for i := range all {
		var err error
		if all[i], err = measure(i); err != nil {
			return 0, err
		}
	}
	slices.Sort(all)
	return median(all), nil
}

// localRequests measures requests on new connections: on a quiet host, beside many processes that
// are younger than the caller, and from callers that have just started.
func localRequests(ctx context.Context, a *agent, _ processGroup) ([]measurement, error) {
	request := func(int) (time.Duration, error) { return timeRequest(a.address) }
	quiet, err := medianOf(200, request)
	if err != nil {
		return nil, err
	}
	for range extraProcesses {
		idle := exec.Command("sleep", "600")
		if err := idle.Start(); err != nil {
			return nil, err
		}
		defer func() {
			_ = idle.Process.Signal(syscall.SIGKILL)
			_ = idle.Wait()
		}()
	}
	wait(time.Second) // until they have all started
	busy, err := medianOf(100, request)
	if err != nil {
		return nil, err
	}
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	fresh, err := medianOf(21, func(int) (time.Duration, error) {
		out, err := exec.CommandContext(ctx, self, "request", a.address).CombinedOutput()
		if err != nil {
			return 0, fmt.Errorf("request from a new process: %w: %s", err, out)
		}
		return time.ParseDuration(strings.TrimSpace(string(out)))
	})
	return []measurement{
		milliseconds("local request on a new connection", quiet),
		milliseconds(fmt.Sprintf("the same with %d more processes", extraProcesses), busy),
		milliseconds("the same from a new process", fresh),
	}, err
}

// taskStarts measures the time from submitting a job until its process runs.
func (b *bench) taskStarts(ctx context.Context, a *agent, _ processGroup) ([]measurement, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(b.dir, "stamps-")
	if err != nil {
		return nil, err
	}
	took, err := medianOf(15, func(i int) (time.Duration, error) {
		id := "one-" + strconv.Itoa(i)
		submitted := time.Now()
		if err := a.submit(ctx, id, "batch", 1, self, "stamp", filepath.Join(dir, id)); err != nil {
			return 0, err
		}
		at, err := awaitStamp(ctx, filepath.Join(dir, id))
		if err != nil {
			return 0, err
		}
		return at.Sub(submitted), a.awaitDead(ctx, id)
	})
	return []measurement{milliseconds("job submitted to process running", took)}, err
}

// jobBurst measures a burst of batch jobs. The first tasks start while later jobs are submitted, so
// they compete for the CPU.
func jobBurst(ctx context.Context, a *agent, procs processGroup) ([]measurement, error) {
	before, err := procs.usage()
	if err != nil {
		return nil, err
	}
	submitted, finished, err := a.burst(ctx)
	if err != nil {
		return nil, err
	}
	after, err := procs.usage()
	return []measurement{
		{"jobs submitted", unitRate, burstJobs / submitted.Seconds()},
		{"jobs finished", unitRate, burstJobs / finished.Seconds()},
		milliseconds("CPU per job", (after.ticks-before.ticks)/burstJobs),
		{fmt.Sprintf("memory after %d jobs", burstJobs), "MB", megabytes(after.pss)},
	}, err
}
