// This file derives the request rate, error rate and latency of routes from the ingress's counters.

package metricarchive

import (
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/server/api"
)

// routeCounters holds the previous reading of the ingress's counters.
type routeCounters struct {
	at         time.Time // before the first reading, of the last attempt
	proxyStart time.Time
	byName     map[string]route.Requests // nil before the first reading
}

// advance returns the samples for the time since the previous reading. The first call returns none
// if the proxy has also counted earlier requests, as after a restart of the agent.
func (c *routeCounters) advance(state route.IngressState, now time.Time) (samples []sample) {
	previous := *c
	*c = routeCounters{now, state.Since, make(map[string]route.Requests, len(state.Routes))}
	for _, r := range state.Routes {
		c.byName[r.Name] = r.Requests
	}
	seconds := now.Sub(previous.at).Seconds()
	if previous.byName == nil && state.Since.Before(previous.at) || seconds <= 0 {
		return nil
	}
	for _, r := range state.Routes {
		before := previous.byName[r.Name]
		if !previous.proxyStart.Equal(state.Since) || r.Total < before.Total { // the counters were reset
			before = route.Requests{}
		}
		of := source{MetricSource: api.MetricSource{Kind: api.MetricsOfRoute, Namespace: r.Namespace, Job: r.Job, Name: r.Name}}
		add := func(metric cluster.Metric, value, weight float64) {
			samples = append(samples, sample{source: of, metric: metric, value: value, weight: weight})
		}
		add(cluster.MetricRequests, increase(before.Total, r.Total)/seconds, 1)
		// A request without a response from the backend usually counts in both.
		add(cluster.MetricErrors, max(increase(before.Errors, r.Errors), increase(before.ByStatus["5xx"], r.ByStatus["5xx"]))/seconds, 1)
		completed := increase(before.Total, r.Total) - float64(r.Open-before.Open)
		if r.Protocol == route.HTTP && completed > 0 {
			add(cluster.MetricLatency, (r.Seconds-before.Seconds)/completed, completed)
		}
	}
	return samples
}

func increase(before, now uint64) float64 { return float64(now - min(before, now)) }
