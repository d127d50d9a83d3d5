// Package diskio limits how long callers wait for a disk that may hang. A system call on such a disk
// cannot be canceled, so it runs on another goroutine, and later calls queue behind it instead of
// blocking one thread each.
package diskio

import (
	"errors"
	"slices"
	"sync"
	"time"
)

// ErrStalled means that an operation has not finished in time. It still takes effect when the disk
// responds.
var ErrStalled = errors.New("the disk does not respond")

// Queue runs operations one at a time, in order. The zero value is ready, and has no goroutine while it
// is empty. It is safe for concurrent use.
type Queue struct {
	mu      sync.Mutex   // guards the fields below
	pending []*operation // the first is running
	stalled bool         // a caller has given up since the queue was last empty
}

type operation struct {
	run  func() error
	err  error // set before done is closed
	done chan struct{}
}

// Do queues run and returns its result, or ErrStalled after the timeout. After that, calls return
// ErrStalled at once until the queue is empty again. run must not share variables with a caller that
// got ErrStalled.
func (q *Queue) Do(timeout time.Duration, run func() error) error { return q.do(timeout, run, false) }

// Replace is like Do, but run takes the place of the last operation if that has not started. It is for
// a queue that rewrites one file.
func (q *Queue) Replace(timeout time.Duration, run func() error) error {
	return q.do(timeout, run, true)
}

func (q *Queue) do(timeout time.Duration, run func() error, replace bool) error {
	q.mu.Lock()
	if !replace || len(q.pending) < 2 {
		q.pending = append(q.pending, &operation{done: make(chan struct{})})
	}
	op, stalled := q.pending[len(q.pending)-1], q.stalled
	op.run = run
	if len(q.pending) == 1 {
		go q.drain(op)
	}
	q.mu.Unlock()
	if stalled {
		return ErrStalled
	}
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-op.done:
		return op.err
	case <-timer.C:
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if !slices.Contains(q.pending, op) {
		return op.err
	}
	q.stalled = true
	return ErrStalled
}

// drain runs op, which is the first operation, and all that follow.
func (q *Queue) drain(op *operation) {
	for op != nil {
		op.err = op.run()
		q.mu.Lock()
		close(op.done)
		q.pending[0] = nil
		if q.pending = q.pending[1:]; len(q.pending) > 0 {
			op = q.pending[0]
		} else {
			op, q.pending, q.stalled = nil, nil, false
		}
		q.mu.Unlock()
	}
}

// Backlog returns the number of unfinished operations while the queue is stalled, and otherwise 0.
func (q *Queue) Backlog() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.stalled {
		return 0
	}
	return len(q.pending)
}

// Flush waits, without a limit, for the operations that are queued.
func (q *Queue) Flush() {
	q.mu.Lock()
	pending := slices.Clone(q.pending)
	q.mu.Unlock()
	for _, op := range pending {
		<-op.done
	}
}

// readTimeout is how long Read waits.
const readTimeout = time.Second

// Read returns the result of a quick call without side effects, such as statfs, or ErrStalled. It does
// not add to a stalled queue.
func Read[T any](q *Queue, read func() (T, error)) (zero T, _ error) {
	if q.Backlog() > 0 {
		return zero, ErrStalled
	}
	var value T
	if err := q.Do(readTimeout, func() (err error) { value, err = read(); return err }); err != nil {
		return zero, err
	}
	return value, nil
}
