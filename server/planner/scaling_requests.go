// This file collects ingress request counts for autoscaling.

package planner

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler/scaling"
	"github.com/cluster/cluster/server/state"
)

// ingressSampleTTL is how long a sample is reused, so that groups that are evaluated together share
// it.
const ingressSampleTTL = 500 * time.Millisecond

// ingressStats caches the latest sample of ingress request counts.
type ingressStats struct {
	mu   sync.Mutex // guards last, not what it points to
	last *ingressSample
}

// ingressSample holds the request counts of all ingress nodes.
type ingressSample struct {
	done   chan struct{} // closed when the other fields are complete
	at     time.Time
	byNode map[cluster.ID]cluster.IngressCount
	err    error // set if any ingress did not respond, which makes the demand unknown
}

// sampleIngresses queries all ingress nodes for their counts, or returns a recent sample.
func (p *Planner) sampleIngresses(ctx context.Context) *ingressSample {
	p.ingressStats.mu.Lock()
	last := p.ingressStats.last
	if now := time.Now(); last == nil || now.Sub(last.at) >= ingressSampleTTL {
		last = &ingressSample{done: make(chan struct{}), at: now, byNode: map[cluster.ID]cluster.IngressCount{}}
		p.ingressStats.last = last
		p.ingressStats.mu.Unlock()
		p.queryIngresses(ctx, last)
		close(last.done)
		return last
	}
	p.ingressStats.mu.Unlock()
	select {
	case <-last.done:
		return last
	case <-ctx.Done():
		return &ingressSample{at: last.at, err: ctx.Err()}
	}
}

func (p *Planner) queryIngresses(ctx context.Context, into *ingressSample) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	semaphore := make(chan struct{}, maxConcurrentNodeQueries)
	for _, id := range ingressNodes(p.store.Snapshot(), p.config.Members()) {
		wg.Go(func() {
			semaphore <- struct{}{}
			defer func() { <-semaphore }()
			count, err := p.config.Count(ctx, id)
			mu.Lock()
			defer mu.Unlock()
			if into.byNode[id] = count; err != nil {
				into.err = fmt.Errorf("query ingress %s: %w", id.Short(), err)
			}
		})
	}
	wg.Wait()
	if len(into.byNode) == 0 {
		into.err = cluster.Errorf(cluster.CodeNotFound, "ingress is not enabled on any node: run `cluster ingress enable`")
	}
}

// ingressNodes returns the nodes that run an ingress. A node that is dead in gossip is excluded
// only once the leader has marked it down.
func ingressNodes(sn *state.Snapshot, members map[cluster.ID]cluster.Member) (all []cluster.ID) {
	for id, m := range members {
		if !m.Ingress.IsValid() || m.Left || m.State == cluster.MemberLeft {
			continue
		}
		if n := sn.Node(id); m.State == cluster.MemberAlive || n != nil && n.Status != cluster.NodeStatusDown {
			all = append(all, id)
		}
	}
	return all
}

// requestCounter holds a group's request totals at its last evaluation.
type requestCounter struct {
	at     time.Time // zero before the first evaluation
	totals map[cluster.ID]uint64
}

// ingressDemand is the current load on a group from external clients.
type ingressDemand struct {
	requests float64 // per second, since the last evaluation
	first    bool    // there was no previous evaluation
	open     int64
	busy     bool // the group may be serving requests
	err      error
}

// update returns the demand for a group with the given number of allocations, and stores the
// sample's totals.
func (c *requestCounter) update(now *ingressSample, key groupKey, allocs int) ingressDemand {
	if now.err != nil {
		return ingressDemand{err: now.err}
	}
	d, totals := ingressDemand{first: c.at.IsZero()}, map[cluster.ID]uint64{}
	for id, count := range now.byNode {
		total := uint64(0)
		for _, g := range count.Groups {
			if g.Namespace == key.job.Namespace && g.Job == key.job.ID && g.Group == key.group {
				total, d.open = g.Total, d.open+g.Open
			}
		}
		passed := now.at.Sub(c.at)
		if before, known := c.totals[id]; known && count.Age >= passed && total >= before {
			d.requests += float64(total-before) / passed.Seconds()
		} else { // the counter has restarted, or there is no previous total
			d.requests += float64(total) / max(count.Age, time.Second).Seconds()
		}
		totals[id] = total
		d.busy = d.busy || d.open > 0 || count.Heir && allocs > 0
	}
	c.at, c.totals = now.at, totals
	return d
}

// metric returns the value that the check queries.
func (d *ingressDemand) metric(check *cluster.ScalingCheck) scaling.Metric {
	switch {
	case d.err != nil:
		return scaling.Metric{Missing: d.err.Error()}
	case check.Query == cluster.IngressQueryOpen:
		return scaling.Metric{Value: float64(d.open), Busy: d.busy}
	case d.first:
		return scaling.Metric{Missing: "request counting has just started"}
	}
	return scaling.Metric{Value: d.requests, Busy: d.busy}
}
