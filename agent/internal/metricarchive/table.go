// This file aggregates samples into steps with a mean and a peak.

package metricarchive

import (
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// maxSeries limits the series in a table. It is enough for 400 services with a route each.
const maxSeries = 4000

// source is the object that a series describes, with the project that a job belongs to.
type source struct {
	api.MetricSource
	project string
}

var hostSource = source{MetricSource: api.MetricSource{Kind: api.MetricsOfNode}}

// point summarizes the samples of one step. The zero value has none.
type point struct {
	weight     float32 // the number of samples; for a latency, the number of requests
	mean, peak float32
}

func (p point) merge(other point) point {
	if other.weight == 0 {
		return p
	}
	weight := p.weight + other.weight
	return point{weight, p.mean + (other.mean-p.mean)*(other.weight/weight), max(p.peak, other.peak)}
}

// series has one point for each step of a grid.
type series struct {
	metric cluster.Metric
	points []point
}

// table aggregates points on one grid.
type table struct {
	grid     api.MetricsGrid
	rows     map[source][]series
	count    int  // of series
	overflow bool // a series was dropped because of maxSeries
}

func newTable(grid api.MetricsGrid) *table { return &table{grid: grid, rows: map[source][]series{}} }

// add merges a point that covers the time from start to start+length into each step that it
// overlaps. A length of 0 is an instant.
func (t *table) add(of source, metric cluster.Metric, start time.Time, length time.Duration, p point) {
	end := start.Add(max(length, 1))
	if p.weight == 0 || !overlaps(t.grid, start, end) {
		return
	}
	at := slices.IndexFunc(t.rows[of], func(s series) bool { return s.metric == metric })
	if at < 0 {
		if t.count == maxSeries {
			t.overflow = true
			return
		}
		at = len(t.rows[of])
		t.rows[of] = append(t.rows[of], series{metric, make([]point, t.grid.Points)})
		t.count++
	}
	points := t.rows[of][at].points
	first, last := int(start.Sub(t.grid.Start)/t.grid.Step), int((end.Sub(t.grid.Start)-1)/t.grid.Step)
	for i := max(first, 0); i <= min(last, len(points)-1); i++ {
		points[i] = points[i].merge(p)
	}
}

// addSeries merges a series that has another grid.
func (t *table) addSeries(of source, grid api.MetricsGrid, s series) {
	for i, p := range s.points {
		t.add(of, s.metric, grid.Start.Add(time.Duration(i)*grid.Step), grid.Step, p)
	}
}

func overlaps(grid api.MetricsGrid, start, end time.Time) bool {
	return start.Before(grid.End()) && end.After(grid.Start)
}

// export returns the series, in no particular order.
//
// A job counts as 0 in the samples of a step that the host has and the job lacks. The means of
// several nodes can therefore be added up, even if the job moved between them during the step.
func (t *table) export() []api.MetricSeries {
	hostSamples := make([]float32, t.grid.Points)
	for _, s := range t.rows[hostSource] {
		for i, p := range s.points {
			hostSamples[i] = max(hostSamples[i], p.weight)
		}
	}
	all := make([]api.MetricSeries, 0, t.count)
	for of, row := range t.rows {
		for _, s := range row {
			out := api.MetricSeries{MetricSource: of.MetricSource, Metric: s.metric,
				Mean: make([]float32, len(s.points)), Peak: make([]float32, len(s.points))}
			for i, p := range s.points {
				switch {
				case p.weight == 0:
					p.mean, p.peak = cluster.NotMeasured, cluster.NotMeasured
				case of.Kind == api.MetricsOfJob && p.weight < hostSamples[i]:
					p.mean *= p.weight / hostSamples[i]
				}
				out.Mean[i], out.Peak[i] = p.mean, p.peak
			}
			all = append(all, out)
		}
	}
	return all
}
