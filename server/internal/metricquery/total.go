// This file combines the series of several nodes.

package metricquery

import (
	"cmp"
	"slices"
	"sort"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// Total combines the responses of nodes. Most series are added up, so a peak is an upper bound if
// several nodes contribute to it. A latency is weighted by the nodes' requests. A volume that moved
// during a step counts once. A Total is not safe for concurrent use.
type Total struct {
	grid    api.MetricsGrid
	series  map[seriesKey]*totalSeries
	missing []api.MissingMetrics
}

type seriesKey struct {
	api.MetricSource
	metric cluster.Metric
}

type totalSeries struct {
	api.MetricSeries
	requests []float32 // the weight of each mean; only for a latency
}

// NewTotal returns an empty Total.
func NewTotal(grid api.MetricsGrid) *Total {
	return &Total{grid: grid, series: map[seriesKey]*totalSeries{}}
}

// Add takes ownership of a node's response, or records why it is missing. err is that of the
// request; a node that is down needs none.
func (t *Total) Add(node *cluster.Node, part *api.MetricsHistory, err error) {
	addMissing := func(reason string) {
		t.missing = append(t.missing, api.MissingMetrics{NodeID: node.ID, NodeName: node.Name, Reason: reason})
	}
	isMalformed := func(s api.MetricSeries) bool { return len(s.Mean) != t.grid.Points || len(s.Peak) != t.grid.Points }
	switch {
	case node.Status == cluster.NodeStatusDown:
		addMissing("it is down")
	case cluster.ReasonOf(err) == cluster.ErrorUnknownRoute:
		addMissing("it runs a version without the 30-day history: upgrade it with `cluster upgrade`")
	case err != nil:
		addMissing(err.Error())
	case slices.ContainsFunc(part.Series, isMalformed):
		addMissing("its response has the wrong number of steps")
	default:
		for _, m := range part.Missing {
			addMissing(m.Reason)
		}
		t.addSeries(part.Series)
	}
}

func (t *Total) addSeries(all []api.MetricSeries) {
	requests := map[api.MetricSource][]float32{}
	for _, s := range all {
		if s.Metric == cluster.MetricRequests {
			requests[s.MetricSource] = slices.Clone(s.Mean)
		}
	}
	for _, s := range all {
		next, key := &totalSeries{MetricSeries: s}, seriesKey{s.MetricSource, s.Metric}
		if s.Metric == cluster.MetricLatency {
			next.requests = make([]float32, t.grid.Points)
			copy(next.requests, requests[s.MetricSource])
		}
		if sum := t.series[key]; sum != nil {
			sum.merge(next)
		} else {
			t.series[key] = next
		}
	}
}

func (s *totalSeries) merge(other *totalSeries) {
	for i, mean := range other.Mean {
		switch peak := other.Peak[i]; {
		case mean < 0:
		case s.Mean[i] < 0:
			s.Mean[i], s.Peak[i] = mean, peak
			if s.requests != nil {
				s.requests[i] = other.requests[i]
			}
		case s.requests != nil:
			if weight := other.requests[i]; weight > 0 {
				s.requests[i] = max(s.requests[i], 0) + weight
				s.Mean[i] += (mean - s.Mean[i]) * (weight / s.requests[i])
			}
			s.Peak[i] = max(s.Peak[i], peak)
		case s.Kind == api.MetricsOfVolume:
			s.Mean[i], s.Peak[i] = max(s.Mean[i], mean), max(s.Peak[i], peak)
		default:
			s.Mean[i], s.Peak[i] = s.Mean[i]+mean, s.Peak[i]+peak
		}
	}
}

// Result returns the combined history, with sorted series and nodes.
func (t *Total) Result() *api.MetricsHistory {
	history := &api.MetricsHistory{MetricsGrid: t.grid, Series: []api.MetricSeries{}, Missing: t.missing}
	for _, s := range t.series {
		history.Series = append(history.Series, s.MetricSeries)
	}
	sort.Slice(history.Series, func(i, j int) bool {
		a, b := &history.Series[i], &history.Series[j]
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Job, b.Job), cmp.Compare(a.Name, b.Name),
			a.VolumeID.Compare(b.VolumeID), cmp.Compare(a.Metric, b.Metric)) < 0
	})
	sort.SliceStable(t.missing, func(i, j int) bool { return t.missing[i].NodeName < t.missing[j].NodeName })
	return history
}
