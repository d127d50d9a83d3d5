// This file converts the ingress status to Prometheus metrics.

package ingress

import (
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster/figure"
)

// Metrics returns the statistics in s as metrics.
func (s State) Metrics() (all []figure.Sample) {
	add := func(f figure.Sample, pairs ...string) {
		f.Labels = map[string]string{}
		for i := 0; i < len(pairs); i += 2 {
			f.Labels[pairs[i]] = pairs[i+1]
		}
		all = append(all, f)
	}
	total := func(name, help string, value uint64, labels ...string) {
		add(figure.Sample{Name: "cluster_ingress_" + name + "_total", Help: help, Total: true, Value: float64(value)}, labels...)
	}
	open := func(name, help string, value int64, labels ...string) {
		add(figure.Sample{Name: "cluster_ingress_" + name, Help: help, Value: float64(value)}, labels...)
	}
	route := func(r Requests, labels ...string) {
		total("requests", "HTTP requests, TCP connections and UDP clients by route. An empty route means that no rule matched.", r.Total, labels...)
		for _, status := range slices.Sorted(maps.Keys(r.ByStatus)) {
			total("responses", "Responses by route and status code.", r.ByStatus[status], slices.Concat(labels, []string{"code", status})...)
		}
		open("open_requests", "In-flight requests by route.", r.Open, labels...)
		total("errors", "Requests that no backend answered completely.", r.Errors, labels...)
		times := &figure.Histogram{Within: r.Within, Count: completedRequests(r), Sum: r.Seconds}
		for i := range r.Within {
			times.Steps = append(times.Steps, LatencyBuckets[i].Seconds())
		}
		add(figure.Sample{
			Name: "cluster_ingress_request_seconds", Help: "Request duration in seconds, until the client received the full response.", Histogram: times,
		}, labels...)
	}
	for _, r := range s.Routes {
		route(r.Requests, "route", r.Name, "namespace", r.Namespace, "job", r.Job, "service", r.From)
		for _, e := range r.Endpoints {
			labels := []string{"route", r.Name, "endpoint", e.Address, "allocation", e.ID}
			total("instance_requests", "Requests by backend.", e.Total, labels...)
			open("instance_open_requests", "In-flight requests by backend.", e.Open, labels...)
			total("instance_errors", "Requests that a backend did not answer completely; a retry on another backend may have succeeded.", e.Errors, labels...)
		}
	}
	if s.Requests.Total > 0 {
		route(s.Requests, "route", "")
	}
	for _, e := range s.Entries {
		labels := []string{"entry", e.Name, "protocol", e.Protocol, "address", e.Address}
		open("connections", "Open client connections by port.", int64(e.Open), labels...)
		total("connections_refused", "Connections refused because of the per-client or total connection limit.", e.Refused, labels...)
	}
	return all
}
