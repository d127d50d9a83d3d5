package metricquery

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestRangeSelectsTheFinestStep(t *testing.T) {
	now := time.Date(2027, 1, 31, 12, 5, 30, 0, time.UTC)
	for _, c := range []struct{ since, until, want string }{
		{"", "", "01-30 12:00 10m0s 145"},
		{"2027-01-31T12:05:00+01:00", "", "01-31 11:05 1m0s 61"},
		{"2027-01-31T06:05:00Z", "", "01-31 06:04 2m0s 181"},
		{"2027-01-24T12:05:00Z", "", "01-24 12:00 1h0m0s 169"},
		{"2026-12-31T12:05:30Z", "", "12-31 12:00 4h0m0s 187"},
		{"", "1970-01-01T00:00:00Z", "12-31 00:00 10m0s 144"},
		{"2026-12-01T00:00:00Z", "", ""},
		{"2027-02-01T00:00:00Z", "", ""},
		{"24h", "", ""},
		{"", "0000-01-01T00:00:00Z", ""},
	} {
		grid, err := ParseRange(c.since, c.until, now)
		got := fmt.Sprint(grid.Start.Format("01-02 15:04 "), grid.Step, grid.Points)
		if c.want == "" && cluster.CodeOf(err) != cluster.CodeInvalid || c.want != "" && (err != nil || got != c.want) {
			t.Errorf("%q to %q: got %s, %v; want %q", c.since, c.until, got, err, c.want)
		}
	}
}

func TestTotalCombinesNodes(t *testing.T) {
	series := func(kind api.MetricSourceKind, metric cluster.Metric, values ...float32) api.MetricSeries {
		return api.MetricSeries{MetricSource: api.MetricSource{Kind: kind}, Metric: metric, Mean: values, Peak: slices.Clone(values)}
	}
	total := NewTotal(api.MetricsGrid{Points: 3})
	total.Add(&cluster.Node{}, &api.MetricsHistory{Series: []api.MetricSeries{
		series(api.MetricsOfJob, cluster.MetricCPU, 1, -1, -1), series(api.MetricsOfVolume, cluster.MetricSize, 5, 5, -1),
		series(api.MetricsOfRoute, cluster.MetricRequests, 3, 0, 1), series(api.MetricsOfRoute, cluster.MetricLatency, 1, -1, 2),
	}}, nil)
	total.Add(&cluster.Node{}, &api.MetricsHistory{Series: []api.MetricSeries{
		series(api.MetricsOfJob, cluster.MetricCPU, 2, 2, -1), series(api.MetricsOfVolume, cluster.MetricSize, -1, 6, 6),
		series(api.MetricsOfRoute, cluster.MetricRequests, 1, 1, 0), series(api.MetricsOfRoute, cluster.MetricLatency, 5, 5, -1),
	}}, nil)
	var got []string
	for _, s := range total.Result().Series {
		got = append(got, fmt.Sprintf("%s %v %v", s.Metric, s.Mean, s.Peak))
	}
	want := []string{"cpu [3 2 -1] [3 2 -1]", "latency [2 5 2] [5 5 2]", "requests [4 1 1] [4 1 1]", "size [5 6 6] [5 6 6]"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTotalNamesMissingNodes(t *testing.T) {
	total := NewTotal(api.MetricsGrid{Points: 3})
	total.Add(&cluster.Node{Name: "e"}, &api.MetricsHistory{Missing: []api.MissingMetrics{{NodeName: "other", Reason: "damage"}}}, nil)
	total.Add(&cluster.Node{Name: "d"}, &api.MetricsHistory{Series: []api.MetricSeries{{}}}, nil)
	total.Add(&cluster.Node{Name: "c"}, &api.MetricsHistory{}, errors.New("timeout"))
	total.Add(&cluster.Node{Name: "b"}, &api.MetricsHistory{}, cluster.ErrorUnknownRoute.Errorf(cluster.CodeNotFound, "404"))
	total.Add(&cluster.Node{Name: "a", Status: cluster.NodeStatusDown}, &api.MetricsHistory{}, nil)
	var got []string
	for _, m := range total.Result().Missing {
		got = append(got, fmt.Sprintf("%s: %.17s", m.NodeName, m.Reason))
	}
	if want := []string{"a: it is down", "b: it runs a version", "c: timeout", "d: its response has ", "e: damage"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
