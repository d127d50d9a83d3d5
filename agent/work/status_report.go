package work

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// statusReporter sends allocation status updates to the servers in batches. An update is the whole
// state of its allocation, so only the newest pending one is sent. An urgent update is sent
// immediately if the reporter is idle. After each report there is a pause in which more updates
// accumulate.
type statusReporter struct {
	send   func(ctx context.Context, updates []cluster.AllocUpdate) error
	onSent func(cluster.AllocUpdate) // called after the servers have the update
	log    *slog.Logger

	wake chan struct{} // holds one token while there are new updates
	mu   sync.Mutex    // guards the fields below
	// pending holds the unsent updates, and order their order of arrival.
	pending map[cluster.ID]cluster.AllocUpdate
	order   []cluster.ID
	urgent  bool
}

const (
	reportInterval = 150 * time.Millisecond // minimum time between reports
	reportDelay    = 100 * time.Millisecond // delay of updates that are not urgent
	maxReportBatch = 1000                   // updates per report
)

func newStatusReporter(send func(context.Context, []cluster.AllocUpdate) error, sent func(cluster.AllocUpdate), log *slog.Logger) *statusReporter {
	return &statusReporter{send: send, onSent: sent, log: log, wake: make(chan struct{}, 1), pending: map[cluster.ID]cluster.AllocUpdate{}}
}

// isUrgentUpdate reports whether the servers act on the change between two updates of an allocation.
// before is zero for the first update. That one is not urgent while the allocation is pending, because
// it would hold back the report that its tasks run.
func isUrgentUpdate(before, after cluster.AllocUpdate) bool {
	ready := func(u cluster.AllocUpdate) bool { return (&cluster.Allocation{TaskStates: u.TaskStates}).Ready() }
	probesChanged := len(before.TaskStates) > 0 && !slices.EqualFunc(before.TaskStates, after.TaskStates, sameProbeState)
	return before.ClientStatus != after.ClientStatus || before.Passing != after.Passing || before.Health != after.Health ||
		ready(before) != ready(after) || probesChanged
}

func sameProbeState(a, b cluster.TaskState) bool {
	return a.Starting == b.Starting && a.NotReady == b.NotReady
}

// enqueue queues an update. It never blocks.
func (r *statusReporter) enqueue(u cluster.AllocUpdate, urgent bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, ok := r.pending[u.ID]; !ok {
		r.order = append(r.order, u.ID)
	}
	r.pending[u.ID] = u
	r.urgent = r.urgent || urgent
	r.notify()
}

func (r *statusReporter) notify() {
	wakeup.Send(r.wake)
}

// takeBatch removes and returns the oldest updates.
func (r *statusReporter) takeBatch() []cluster.AllocUpdate {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := min(len(r.order), maxReportBatch)
	batch := make([]cluster.AllocUpdate, n)
	for i, id := range r.order[:n] {
		batch[i] = r.pending[id]
		delete(r.pending, id)
	}
	r.order = append([]cluster.ID(nil), r.order[n:]...)
	r.urgent = r.urgent && len(r.order) > 0
	if len(r.order) > 0 {
		r.notify()
	}
	return batch
}

// requeue puts back a failed batch, except for allocations with a newer update.
func (r *statusReporter) requeue(batch []cluster.AllocUpdate) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, u := range batch {
		if _, ok := r.pending[u.ID]; !ok {
			r.pending[u.ID] = u
			r.order = append(r.order, u.ID)
		}
	}
	r.urgent = true
	r.notify()
}

func (r *statusReporter) isUrgent() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.urgent
}

// run sends reports until ctx is done, and retries failures indefinitely.
func (r *statusReporter) run(ctx context.Context) {
	failures := 0
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.wake:
		}
		if !r.isUrgent() && !r.waitForBatch(ctx) {
			return
		}
		pause := reportInterval
		if err := r.flush(ctx); err != nil {
			if ctx.Err() != nil {
				return
			}
			failures++
			pause = timeutil.RetryDelay(failures)
			const warnAfter = 3 // consecutive failures; fewer are normal in elections
			if failures == warnAfter {
				r.log.Warn("cannot send status reports to the servers; retrying", "err", err)
			}
		} else {
			failures = 0
		}
		if !timeutil.Sleep(ctx, pause) {
			return
		}
	}
}

// waitForBatch lets updates that are not urgent accumulate. It reports false if ctx is done.
func (r *statusReporter) waitForBatch(ctx context.Context) bool {
	timer := time.NewTimer(reportDelay)
	defer timer.Stop()
	for !r.isUrgent() {
		select {
		case <-ctx.Done():
			return false
		case <-timer.C:
			return true
		case <-r.wake:
		}
	}
	return true
}

// flush sends one batch.
func (r *statusReporter) flush(ctx context.Context) error {
	batch := r.takeBatch()
	if len(batch) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := r.send(ctx, batch); err != nil {
		r.requeue(batch)
		return err
	}
	for _, u := range batch {
		r.onSent(u)
	}
	return nil
}
