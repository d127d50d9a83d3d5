package display

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// TaskNames returns the names of the allocation's tasks, in the order of the job.
func TaskNames(a *cluster.Allocation) []string {
	var names []string
	if group := a.Group(); group != nil {
		for i := range group.Tasks {
			names = append(names, group.Tasks[i].Name)
		}
	}
	return names
}

// PrintDeployment prints a deployment. jobcmd.Show adds its job ID and version.
func PrintDeployment(o *cli.Output, d *cluster.Deployment, verbose, showJob bool) {
	list := []cli.Pair{{Key: "ID", Value: termfmt.ID(d.ID, verbose)}}
	if showJob {
		list = append(list, cli.Pair{Key: "Job ID", Value: d.JobID}, cli.Pair{Key: "Job Version", Value: strconv.FormatUint(d.JobVersion, 10)})
	}
	o.Pairs(append(list, cli.Pair{Key: "Status", Value: d.Status}, cli.Pair{Key: "Description", Value: d.StatusDescription}))
	o.Heading("Deployed")
	o.Table(DeploymentRows(o, d))
	switch {
	case d.Status == cluster.DeploymentPaused:
		o.Line("\nTo continue, run `cluster deployment resume %s`", d.ID.Short())
	case d.AwaitsPromotion() && slices.ContainsFunc(slices.Collect(maps.Values(d.TaskGroups)), func(g cluster.DeploymentGroup) bool { return g.AwaitsPromotion() && !g.AutoPromote }):
		o.Line("\nOnce the canaries are healthy, promote them with `cluster deployment promote %s`, or abort with `cluster deployment fail %[1]s`", d.ID.Short())
	}
}

// DeploymentRows returns a table of each group's progress, with canary columns if any group has
// canaries.
func DeploymentRows(o *cli.Output, d *cluster.Deployment) [][]string {
	hasCanaries := slices.ContainsFunc(slices.Collect(maps.Values(d.TaskGroups)), func(g cluster.DeploymentGroup) bool { return g.DesiredCanaries > 0 })
	rows := [][]string{{"Task Group", "Desired", "Placed", "Healthy", "Unhealthy", "Progress Deadline"}}
	if hasCanaries {
		rows[0] = slices.Insert(rows[0], 1, "Promoted", "Canaries")
	}
	for _, name := range slices.Sorted(maps.Keys(d.TaskGroups)) {
		g := d.TaskGroups[name]
		deadline := "N/A"
		if !g.RequireProgressBy.IsZero() && d.Status != cluster.DeploymentPaused && !(g.AwaitsPromotion() && g.RequireProgressBy.Before(o.Now())) {
			deadline = g.RequireProgressBy.In(o.Now().Location()).Format(time.DateTime)
		}
		row := []string{name, strconv.Itoa(g.DesiredTotal), strconv.Itoa(g.PlacedAllocs),
			strconv.Itoa(g.HealthyAllocs), strconv.Itoa(g.UnhealthyAllocs), deadline}
		switch {
		case hasCanaries && g.DesiredCanaries > 0:
			row = slices.Insert(row, 1, strconv.FormatBool(g.Promoted), strconv.Itoa(g.DesiredCanaries))
		case hasCanaries:
			row = slices.Insert(row, 1, "N/A", "0")
		}
		rows = append(rows, row)
	}
	return rows
}

// PrintEvaluations prints a table of evaluations.
func PrintEvaluations(o *cli.Output, list []*cluster.Evaluation, verbose bool) {
	rows := [][]string{{"ID", "Priority", "Triggered By", "Job ID", "Namespace", "Node ID", "Status", "Placement Failures"}}
	for _, e := range list {
		failures := "false"
		if len(e.FailedTGAllocs) > 0 {
			failures = "true"
		}
		if e.Status == cluster.EvalBlocked {
			failures = "N/A - In Progress"
		}
		rows = append(rows, []string{termfmt.ID(e.ID, verbose), strconv.Itoa(e.Priority), e.TriggeredBy, e.JobID, e.Namespace,
			termfmt.ID(e.NodeID, verbose), e.Status, failures})
	}
	o.Table(rows)
}

// PrintAllocations prints a table of allocations, newest first. failing has their failing checks, or is
// nil if they were not queried.
func PrintAllocations(o *cli.Output, list []api.AllocListStub, failing map[cluster.ID][]cluster.CheckStatus, verbose bool) {
	rows := [][]string{{"ID", "Node ID", "Node Name", "Task Group", "Version", "Desired", "Status", "Created", "Modified"}}
	lists.SortStable(list, func(a, b api.AllocListStub) int { return int(b.CreateIndex) - int(a.CreateIndex) })
	for _, a := range list {
		rows = append(rows, []string{termfmt.ID(a.ID, verbose), termfmt.ID(a.NodeID, verbose), a.NodeName, a.TaskGroup,
			strconv.FormatUint(a.JobVersion, 10), a.DesiredStatus.String(), WithDetail(a.ClientStatus.String(), AllocStatusDetail(a, len(failing[a.ID]) > 0)),
			o.Ago(a.CreateTime), o.Ago(a.ModifyTime)})
	}
	o.Table(rows)
}

// PrintDeployments prints a table of deployments.
func PrintDeployments(o *cli.Output, list []*cluster.Deployment, verbose bool) {
	if len(list) == 0 {
		o.Line("No deployments found")
		return
	}
	rows := [][]string{{"ID", "Job ID", "Job Version", "Status", "Description"}}
	for _, d := range list {
		rows = append(rows, []string{termfmt.ID(d.ID, verbose), d.JobID, strconv.FormatUint(d.JobVersion, 10), d.Status, d.StatusDescription})
	}
	o.Table(rows)
}

// CompareAllocNames compares allocation names such as web.web[10] by their numeric index.
func CompareAllocNames(a, b string) int {
	if order := len(a) - len(b); order != 0 && strings.HasPrefix(b, a[:strings.LastIndexByte(a, '[')+1]) {
		return order
	}
	return strings.Compare(a, b)
}

// HealthLabel returns the allocation's deployment health, or "-" if it is not decided.
func HealthLabel(a api.AllocListStub) string {
	switch d := a.DeploymentStatus; {
	case d == nil || d.Healthy == nil:
		return "-"
	case *d.Healthy:
		return "healthy"
	}
	return "unhealthy"
}

// FormatDrainDeadline describes when the remaining allocations are stopped.
func FormatDrainDeadline(d *cluster.DrainStrategy, zone *time.Location) string {
	switch {
	case d.Deadline < 0:
		return " immediately"
	case d.Deadline == 0:
		return " without a deadline"
	}
	return " until " + d.ForceDeadline.In(zone).Format(time.DateTime)
}
