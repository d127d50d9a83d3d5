package work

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
)

// Findings is what the servers found for a node's tasks.
type Findings struct {
	Epoch uint64 // of the state: another after each time that the cluster was re-formed
	Index uint64
	Tasks []cluster.TaskFound // in the order of the question
}

// dependencyWatcher looks up what the tasks of this node read of the cluster. It is one question for all of them, which waits for the next change;
// a task that looks up something new interrupts it. While no server answers, everybody goes on with what is known.
type dependencyWatcher struct {
	query func(ctx context.Context, epoch, index uint64, tasks []cluster.TaskLookups) (Findings, error)
	log   *slog.Logger

	mu          sync.Mutex               // guards what follows, and the readers
	subs        map[string]*subscription // by allocation and task
	cancelQuery func()                   // interrupts the question that is being asked
	changed     chan struct{}            // holds one token while there is something new to ask
}

// subscription is one task's place at the desk.
type subscription struct {
	watcher *dependencyWatcher
	alloc   cluster.ID
	task    string

	wanted     []cluster.Lookup
	known      map[cluster.Lookup]*cluster.Found
	since      uint64 // 0: something is wanted that was not asked yet
	generation int    // of what is wanted
	refusal    string // why the servers have nothing for the task
	refs       int

	updated chan struct{} // closed and replaced whenever more is known
}

func newDependencyWatcher(query func(context.Context, uint64, uint64, []cluster.TaskLookups) (Findings, error), log *slog.Logger) *dependencyWatcher {
	return &dependencyWatcher{query: query, log: log, subs: map[string]*subscription{}, cancelQuery: func() {}, changed: make(chan struct{}, 1)}
}

// subscribe is the task's place, which is shared by all who open it and lasts until each has closed it.
func (w *dependencyWatcher) subscribe(alloc cluster.ID, task string) *subscription {
	w.mu.Lock()
	defer w.mu.Unlock()
	key := alloc.String() + "/" + task
	r := w.subs[key]
	if r == nil {
		r = &subscription{watcher: w, alloc: alloc, task: task, known: map[cluster.Lookup]*cluster.Found{}, updated: make(chan struct{})}
		w.subs[key] = r
	}
	r.refs++
	return r
}

func (s *subscription) close() {
	s.watcher.mu.Lock()
	defer s.watcher.mu.Unlock()
	if s.refs--; s.refs == 0 {
		delete(s.watcher.subs, s.alloc.String()+"/"+s.task)
	}
}

// seed takes what a former agent knew, as long as the servers have not said more.
func (s *subscription) seed(known map[cluster.Lookup]*cluster.Found) {
	s.watcher.mu.Lock()
	defer s.watcher.mu.Unlock()
	for q, found := range known {
		if s.known[q] == nil {
			s.known[q] = found
		}
	}
}

// snapshot is all that is known by now. It is the caller's.
func (s *subscription) snapshot() map[cluster.Lookup]*cluster.Found {
	s.watcher.mu.Lock()
	defer s.watcher.mu.Unlock()
	return maps.Clone(s.known)
}

// updates is what is closed when more is known than now.
func (s *subscription) updates() <-chan struct{} {
	s.watcher.mu.Lock()
	defer s.watcher.mu.Unlock()
	return s.updated
}

// setLookups looks up these things from now on, and no others.
func (s *subscription) setLookups(lookups []cluster.Lookup) {
	s.watcher.mu.Lock()
	defer s.watcher.mu.Unlock()
	more := slices.ContainsFunc(lookups, func(q cluster.Lookup) bool { return !slices.Contains(s.wanted, q) })
	s.wanted = slices.Clone(lookups)
	maps.DeleteFunc(s.known, func(q cluster.Lookup, _ *cluster.Found) bool { return !slices.Contains(lookups, q) }) // nobody keeps it up to date
	if more {
		s.requeryLocked()
	}
}

// refresh asks for everything anew, as tokens end.
func (s *subscription) refresh() {
	s.watcher.mu.Lock()
	defer s.watcher.mu.Unlock()
	if s.since > 0 { // else it is being asked already, and would never be answered
		s.requeryLocked()
	}
}

// isCurrent reports whether a server has answered all that the task wants.
func (s *subscription) isCurrent() bool {
	s.watcher.mu.Lock()
	defer s.watcher.mu.Unlock()
	return s.since > 0
}

// requeryLocked has everything asked anew for the task. The mutex is held.
func (s *subscription) requeryLocked() {
	s.since, s.generation = 0, s.generation+1
	s.watcher.restartQueryLocked()
}

// refusalReason is why the servers have nothing for the task, "" if they have.
func (s *subscription) refusalReason() string {
	s.watcher.mu.Lock()
	defer s.watcher.mu.Unlock()
	return s.refusal
}

// restartQueryLocked has the question asked anew. The mutex is held.
func (w *dependencyWatcher) restartQueryLocked() {
	w.cancelQuery()
	select {
	case w.changed <- struct{}{}:
	default:
	}
}

// run asks until ctx ends.
func (w *dependencyWatcher) run(ctx context.Context) {
	var epoch, index uint64
	failures := 0
	for ctx.Err() == nil {
		callCtx, cancel := context.WithCancel(ctx)
		readers, serials, tasks := w.buildQuery(cancel)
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
			w.applyResults(readers, serials, tasks, resp)
		case interrupted:
		default:
			failures++
			w.log.Debug("cannot fetch template data from the servers", "err", err)
			w.sleepUnlessChanged(ctx, backoff(failures))
		}
	}
}

// buildQuery is what to ask now. interrupt is called when there is more.
func (w *dependencyWatcher) buildQuery(interrupt func()) (readers []*subscription, serials []int, tasks []cluster.TaskLookups) {
	w.mu.Lock()
	defer w.mu.Unlock()
	select {
	case <-w.changed:
	default:
	}
	w.cancelQuery = interrupt
	for _, r := range w.subs {
		if len(r.wanted) > 0 {
			readers = append(readers, r)
		}
	}
	slices.SortFunc(readers, func(a, b *subscription) int {
		if order := a.alloc.Compare(b.alloc); order != 0 {
			return order
		}
		return strings.Compare(a.task, b.task)
	})
	for _, r := range readers {
		serials = append(serials, r.generation)
		tasks = append(tasks, cluster.TaskLookups{Alloc: r.alloc, Task: r.task, Since: r.since, Lookups: r.wanted})
	}
	return readers, serials, tasks
}

// applyResults keeps what was found, and tells those whom it is news to.
func (w *dependencyWatcher) applyResults(readers []*subscription, serials []int, queries []cluster.TaskLookups, resp Findings) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, r := range readers {
		found := resp.Tasks[i]
		changed := r.refusal != found.Refused
		r.refusal = found.Refused
		for k, one := range found.Found {
			if one == nil || k >= len(queries[i].Lookups) {
				continue
			}
			q := queries[i].Lookups[k]
			if !reflect.DeepEqual(r.known[q], one) {
				r.known[q], changed = one, true
			}
		}
		if r.generation == serials[i] {
			r.since = max(resp.Index, 1)
		}
		if changed {
			close(r.updated)
			r.updated = make(chan struct{})
		}
	}
}

func (w *dependencyWatcher) sleepUnlessChanged(ctx context.Context, pause time.Duration) {
	timer := time.NewTimer(pause)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	case <-w.changed:
	}
}
