// This file implements the metrics route and the HTTP request metrics.

package web

import (
	"maps"
	"net/http"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/figure"
	"github.com/cluster/cluster/server/api"
)

// httpMetrics records the API's request metrics.
type httpMetrics struct {
	blockedReads atomic.Int64
	retries      atomic.Uint64

	mu     sync.Mutex // guards what follows
	routes map[string]*routeMetrics
}

// routeMetrics are the metrics of one route.
type routeMetrics struct {
	byStatus map[int]uint64
	duration figure.Histogram // seconds
}

// observe records a finished request.
func (m *httpMetrics) observe(route string, status int, took time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	a := m.routes[route]
	if a == nil {
		steps := []float64{.001, .005, .025, .1, .5, 2.5, 10, 60}
		a = &routeMetrics{byStatus: map[int]uint64{}, duration: figure.Histogram{Steps: steps, Within: make([]uint64, len(steps))}}
		if m.routes == nil {
			m.routes = map[string]*routeMetrics{}
		}
		m.routes[route] = a
	}
	a.byStatus[status]++
	a.duration.Add(took.Seconds())
}

// collect returns the current metrics.
func (m *httpMetrics) collect() []figure.Sample {
	all := []figure.Sample{
		{Name: "cluster_http_repeated_total", Help: "Requests retried because leadership changed or the leader was unreachable.", Total: true, Value: float64(m.retries.Load())},
		{Name: "cluster_http_blocked_reads", Help: "Blocking queries currently waiting for a change.", Value: float64(m.blockedReads.Load())},
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, route := range slices.Sorted(maps.Keys(m.routes)) {
		a := m.routes[route]
		for _, status := range slices.Sorted(maps.Keys(a.byStatus)) {
			all = append(all, figure.Sample{Name: "cluster_http_requests_total",
				Help: "Requests served, by route and status.", Total: true, Value: float64(a.byStatus[status]),
				Labels: map[string]string{"route": route, "status": strconv.Itoa(status)}})
		}
		took := a.duration
		took.Within = slices.Clone(took.Within)
		all = append(all, figure.Sample{Name: "cluster_http_request_seconds",
			Help:      "Request duration by route, excluding the wait time of blocking queries.",
			Histogram: &took, Labels: map[string]string{"route": route}})
	}
	return all
}

// collectMetrics returns all metrics of this agent.
func (h *apiHandler) collectMetrics() []figure.Sample {
	all := append(h.httpMetrics.collect(), figure.Sample{Name: "cluster_build",
		Help: "Always 1, labelled with the running version.", Value: 1, Labels: map[string]string{"version": h.Version}})
	all = append(all, stateMetrics(h.Core)...)
	if h.Figures != nil {
		all = append(all, h.Figures()...)
	}
	return all
}

// stateMetrics returns the metrics that are derived from the state.
func stateMetrics(core backend) []figure.Sample {
	sn := core.Snapshot()
	var jobs, ready, pending, blocked, leader int
	for range sn.Jobs(cluster.AllNamespaces, "") {
		jobs++
	}
	for node := range sn.Nodes() {
		if node.Ready() {
			ready++
		}
	}
	for range sn.PendingEvals() {
		pending++
	}
	for range sn.BlockedEvals() {
		blocked++
	}
	if core.Leadership().Self {
		leader = 1
	}
	return []figure.Sample{
		{Name: "cluster_state_index", Help: "Index of the last applied Raft log entry.", Value: float64(sn.Index())},
		{Name: "cluster_state_allocations", Help: "Allocations in the state.", Value: float64(sn.AllocCount())},
		{Name: "cluster_state_jobs", Help: "Jobs in the state.", Value: float64(jobs)},
		{Name: "cluster_state_nodes_ready", Help: "Nodes that are ready and eligible for scheduling.", Value: float64(ready)},
		{Name: "cluster_state_evaluations_pending", Help: "Evaluations waiting to be scheduled.", Value: float64(pending)},
		{Name: "cluster_state_evaluations_blocked", Help: "Evaluations blocked waiting for capacity.", Value: float64(blocked)},
		{Name: "cluster_leader", Help: "1 if this server is the leader.", Value: float64(leader)},
		{Name: "cluster_goroutines", Help: "Goroutines in this process.", Value: float64(runtime.NumGoroutine())},
	}
}

// serveMetrics responds with all metrics, as JSON or in the Prometheus text format.
func (h *apiHandler) serveMetrics(r *request, w http.ResponseWriter) error {
	switch format := r.query.Get("format"); format {
	case "prometheus":
		w.Header().Set("Content-Type", figure.ContentType)
		_, err := w.Write(figure.Text(h.collectMetrics()))
		return err
	case "":
		return w.(*responseWriter).writeJSON(r, metricsView(h.collectMetrics(), time.Now()))
	default:
		return cluster.Errorf(cluster.CodeInvalid, "read format %.100q: expected prometheus, or omit it for JSON", format)
	}
}

// metricsView converts metrics to the JSON response.
func metricsView(all []figure.Sample, now time.Time) api.Metrics {
	figure.Sort(all)
	out := api.Metrics{Timestamp: now.UTC().Format("2006-01-02 15:04:05 +0000 UTC"),
		Gauges: []api.Gauge{}, Points: []struct{}{}, Counters: []api.Sample{}, Samples: []api.Sample{}}
	for _, f := range all {
		labels := f.Labels
		if labels == nil {
			labels = map[string]string{}
		}
		switch h, s := f.Histogram, f.Summary; {
		case s != nil:
			out.Samples = append(out.Samples, api.Sample{Name: f.Name, Count: s.Count, Sum: s.Sum, Mean: s.Sum / float64(max(s.Count, 1)), Labels: labels})
		case h != nil:
			out.Samples = append(out.Samples, api.Sample{Name: f.Name, Count: h.Count, Sum: h.Sum, Mean: h.Sum / float64(max(h.Count, 1)), Labels: labels})
		case f.Total:
			out.Counters = append(out.Counters, api.Sample{Name: f.Name, Count: uint64(f.Value), Sum: f.Value, Labels: labels})
		default:
			out.Gauges = append(out.Gauges, api.Gauge{Name: f.Name, Value: f.Value, Labels: labels})
		}
	}
	return out
}
