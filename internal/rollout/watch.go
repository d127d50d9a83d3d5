// This file waits for changes with blocking queries.

package rollout

import (
	"context"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/rollout/transient"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
	"github.com/cluster/cluster/server/api"
)

// QueryWait is the duration of one blocking query.
const QueryWait = time.Minute

// Query performs one blocking query and discards its result.
type Query func(context.Context, api.Query) (api.Meta, error)

// List is a part of a job's State.
type List int

// The lists, in the order in which they are read.
const (
	Evals List = iota
	Deployments
	Allocs
)

// Query returns the blocking query for a job's list.
func (l List) Query(client Client, job cluster.JobKey) Query {
	return func(ctx context.Context, q api.Query) (meta api.Meta, err error) {
		q.Namespace = job.Namespace
		switch l {
		case Evals:
			_, meta, err = client.JobEvaluations(ctx, job.ID, q)
		case Deployments:
			_, meta, err = client.JobDeployment(ctx, job.ID, q)
		case Allocs:
			_, meta, err = client.JobAllocations(ctx, job.ID, false, q)
		}
		return meta, err
	}
}

// JobQueries returns the queries that together detect every change to a job's State.
func JobQueries(client Client, job cluster.JobKey) []Query {
	return []Query{Evals.Query(client, job), Deployments.Query(client, job), Allocs.Query(client, job)}
}

// Watch repeats the queries, and signals wake whenever one returns a newer index or fails. It
// retries with backoff. stop returns once the queries have ended.
func Watch(ctx context.Context, queries ...Query) (wake <-chan struct{}, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	changed := make(chan struct{}, 1)
	notify := func() { wakeup.Send(changed) }
	var watchers sync.WaitGroup
	for _, read := range queries {
		watchers.Go(func() { repeat(ctx, read, notify) })
	}
	return changed, func() {
		cancel()
		watchers.Wait()
	}
}

func repeat(ctx context.Context, read Query, notify func()) {
	backoff := timeutil.Backoff{Min: transient.MinBackoff, Max: transient.MaxBackoff}
	index, pause := uint64(1), backoff.Min // index 1 makes the first query a blocking one that returns immediately
	for {
		start := time.Now()
		meta, err := read(ctx, api.Query{Index: index, Wait: QueryWait})
		switch {
		case transient.Is(err), cluster.CodeOf(err) == cluster.CodeForbidden:
			notify() // let the caller notice an unreachable agent or an expired token
		case err != nil:
		case meta.Index > index:
			index, pause = meta.Index, backoff.Min
			notify()
			continue
		case meta.Index < index:
			index = 1 // another cluster or a restored snapshot: start over
			notify()
		case time.Since(start) > backoff.Max:
			continue // the query timed out without a change
		}
		if !timeutil.Sleep(ctx, pause) {
			return
		}
		pause = backoff.Next(pause)
	}
}
