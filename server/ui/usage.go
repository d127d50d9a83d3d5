// This file shows the CPU and memory that applications, services and containers use.
//
// The metrics come from the nodes, and one may be silent. So a page waits only briefly, and otherwise has
// placeholders, which the script fills from a page that has only the table.

package ui

import (
	"context"
	"errors"
	"fmt"

	"github.com/cluster/cluster/server/api"
)

// usageReport is the usage of the rows of one table.
type usageReport struct {
	URL     string // of the page that waits for the metrics
	Pending bool
	Notes   []string // why metrics are missing
	failed  bool
	tasks   []api.TaskUsage
}

// usageCells are the CPU and memory of one row.
type usageCells struct {
	ID, URL     string
	Pending     bool
	CPU, Memory string // "" if nothing runs
}

// usage reads the usage of projects and jobs. Only the page at url waits for it.
func (pr *pageRequest) usage(ctx context.Context, url string, wait bool, namespace string, projects, jobs []string) usageReport {
	report := usageReport{URL: url}
	if len(projects)+len(jobs) == 0 {
		return report
	}
	read := func(ctx context.Context) (*api.Usage, error) {
		return pr.ApplicationUsage(ctx, namespace, projects, jobs)
	}
	var usage *api.Usage
	var err error
	if wait {
		usage, err = read(ctx)
	} else {
		usage, err = quickly(ctx, pr, read)
	}
	switch {
	case errors.Is(err, errDeferred):
		report.Pending = true
	case err != nil:
		report.failed, report.Notes = true, []string{"Cannot read the usage: " + err.Error() + "."}
	default:
		report.tasks = usage.Tasks
		missing, more := truncate(usage.Missing, maxMissingNodes)
		for _, m := range missing {
			report.Notes = append(report.Notes, fmt.Sprintf("Usage on node %s is unknown: %s.", m.NodeName, m.Reason))
		}
		if more > 0 {
			report.Notes = append(report.Notes, "Usage on "+pluralize(more, "more node", "more nodes")+" is unknown.")
		}
	}
	return report
}

// cells adds up the tasks that belong to a row.
func (r usageReport) cells(id string, belongs func(*api.TaskUsage) bool) usageCells {
	c := usageCells{ID: id, URL: r.URL, Pending: r.Pending}
	if r.failed {
		c.CPU, c.Memory = "unknown", "unknown"
		return c
	}
	var cpu, memory []float64
	for i := range r.tasks {
		if t := &r.tasks[i]; belongs(t) {
			cpu, memory = append(cpu, t.CPU), append(memory, t.Memory)
		}
	}
	c.CPU, c.Memory = formatSum(cpu, formatPercent), formatSum(memory, formatBytes)
	return c
}

// formatSum formats the sum of values, of which the negative ones are unknown. It returns "" for none.
func formatSum(values []float64, format func(float64) string) string {
	sum, known := 0.0, 0
	for _, value := range values {
		if value >= 0 {
			sum, known = sum+value, known+1
		}
	}
	switch {
	case len(values) == 0:
		return ""
	case known == 0:
		return "unknown"
	case known < len(values):
		return "at least " + format(sum)
	}
	return format(sum)
}
