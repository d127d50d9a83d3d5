// Package metricquery plans a query of the metrics history, and combines the nodes' responses.
package metricquery

import (
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

const (
	defaultRange = 24 * time.Hour
	maxRange     = 31 * 24 * time.Hour
)

// steps are the steps of a response. Each is a multiple or a divisor of those that nodes store.
var steps = []time.Duration{time.Minute, 2 * time.Minute, 10 * time.Minute, time.Hour, 4 * time.Hour}

// ParseRange returns the finest grid that covers the range. The times are in RFC 3339 format. An
// empty until means now, and an empty since 24 hours before until.
func ParseRange(sinceText, untilText string, now time.Time) (grid api.MetricsGrid, err error) {
	until, err := parseTime("until", untilText, now)
	if err != nil {
		return grid, err
	}
	since, err := parseTime("since", sinceText, until.Add(-defaultRange))
	if err != nil {
		return grid, err
	}
	if !since.Before(until) || until.Sub(since) > maxRange {
		return grid, cluster.Errorf(cluster.CodeInvalid, "read metrics history: since must be before until, by at most 31 days")
	}
	for _, step := range steps {
		start := since.UTC().Truncate(step)
		grid = api.MetricsGrid{Start: start, Step: step, Points: int((until.Sub(start) + step - 1) / step)}
		if grid.Points <= api.MaxMetricsPoints {
			break
		}
	}
	return grid, nil
}

func parseTime(name, text string, fallback time.Time) (time.Time, error) {
	if text == "" {
		return fallback, nil
	}
	t, err := time.Parse(time.RFC3339, text)
	if err != nil || t.Year() < 1900 || t.Year() > 9000 {
		return t, cluster.Errorf(cluster.CodeInvalid, "Invalid %s %.100q: expected a time such as 2027-01-06T02:00:00Z", name, text)
	}
	return t, nil
}

// VolumeNames returns the names of the volumes that a job's allocations use.
func VolumeNames(job *cluster.Job) (names []string) {
	for _, group := range job.TaskGroups {
		for _, request := range group.Volumes {
			names = append(names, request.SourceFor(0))
			for i := 1; request.PerAlloc && i < group.Count; i++ {
				names = append(names, request.SourceFor(i))
			}
		}
	}
	return names
}
