// This file implements SVG charts, and selects those of an allocation.

package ui

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/bytesize"
	"github.com/cluster/cluster/server/api"
)

// chartSet holds the charts of recent metrics.
type chartSet struct {
	Address string // the URL that the script polls, or "" if no more data will come
	Items   []chart
}

// chart has one line per series, on a common scale.
type chart struct {
	Title    string
	Lines    []chartLine
	Marks    []int // x positions of restarts, from 0 to chartWidth
	Reserved chartLevel
	Limit    chartLevel
	YAxis    []string // evenly spaced labels, from the top
	XAxis    []int64  // evenly spaced times, in Unix nanoseconds
	XFormat  string   // see clock
	Summary  string
}

// chartLevel is a horizontal line.
type chartLevel struct {
	Y    int
	Text string // its value; "" if there is no line
}

// chartLine is a series as an SVG path, with a text summary for accessibility.
type chartLine struct {
	Name    string // "" if it is the only line
	Path    string
	Area    string // the fill up to the peaks, or else below an only line
	Summary string
}

const (
	chartWidth, chartHeight = 600, 100
	maxChartPoints          = api.MaxMetricsPoints // each point is the maximum of several samples
)

// chartSpec is the input of drawChart.
type chartSpec struct {
	title    string
	format   func(float64) string // formats a value
	minScale float64              // the lowest top of the scale
	unit     float64              // the factor between the format's units; 0 means 1000
	reserved float64              // always on the scale; 0 means none
	limit    float64              // on the scale if the values come close; 0 means none
	series   []cluster.Series
	names    []string    // of the series
	peaks    [][]float64 // of the series, whose values are then means; nil if they are samples
	starts   []int64     // the recorded restart times

	restarts int // the total number of restarts
}

// drawChart returns a chart, unless too few values are known.
func drawChart(h *cluster.History, p chartSpec) (c chart, drawn bool) {
	c.Title = p.title
	length, top := 0, max(p.minScale, p.reserved)
	for _, s := range p.series {
		length = max(length, len(s.Values))
		top = max(top, slices.Max(append([]float64{0}, s.Values...)))
	}
	for _, peaks := range p.peaks {
		top = max(top, slices.Max(peaks))
	}
	if length < 2 {
		return c, false
	}
	showLimit := p.limit > p.reserved && top > p.limit/2
	if showLimit {
		top = max(top, p.limit)
	}
	top = roundScale(top, cmp.Or(p.unit, 1000))
	c.YAxis = []string{p.format(top), p.format(top / 2), "0"}
	if showLimit {
		c.Limit = chartLevel{heightOf(p.limit, top), p.format(p.limit)}
	}
	if p.reserved > 0 {
		c.Reserved = chartLevel{heightOf(p.reserved, top), p.format(p.reserved)}
	}
	for i, s := range p.series {
		line := chartLine{Summary: summarizeSeries(s.Values, p.format)}
		if p.peaks != nil {
			line.Summary = summarizePeaks(s.Values, p.peaks[i], p.format)
		}
		if line.Summary == "" {
			continue
		}
		drawn = true
		line.Path, line.Area = svgPaths(s.Values, length, top)
		if len(p.series) > 1 {
			line.Area = ""
		}
		if p.peaks != nil {
			line.Area = peakArea(s.Values, p.peaks[i], top)
		}
		if p.names != nil {
			line.Name = p.names[i]
		}
		if line.Name == "" && (p.reserved > 0 || showLimit) {
			line.Name = "Used"
		}
		c.Lines = append(c.Lines, line)
	}
	start := h.End - int64(length-1)*h.Interval
	third := (h.End - start) / 3
	c.XAxis, c.XFormat = []int64{start, start + third, h.End - third, h.End}, "minute"
	if third < int64(2*time.Minute) {
		c.XFormat = "second"
	} else if third > int64(24*time.Hour) {
		c.XFormat = "day"
	}
	for _, at := range p.starts {
		if at > start && at <= h.End {
			c.Marks = append(c.Marks, int(chartWidth*(at-start)/(h.End-start)))
		}
	}
	if p.restarts > 0 {
		c.Summary = pluralize(p.restarts, "restart", "restarts")
	}
	return c, drawn
}

// roundScale returns the smallest round value that is at least top, in units that grow by the given
// factor. Its half is round too.
func roundScale(top, factor float64) float64 {
	unit := 1.0
	for top > unit*800 && !math.IsInf(unit*factor, 0) {
		unit *= factor
	}
	for _, decade := range []float64{1, 10, 100} {
		for _, step := range []float64{1, 2, 3, 4, 5, 6, 8} {
			if rounded := step * decade * unit; rounded >= top {
				return rounded
			}
		}
	}
	return top
}

// summarizeSeries returns the current, minimum and maximum values as text, or "" for fewer than two
// values.
func summarizeSeries(values []float64, format func(float64) string) string {
	lowest, highest, known := 0.0, 0.0, 0
	for _, v := range values {
		if v == cluster.NotMeasured {
			continue
		}
		if known == 0 || v < lowest {
			lowest = v
		}
		highest = max(highest, v)
		known++
	}
	if known < 2 {
		return ""
	}
	now := "no current value"
	if last := values[len(values)-1]; last != cluster.NotMeasured {
		now = "now " + format(last)
	}
	return fmt.Sprintf("%s, min %s, max %s", now, format(lowest), format(highest))
}

// summarizePeaks returns the overall mean and peak as text, or "" if no value is known.
func summarizePeaks(means, peaks []float64, format func(float64) string) string {
	sum, known := 0.0, 0
	for _, mean := range means {
		if mean != cluster.NotMeasured {
			sum, known = sum+mean, known+1
		}
	}
	if known == 0 {
		return ""
	}
	return fmt.Sprintf("mean %s, peak %s", format(sum/float64(known)), format(slices.Max(peaks)))
}

// peakArea returns the path of the area between the means and the peaks: one bar for each step whose
// peak is visibly higher.
func peakArea(means, peaks []float64, top float64) string {
	var path strings.Builder
	edge := func(halfSteps int) int { return min(max(chartWidth*halfSteps/(2*(len(means)-1)), 0), chartWidth) }
	for i, mean := range means {
		if low, high := heightOf(mean, top), heightOf(peaks[i], top); mean != cluster.NotMeasured && high < low {
			fmt.Fprintf(&path, "M%d %dV%dH%dV%dZ", edge(2*i-1), low, high, edge(2*i+1), low)
		}
	}
	return path.String()
}

func heightOf(value, top float64) int { return chartHeight - int(value/top*chartHeight+.5) }

// svgPaths returns the paths of a line and the area below it. The last value is at the right edge,
// and missing values leave gaps.
func svgPaths(values []float64, length int, top float64) (line, area string) {
	values = append(slices.Repeat([]float64{cluster.NotMeasured}, length-len(values)), values...)
	step := (length + maxChartPoints - 1) / maxChartPoints
	var along, below strings.Builder
	drawing := false
	for at := (length - 1) % step; at < length; at += step {
		highest := slices.Max(values[max(at-step+1, 0) : at+1])
		if highest == cluster.NotMeasured {
			if drawing {
				fmt.Fprintf(&below, "V%dZ", chartHeight)
			}
			drawing = false
			continue
		}
		x, y := chartWidth*at/(length-1), heightOf(highest, top)
		if drawing {
			fmt.Fprintf(&along, "L%d %d", x, y)
			fmt.Fprintf(&below, "L%d %d", x, y)
		} else {
			fmt.Fprintf(&along, "M%d %d", x, y)
			if at+step >= length || slices.Max(values[at+1:at+step+1]) == cluster.NotMeasured {
				along.WriteString("m-1 0h2") // a single value is a dot
			}
			fmt.Fprintf(&below, "M%d %dV%d", x, chartHeight, y)
		}
		drawing = true
	}
	if drawing {
		fmt.Fprintf(&below, "V%dZ", chartHeight)
	}
	return along.String(), below.String()
}

// Formatters for chart values.
func formatCores(percent float64) string { return formatUnits(percent, 1e9, "% of a core") }
func formatMHz(mhz float64) string       { return formatUnits(mhz, 1000, "MHz", "GHz", "THz") }
func formatBytes(n float64) string       { return formatUnits(n, 1024, bytesize.Units()...) }
func formatRate(n float64) string        { return formatUnits(n, 1000, "B/s", "kB/s", "MB/s", "GB/s") }

// findSeries returns a task's series for the given metrics in order, or nil if any is missing.
func findSeries(h *cluster.History, task string, figures ...cluster.Metric) (found []cluster.Series) {
	for _, figure := range figures {
		at := slices.IndexFunc(h.Series, func(s cluster.Series) bool { return s.Task == task && s.Check == "" && s.Figure == figure })
		if at < 0 {
			return nil
		}
		found = append(found, h.Series[at])
	}
	return found
}

// cpuChart returns the CPU chart of a task. It is in MHz, like reservations,
// unless coreMHz is 0.
func cpuChart(h *cluster.History, task string, coreMHz float64, reservedMHz int) chartSpec {
	series := findSeries(h, task, cluster.MetricCPU)
	if coreMHz == 0 || series == nil {
		return chartSpec{format: formatCores, minScale: 4, series: series}
	}
	values := slices.Clone(series[0].Values)
	for i, percent := range values {
		if percent != cluster.NotMeasured {
			values[i] = percent / 100 * coreMHz
		}
	}
	return chartSpec{format: formatMHz, minScale: 100, reserved: float64(reservedMHz), series: []cluster.Series{{Values: values}}}
}

func coreSpeedOf(n *cluster.Node) float64 {
	return float64(n.NodeResources.Cpu.CpuShares) / float64(max(n.NodeResources.Cpu.TotalCpuCores, 1))
}

// coreSpeed returns the MHz of one core of a node, or 0 if the user may not read the node.
func (pr *pageRequest) coreSpeed(ctx context.Context, id cluster.ID) float64 {
	node, _, err := pr.Node(ctx, id, api.Query{Stale: true})
	if err != nil {
		return 0
	}
	return coreSpeedOf(node)
}

// allocCharts returns an allocation's charts, or nil without a history.
func allocCharts(a *cluster.Allocation, coreMHz float64, h *cluster.History) *chartSet {
	if h == nil {
		return nil
	}
	c := &chartSet{}
	if !a.ClientStatus.Terminal() {
		c.Address = api.AllocationPage(a.ID) + "/curves"
	}
	for _, t := range a.TaskStates {
		title := func(what string) string {
			if len(a.TaskStates) > 1 {
				return taskLabel(a, t.Name) + ": " + what
			}
			return capitalize(what)
		}
		var starts []int64
		for _, e := range t.Events {
			if e.Type == cluster.EventStarted {
				starts = append(starts, e.Time)
			}
		}
		if len(starts) > 0 && int(t.Restarts) < len(starts) { // the first start is not a restart
			starts = starts[1:]
		}
		var r cluster.Resources
		if g := a.Group(); g != nil && g.Task(t.Name) != nil {
			r = g.Task(t.Name).Resources
		}
		cpu := cpuChart(h, t.Name, coreMHz, r.CPU)
		cpu.title, cpu.starts, cpu.restarts = title("CPU"), starts, int(t.Restarts)
		c.add(h, cpu)
		c.add(h, chartSpec{title: title("memory"), format: formatBytes, unit: 1024, minScale: 1 << 20, reserved: float64(r.MemoryMB) * (1 << 20), limit: float64(r.MemoryMaxMB) * (1 << 20),
			series: findSeries(h, t.Name, cluster.MetricMemory), starts: starts, restarts: int(t.Restarts)})
		c.add(h, chartSpec{title: title("network"), format: formatRate, minScale: 1000, names: []string{"Received", "Sent"}, series: findSeries(h, t.Name, cluster.MetricReceived, cluster.MetricSent), starts: starts, restarts: int(t.Restarts)})
	}
	for _, s := range h.Series {
		if s.Figure == cluster.MetricPassed && slices.ContainsFunc(s.Values, func(v float64) bool { return v != cluster.NotMeasured && v < 100 }) {
			c.add(h, chartSpec{title: "Health check success rate: " + s.Check, format: formatPercent, minScale: 100, series: []cluster.Series{s}})
		}
	}
	return c
}

func formatPercent(n float64) string { return formatUnits(n, 1e9, "%") }

func (c *chartSet) add(h *cluster.History, p chartSpec) {
	if one, drawn := drawChart(h, p); drawn {
		c.Items = append(c.Items, one)
	}
}

// chartsPage has only the charts. The script polls it.
type chartsPage struct {
	Name, Back string
	Charts     *chartSet
}

func showAllocCharts(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	a, _, err := v.allocation(ctx)
	if err != nil {
		return err
	}
	history, err := v.AllocationHistory(ctx, a.ID, api.Query{Stale: true, Namespace: a.Namespace()})
	if err != nil {
		return err
	}
	v.renderStatic(http.StatusOK, "charts", a.ContainerName(""), chartsPage{Name: a.ContainerName(""), Back: api.AllocationPage(a.ID), Charts: allocCharts(a, v.coreSpeed(ctx, a.NodeID), history)})
	return nil
}
