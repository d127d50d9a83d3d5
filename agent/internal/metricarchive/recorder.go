// This file turns the node's measurements into samples, and serves the archive to the servers.

package metricarchive

import (
	"cmp"
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"time"

	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

// Config configures a Recorder.
type Config struct {
	Dir string // created by the first write
	Now func() time.Time
	// Ingress returns the proxy's statistics, or false if no proxy runs.
	Ingress func(context.Context) (route.IngressState, bool)
	Volumes func() []cluster.Volume
	Logger  *slog.Logger
}

// Recorder records a node's metrics. Its route is safe for concurrent use; Record and Flush must not
// run concurrently.
type Recorder struct {
	config  Config
	store   store
	routes  routeCounters
	volumes volumeSizes
}

// New returns a Recorder. It does not access the disk.
func New(c Config) *Recorder {
	return &Recorder{config: c, routes: routeCounters{at: time.Now()}, store: store{dir: directory{c.Dir, maxBytes}, logger: c.Logger}}
}

// Record stores one sample of the host and its tasks, and takes one of the routes and volumes.
func (r *Recorder) Record(ctx context.Context, usage []work.UsageSample) {
	samples := usageSamples(usage)
	if state, ok := r.config.Ingress(ctx); ok {
		samples = append(samples, r.routes.advance(state, time.Now())...)
	} else if r.routes.byName == nil {
		r.routes.at = time.Now()
	}
	samples = append(samples, r.volumes.samples(r.config.Volumes())...)
	r.store.add(r.config.Now(), samples)
}

// Flush writes the samples that are still in memory. No call of Record may follow.
func (r *Recorder) Flush() { r.store.flush() }

// usageSamples adds up the tasks of each job. A launch counts for its parent.
func usageSamples(usage []work.UsageSample) (samples []sample) {
	index := map[sample]int{}
	for _, u := range usage {
		if u.Value < 0 {
			continue
		}
		key := sample{source: hostSource, metric: u.Metric, weight: 1}
		if job := u.Job; job != nil {
			key.source = source{api.MetricSource{Kind: api.MetricsOfJob, Namespace: job.Namespace, Job: cmp.Or(job.ParentID, job.ID)}, syncjob.ProjectOf(job)}
		}
		if _, ok := index[key]; !ok {
			index[key] = len(samples)
			samples = append(samples, key)
		}
		sum := &samples[index[key]]
		sum.value, sum.peak = sum.value+u.Value, max(sum.peak, u.Peak)
	}
	return samples
}

// Register adds the route [api.NodeMetricsQuery].
func (r *Recorder) Register(mux *http.ServeMux) {
	mux.HandleFunc("PUT "+api.NodeMetricsQuery.Path, func(w http.ResponseWriter, request *http.Request) {
		var selection api.MetricsSelection
		if err := json.NewDecoder(http.MaxBytesReader(w, request.Body, 1<<20)).Decode(&selection); err != nil {
			web.WriteError(w, cluster.Errorf(cluster.CodeInvalid, "read request body: %w", err))
			return
		}
		history, err := r.store.query(selection)
		if err != nil {
			web.WriteError(w, err)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(history) // fails only if the caller has disconnected
	})
}
