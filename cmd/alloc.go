// This file implements `cluster alloc status`, `stop` and `restart`.

package cmd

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
	"github.com/cluster/cluster/cmd/internal/monitor"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

func (app *application) allocStatus(name string) *cli.Command {
	return app.newCommand(commandSpec{
		name: name, short: "show an allocation's status, tasks and events", args: "ID", minArgs: 1, maxArgs: 1,
		example: "cluster alloc status 8d3c1f7a\ncluster alloc status -job web", flags: []cli.Flag{jsonFlag(), templateFlag(), verboseFlag(), byJobFlag(),
			&cli.BoolFlag{Name: "short", Usage: "show only the summary and task states"}},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			id, err := c.resolveAllocOrJob(client, c.Args().First(), "")
			if err != nil {
				return err
			}
			return showAllocation(c, client, id)
		},
	})
}

func showAllocation(c *cmdContext, client *api.Client, id cluster.ID) error {
	q := api.Query{Namespace: c.lookupNamespace()}
	if c.wantsStructured() {
		return c.printAPIObject(client, api.AllocRead.URL(id.String()), q)
	}
	a, _, err := client.Allocation(c.ctx(), id, q)
	if err != nil {
		return err
	}
	var checks map[string]cluster.CheckStatus
	if a.ClientStatus == cluster.ClientRunning {
		ctx, cancel := context.WithTimeout(c.ctx(), checkQueryTimeout)
		checks, _ = client.AllocationChecks(ctx, id, api.Query{Namespace: a.Namespace()}) // the node may be unreachable, or have no checks
		cancel()
	}
	c.out.allocationHeader(a, withDetail(a.ClientStatus.String(), allocStatusDetail(api.StubOf(a), hasFailingCheck(checks))), c.Bool("verbose"))
	c.allocPreemptions(client, a)
	if len(a.Ports) > 0 && !c.Bool("short") {
		c.out.Heading("Allocation Addresses")
		rows := [][]string{{"Label", "Address", "To"}}
		for _, port := range a.Ports {
			to := ""
			if port.To != 0 {
				to = strconv.Itoa(int(port.To))
			}
			rows = append(rows, []string{port.Label, net.JoinHostPort(port.HostIP, strconv.Itoa(int(port.Value))), to})
		}
		c.out.Table(rows)
	}
	group, used := a.Group(), c.taskUsage(client, a)
	for i := range a.TaskStates {
		t := &a.TaskStates[i]
		if c.Bool("short") {
			c.out.Heading(taskTitle(t))
			continue
		}
		var task *cluster.Task
		if group != nil {
			task = group.Task(t.Name)
		}
		c.out.task(t, task, used[t.Name])
	}
	if len(a.TaskStates) == 0 {
		c.out.Heading("Tasks")
		c.out.Line("The node has not reported any tasks yet")
	}
	if c.Bool("short") || len(checks) == 0 {
		return nil
	}
	c.out.Heading("Service Checks")
	c.out.checks(checks)
	return nil
}

func (o *output) allocationHeader(a *cluster.Allocation, status string, verbose bool) {
	rare := a.Details()
	health := "unset"
	switch a.Health {
	case cluster.HealthHealthy:
		health = "healthy"
	case cluster.HealthUnhealthy:
		health = "unhealthy"
	}
	list := []pair{
		{"ID", termfmt.ID(a.ID, verbose)}, {"Eval ID", termfmt.ID(a.EvalID, verbose)}, {"Name", a.Name()},
		{"Node ID", termfmt.ID(a.NodeID, verbose)}, {"Node Name", a.NodeName}, {"Job ID", a.JobID()},
		{"Job Version", strconv.FormatUint(a.Job.Version, 10)}, {"Client Status", status},
		{"Client Description", rare.ClientDescription}, {"Desired Status", a.DesiredStatus.String()},
		{"Desired Description", rare.DesiredDescription}, {"Created", o.Ago(a.CreateTime)}, {"Modified", o.Ago(a.ModifyTime)},
	}
	if !a.DeploymentID.IsZero() {
		list = append(list, pair{"Deployment ID", termfmt.ID(a.DeploymentID, verbose)}, pair{"Deployment Health", health})
	}
	for _, line := range []struct {
		key string
		id  cluster.ID
	}{{"Replacement Alloc ID", rare.NextAllocation}, {"Previous Alloc ID", rare.PreviousAllocation}, {"Follow-up Eval ID", rare.FollowupEvalID}} {
		if !line.id.IsZero() {
			list = append(list, pair{line.key, termfmt.ID(line.id, verbose)})
		}
	}
	o.pairs(list)
}

// taskUsage returns the current resource usage by task name. It returns nil if the allocation is
// not running or its node does not respond in time.
func (c *cmdContext) taskUsage(client *api.Client, a *cluster.Allocation) map[string]cluster.TaskResourceUsage {
	if a.ClientStatus != cluster.ClientRunning || c.Bool("short") {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.ctx(), 3*time.Second)
	defer cancel()
	used, err := client.AllocationStats(ctx, a.ID, api.Query{Namespace: a.Namespace()})
	if err != nil {
		return nil
	}
	return used.Tasks
}

// task prints a task's state and recent events. task may be nil, and used may be zero.
func (o *output) task(t *cluster.TaskState, task *cluster.Task, used cluster.TaskResourceUsage) {
	o.Heading(taskTitle(t))
	if task != nil {
		cpu, memory := strconv.Itoa(task.Resources.CPU)+" MHz", termfmt.Megabytes(task.Resources.MemoryMB)
		if used.Timestamp != 0 { // show used/reserved
			cpu = fmt.Sprintf("%.0f/%s", used.ResourceUsage.CpuStats.TotalTicks, cpu)
			memory = termfmt.Megabytes(int(used.ResourceUsage.MemoryStats.RSS>>20)) + "/" + memory
		}
		o.Table([][]string{{"Driver", "CPU", "Memory"}, {task.Driver, cpu, memory}})
		o.Line("")
	}
	o.pairs([]pair{
		{"Started At", o.Timestamp(t.StartedAt)}, {"Finished At", o.Timestamp(t.FinishedAt)},
		{"Total Restarts", strconv.Itoa(int(t.Restarts))}, {"Last Restart", o.Timestamp(t.LastRestart)},
	})
	o.Line("\n%s", o.Bold("Recent Events"))
	rows := [][]string{{"Time", "Type", "Description"}}
	for _, e := range slices.Backward(t.Events) {
		rows = append(rows, []string{time.Unix(0, e.Time).In(o.Now().Location()).Format(time.RFC3339), e.Type.String(), e.DisplayMessage()})
	}
	o.Table(rows)
}

func (o *output) checks(checks map[string]cluster.CheckStatus) {
	rows := [][]string{{"Service", "Task", "Name", "Mode", "Status", "Output"}}
	noted := slices.ContainsFunc(slices.Collect(maps.Values(checks)), func(c cluster.CheckStatus) bool { return c.Notes != "" })
	if noted {
		rows[0] = append(rows[0], "Notes")
	}
	for _, id := range slices.Sorted(maps.Keys(checks)) {
		check := checks[id]
		resp := termfmt.FirstLine(check.Output)
		if check.Status == cluster.CheckFailure {
			resp = monitor.CheckOutput(check)
		}
		row := []string{check.Service, check.Task, check.Check, check.Mode, check.Status, resp}
		if noted {
			row = append(row, termfmt.FirstLine(check.Notes))
		}
		rows = append(rows, row)
	}
	o.Table(rows)
}

func (app *application) allocStop() *cli.Command {
	return app.newCommand(commandSpec{
		name: "stop", short: "stop an allocation and schedule a replacement", args: "ID", minArgs: 1, maxArgs: 1,
		example: "cluster alloc stop 8d3c1f7a",
		flags:   []cli.Flag{detachFlag(), verboseFlag(), noShutdownDelayFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			a, err := c.findAllocation(client, c.Args().First())
			if err != nil {
				return err
			}
			q := api.Query{Namespace: a.Namespace()}
			if c.Bool("no-shutdown-delay") {
				q = q.WithoutShutdownDelay()
			}
			resp, err := client.StopAllocation(c.ctx(), a.ID, q)
			if err != nil {
				return err
			}
			c.warnIfBrokerPaused(client)
			if c.Bool("detach") {
				c.out.Line("Evaluation ID: %s", resp.EvalID)
				return nil
			}
			return c.monitorJob(client, monitor.Target{Job: a.Job, EvalID: resp.EvalID, AllocID: a.ID, Until: monitor.UntilReplaced, FullIDs: c.Bool("verbose")})
		},
	})
}

func (app *application) allocRestart() *cli.Command {
	return app.newCommand(commandSpec{
		name: "restart", short: "restart an allocation's tasks in place", args: "ID [TASK]", minArgs: 1, maxArgs: 2,
		example: "cluster alloc restart 8d3c1f7a\ncluster alloc restart 8d3c1f7a web",
		flags: []cli.Flag{&cli.BoolFlag{Name: "all-tasks", Usage: "also restart tasks that have exited"},
			&cli.StringFlag{Name: "task", Usage: "restart only `TASK`"}},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			a, err := c.findAllocation(client, c.Args().First())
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
			return client.RestartAllocation(c.ctx(), a.ID, req, api.Query{Namespace: a.Namespace()})
		},
	})
}

// unknownTaskError returns an error that lists the allocation's tasks.
func unknownTaskError(a *cluster.Allocation, task string) error {
	return cluster.Errorf(cluster.CodeNotFound, "find task %q of allocation %s: not found; available tasks: %s", truncateInput(task), a.ID.Short(), strings.Join(taskNames(a), ", "))
}

func taskNames(a *cluster.Allocation) []string {
	var names []string
	if group := a.Group(); group != nil {
		for i := range group.Tasks {
			names = append(names, group.Tasks[i].Name)
		}
	}
	return names
}
