// This file waits for changes with blocking queries.

package jobwatch

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/monitor"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// BlockingQuery performs one blocking query and discards its result.
type BlockingQuery func(context.Context, api.Query) (api.Meta, error)

// JobQueries returns the blocking queries that together detect every relevant change to a job.
func JobQueries(client *api.Client, f monitor.Target) []BlockingQuery {
	id, namespace := f.Job.ID, f.Job.Namespace
	in := func(q api.Query) api.Query { q.Namespace = namespace; return q }
	return []BlockingQuery{
		func(ctx context.Context, q api.Query) (api.Meta, error) {
			_, meta, err := client.JobEvaluations(ctx, id, in(q))
			return meta, err
		},
		func(ctx context.Context, q api.Query) (api.Meta, error) {
			_, meta, err := client.JobDeployment(ctx, id, in(q))
			return meta, err
		},
		func(ctx context.Context, q api.Query) (api.Meta, error) {
			_, meta, err := client.JobAllocations(ctx, id, false, in(q))
			return meta, err
		},
	}
}

// WatchQuery signals wake whenever read returns a newer index or fails, until ctx is done. It
// retries with backoff.
func WatchQuery(ctx context.Context, wake chan<- struct{}, read BlockingQuery) {
	index, pause := uint64(1), cli.MinBackoff // index 1 makes the first query a blocking one that returns immediately
	notify := func() {
		select {
		case wake <- struct{}{}:
		default:
		}
	}
	for {
		start := time.Now()
		meta, err := read(ctx, api.Query{Index: index, Wait: BlockingQueryWait})
		if err == nil && meta.Index > index {
			index, pause = meta.Index, cli.MinBackoff
			notify()
			continue
		}
		if err == nil && meta.Index < index {
			index = 1 // another cluster or a restored snapshot: start over
			notify()
		}
		if err != nil && (cli.IsTransient(err) || cluster.CodeOf(err) == cluster.CodeForbidden) {
			notify() // let the monitor notice an unreachable agent or an expired token
		}
		if err == nil && meta.Index == index && time.Since(start) > cli.MaxBackoff {
			continue // the query timed out without a change
		}
		if !timeutil.Sleep(ctx, pause) {
			return
		}
		pause = min(2*pause, cli.MaxBackoff)
	}
}
