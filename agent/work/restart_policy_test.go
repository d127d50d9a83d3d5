package work

import (
	"fmt"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// crashingTask is the record of a task that exits again after each start.
type crashingTask struct {
	allocRecord
	now    int64
	jitter float64
}

func newCrashingTask(maxDelay, resetAfter time.Duration) *crashingTask {
	a := testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
		j.TaskGroups[0].Tasks[0].RestartPolicy = cluster.RestartPolicy{Attempts: 15, Interval: time.Minute, Delay: time.Second,
			Mode: cluster.RestartModeDelay, MaxDelay: maxDelay, ResetAfter: resetAfter}
	}, "a")
	return &crashingTask{allocRecord: newAllocRecord(a, false, "", 1), now: 1}
}

// run starts the task whenever it is due, lets it exit after each of the times, and returns the delays.
func (c *crashingTask) run(seconds ...int64) string {
	var delays []time.Duration
	for _, s := range seconds {
		start := max(c.now, c.Tasks[0].Due)
		c.now = start + s*int64(time.Second)
		c.allocRecord = c.withStarted(0, start).withExit(0, driver.Exit{Code: 1}, stepInput{Now: c.now, Jitter: c.jitter}).withDestroyed(0)
		delays = append(delays, time.Duration(c.Tasks[0].Due-c.now))
	}
	return fmt.Sprint(delays)
}

func TestRestartDelayDoublesUntilALongRun(t *testing.T) {
	for _, c := range []struct {
		name                 string
		maxDelay, resetAfter time.Duration
		jitter               float64
		runs                 []int64
		want                 string
	}{
		{"up to the limit", time.Minute, 10 * time.Second, 0, make([]int64, 9), "[1s 2s 4s 8s 16s 32s 1m0s 1m0s 1m0s]"},
		{"jitter stays below it", 9 * time.Second, 0, 1, make([]int64, 5), "[1.25s 2.5s 5s 9s 9s]"},
		{"reset", time.Minute, 10 * time.Second, 0, []int64{0, 0, 9, 10, 0}, "[1s 2s 4s 1s 2s]"},
		{"default reset", time.Minute, 0, 0, []int64{0, 119, 120}, "[1s 2s 1s]"},
		{"without max_delay", 0, 0, 0, make([]int64, 4), "[1s 1s 1s 1s]"},
	} {
		task := newCrashingTask(c.maxDelay, c.resetAfter)
		task.jitter = c.jitter
		if got := task.run(c.runs...); got != c.want {
			t.Errorf("%s: the delays are %s, want %s", c.name, got, c.want)
		}
	}
}

func TestRestartAndNewVersionEndTheBackoff(t *testing.T) {
	update := func(c *crashingTask, versions uint64) allocRecord {
		a, job := *c.Alloc, *c.Alloc.Job
		job.Version, a.Job = job.Version+versions, &job
		return c.withAlloc(&a, false, c.now)
	}
	for _, c := range []struct {
		name     string
		maxDelay time.Duration
		change   func(*crashingTask) allocRecord
		wait     time.Duration
		next     string
	}{
		{"restart", time.Minute, func(c *crashingTask) allocRecord { return c.withUserRestart(0, false, c.now) }, 0, "[1s]"},
		{"new version", time.Minute, func(c *crashingTask) allocRecord { return update(c, 1) }, 0, "[1s]"},
		{"same version", time.Minute, func(c *crashingTask) allocRecord { return update(c, 0) }, 8 * time.Second, "[16s]"},
		{"new version without max_delay", 0, func(c *crashingTask) allocRecord { return update(c, 1) }, time.Second, "[1s]"},
	} {
		task := newCrashingTask(c.maxDelay, 0)
		task.run(0, 0, 0, 0)
		task.allocRecord = c.change(task)
		wait := time.Duration(task.Tasks[0].Due - task.now)
		if next := task.run(0); wait != c.wait || next != c.next {
			t.Errorf("%s: it waits for %s and then %s, want %s and %s", c.name, wait, next, c.wait, c.next)
		}
	}
}
