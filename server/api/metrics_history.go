// This file declares the routes of the metrics history, which the nodes keep for 30 days.

package api

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
)

// The routes of the metrics history. The first two take ?since and ?until in RFC 3339 format, and
// respond with a MetricsHistory.
var (
	// MetricsHistoryRead combines the series of ?job or ?project from all nodes.
	MetricsHistoryRead = Route{Method: "GET", Path: "/v1/metrics/history", Needs: ReadJob, Kind: Local}
	// NodeMetricsHistoryRead returns the series of a node's host.
	NodeMetricsHistoryRead = Route{Method: "GET", Path: "/v1/node/{node}/history", Needs: ReadNode, Kind: Local, Global: true}
	// NodeMetricsQuery responds to a server's MetricsSelection with the node's own series.
	NodeMetricsQuery = Route{Method: "PUT", Path: "/v1/client/metrics-history", Needs: ActAsServer, Kind: OnNode, Global: true}
)

func metricsHistoryRoutes() []Route {
	return []Route{MetricsHistoryRead, NodeMetricsHistoryRead, NodeMetricsQuery}
}

// MetricSourceKind is the kind of object that a series describes.
type MetricSourceKind string

// The kinds of metric sources.
const (
	MetricsOfNode   MetricSourceKind = "node"
	MetricsOfJob    MetricSourceKind = "job" // the sum of its tasks, and of those of its launches
	MetricsOfRoute  MetricSourceKind = "route"
	MetricsOfVolume MetricSourceKind = "volume"
)

// MetricSource identifies the object that a series describes.
type MetricSource struct {
	Kind      MetricSourceKind
	Namespace string     `json:",omitempty"`
	Job       string     `json:",omitempty"` // of a job or a route
	Name      string     `json:",omitempty"` // of a route or a volume
	VolumeID  cluster.ID `json:",omitzero"`
}

// MetricSeries has one metric's mean and peak for each step, oldest first. The peak is the highest
// 30-second sample. Both are cluster.NotMeasured for a step without samples.
type MetricSeries struct {
	MetricSource
	Metric     cluster.Metric
	Mean, Peak []float32
}

// MaxMetricsPoints is the highest number of steps in a MetricsGrid.
const MaxMetricsPoints = 200

// MetricsGrid is a time range that is divided into equal steps.
type MetricsGrid struct {
	Start  time.Time     // a multiple of Step
	Step   time.Duration // whole minutes
	Points int           // the number of steps
}

// End returns the end of the last step.
func (g MetricsGrid) End() time.Time { return g.Start.Add(time.Duration(g.Points) * g.Step) }

// MetricsHistory holds the series of a time range.
type MetricsHistory struct {
	MetricsGrid
	Series  []MetricSeries
	Missing []MissingMetrics `json:",omitempty"`
}

// MissingMetrics names a node whose metrics are absent or incomplete.
type MissingMetrics struct {
	NodeID   cluster.ID
	NodeName string
	Reason   string // such as "the node is down"
}

// MetricsSelection selects series on one node. Without a Namespace, it selects those of the host.
type MetricsSelection struct {
	MetricsGrid
	Namespace string
	Project   string   // selects the jobs that belonged to it when they ran
	Jobs      []string // selects these jobs and their routes
	Volumes   []string // by name
}

// MetricsQuery selects the series of either a job or a project, with its routes and volumes.
type MetricsQuery struct {
	Namespace, Job, Project string
	// A zero Until means now, and a zero Since 24 hours before Until.
	Since, Until time.Time
}

// MetricsHistory returns the metrics of a job or a project, as far as the caller may read them.
func (c *Client) MetricsHistory(ctx context.Context, m MetricsQuery) (*MetricsHistory, error) {
	q := Query{Namespace: m.Namespace}.with("job", m.Job).with("project", m.Project)
	return c.readMetricsHistory(ctx, MetricsHistoryRead.Path, q, m.Since, m.Until)
}

// NodeMetricsHistory returns the metrics of a node's host. The times are as in MetricsQuery.
func (c *Client) NodeMetricsHistory(ctx context.Context, node cluster.ID, since, until time.Time) (*MetricsHistory, error) {
	return c.readMetricsHistory(ctx, NodeMetricsHistoryRead.URL(node.String()), Query{}, since, until)
}

func (c *Client) readMetricsHistory(ctx context.Context, path string, q Query, since, until time.Time) (*MetricsHistory, error) {
	for name, t := range map[string]time.Time{"since": since, "until": until} {
		if !t.IsZero() {
			q = q.with(name, t.UTC().Format(time.RFC3339))
		}
	}
	history, _, err := read[*MetricsHistory](ctx, c, path, q)
	return history, explainMissingRoute(err, "the 30-day metrics history")
}
