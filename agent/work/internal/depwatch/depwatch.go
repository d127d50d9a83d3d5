// Package depwatch watches template dependencies: the variables, services and tokens that the
// tasks of a node read from the servers.
package depwatch

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// Results holds the servers' results for the lookups of a node's tasks.
type Results struct {
	Epoch uint64 // changes each time the cluster is restored
	Index uint64
	Tasks []cluster.TaskLookupResults // in the order of the request
}

// Watcher watches the cluster data that the templates of this node's tasks depend on. It
// runs one blocking query for all tasks, and cancels it when a task needs something new. While no
// server responds, tasks keep using the cached results.
type Watcher struct {
	query func(ctx context.Context, epoch, index uint64, tasks []cluster.TaskLookups) (Results, error)
	log   *slog.Logger

	mu          sync.Mutex               // guards the fields below, and the subscriptions
	subs        map[string]*Subscription // by allocation and task
	cancelQuery func()                   // cancels the query in flight
	changed     chan struct{}            // holds one token while the query needs to be restarted
}

// Subscription holds one task's lookups and their results.
type Subscription struct {
	watcher *Watcher
	alloc   cluster.ID
	task    string

	wanted     []cluster.Lookup
	known      map[cluster.Lookup]*cluster.LookupResult
	since      uint64 // index of the results; 0 while a lookup has not been queried yet
	generation int    // incremented by each requery
	refusal    string // why the servers refuse the task's lookups
	refs       int

	updated chan struct{} // closed and replaced whenever the results change
}

// New returns a watcher that fetches results with query, a blocking query like
// work.ServerClient.Lookups. Nothing is fetched before Run.
func New(query func(context.Context, uint64, uint64, []cluster.TaskLookups) (Results, error), log *slog.Logger) *Watcher {
	return &Watcher{query: query, log: log, subs: map[string]*Subscription{}, cancelQuery: func() {}, changed: make(chan struct{}, 1)}
}

// Subscribe returns the task's subscription. All callers share it, and it lasts until each has
// closed it.
func (w *Watcher) Subscribe(alloc cluster.ID, task string) *Subscription {
	w.mu.Lock()
	defer w.mu.Unlock()
	key := alloc.String() + "/" + task
	sub := w.subs[key]
	if sub == nil {
		sub = &Subscription{watcher: w, alloc: alloc, task: task, known: map[cluster.Lookup]*cluster.LookupResult{}, updated: make(chan struct{})}
		w.subs[key] = sub
	}
	sub.refs++
	return sub
}

// Close releases one reference to the subscription.
func (s *Subscription) Close() {
	s.watcher.mu.Lock()
	defer s.watcher.mu.Unlock()
	if s.refs--; s.refs == 0 {
		delete(s.watcher.subs, s.alloc.String()+"/"+s.task)
	}
}

// Seed adds cached results for the lookups that the servers have not answered.
func (s *Subscription) Seed(known map[cluster.Lookup]*cluster.LookupResult) {
	s.watcher.mu.Lock()
	defer s.watcher.mu.Unlock()
	for q, found := range known {
		if s.known[q] == nil {
			s.known[q] = found
		}
	}
}

// Snapshot returns a copy of the current results.
func (s *Subscription) Snapshot() map[cluster.Lookup]*cluster.LookupResult {
	s.watcher.mu.Lock()
	defer s.watcher.mu.Unlock()
	return maps.Clone(s.known)
}

// Updates returns a channel that is closed when the results next change.
func (s *Subscription) Updates() <-chan struct{} {
	s.watcher.mu.Lock()
	defer s.watcher.mu.Unlock()
	return s.updated
}

// SetLookups replaces the set of watched lookups.
func (s *Subscription) SetLookups(lookups []cluster.Lookup) {
	s.watcher.mu.Lock()
	defer s.watcher.mu.Unlock()
	more := slices.ContainsFunc(lookups, func(q cluster.Lookup) bool { return !slices.Contains(s.wanted, q) })
	s.wanted = slices.Clone(lookups)
	maps.DeleteFunc(s.known, func(q cluster.Lookup, _ *cluster.LookupResult) bool { return !slices.Contains(lookups, q) }) // it would go stale
	if more {
		s.requeryLocked()
	}
}

// Refresh queries all lookups again, to renew expiring tokens.
func (s *Subscription) Refresh() {
	s.watcher.mu.Lock()
	defer s.watcher.mu.Unlock()
	if s.since > 0 { // otherwise a query is in flight, and restarting it could starve it
		s.requeryLocked()
	}
}

// IsCurrent reports whether a server has answered all of the task's lookups.
func (s *Subscription) IsCurrent() bool {
	s.watcher.mu.Lock()
	defer s.watcher.mu.Unlock()
	return s.since > 0
}

// requeryLocked restarts the query with all of the task's lookups. The caller holds the mutex.
func (s *Subscription) requeryLocked() {
	s.since, s.generation = 0, s.generation+1
	s.watcher.restartQueryLocked()
}

// RefusalReason returns why the servers refuse the task's lookups, or "".
func (s *Subscription) RefusalReason() string {
	s.watcher.mu.Lock()
	defer s.watcher.mu.Unlock()
	return s.refusal
}

// restartQueryLocked cancels the query in flight and wakes run. The caller holds the mutex.
func (w *Watcher) restartQueryLocked() {
	w.cancelQuery()
	wakeup.Send(w.changed)
}

// Run queries the servers until ctx is done.
func (w *Watcher) Run(ctx context.Context) {
	var epoch, index uint64
	failures := 0
	for ctx.Err() == nil {
		callCtx, cancel := context.WithCancel(ctx)
		subs, generations, tasks := w.buildQuery(cancel)
		if len(tasks) == 0 {
			cancel()
			select {
			case <-w.changed:
			case <-ctx.Done():
			}
			continue
		}
		resp, err := w.query(callCtx, epoch, index, tasks)
		interrupted := callCtx.Err() != nil
		cancel()
		if err == nil && len(resp.Tasks) != len(tasks) {
			err = errors.New("look up: the response does not match the request")
		}
		switch {
		case err == nil:
			failures = 0
			epoch, index = resp.Epoch, resp.Index
			w.applyResults(subs, generations, tasks, resp)
		case interrupted:
		default:
			failures++
			w.log.Debug("cannot fetch template data from the servers", "err", err)
			w.sleepUnlessChanged(ctx, timeutil.RetryDelay(failures))
		}
	}
}

// buildQuery returns the next query. interrupt is called when it becomes outdated.
func (w *Watcher) buildQuery(interrupt func()) (subs []*Subscription, generations []int, tasks []cluster.TaskLookups) {
	w.mu.Lock()
	defer w.mu.Unlock()
	select {
	case <-w.changed:
	default:
	}
	w.cancelQuery = interrupt
	for _, sub := range w.subs {
		if len(sub.wanted) > 0 {
			subs = append(subs, sub)
		}
	}
	lists.Sort(subs, func(a, b *Subscription) int {
		if order := a.alloc.Compare(b.alloc); order != 0 {
			return order
		}
		return strings.Compare(a.task, b.task)
	})
	for _, sub := range subs {
		generations = append(generations, sub.generation)
		tasks = append(tasks, cluster.TaskLookups{Alloc: sub.alloc, Task: sub.task, Since: sub.since, Lookups: sub.wanted})
	}
	return subs, generations, tasks
}

// applyResults stores a response and notifies the subscriptions whose results changed.
func (w *Watcher) applyResults(subs []*Subscription, generations []int, queries []cluster.TaskLookups, resp Results) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, sub := range subs {
		found := resp.Tasks[i]
		changed := sub.refusal != found.Refused
		sub.refusal = found.Refused
		for k, one := range found.Found {
			if one == nil || k >= len(queries[i].Lookups) {
				continue
			}
			q := queries[i].Lookups[k]
			if !reflect.DeepEqual(sub.known[q], one) {
				sub.known[q], changed = one, true
			}
		}
		if sub.generation == generations[i] {
			sub.since = max(resp.Index, 1)
		}
		if changed {
			close(sub.updated)
			sub.updated = make(chan struct{})
		}
	}
}

func (w *Watcher) sleepUnlessChanged(ctx context.Context, pause time.Duration) {
	timer := time.NewTimer(pause)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	case <-w.changed:
	}
}
