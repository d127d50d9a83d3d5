// This file implements the time range of the project, job and node pages, with its incidents.

package ui

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

const (
	// maxIncidents limits the incidents that a page lists and marks.
	maxIncidents = 50
	// logSlices is the number of parts of a chart that link to the logs of their time.
	logSlices = 30
	// maxMissingNodes limits the nodes that a page names because their metrics are missing.
	maxMissingNodes = 5
)

// timeRange is a period that ends now.
type timeRange struct {
	Name, Label string // in the parameter range, and on the page
	length      time.Duration
}

const defaultRange = "24h"

var timeRanges = []timeRange{
	{"1h", "1 h", time.Hour}, {"6h", "6 h", 6 * time.Hour}, {defaultRange, "24 h", 24 * time.Hour},
	{"7d", "7 d", 7 * 24 * time.Hour}, {"30d", "30 d", 30 * 24 * time.Hour},
}

// selectedRange returns the range in the request's URL, or the default if that names none of them.
func (pr *pageRequest) selectedRange() timeRange {
	find := func(name string) int {
		return slices.IndexFunc(timeRanges, func(r timeRange) bool { return r.Name == name })
	}
	if at := find(pr.URL.Query().Get("range")); at >= 0 {
		return timeRanges[at]
	}
	return timeRanges[find(defaultRange)]
}

// historySection has the charts and incidents of a time range.
type historySection struct {
	Page    string // the URL of the page that has the section
	Range   timeRange
	Ranges  []timeRange
	Pending bool // it is only a placeholder
	Charts  []chart
	Notes   []string // what the charts lack
	Slices  []logSlice
	Logs    string // the URL of the range's logs, or ""

	Incidents     []incidentRow // newest first
	MoreIncidents int
	IncidentsNote string    // why there is no list
	RecordedSince time.Time // zero unless the list is incomplete before it
}

// logSlice is a part of a chart that links to logs.
type logSlice struct {
	X, Width int
	URL      string
}

// incidentRow is an incident with its place on the charts, and its links.
type incidentRow struct {
	api.Incident
	Class    string // of CSS
	Duration string // "" if it had none, or has not ended
	X, EndX  int
	IsMarked bool // it started within the range
	Link     pageLink
}

// historySubject is the project, job or node whose history a page shows.
type historySubject struct {
	page   string
	filter api.IncidentFilter // has one of Project, JobID and NodeID
	// metrics returns the series of a range, and charts selects what to draw from them.
	metrics func(ctx context.Context, since, until time.Time) (*api.MetricsHistory, error)
	charts  func(*api.MetricsHistory) []chartSpec
}

// serviceSubject returns the subject for either a job or a project.
func (pr *pageRequest) serviceSubject(page, namespace, job, project string) historySubject {
	return historySubject{
		page: page, filter: api.IncidentFilter{Namespace: namespace, JobID: job, Project: project},
		metrics: func(ctx context.Context, since, until time.Time) (*api.MetricsHistory, error) {
			return pr.MetricsHistory(ctx, api.MetricsQuery{Namespace: namespace, Job: job, Project: project, Since: since, Until: until})
		},
		charts: func(h *api.MetricsHistory) []chartSpec { return serviceChartSpecs(h, project) },
	}
}

func (pr *pageRequest) jobSubject(key cluster.JobKey) historySubject {
	return pr.serviceSubject(api.JobPage(key), key.Namespace, key.ID, "")
}

func (pr *pageRequest) projectSubject(key projectKey) historySubject {
	return pr.serviceSubject(key.Address(), key.Namespace, "", key.Name)
}

// nodeSubject returns the subject for a node. Its charts show the reservations of load, which may be nil.
func (pr *pageRequest) nodeSubject(n *cluster.Node, load *api.NodeLoad) historySubject {
	return historySubject{
		page: api.NodePage(n.ID), filter: api.IncidentFilter{NodeID: n.ID},
		metrics: func(ctx context.Context, since, until time.Time) (*api.MetricsHistory, error) {
			h, err := pr.NodeMetricsHistory(ctx, n.ID, since, until)
			if !n.Alive() || err == nil && (len(h.Series) > 0 || len(h.Missing) == 0) {
				return h, err
			}
			recent, recentErr := pr.NodeHistory(ctx, n.ID) // older versions have only this
			if recentErr != nil {
				return h, err
			}
			return fromRecentHistory(n, recent, since), nil
		},
		charts: func(h *api.MetricsHistory) []chartSpec { return nodeChartSpecs(h, n, cmp.Or(load, &api.NodeLoad{})) },
	}
}

// embeddedHistory returns the section for a page. It queries all nodes, so it is a placeholder in a live
// update, and if a node is slow. The script polls it on its own.
func (pr *pageRequest) embeddedHistory(ctx context.Context, subject historySubject) *historySection {
	s, err := quickly(ctx, pr, func(ctx context.Context) (*historySection, error) { return pr.history(ctx, subject), nil })
	if err != nil {
		return &historySection{Page: subject.page, Range: pr.selectedRange(), Pending: true}
	}
	return s
}

// history reads the charts and incidents of the selected range. It names what it cannot read.
func (pr *pageRequest) history(ctx context.Context, subject historySubject) *historySection {
	s := &historySection{Page: subject.page, Range: pr.selectedRange(), Ranges: timeRanges}
	filter := subject.filter
	filter.Since = pr.now.Add(-s.Range.length)
	var metrics *api.MetricsHistory
	var incidents *api.IncidentList
	var metricsErr, incidentsErr error
	var mayReadLogs bool
	var wg sync.WaitGroup
	wg.Go(func() { metrics, metricsErr = subject.metrics(ctx, filter.Since, pr.now) })
	wg.Go(func() { incidents, incidentsErr = pr.Incidents(ctx, filter, api.Query{Stale: true}) })
	wg.Go(func() {
		mayReadLogs, _ = pr.May(ctx, api.ReadLogs, cmp.Or(filter.Namespace, cluster.AllNamespaces), filter.JobID)
	})
	wg.Wait()

	axis := timeAxis{filter.Since, pr.now}
	if metricsErr != nil {
		s.Notes = []string{"Cannot read the metrics: " + metricsErr.Error()}
	} else {
		axis = s.addCharts(metrics, subject.charts(metrics))
	}
	if mayReadLogs && filter.NodeID.IsZero() {
		s.addLogLinks(api.LogPage{Namespace: filter.Namespace, Job: filter.JobID, Project: filter.Project, Since: filter.Since}, axis)
	}
	switch {
	case cluster.ReasonOf(incidentsErr) == cluster.ErrorUnknownRoute, incidentsErr == nil && incidents.CompleteSince.IsZero():
		s.IncidentsNote = "Incidents are not recorded yet. If a server runs an older version, upgrade it with `cluster upgrade`."
	case incidentsErr != nil:
		s.IncidentsNote = "Cannot read the incidents: " + incidentsErr.Error()
	default:
		s.addIncidents(incidents, axis, mayReadLogs)
	}
	return s
}

// timeAxis has the times at the left and right edges of the charts.
type timeAxis struct{ start, end time.Time }

// x returns the position of a time, or that of the nearest edge.
func (a timeAxis) x(t time.Time) int {
	return int(chartWidth * min(max(t.Sub(a.start).Seconds()/max(a.end.Sub(a.start).Seconds(), 1), 0), 1))
}

// addCharts draws each step's values at its start.
func (s *historySection) addCharts(h *api.MetricsHistory, specs []chartSpec) timeAxis {
	axis := timeAxis{h.Start, h.End().Add(-h.Step)}
	for _, spec := range specs {
		if c, drawn := drawChart(&cluster.History{Interval: int64(h.Step), End: axis.end.UnixNano()}, spec); drawn {
			s.Charts = append(s.Charts, c)
		}
	}
	missing, more := truncate(h.Missing, maxMissingNodes)
	for _, m := range missing {
		s.Notes = append(s.Notes, fmt.Sprintf("Metrics of node %s are missing: %s.", m.NodeName, m.Reason))
	}
	if more > 0 {
		s.Notes = append(s.Notes, "Metrics of "+pluralize(more, "more node", "more nodes")+" are missing.")
	}
	return axis
}

func (s *historySection) addLogLinks(logs api.LogPage, axis timeAxis) {
	logs.Since = logs.Since.Truncate(time.Minute)
	s.Logs = logs.Path()
	at := func(i int) time.Time {
		return axis.start.Add(axis.end.Sub(axis.start) / logSlices * time.Duration(i)).Truncate(time.Second)
	}
	for i := range logSlices {
		logs.Since, logs.Until = at(i), at(i+1)
		if i == logSlices-1 { // the last step continues beyond the edge
			logs.Until = time.Time{}
		}
		s.Slices = append(s.Slices, logSlice{i * chartWidth / logSlices, chartWidth / logSlices, logs.Path()})
	}
}

func (s *historySection) addIncidents(list *api.IncidentList, axis timeAxis, mayReadLogs bool) {
	if list.CompleteSince.After(axis.start) {
		s.RecordedSince = list.CompleteSince
	}
	all := slices.Clone(list.Incidents)
	sort.SliceStable(all, func(i, j int) bool { return all[i].Start.After(all[j].Start) })
	all, s.MoreIncidents = truncate(all, maxIncidents)
	for _, incident := range all {
		row := incidentRow{Incident: incident, Class: "unhealthy", X: axis.x(incident.Start), EndX: chartWidth, IsMarked: !incident.Start.Before(axis.start)}
		switch incident.Severity {
		case "":
			row.Class = "dim"
		case api.SeverityWarning:
			row.Class = "changing"
		}
		if !incident.End.IsZero() {
			row.EndX = axis.x(incident.End)
		}
		if d := incident.End.Sub(incident.Start); d >= time.Second {
			row.Duration = formatDuration(d)
		}
		if link := incidentLink(incident, mayReadLogs); link.URL != s.Page {
			row.Link = link
		}
		s.Incidents = append(s.Incidents, row)
	}
}

// incidentLink leads to the logs of an incident's time, or else to its node. For a task's failure,
// the logs end with that task's last output. Otherwise they open at the incident's start.
func incidentLink(i api.Incident, mayReadLogs bool) pageLink {
	if !mayReadLogs || i.JobID == "" && i.Project == "" {
		if i.NodeID.IsZero() {
			return pageLink{}
		}
		return pageLink{"Node", api.NodePage(i.NodeID)}
	}
	logs := api.LogPage{Namespace: i.Namespace, Job: i.JobID, Since: i.Start.Add(-5 * time.Minute)}
	if i.JobID == "" {
		logs.Project = i.Project
	}
	switch {
	case !i.CauseTime.IsZero():
		logs.Alloc, logs.Task, logs.Since, logs.Until = i.AllocID, i.Task, i.CauseTime.Add(-time.Hour), i.CauseTime
		return pageLink{"Logs", logs.Path()}
	case !i.End.IsZero():
		logs.Until = i.End.Add(time.Minute)
	}
	return pageLink{"Logs", logSelection{LogPage: logs}.url("around", logCursor{time: i.Start.UnixNano()}.String())}
}

// historyPage has only the history section. The script polls it.
type historyPage struct {
	Name    string
	History *historySection
}

func (pr *pageRequest) showHistory(ctx context.Context, name string, subject historySubject) error {
	pr.renderStatic(http.StatusOK, "history", name, historyPage{name, pr.history(ctx, subject)})
	return nil
}

func showJobHistory(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	key := parseJobKey(v.PathValue("job"))
	return v.showHistory(ctx, v.jobName(ctx, key), v.jobSubject(key))
}

func showProjectHistory(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	return v.showHistory(ctx, v.project().Name, v.projectSubject(v.project()))
}

func showNodeHistory(v *pageRequest) error {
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
	return v.showHistory(ctx, node.Name, v.nodeSubject(node, v.nodeLoads(ctx)(id)))
}
