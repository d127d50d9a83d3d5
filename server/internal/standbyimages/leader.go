// This file has the leader's loop, which sends nodes their lists of standby images.

package standbyimages

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
)

// Config configures [Run].
type Config struct {
	Store    *state.Store
	Members  func() map[cluster.ID]cluster.Member
	CallNode func(ctx context.Context, node cluster.ID, method, url string, body []byte, out any) error
	Logger   *slog.Logger
}

const (
	// resendInterval is how often an unchanged list is sent again. Nodes do not store their lists,
	// and discard one that is not renewed, so a new leader need not know who has one.
	resendInterval = 5 * time.Minute
	// recheckInterval is the time between rounds without a change of the state, as gossip counts too.
	recheckInterval = 30 * time.Second
	// The pause after a round is pauseFactor times its computation, and at least minPause. The loop
	// thus takes at most 2% of a core.
	minPause, pauseFactor = 500 * time.Millisecond, 50

	callTimeout = 5 * time.Second
	maxCalls    = 16 // at a time
)

// delivery is the latest attempt to send a node its list.
type delivery struct {
	images    []api.StandbyImage
	nodeIndex uint64 // changes when the node registers again
	failures  int
	due       time.Time
}

// Run sends nodes their lists until ctx is done. It never calls a node that has had no standby images.
func Run(ctx context.Context, c Config) error {
	deliveries := map[cluster.ID]*delivery{}
	for ctx.Err() == nil {
		start, sn := time.Now(), c.Store.Snapshot()
		assigned := NewView(sn, c.Members()).Assignments()
		pause := max(minPause, pauseFactor*time.Since(start))
		c.deliver(ctx, sn, assigned, deliveries)
		var next time.Time
		for _, d := range deliveries {
			next = planner.Earlier(planner.Earlier(next, d.due), start.Add(recheckInterval))
		}
		index := sn.Index()
		timeutil.Sleep(ctx, pause)
		planner.Await(ctx, c.Store, index, next, nil,
			state.TableKey(state.Allocs), state.TableKey(state.Nodes), state.TableKey(state.Volumes), state.ImagesKey())
	}
	return nil
}

// deliver sends the lists that have changed or are due, and updates deliveries.
func (c Config) deliver(ctx context.Context, sn *state.Snapshot, assigned map[cluster.ID][]api.StandbyImage, deliveries map[cluster.ID]*delivery) {
	for id := range assigned {
		if deliveries[id] == nil {
			deliveries[id] = &delivery{}
		}
	}
	var calls errgroup.Group
	calls.SetLimit(maxCalls)
	for id, d := range deliveries {
		switch n := sn.Node(id); {
		case !takesPart(n), len(assigned[id])+len(d.images)+d.failures == 0:
			delete(deliveries, id)
		case !slices.Equal(d.images, assigned[id]) || d.nodeIndex != n.ModifyIndex || !time.Now().Before(d.due):
			d.images, d.nodeIndex = assigned[id], n.ModifyIndex
			calls.Go(func() error { c.send(ctx, id, d); return nil })
		}
	}
	_ = calls.Wait() // the failures are in the deliveries
}

func (c Config) send(ctx context.Context, node cluster.ID, d *delivery) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	body, err := json.Marshal(d.images)
	if err == nil {
		err = c.CallNode(ctx, node, api.NodeStandbyImages.Method, api.NodeStandbyImages.Path, body, nil)
	}
	if err == nil {
		d.failures, d.due = 0, time.Now().Add(resendInterval)
		return
	}
	c.Logger.Debug("cannot send a node its list of standby images; retrying", "node", node.String(), "err", err)
	d.failures++
	d.due = time.Now().Add(10 * timeutil.RetryDelay(d.failures))
}
