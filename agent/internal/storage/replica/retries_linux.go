// This file paces a replica's operations, and keeps their errors.

package replica

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/arbiter"
	"github.com/cluster/cluster/internal/timeutil"
)

// operation is a step of the arbiter, or other work that can fail. It starts the text of a fault.
type operation string

const (
	opReconcile      operation = "manage replica"
	opSave           operation = "update settings"
	opCheckDisk      operation = "prepare rebuild"
	opSetRate        operation = "set resync rate"
	opMount          operation = "mount"
	opUnmount        operation = "unmount"
	opExtend         operation = "grow storage"
	opAwaitPeer      operation = "prepare growth"
	opResize         operation = "grow device"
	opGrowFilesystem operation = "grow file system"
	opRefill         operation = "preallocate"
	opExport         operation = cluster.OperationExport
	opDropLocalCopy  operation = "remove local copy"
	opCompare        operation = "compare"
)

func operationOf(step arbiter.Step) operation {
	return operation(cmp.Or(string(step.Action), string(step.Change)))
}

// retry is the recent history of an operation. Successful attempts count too: a failing disk attaches
// and then detaches again, and a refused connection ends after its command.
type retry struct {
	count int
	due   time.Time
	err   error
	step  bool // the arbiter has ordered it
}

type retries map[operation]*retry

// quietPeriod is how long an operation must be overdue to be forgotten, with its error.
const quietPeriod = time.Minute

func (all retries) of(op operation) *retry {
	if all[op] == nil {
		all[op] = new(retry)
	}
	return all[op]
}

// note records an attempt. What ends a suspension or completes a failover is never delayed for long.
func (all retries) note(op operation, now time.Time) {
	backoff := timeutil.Backoff{Min: 100 * time.Millisecond, Max: 30 * time.Second}
	switch arbiter.Action(op) {
	case arbiter.Attach:
		backoff = timeutil.Backoff{Min: 2 * time.Second, Max: 5 * time.Minute}
	case arbiter.Format, arbiter.Action(opExport): // each attempt can copy the whole volume
		backoff = timeutil.Backoff{Min: 2 * time.Second, Max: 10 * time.Minute}
	case arbiter.Disconnect, arbiter.Grant, arbiter.Revoke, arbiter.Resume, arbiter.Promote, arbiter.Demote, arbiter.Fence:
		backoff.Max = 2 * time.Second
	}
	r := all.of(op)
	r.count++
	r.due = now.Add(backoff.Delay(r.count))
}

// settle forgets the errors of steps that are no longer needed, and resets their delays once the pair
// is healthy. Only time resets the delay for attaching.
func (all retries) settle(step arbiter.Step, inSync bool) {
	if step != (arbiter.Step{}) {
		all.of(operationOf(step)).step = true
		return
	}
	for op, r := range all {
		if r.step {
			r.err = nil
		}
		if r.step && inSync && op != operation(arbiter.Attach) {
			delete(all, op)
		}
	}
}

// fault forgets old operations, and returns an error of the others, or nil.
func (all retries) fault(now time.Time) error {
	maps.DeleteFunc(all, func(_ operation, r *retry) bool { return !r.due.IsZero() && now.Sub(r.due) > quietPeriod })
	for _, op := range slices.Sorted(maps.Keys(all)) {
		if err := all[op].err; err != nil && op == opReconcile {
			return err
		} else if err != nil {
			return fmt.Errorf("%s: %w", op, err)
		}
	}
	return nil
}

// isDue reports whether an operation may run now, and otherwise schedules a reconciliation for it.
func (c *controller) isDue(op operation) bool {
	wait := time.Until(c.retries.of(op).due)
	if wait > 0 {
		c.reconcileWithin(wait)
	}
	return wait <= 0
}

// attempt runs an operation in the loop, if it is due.
func (c *controller) attempt(op operation, run func() error) {
	if !c.isDue(op) {
		return
	}
	err := run()
	c.reconcileWithin(0)
	if c.fsJob == nil || c.fsJob.op != op { // otherwise the job has the result
		c.retries.note(op, time.Now())
		c.noteResult(op, err)
	}
}

// noteResult keeps an operation's error, and logs the first of a series.
func (c *controller) noteResult(op operation, err error) {
	r := c.retries.of(op)
	if err != nil && r.err == nil {
		c.log.Warn("a replica operation has failed, and will be retried", "name", op, "err", err)
	}
	r.err = err
}
