// Package jobservices follows the service names in registered jobs. Gossip carries only running
// allocations, but programs such as nginx resolve their upstreams at start-up and exit if a name is
// unknown, and Consul's DNS names must not fall back to another namespace while a service is down.
package jobservices

import (
	"context"
	"log/slog"
	"net/url"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
	"github.com/cluster/cluster/server/api"
)

const (
	// awaitTimeout limits how long a starting task or a DNS query waits for the names.
	awaitTimeout = 2 * time.Second
	// queryDelay is the time between two queries while nothing waits, and the initial delay after a
	// failure.
	queryDelay = time.Second / 5
	// awaitBackoff is how long after a failure DNS queries do not wait.
	awaitBackoff = 10 * time.Second
)

// retryBackoff is the delay after a failure while nothing waits.
var retryBackoff = timeutil.Backoff{Min: queryDelay, Max: 30 * time.Second}

// Config configures a [Watcher].
type Config struct {
	Query  func(context.Context, api.Query) (*api.SelfDeclaredServicesResponse, error)
	File   string // caches the response, for a start without a server
	Logger *slog.Logger
}

// Watcher holds the service names in registered jobs. It queries the servers only after the first
// call of Follow or Scope. It is safe for concurrent use.
type Watcher struct {
	cfg     Config
	start   func()        // closes needed
	needed  chan struct{} // closed once the names are in use
	waiting chan struct{} // signaled by Await, to skip the delay between queries
	unsaved chan struct{} // signaled when the cache must be written

	mu         sync.Mutex                       // guards the fields below
	current    api.SelfDeclaredServicesResponse // from the servers, or else from the cache
	apply      func()                           // see Follow
	index      uint64                           // the jobs up to this index are applied; 0 before the first response
	savedIndex uint64                           // of the cache
	failedAt   time.Time                        // zero unless the last query failed or was too slow
	finished   chan struct{}                    // closed when a query has finished
}

// New returns a watcher with the cached names, if there are any.
func New(c Config) *Watcher {
	w := &Watcher{cfg: c, needed: make(chan struct{}), waiting: make(chan struct{}, 1), unsaved: make(chan struct{}, 1), finished: make(chan struct{})}
	w.start = sync.OnceFunc(func() { close(w.needed) })
	err := atomicfile.ReadJSON(c.File, &w.current)
	if err != nil && !os.IsNotExist(err) {
		w.current = api.SelfDeclaredServicesResponse{}
		c.Logger.Warn("cannot read the cached service names; fetching them from the servers", "err", err)
	}
	w.savedIndex = w.current.Index
	return w
}

// Follow starts the queries. apply is called when the names have changed, before Await returns.
func (w *Watcher) Follow(apply func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.apply = apply
	w.start()
}

// Names returns the names that get a virtual IP. The caller must not modify the result.
func (w *Watcher) Names() []cluster.ServiceName {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.current.Names
}

// Aliases returns the aliases in named networks. The caller must not modify the result.
func (w *Watcher) Aliases() []cluster.NetworkAlias {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.current.Aliases
}

// AliasBlocks returns the alias blocks, those of older jobs first. The caller must not modify the result.
func (w *Watcher) AliasBlocks() []cluster.DeclaredAliasBlock {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.current.AliasBlocks
}

// Scope starts the queries, and returns the scope if it includes the jobs up to the index, and
// otherwise nil. settled is false if Await may bring a newer one.
func (w *Watcher) Scope(jobIndex uint64) (scope *cluster.ServiceScope, settled bool) {
	w.start()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.current.Index >= jobIndex {
		scope = w.current.Scope
	}
	if scope != nil && w.savedIndex < jobIndex { // the next agent needs it for the same job
		wakeup.Send(w.unsaved)
	}
	failed := !w.failedAt.IsZero() && (scope != nil || time.Since(w.failedAt) < awaitBackoff)
	return scope, failed || w.index >= max(jobIndex, 1)
}

// Run follows the names with blocking queries until ctx is done.
func (w *Watcher) Run(ctx context.Context) {
	select {
	case <-w.needed:
	case <-ctx.Done():
		return
	}
	var group sync.WaitGroup
	defer group.Wait()
	group.Go(func() { w.saveLoop(ctx) })
	var last api.SelfDeclaredServicesResponse
	delay := queryDelay
	for ctx.Err() == nil {
		resp, err := w.cfg.Query(ctx, api.Query{Index: last.Index, Params: url.Values{"epoch": {strconv.FormatUint(last.Epoch, 10)}, "digest": {last.Digest}}})
		var failedAt time.Time
		if err == nil {
			if resp.Digest == last.Digest {
				resp.Names, resp.Scope, resp.Aliases, resp.AliasBlocks = last.Names, last.Scope, last.Aliases, last.AliasBlocks
			}
			last, delay = *resp, queryDelay
			w.set(last)
		} else { // older servers lack the route; names then resolve once they have allocations
			w.cfg.Logger.Debug("cannot fetch service names from the servers", "err", err)
			failedAt, delay = time.Now(), retryBackoff.Next(delay)
		}
		w.mu.Lock()
		w.index, w.failedAt = last.Index, failedAt
		close(w.finished)
		w.finished = make(chan struct{})
		w.mu.Unlock()
		select {
		case <-time.After(delay):
		case <-w.waiting:
		case <-ctx.Done():
		}
	}
}

// set replaces the current response, and applies and caches it if its content is new.
func (w *Watcher) set(resp api.SelfDeclaredServicesResponse) {
	w.mu.Lock()
	changed, apply := w.current.Digest != resp.Digest, w.apply
	w.current = resp
	w.mu.Unlock()
	if !changed {
		return
	}
	wakeup.Send(w.unsaved)
	if apply != nil {
		apply()
	}
}

// saveLoop writes the cache when that is requested, until ctx is done.
func (w *Watcher) saveLoop(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case <-w.unsaved:
		case <-ctx.Done():
			return
		}
		w.mu.Lock()
		current := w.current
		w.savedIndex = current.Index
		w.mu.Unlock()
		err := atomicfile.WriteJSONConcurrent(w.cfg.File, current, atomicfile.SyncFile)
		if err != nil {
			w.cfg.Logger.Warn("cannot cache service names for use while no server is reachable", "err", err)
		}
	}
}

// Await waits until the names of all jobs up to the index are applied, until a query fails, or for
// awaitTimeout.
func (w *Watcher) Await(ctx context.Context, jobIndex uint64) {
	timeout := time.After(awaitTimeout)
	for waited := false; ; waited = true {
		w.mu.Lock()
		done, finished := w.index >= max(jobIndex, 1) || waited && !w.failedAt.IsZero(), w.finished
		w.mu.Unlock()
		if done {
			return
		}
		wakeup.Send(w.waiting)
		select {
		case <-finished:
		case <-timeout:
			w.mu.Lock()
			w.failedAt = time.Now()
			w.mu.Unlock()
			return
		case <-ctx.Done():
			return
		}
	}
}
