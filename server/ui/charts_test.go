package ui

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestChartPathsAndSummaries(t *testing.T) {
	const minute = int64(60e9)
	h := &cluster.History{Interval: minute, End: 100 * minute}
	series := func(values ...float64) cluster.Series { return cluster.Series{Values: values} }
	for _, c := range []struct {
		name     string
		plot     chartSpec
		reported string // the lines' summaries, or "" if nothing is drawn
		path     string // of the first
		mark     int    // the first
	}{
		{"a line", chartSpec{series: []cluster.Series{series(0, 100, 50)}, format: formatPercent, minScale: 1}, "now 50\u00a0%, min 0\u00a0%, max 100\u00a0%", "M0 100L300 0L600 50", 0},
		{"a gap", chartSpec{series: []cluster.Series{series(1, 1, -1, 1, 1)}, format: formatPercent, minScale: 1}, "now 1\u00a0%, min 1\u00a0%, max 1\u00a0%", "M0 0L150 0M450 0L600 0", 0},
		{"a dot", chartSpec{series: []cluster.Series{series(1, -1, 1)}, format: formatPercent, minScale: 1}, "now 1\u00a0%, min 1\u00a0%, max 1\u00a0%", "M0 0m-1 0h2M600 0m-1 0h2", 0},
		{"a series that has ended", chartSpec{series: []cluster.Series{series(1, 2, -1)}, format: formatPercent, minScale: 1}, "no current value, min 1\u00a0%, max 2\u00a0%", "M0 50L300 0", 0},
		{"two series with different starts", chartSpec{series: []cluster.Series{series(0, 0, 0), series(9, 9)}, names: []string{"in", "out"}, format: formatRate, minScale: 1},
			"now 0\u00a0B/s, min 0\u00a0B/s, max 0\u00a0B/s; now 9\u00a0B/s, min 9\u00a0B/s, max 9\u00a0B/s", "M0 100L300 100L600 100", 0},
		{"a restart", chartSpec{series: []cluster.Series{series(0, 0, 0)}, format: formatPercent, minScale: 1, starts: []int64{1, 99 * minute}}, "now 0\u00a0%, min 0\u00a0%, max 0\u00a0%", "M0 100L300 100L600 100", 300},
		{"a single value", chartSpec{series: []cluster.Series{series(-1, 5)}, format: formatPercent, minScale: 1}, "", "", 0},
		{"nothing", chartSpec{format: formatPercent, minScale: 1}, "", "", 0},
	} {
		got, drawn := drawChart(h, c.plot)
		var format []string
		for _, line := range got.Lines {
			format = append(format, line.Summary)
		}
		if drawn != (c.reported != "") || strings.Join(format, "; ") != c.reported || drawn && got.Lines[0].Path != c.path || c.mark > 0 && (len(got.Marks) != 1 || got.Marks[0] != c.mark) {
			t.Errorf("%s: %+v, want the summary %q and the path %q", c.name, got, c.reported, c.path)
		}
	}
	long := make([]float64, 720)
	long[300] = 7
	if got, _ := drawChart(h, chartSpec{series: []cluster.Series{series(long...)}, format: formatPercent, minScale: 1}); strings.Count(got.Lines[0].Path, "L") > maxChartPoints || !strings.Contains(got.Lines[0].Path, " 12L") {
		t.Errorf("path of six hours = %s, want it downsampled with its peak", got.Lines[0].Path)
	}
}

func TestAllocationPageHasCharts(t *testing.T) {
	w := newTestUI(t)
	w.populate()
	alloc := cluster.ID{7}
	for path, wants := range map[string][]string{
		"/ui/allocations/" + alloc.String():             {"<figcaption>CPU", "Memory"},
		"/ui/allocations/" + alloc.String() + "/curves": {"Memory", `data-refresh="/ui/allocations/`},
	} {
		got := w.get(path)
		for _, want := range append(wants, `id="charts"`, ", min ", `class="line" d="M`) {
			if got.Code != http.StatusOK || !strings.Contains(got.Body.String(), want) {
				t.Errorf("%s: status %d, want 200 and %q", path, got.Code, want)
			}
		}
	}
}

func TestChartAxesAndLevels(t *testing.T) {
	const mb = 1 << 20
	h := &cluster.History{Interval: 60e9, End: 600e9}
	for _, c := range []struct {
		used, reserved, limit float64
		want                  string
	}{
		{70 * mb, 0, 0, "[80 MiB 40 MiB 0] {0 } {0 }"},
		{900 * mb, 0, 0, "[1 GiB 512 MiB 0] {0 } {0 }"},
		{70 * mb, 150 * mb, 1000 * mb, "[200 MiB 100 MiB 0] {25 150 MiB} {0 }"},
		{300 * mb, 100 * mb, 400 * mb, "[400 MiB 200 MiB 0] {75 100 MiB} {0 400 MiB}"},
	} {
		series := []cluster.Series{{Values: []float64{0, 0, 0, c.used}}}
		got, _ := drawChart(h, chartSpec{series: series, format: formatBytes, unit: 1024, minScale: mb, reserved: c.reserved, limit: c.limit})
		if text := strings.ReplaceAll(fmt.Sprint(got.YAxis, got.Reserved, got.Limit), "\u00a0", " "); text != c.want {
			t.Errorf("got %s, want %s", text, c.want)
		}
		if !slices.Equal(got.XAxis, []int64{420e9, 480e9, 540e9, 600e9}) {
			t.Errorf("times %v, want one per minute", got.XAxis)
		}
	}
}
