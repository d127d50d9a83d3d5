// This file implements `cluster alloc status`, `stop` and `restart`.

package alloccmd

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/jobwatch"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

func allocStatus(app *cli.App, name string) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: name, Short: "show an allocation's status, tasks and events", Args: "ID", MinArgs: 1, MaxArgs: 1,
		Example: "cluster alloc status 8d3c1f7a\ncluster alloc status -job web", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(), cli.VerboseFlag(), byJobFlag(),
			&cli.BoolFlag{Name: "short", Usage: "show only the summary and task states"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			id, err := resolveAllocOrJob(c, client, c.Args().First(), "")
			if err != nil {
				return err
			}
			return Show(c, client, id)
		},
	})
}

// Show prints the status of an allocation.
func Show(c *cli.Context, client *api.Client, id cluster.ID) error {
	q := api.Query{Namespace: resolve.LookupNamespace(c)}
	if c.WantsStructured() {
		return c.PrintAPIObject(client, api.AllocRead.URL(id.String()), q)
	}
	a, _, err := client.Allocation(c.Ctx(), id, q)
	if err != nil {
		return err
	}
	var checks map[string]cluster.CheckStatus
	if a.ClientStatus == cluster.ClientRunning {
		ctx, cancel := context.WithTimeout(c.Ctx(), display.CheckQueryTimeout)
		checks, _ = client.AllocationChecks(ctx, id, api.Query{Namespace: a.Namespace()}) // the node may be unreachable, or have no checks
		cancel()
	}
	printAllocationHeader(c.Out, a, display.WithDetail(a.ClientStatus.String(), display.AllocStatusDetail(api.StubOf(a), display.HasFailingCheck(checks))), c.Bool("verbose"))
	display.AllocPreemptions(c, client, a)
	if len(a.Ports) > 0 && !c.Bool("short") {
		c.Out.Heading("Allocation Addresses")
		rows := [][]string{{"Label", "Address", "To"}}
		for _, port := range a.Ports {
			to := ""
			if port.To != 0 {
				to = strconv.Itoa(int(port.To))
			}
			rows = append(rows, []string{port.Label, net.JoinHostPort(port.HostIP, strconv.Itoa(int(port.Value))), to})
		}
		c.Out.Table(rows)
	}
	group, used := a.Group(), taskUsage(c, client, a)
	for i := range a.TaskStates {
		t := &a.TaskStates[i]
		if c.Bool("short") {
			c.Out.Heading(display.TaskTitle(t))
			continue
		}
		var task *cluster.Task
		if group != nil {
			task = group.Task(t.Name)
		}
		printTask(c.Out, t, task, used[t.Name])
	}
	if len(a.TaskStates) == 0 {
		c.Out.Heading("Tasks")
		c.Out.Line("The node has not reported any tasks yet")
	}
	if c.Bool("short") || len(checks) == 0 {
		return nil
	}
	c.Out.Heading("Service Checks")
	printChecks(c.Out, checks)
	return nil
}

func printAllocationHeader(o *cli.Output, a *cluster.Allocation, status string, verbose bool) {
	rare := a.Details()
	health := "unset"
	switch a.Health {
	case cluster.HealthHealthy:
		health = "healthy"
	case cluster.HealthUnhealthy:
		health = "unhealthy"
	}
	list := []cli.Pair{
		{Key: "ID", Value: termfmt.ID(a.ID, verbose)}, {Key: "Eval ID", Value: termfmt.ID(a.EvalID, verbose)}, {Key: "Name", Value: a.Name()},
		{Key: "Node ID", Value: termfmt.ID(a.NodeID, verbose)}, {Key: "Node Name", Value: a.NodeName}, {Key: "Job ID", Value: a.JobID()},
		{Key: "Job Version", Value: strconv.FormatUint(a.Job.Version, 10)}, {Key: "Client Status", Value: status},
		{Key: "Client Description", Value: rare.ClientDescription}, {Key: "Desired Status", Value: a.DesiredStatus.String()},
		{Key: "Desired Description", Value: rare.DesiredDescription}, {Key: "Created", Value: o.Ago(a.CreateTime)}, {Key: "Modified", Value: o.Ago(a.ModifyTime)},
	}
	if !a.DeploymentID.IsZero() {
		list = append(list, cli.Pair{Key: "Deployment ID", Value: termfmt.ID(a.DeploymentID, verbose)}, cli.Pair{Key: "Deployment Health", Value: health})
	}
	for _, line := range []struct {
		key string
		id  cluster.ID
	}{{"Replacement Alloc ID", rare.NextAllocation}, {"Previous Alloc ID", rare.PreviousAllocation}, {"Follow-up Eval ID", rare.FollowupEvalID}} {
		if !line.id.IsZero() {
			list = append(list, cli.Pair{Key: line.key, Value: termfmt.ID(line.id, verbose)})
		}
	}
	o.Pairs(list)
}

// taskUsage returns the current resource usage by task name. It returns nil if the allocation is
// not running or its node does not respond in time.
func taskUsage(c *cli.Context, client *api.Client, a *cluster.Allocation) map[string]cluster.TaskResourceUsage {
	if a.ClientStatus != cluster.ClientRunning || c.Bool("short") {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.Ctx(), 3*time.Second)
	defer cancel()
	used, err := client.AllocationStats(ctx, a.ID, api.Query{Namespace: a.Namespace()})
	if err != nil {
		return nil
	}
	return used.Tasks
}

// printTask prints a task's state and recent events. task may be nil, and used may be zero.
func printTask(o *cli.Output, t *cluster.TaskState, task *cluster.Task, used cluster.TaskResourceUsage) {
	o.Heading(display.TaskTitle(t))
	if task != nil {
		cpu, memory := strconv.Itoa(task.Resources.CPU)+" MHz", termfmt.Megabytes(task.Resources.MemoryMB)
		if used.Timestamp != 0 { // show used/reserved
			cpu = fmt.Sprintf("%.0f/%s", used.ResourceUsage.CpuStats.TotalTicks, cpu)
			memory = termfmt.Megabytes(int(used.ResourceUsage.MemoryStats.RSS>>20)) + "/" + memory
		}
		o.Table([][]string{{"Driver", "CPU", "Memory"}, {task.Driver, cpu, memory}})
		o.Line("")
	}
	o.Pairs([]cli.Pair{
		{Key: "Started At", Value: o.Timestamp(t.StartedAt)}, {Key: "Finished At", Value: o.Timestamp(t.FinishedAt)},
		{Key: "Total Restarts", Value: strconv.Itoa(int(t.Restarts))}, {Key: "Last Restart", Value: o.Timestamp(t.LastRestart)},
	})
	o.Line("\n%s", o.Bold("Recent Events"))
	rows := [][]string{{"Time", "Type", "Description"}}
	for _, e := range slices.Backward(t.Events) {
		rows = append(rows, []string{time.Unix(0, e.Time).In(o.Now().Location()).Format(time.RFC3339), e.Type.String(), e.DisplayMessage()})
	}
	o.Table(rows)
}

func printChecks(o *cli.Output, checks map[string]cluster.CheckStatus) {
	rows := [][]string{{"Service", "Task", "Name", "Mode", "Status", "Output"}}
	noted := slices.ContainsFunc(slices.Collect(maps.Values(checks)), func(c cluster.CheckStatus) bool { return c.Notes != "" })
	if noted {
		rows[0] = append(rows[0], "Notes")
	}
	for _, id := range slices.Sorted(maps.Keys(checks)) {
		check := checks[id]
		resp := termfmt.FirstLine(check.Output)
		if check.Status == cluster.CheckFailure {
			resp = display.CheckOutput(check)
		}
		row := []string{check.Service, check.Task, check.Check, check.Mode, check.Status, resp}
		if noted {
			row = append(row, termfmt.FirstLine(check.Notes))
		}
		rows = append(rows, row)
	}
	o.Table(rows)
}

func allocStop(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "stop", Short: "stop an allocation and schedule a replacement", Args: "ID", MinArgs: 1, MaxArgs: 1,
		Example: "cluster alloc stop 8d3c1f7a",
		Flags:   []cli.Flag{cli.DetachFlag(), cli.VerboseFlag(), cli.NoShutdownDelayFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			a, err := resolve.Allocation(c, client, c.Args().First())
			if err != nil {
				return err
			}
			q := api.Query{Namespace: a.Namespace()}
			if c.Bool("no-shutdown-delay") {
				q = q.WithoutShutdownDelay()
			}
			resp, err := client.StopAllocation(c.Ctx(), a.ID, q)
			if err != nil {
				return err
			}
			display.WarnIfBrokerPaused(c, client)
			if c.Bool("detach") {
				c.Out.Line("Evaluation ID: %s", resp.EvalID)
				return nil
			}
			return jobwatch.Monitor(c, client, jobwatch.Target{Job: a.Job, EvalID: resp.EvalID, AllocID: a.ID, Until: jobwatch.UntilReplaced, FullIDs: c.Bool("verbose")})
		},
	})
}

func allocRestart(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "restart", Short: "restart an allocation's tasks in place", Args: "ID [TASK]", MinArgs: 1, MaxArgs: 2,
		Example: "cluster alloc restart 8d3c1f7a\ncluster alloc restart 8d3c1f7a web",
		Flags: []cli.Flag{&cli.BoolFlag{Name: "all-tasks", Usage: "also restart tasks that have exited"},
			&cli.StringFlag{Name: "task", Usage: "restart only `TASK`"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			a, err := resolve.Allocation(c, client, c.Args().First())
			if err != nil {
				return err
			}
			task := c.String("task")
			if c.NArg() == 2 {
				task = c.Args().Get(1)
			}
			if task != "" && (a.Group() == nil || a.Group().Task(task) == nil) {
				return unknownTaskError(a, task)
			}
			if task != "" && c.Bool("all-tasks") {
				return fmt.Errorf("restart allocation %s: -all-tasks cannot be combined with task %q", a.ID.Short(), task)
			}
			req := cluster.AllocRestartRequest{TaskName: task, AllTasks: c.Bool("all-tasks")}
			return client.RestartAllocation(c.Ctx(), a.ID, req, api.Query{Namespace: a.Namespace()})
		},
	})
}

// unknownTaskError returns an error that lists the allocation's tasks.
func unknownTaskError(a *cluster.Allocation, task string) error {
	return cluster.Errorf(cluster.CodeNotFound, "find task %q of allocation %s: not found; available tasks: %s", cli.TruncateInput(task), a.ID.Short(), strings.Join(display.TaskNames(a), ", "))
}
