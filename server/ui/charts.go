package ui

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// chartSet are what was measured in the last hours.
type chartSet struct {
	Address string // where the script asks for them again, "" if nothing more will come
	Items   []chart
	Since   int64 // when the first begins, in unix nanoseconds
	Until   int64 // when all end
}

// chart is one picture: a line for each of its series, on one scale.
type chart struct {
	Title   string
	Lines   []chartLine
	Marks   []int // where something started anew, from 0 to chartWidth
	Limit   int   // height of a line that is not to be reached, 0 if there is none
	Summary string
}

// chartLine is a series as a path, and in words for those who do not see it.
type chartLine struct {
	Name    string // "" of the only one
	Path    string
	Area    string // below it, "" if there are others
	Summary string
}

const (
	chartWidth, chartHeight = 600, 100
	maxChartPoints          = 150 // that a line has at most: each is the highest of some values
)

// chartSpec is what a curve is made of.
type chartSpec struct {
	title    string
	format   func(float64) string // an amount in words
	minScale float64              // that the scale reaches
	limit    float64              // 0: there is none
	series   []cluster.Series
	names    []string // of the series
	starts   []int64  // when what it is about started anew, so far as that is remembered

	restarts int // how often it did
}

// drawChart makes a picture, unless less than two values are known.
func drawChart(h *cluster.History, p chartSpec) (c chart, drawn bool) {
	c.Title = p.title
	length, top := 0, p.minScale
	for _, s := range p.series {
		length = max(length, len(s.Values))
		top = max(top, slices.Max(append([]float64{0}, s.Values...)))
	}
	if length < 2 {
		return c, false
	}
	if p.limit > 0 && top > p.limit/2 {
		top = max(top, p.limit)
		c.Limit = max(heightOf(p.limit, top*1.05), 1)
	}
	for i, s := range p.series {
		line := chartLine{Summary: summarizeSeries(s.Values, p.format)}
		if line.Summary == "" {
			continue
		}
		drawn = true
		line.Path, line.Area = svgPaths(s.Values, length, top*1.05)
		if len(p.series) > 1 {
			line.Name, line.Area = p.names[i], ""
		}
		c.Lines = append(c.Lines, line)
	}
	start := h.End - int64(length-1)*h.Interval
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

// summarizeSeries says what a line shows, "" if it shows nothing.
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

func heightOf(value, top float64) int { return chartHeight - int(value/top*chartHeight+.5) }

// svgPaths is a line through the values, the last of which is at the right end, and the area below it. It is broken where a value is not known.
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
			fmt.Fprintf(&below, "M%d %dV%d", x, chartHeight, y)
		}
		drawing = true
	}
	if drawing {
		fmt.Fprintf(&below, "V%dZ", chartHeight)
	}
	return along.String(), below.String()
}

// The figures in words.
func formatCores(percent float64) string { return formatUnits(percent, 1e9, "% of a core") }
func formatBytes(n float64) string       { return formatUnits(n, 1024, "B", "KB", "MB", "GB", "TB") }
func formatRate(n float64) string        { return formatUnits(n, 1000, "B/s", "kB/s", "MB/s", "GB/s") }

// findSeries are the series of a task with the figures, in their order; nil where one is missing.
func findSeries(h *cluster.History, task string, figures ...cluster.Figure) (found []cluster.Series) {
	for _, figure := range figures {
		at := slices.IndexFunc(h.Series, func(s cluster.Series) bool { return s.Task == task && s.Check == "" && s.Figure == figure })
		if at < 0 {
			return nil
		}
		found = append(found, h.Series[at])
	}
	return found
}

// allocCharts are the curves of an instance, nil if its node did not say.
func allocCharts(a *cluster.Allocation, h *cluster.History) *chartSet {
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
				return t.Name + ": " + what
			}
			return capitalize(what)
		}
		var starts []int64
		for _, e := range t.Events {
			if e.Type == cluster.EventStarted {
				starts = append(starts, e.Time)
			}
		}
		if len(starts) > 0 && int(t.Restarts) < len(starts) { // the first start is not one anew
			starts = starts[1:]
		}
		limit := 0.0
		if g := a.Group(); g != nil && g.Task(t.Name) != nil {
			r := g.Task(t.Name).Resources
			limit = float64(max(r.MemoryMB, r.MemoryMaxMB)) * (1 << 20)
		}
		c.add(h, chartSpec{title: title("CPU"), format: formatCores, minScale: 5, series: findSeries(h, t.Name, cluster.FigureCPU), starts: starts, restarts: int(t.Restarts)})
		c.add(h, chartSpec{title: title("memory"), format: formatBytes, minScale: 1 << 20, limit: limit, series: findSeries(h, t.Name, cluster.FigureMemory), starts: starts, restarts: int(t.Restarts)})
		c.add(h, chartSpec{title: title("network"), format: formatRate, minScale: 1000, names: []string{"received", "sent"}, series: findSeries(h, t.Name, cluster.FigureReceived, cluster.FigureSent), starts: starts, restarts: int(t.Restarts)})
	}
	for _, s := range h.Series {
		if s.Figure == cluster.FigurePassed && slices.ContainsFunc(s.Values, func(v float64) bool { return v != cluster.NotMeasured && v < 100 }) {
			c.add(h, chartSpec{title: "Health check success rate: " + s.Check, format: formatPercent, minScale: 100, series: []cluster.Series{s}})
		}
	}
	return c
}

func formatPercent(n float64) string { return formatUnits(n, 1e9, "%") }

// nodeCharts are the curves of a machine, nil if it did not say.
func nodeCharts(n *cluster.Node, h *cluster.History) *chartSet {
	if h == nil {
		return nil
	}
	c := &chartSet{Address: api.NodePage(n.ID) + "/curves"}
	all := float64(max(n.NodeResources.Cpu.TotalCpuCores, 1))
	c.add(h, chartSpec{title: "CPU", format: func(v float64) string { return formatPercent(v / all) }, minScale: 5 * all, limit: 100 * all, series: findSeries(h, "", cluster.FigureCPU)})
	c.add(h, chartSpec{title: "Memory", format: formatBytes, minScale: 1 << 20, limit: float64(n.NodeResources.Memory.MemoryMB) * (1 << 20), series: findSeries(h, "", cluster.FigureMemory)})
	c.add(h, chartSpec{title: "Network", format: formatRate, minScale: 1000, names: []string{"received", "sent"}, series: findSeries(h, "", cluster.FigureReceived, cluster.FigureSent)})
	c.add(h, chartSpec{title: "Disk I/O", format: formatRate, minScale: 1000, names: []string{"read", "written"}, series: findSeries(h, "", cluster.FigureRead, cluster.FigureWritten)})
	return c
}

func (c *chartSet) add(h *cluster.History, p chartSpec) {
	one, drawn := drawChart(h, p)
	if !drawn {
		return
	}
	c.Items, c.Until = append(c.Items, one), h.End
	length := 0
	for _, s := range p.series {
		length = max(length, len(s.Values))
	}
	if start := h.End - int64(length-1)*h.Interval; c.Since == 0 || start < c.Since {
		c.Since = start
	}
}

// chartsPage has the curves alone. The script takes them from here.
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
	v.renderStatic(http.StatusOK, "charts", a.Name(), chartsPage{Name: a.Name(), Back: api.AllocationPage(a.ID), Charts: allocCharts(a, history)})
	return nil
}

func showNodeCharts(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	id, err := v.nodeID()
	if err != nil {
		return err
	}
	node, _, err := v.Node(ctx, id, api.Query{Stale: true})
	if err != nil {
		return err
	}
	history, err := v.NodeHistory(ctx, id)
	if err != nil {
		return err
	}
	v.renderStatic(http.StatusOK, "charts", node.Name, chartsPage{Name: node.Name, Back: api.NodePage(id), Charts: nodeCharts(node, history)})
	return nil
}
