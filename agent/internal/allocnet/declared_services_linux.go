// This file follows the service names in registered jobs. Gossip carries only running allocations,
// but programs such as nginx resolve their upstreams at start-up and exit if a name is unknown.

package allocnet

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/url"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
)

const (
	// declaredTimeout limits how long a starting task waits for the names.
	declaredTimeout = 2 * time.Second
	// declaredQueryDelay is the time between two queries while no task waits, and the initial delay
	// after a failure.
	declaredQueryDelay = time.Second / 5
	// maxDeclaredRetryDelay is the longest delay after a failure while no task waits.
	maxDeclaredRetryDelay = 30 * time.Second
)

// declaredServices holds the service names in registered jobs. It caches them on disk, for a start
// without a server.
type declaredServices struct {
	query   func(context.Context, api.Query) (*api.SelfDeclaredServicesResponse, error)
	file    string
	log     *slog.Logger
	apply   func()        // called by watch when the names have changed, before await returns
	waiting chan struct{} // signaled by await, to skip the delay between queries

	mu       sync.Mutex // guards the fields below
	names    []cluster.ServiceName
	index    uint64        // the names of all jobs up to this index are applied
	failed   bool          // the last query failed
	finished chan struct{} // closed when a query has finished
}

// newDeclaredServices initializes d with the cached names, if there are any, and returns it.
func newDeclaredServices(d *declaredServices) *declaredServices {
	d.waiting, d.finished = make(chan struct{}, 1), make(chan struct{})
	text, err := os.ReadFile(d.file)
	if err == nil {
		err = json.Unmarshal(text, &d.names)
	}
	if err != nil && !os.IsNotExist(err) {
		d.log.Warn("cannot read the cached service names; fetching them from the servers", "err", err)
	}
	return d
}

// list returns the names. The caller must not modify the result.
func (d *declaredServices) list() []cluster.ServiceName {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.names
}

// watch follows the names with blocking queries until ctx is done.
func (d *declaredServices) watch(ctx context.Context) {
	var last api.SelfDeclaredServicesResponse
	delay := declaredQueryDelay
	for ctx.Err() == nil {
		resp, err := d.query(ctx, api.Query{Index: last.Index, Params: url.Values{"epoch": {strconv.FormatUint(last.Epoch, 10)}, "digest": {last.Digest}}})
		if err == nil {
			if resp.Digest != last.Digest {
				d.setNames(resp.Names)
			}
			last, delay = *resp, declaredQueryDelay
		} else { // older servers lack the route; names then resolve once they have allocations
			d.log.Debug("cannot fetch service names from the servers", "err", err)
			delay = min(2*delay, maxDeclaredRetryDelay)
		}
		d.mu.Lock()
		d.index, d.failed = last.Index, err != nil
		close(d.finished)
		d.finished = make(chan struct{})
		d.mu.Unlock()
		select {
		case <-time.After(delay):
		case <-d.waiting:
		case <-ctx.Done():
		}
	}
}

// setNames applies and caches new names.
func (d *declaredServices) setNames(names []cluster.ServiceName) {
	d.mu.Lock()
	same := slices.Equal(d.names, names)
	d.names = names
	d.mu.Unlock()
	if same {
		return
	}
	d.apply()
	text, err := json.Marshal(names)
	if err == nil {
		err = link.WriteFile(d.file, text)
	}
	if err != nil {
		d.log.Warn("cannot cache service names for use while no server is reachable", "err", err)
	}
}

// await waits until the names of all jobs up to the index are applied, until a query fails, or for
// declaredTimeout.
func (d *declaredServices) await(ctx context.Context, index uint64) {
	timeout := time.After(declaredTimeout)
	for waited := false; ; waited = true {
		d.mu.Lock()
		done, finished := d.index >= index || waited && d.failed, d.finished
		d.mu.Unlock()
		if done {
			return
		}
		select {
		case d.waiting <- struct{}{}:
		default:
		}
		select {
		case <-finished:
		case <-timeout:
			return
		case <-ctx.Done():
			return
		}
	}
}
