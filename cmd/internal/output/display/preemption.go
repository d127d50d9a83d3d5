// This file prints preemptions in `cluster job plan` and `cluster alloc status`.

package display

import (
	"slices"
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

// maxShownVictims limits the preempted allocations that are listed without -verbose.
const maxShownVictims = 20

// PrintPlanPreemptions prints the allocations of other jobs that the plan would evict.
func PrintPlanPreemptions(o *cli.Output, plan api.PlanAnnotations, verbose bool) {
	total, listed := 0, plan.PreemptedAllocs
	for _, updates := range plan.DesiredTGUpdates {
		total += int(updates.Preemptions)
	}
	if total == 0 {
		return
	}
	o.Heading("Preemptions")
	o.Line("%s", o.Paint("33", termfmt.Plural(total, "allocation")+" of lower priority would be evicted"))
	shown := listed
	if !verbose {
		shown = listed[:min(len(listed), maxShownVictims)]
	}
	if len(shown) > 0 {
		rows := [][]string{{"Alloc ID", "Namespace", "Job ID", "Task Group", "Node"}}
		for _, a := range shown {
			rows = append(rows, []string{termfmt.ID(a.ID, verbose), a.Namespace, a.JobID, a.TaskGroup, a.NodeName})
		}
		o.Table(rows)
	}
	switch {
	case len(shown) < len(listed):
		o.Line("Only the first %d are shown: use -verbose for more", len(shown))
	case len(listed) == api.MaxPlacements:
		o.Line("Only the first %d are shown", len(shown))
	case len(listed) < total:
		o.Line("Not shown: %s that your token may not read", termfmt.Plural(total-len(listed), "allocation"))
	}
}

// AllocPreemptions prints the allocation that took this one's place, and those that were evicted
// for it.
func AllocPreemptions(c *cli.Context, client *api.Client, a *cluster.Allocation) {
	if by := a.Details().PreemptedBy; !by.IsZero() {
		c.Out.Heading("Preempted By")
		relatedAllocs(c, client, []cluster.ID{by})
	}
	if victims := a.PreemptedAllocations(); len(victims) > 0 {
		c.Out.Heading("Preempted Allocations")
		relatedAllocs(c, client, victims)
	}
}

// relatedAllocs lists allocations of other jobs. Only the ID is shown of one that was garbage
// collected, or that the token may not read.
func relatedAllocs(c *cli.Context, client *api.Client, ids []cluster.ID) {
	verbose, shown := c.Bool("verbose"), ids
	if !verbose {
		shown = ids[:min(len(ids), maxShownVictims)]
	}
	rows := [][]string{{"Alloc ID", "Namespace", "Job ID", "Task Group", "Priority"}}
	for _, id := range shown {
		details := slices.Repeat([]string{"-"}, 4)
		if other, _, err := client.Allocation(c.Ctx(), id, api.Query{Namespace: cluster.AllNamespaces}); err == nil {
			details = []string{other.Namespace(), other.JobID(), other.TaskGroup, strconv.Itoa(other.Job.Priority)}
		}
		rows = append(rows, append([]string{termfmt.ID(id, verbose)}, details...))
	}
	c.Out.Table(rows)
	if len(shown) < len(ids) {
		c.Out.Line("Only the first %d of %d are shown: use -verbose for all", len(shown), len(ids))
	}
}
