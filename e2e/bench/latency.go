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

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// latency measures the time from the response to a job registration until its task runs.
//
// After two Raft entries and the node's blocking query, most of the time goes to the file system:
// 10 directories, 2 journals, 2 pipes, 2 log files and 6 cgroups, then the fork. Journals sync only
// after the fork. This stage grows most on a busy host. In a burst of 200 starts, over 60 % of the
// CPU can be ext4's search for a free inode, because it avoids recently deleted ones.
func (b *bench) latency(ctx context.Context) error {
	a, err := b.startOnDisk(ctx, "latency")
	if err != nil {
		return err
	}
	defer a.stop()
	self, err := os.Executable()
	if err != nil {
		return err
	}
	var answered, stamped []time.Duration
	var stages [len(stageNames)][]time.Duration
	for i := range b.jobs {
		id, file := "job-"+strconv.Itoa(i), filepath.Join(b.dir, "stamp-"+strconv.Itoa(i))
		submitted := time.Now()
		if err := a.submit(ctx, id, "batch", 1, self, "stamp", file); err != nil {
			return err
		}
		ok := time.Now()
		at, err := awaitStamp(ctx, file)
		if err != nil {
			return err
		}
		answered, stamped = append(answered, ok.Sub(submitted)), append(stamped, at.Sub(ok))
		if err := a.awaitDead(ctx, id); err != nil {
			return err
		}
		took, err := a.stagesOf(ctx, id, at)
		if err != nil {
			return err
		}
		for i, d := range took {
			stages[i] = append(stages[i], d)
		}
		if _, err := a.api.DeregisterJob(ctx, id, true, api.Query{}); err != nil {
			return err
		}
	}
	fmt.Printf("latency: job registered to task running: %s\n", summarize(stamped))
	fmt.Printf("  registration request: %s\n", summarize(answered))
	for i, name := range stageNames {
		fmt.Printf("  %s: %s\n", name, summarize(stages[i]))
	}
	return nil
}

// stageNames are the stages between a registration and the task's start. The first overlaps the
// response.
var stageNames = [...]string{
	"registered to planned",
	"planned to received by the node (commit, wake)",
	"received to started (directories, journals, cgroups, fork)",
	"started to running (exec, process startup)",
}

// stagesOf derives each stage's duration from the task events of the job's only allocation.
func (a *agent) stagesOf(ctx context.Context, id string, written time.Time) (took [len(stageNames)]time.Duration, err error) {
	stubs, _, err := a.api.JobAllocations(ctx, id, true, api.Query{})
	if err != nil {
		return took, err
	}
	if len(stubs) != 1 {
		return took, fmt.Errorf("%s has %d allocations", id, len(stubs))
	}
	alloc, _, err := a.api.Allocation(ctx, stubs[0].ID, api.Query{})
	if err != nil {
		return took, err
	}
	times := [len(stageNames) + 1]int64{alloc.Job.SubmitTime, alloc.CreateTime, 0, 0, written.UnixNano()}
	for _, event := range alloc.Task("task").Events {
		switch event.Type {
		case cluster.EventReceived:
			times[2] = event.Time
		case cluster.EventStarted:
			times[3] = event.Time
		}
	}
	for i := range took {
		took[i] = time.Duration(times[i+1] - times[i])
	}
	return took, nil
}

// stamp is the task. It atomically writes the current time to a file, and exits.
func stamp(file string) {
	now := strconv.FormatInt(time.Now().UnixNano(), 10)
	err := os.WriteFile(file+".part", []byte(now), 0o644)
	if err = errors.Join(err, os.Rename(file+".part", file)); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func awaitStamp(ctx context.Context, file string) (at time.Time, err error) {
	err = until(ctx, "the task has written "+file, func(context.Context) error {
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
		at = time.Unix(0, n)
		return err
	})
	return at, err
}

// awaitDead waits until a batch job is complete, so that the next one has the host to itself.
func (a *agent) awaitDead(ctx context.Context, id string) error {
	return until(ctx, id+" is dead", func(ctx context.Context) error {
		wait(10 * pollInterval)
		job, _, err := a.api.Job(ctx, id, api.Query{})
		if err == nil && job.Status != cluster.JobStatusDead {
			err = errNotYet
		}
		return err
	})
}
