// This file runs work that can block outside the loop.

package replica

import (
	"context"
	"time"

	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// job is an operation in the background.
type job struct {
	op        operation
	cancel    context.CancelFunc
	result    chan error
	then      func() error // runs in the loop after a success; may be nil
	abandoned bool
}

// startJob starts a job, if the slot is free and the operation is due. run must not use the loop's fields.
func (c *controller) startJob(ctx context.Context, slot **job, op operation, run func(context.Context) error, then func() error) {
	if *slot != nil || !c.isDue(op) {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	j := &job{op: op, cancel: cancel, result: make(chan error, 1), then: then}
	*slot = j
	c.jobs.Go(func() {
		defer cancel()
		j.result <- run(ctx)
		wakeup.Send(c.wake)
	})
}

// abandon cancels a job, which may be nil, and discards its result. It keeps its slot until it has ended.
func (j *job) abandon() {
	if j != nil {
		j.abandoned = true
		j.cancel()
	}
}

func (c *controller) collectJobs() {
	for _, slot := range []**job{&c.fsJob, &c.storageJob} {
		j := *slot
		if j == nil || len(j.result) == 0 {
			continue
		}
		*slot = nil
		if j.abandoned {
			continue
		}
		err := <-j.result
		if err == nil && j.then != nil {
			err = j.then()
		}
		c.retries.note(j.op, time.Now())
		c.noteResult(j.op, err)
		if err == nil {
			delete(c.retries, j.op)
		}
	}
}

// withLease runs the part of a job in which this process uses the replicated file system.
func (c *controller) withLease(ctx context.Context, run func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	c.mu.Lock()
	release := c.addGuardedLeaseLocked(cancel)
	c.mu.Unlock()
	defer release()
	if err := context.Cause(ctx); err != nil {
		return err
	}
	return run(ctx)
}
