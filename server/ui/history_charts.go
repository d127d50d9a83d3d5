// This file selects the charts of a project, a job and a node from the metrics history.

package ui

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// maxChartLines is the number of colors in the style sheet.
const maxChartLines = 6

// namedSeries is a line of a chart.
type namedSeries struct {
	name       string
	mean, peak []float64
}

// combineSeries merges series step by step. A step is known if it is known in any of them.
func combineSeries(name string, all []namedSeries, merge func(a, b float64) float64) namedSeries {
	total := namedSeries{name, slices.Clone(all[0].mean), slices.Clone(all[0].peak)}
	for _, s := range all[1:] {
		for i := range min(len(s.mean), len(total.mean)) {
			if total.mean[i] < 0 {
				total.mean[i], total.peak[i] = s.mean[i], s.peak[i]
			} else if s.mean[i] >= 0 {
				total.mean[i], total.peak[i] = merge(total.mean[i], s.mean[i]), merge(total.peak[i], s.peak[i])
			}
		}
	}
	return total
}

func sumOf(a, b float64) float64 { return a + b }

// selectSeries returns a metric's series, multiplied by a factor. Their names lack the prefix of
// the project.
func selectSeries(h *api.MetricsHistory, metric cluster.Metric, factor float64, project string) (all []namedSeries) {
	scaled := func(values []float32) []float64 {
		out := make([]float64, len(values))
		for i, value := range values {
			if out[i] = cluster.NotMeasured; value >= 0 {
				out[i] = float64(value) * factor
			}
		}
		return out
	}
	for _, s := range h.Series {
		if s.Metric == metric && len(s.Mean) > 0 && len(s.Mean) == len(s.Peak) {
			name := strings.TrimSuffix(cmp.Or(s.Name, s.Job), "@"+s.Job) // as in a route's name
			if project != "" && s.Kind != api.MetricsOfVolume {
				name = strings.TrimPrefix(name, project+"-")
			}
			all = append(all, namedSeries{name, scaled(s.Mean), scaled(s.Peak)})
		}
	}
	return all
}

// limitLines keeps the series with the highest peaks, and merges the others into one.
func limitLines(all []namedSeries, merge func(a, b float64) float64) []namedSeries {
	if len(all) <= maxChartLines {
		return all
	}
	sort.SliceStable(all, func(i, j int) bool { return slices.Max(all[i].peak) > slices.Max(all[j].peak) })
	top, others := all[:maxChartLines-1], all[maxChartLines-1:]
	return append(top, combineSeries(fmt.Sprint(len(others), " others"), others, merge))
}

// withLines returns the spec with these series.
func (p chartSpec) withLines(all []namedSeries) chartSpec {
	for _, s := range all {
		p.names, p.peaks = append(p.names, s.name), append(p.peaks, s.peak)
		p.series = append(p.series, cluster.Series{Values: s.mean})
	}
	return p
}

// trafficSpecs returns the network and disk charts, each with the totals of both directions.
func trafficSpecs(h *api.MetricsHistory) []chartSpec {
	spec := func(title string, metrics ...cluster.Metric) chartSpec {
		var lines []namedSeries
		for _, metric := range metrics {
			if all := selectSeries(h, metric, 1, ""); all != nil {
				lines = append(lines, combineSeries(capitalize(string(metric)), all, sumOf))
			}
		}
		return chartSpec{title: title, format: formatRate, minScale: 1000}.withLines(lines)
	}
	return []chartSpec{spec("Network", cluster.MetricReceived, cluster.MetricSent), spec("Disk I/O", cluster.MetricRead, cluster.MetricWritten)}
}

// serviceChartSpecs returns the charts of a job, or of the named project. CPU is not in MHz,
// because the nodes' cores can differ.
func serviceChartSpecs(h *api.MetricsHistory, project string) []chartSpec {
	lines := func(metric cluster.Metric, factor float64) []namedSeries {
		return limitLines(selectSeries(h, metric, factor, project), sumOf)
	}
	throttled := slices.DeleteFunc(selectSeries(h, cluster.MetricThrottled, 1, project), func(s namedSeries) bool { return slices.Max(s.peak) <= 0 })
	latencies := limitLines(selectSeries(h, cluster.MetricLatency, 1000, project), math.Max)
	perMinute := func(n float64) string { return strings.TrimSpace(formatUnits(n, 1000, "", "k", "M")) }
	milliseconds := func(n float64) string { return formatUnits(n, 1000, "ms", "s") }
	return slices.Concat([]chartSpec{
		chartSpec{title: "CPU (% of a core)", format: formatPercent, minScale: 4}.withLines(lines(cluster.MetricCPU, 1)),
		chartSpec{title: "Memory", format: formatBytes, unit: 1024, minScale: 1 << 20}.withLines(lines(cluster.MetricMemory, 1)),
		chartSpec{title: "CPU throttling (% of the time)", format: formatPercent, minScale: 4}.withLines(limitLines(throttled, sumOf)),
		chartSpec{title: "Requests per minute", format: perMinute, minScale: 4}.withLines(lines(cluster.MetricRequests, 60)),
		chartSpec{title: "Errors per minute", format: perMinute, minScale: 4}.withLines(lines(cluster.MetricErrors, 60)),
		chartSpec{title: "Latency", format: milliseconds, minScale: 4}.withLines(latencies),
	}, trafficSpecs(h), []chartSpec{
		chartSpec{title: "Volume size", format: formatBytes, unit: 1024, minScale: 1 << 20}.withLines(lines(cluster.MetricSize, 1)),
	})
}

// nodeChartSpecs returns a node's charts, with its capacity and its current reservations.
func nodeChartSpecs(h *api.MetricsHistory, n *cluster.Node, load *api.NodeLoad) []chartSpec {
	cpu := chartSpec{title: "CPU", format: formatCores, minScale: 4}.withLines(selectSeries(h, cluster.MetricCPU, 1, ""))
	if mhz := coreSpeedOf(n); mhz > 0 {
		cpu = chartSpec{title: "CPU", format: formatMHz, minScale: 100, reserved: float64(load.CPU), limit: float64(n.NodeResources.Cpu.CpuShares)}.
			withLines(selectSeries(h, cluster.MetricCPU, mhz/100, ""))
	}
	memory := chartSpec{title: "Memory", format: formatBytes, unit: 1024, minScale: 1 << 20,
		reserved: float64(load.MemoryMB) * (1 << 20), limit: float64(n.NodeResources.Memory.MemoryMB) * (1 << 20)}
	disk := chartSpec{title: "Disk usage", format: formatBytes, unit: 1024, minScale: 1 << 20}
	return slices.Concat([]chartSpec{cpu, memory.withLines(selectSeries(h, cluster.MetricMemory, 1, ""))},
		trafficSpecs(h), []chartSpec{disk.withLines(selectSeries(h, cluster.MetricDisk, 1, ""))})
}

// fromRecentHistory converts the samples that a node keeps in memory, from a time on.
func fromRecentHistory(n *cluster.Node, recent *cluster.History, since time.Time) *api.MetricsHistory {
	h := &api.MetricsHistory{Missing: []api.MissingMetrics{{NodeID: n.ID, NodeName: n.Name,
		Reason: "only its last six hours can be read. If it or a server runs an older version, upgrade that with `cluster upgrade`"}}}
	h.Step = max(time.Duration(recent.Interval), time.Second)
	for _, s := range recent.Series {
		h.Points = max(h.Points, len(s.Values))
	}
	end := time.Unix(0, recent.End)
	h.Points = max(min(h.Points, int(end.Sub(since)/h.Step)+1), 0)
	h.Start = end.Add(-time.Duration(h.Points-1) * h.Step)
	for _, s := range recent.Series {
		values := slices.Repeat([]float32{cluster.NotMeasured}, h.Points)
		for i := 1; i <= min(h.Points, len(s.Values)); i++ {
			values[h.Points-i] = float32(s.Values[len(s.Values)-i])
		}
		h.Series = append(h.Series, api.MetricSeries{Metric: s.Figure, Mean: values, Peak: values})
	}
	return h
}
