// This file implements `cluster job status` and `inspect`.

package jobcmd

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/jobwatch"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

func jobStatus(app *cli.App, name string) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: name, Aliases: cli.ListAliases(name), Short: "list jobs, or show a job and its allocations", Args: "[ID]", MaxArgs: 1,
		Example: "cluster job status\ncluster job status web\ncluster job status -json web",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(), cli.VerboseFlag(),
			&cli.BoolFlag{Name: "short", Usage: "show only the summary"},
			&cli.BoolFlag{Name: "evals", Usage: "also show evaluations"},
			&cli.BoolFlag{Name: "all-allocs", Usage: "include allocations of an earlier job with the same ID"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if c.NArg() == 0 {
				return List(c, client)
			}
			key, err := resolve.Job(c, client, c.Args().First())
			if err != nil {
				return err
			}
			return Show(c, client, key)
		},
	})
}

// List prints the table of jobs.
func List(c *cli.Context, client *api.Client) error {
	if c.WantsStructured() {
		return c.PrintAPIObject(client, api.JobsList.Path, api.Query{})
	}
	list, _, err := client.Jobs(c.Ctx(), api.Query{})
	if err != nil {
		return err
	}
	if len(list) == 0 {
		c.Out.Line("No running jobs")
		return nil
	}
	several := c.Namespace("") == cluster.AllNamespaces
	rows := [][]string{{"ID", "Type", "Priority", "Status", "Submit Date"}}
	if several {
		rows[0] = slices.Insert(rows[0], 1, "Namespace")
	}
	words := display.JobStatusLabels(c, client, list)
	for i, j := range list {
		row := []string{j.ID, jobTypeLabel(j), strconv.Itoa(j.Priority), words[i], c.Out.Timestamp(j.SubmitTime)}
		if several {
			row = slices.Insert(row, 1, j.Namespace)
		}
		rows = append(rows, row)
	}
	c.Out.Table(rows)
	return nil
}

// Show prints the status of a job.
func Show(c *cli.Context, client *api.Client, key cluster.JobKey) error {
	q := api.Query{Namespace: key.Namespace}
	if c.WantsStructured() {
		return c.PrintAPIObject(client, api.JobRead.URL(key.ID), q.WithPorts())
	}
	job, _, err := client.Job(c.Ctx(), key.ID, q)
	if err != nil {
		return err
	}
	printJobHeader(c.Out, job, display.JobStatusLabel(c, client, job))
	if c.Bool("short") {
		return nil
	}
	if job.IsTemplate() {
		return showParentJob(c, client, job)
	}
	summary, _, err := client.JobSummary(c.Ctx(), key.ID, q)
	if err != nil {
		return err
	}
	c.Out.Heading("Summary")
	printSummary(c.Out, summary)
	evals, _, err := client.JobEvaluations(c.Ctx(), key.ID, q)
	if err != nil {
		return err
	}
	if c.Bool("evals") {
		c.Out.Heading("Evaluations")
		display.PrintEvaluations(c.Out, evals, c.Bool("verbose"))
	}
	if blocked := display.BlockedEvaluation(evals); blocked != nil && !job.Stop {
		c.Out.Heading("Placement Failure")
		for _, line := range jobwatch.PlacementFailures(blocked) {
			c.Out.Line("%s", termfmt.OneLine(line))
		}
	}
	deployment, _, err := client.JobDeployment(c.Ctx(), key.ID, q)
	if err != nil {
		return err
	}
	if deployment != nil {
		c.Out.Heading("Latest Deployment")
		display.PrintDeployment(c.Out, deployment, c.Bool("verbose"), false)
	}
	if slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool { return len(g.Networks) > 0 }) {
		ports, err := client.JobPorts(c.Ctx(), key.ID, q)
		if err != nil {
			return err
		}
		printOpenPorts(c.Out, ports)
		printUpstreams(c.Out, job)
	}
	allocs, _, err := client.JobAllocations(c.Ctx(), key.ID, c.Bool("all-allocs"), q)
	if err != nil {
		return err
	}
	c.Out.Heading("Allocations")
	failing := display.FetchFailingChecks(c, client, job, allocs)
	if len(allocs) == 0 {
		c.Out.Line("No allocations placed")
	} else {
		display.PrintAllocations(c.Out, allocs, failing, c.Bool("verbose"))
		display.PrintFailingChecks(c.Out, allocs, failing, c.Bool("verbose"))
		display.PrintNotStartedTasks(c.Out, allocs, c.Bool("verbose"))
	}
	if !job.Stop && (display.BlockedEvaluation(evals) != nil || len(failing) > 0 || slices.ContainsFunc(allocs, isUnhealthy)) {
		c.Out.Line("\nFor the cause and a fix, run `%s`", c.JobCommand("why", key))
	}
	return nil
}

// isUnhealthy reports whether an allocation should be running but is failing, or has failed without
// a replacement.
func isUnhealthy(a api.AllocListStub) bool {
	switch {
	case a.ClientStatus == cluster.ClientFailed || a.ClientStatus == cluster.ClientLost || a.ClientStatus == cluster.ClientUnknown:
		return a.NextAllocation.IsZero()
	case a.DesiredStatus != cluster.DesiredRun || a.ClientStatus == cluster.ClientComplete:
		return false
	}
	return jobwatch.HasFailedOrRestarted(a) && display.AllocStatusDetail(a, false) != "" || a.DeploymentStatus != nil && a.DeploymentStatus.Healthy != nil && !*a.DeploymentStatus.Healthy
}

func printJobHeader(o *cli.Output, j *cluster.Job, status string) {
	o.Pairs([]cli.Pair{
		{Key: "ID", Value: j.ID}, {Key: "Name", Value: j.Name}, {Key: "Submit Date", Value: o.Timestamp(j.SubmitTime)}, {Key: "Type", Value: j.Type},
		{Key: "Priority", Value: strconv.Itoa(j.Priority)}, {Key: "Datacenters", Value: strings.Join(j.Datacenters, ",")}, {Key: "Namespace", Value: j.Namespace},
		{Key: "Node Pool", Value: j.NodePool}, {Key: "Version", Value: strconv.FormatUint(j.Version, 10)}, {Key: "Status", Value: status},
		{Key: "Periodic", Value: strconv.FormatBool(j.IsPeriodic())}, {Key: "Parameterized", Value: strconv.FormatBool(j.IsParameterized())},
	})
}

func printSummary(o *cli.Output, s *cluster.JobSummary) {
	rows := [][]string{{"Task Group", "Queued", "Starting", "Running", "Failed", "Complete", "Lost", "Unknown"}}
	for _, name := range slices.Sorted(maps.Keys(s.Summary)) {
		g := s.Summary[name]
		row := []string{name}
		for _, n := range []int{g.Queued, g.Starting, g.Running, g.Failed, g.Complete, g.Lost, g.Unknown} {
			row = append(row, strconv.Itoa(n))
		}
		rows = append(rows, row)
	}
	o.Table(rows)
}

func jobInspect(app *cli.App, name string) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: name, Short: "print a job as JSON, or its submitted job file", Args: "ID", MinArgs: 1, MaxArgs: 1,
		Example: "cluster job inspect web\ncluster job inspect -version 3 web\ncluster job inspect -hcl web",
		Flags: []cli.Flag{&cli.BoolFlag{Name: "json", Usage: "print JSON (the default)"},
			&cli.StringFlag{Name: "t", Usage: "format the job with a Go `TEMPLATE`"},
			&cli.BoolFlag{Name: "hcl", Usage: "print the submitted job file"},
			&cli.BoolFlag{Name: "with-vars", Usage: "with -hcl: append the values of its variables as comments"},
			&cli.StringFlag{Name: "version", Usage: "inspect version `N` (default: the latest)"}},
		RunWithClient: inspectJob,
	})
}

func inspectJob(c *cli.Context, client *api.Client) error {
	key, err := resolve.Job(c, client, c.Args().First())
	if err != nil {
		return err
	}
	q := api.Query{Namespace: key.Namespace}
	job, _, err := client.Job(c.Ctx(), key.ID, q)
	if err != nil {
		return err
	}
	if text := c.String("version"); text != "" {
		if job, err = jobVersion(c, client, key, text); err != nil {
			return err
		}
	}
	switch {
	case c.Bool("with-vars") && !c.Bool("hcl"):
		return errors.New("inspect job: -with-vars requires -hcl")
	case c.String("t") != "":
		return c.PrintStructured(job)
	case !c.Bool("hcl"):
		return c.Out.JSON(map[string]any{"Job": job})
	}
	submission, _, err := client.JobSubmission(c.Ctx(), key.ID, job.Version, q)
	if err != nil {
		return err
	}
	c.Out.Text(strings.TrimRight(submission.Source, "\n"))
	if c.Bool("with-vars") {
		printVariables(c.Out, submission)
	}
	return nil
}

func jobVersion(c *cli.Context, client *api.Client, key cluster.JobKey, text string) (*cluster.Job, error) {
	number, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return nil, fmt.Errorf("read flag -version %q: expected a number", cli.TruncateInput(text))
	}
	versions, _, err := client.JobVersions(c.Ctx(), key.ID, api.Query{Namespace: key.Namespace})
	if err != nil {
		return nil, err
	}
	for _, j := range versions {
		if j.Version == number {
			return j, nil
		}
	}
	return nil, cluster.Errorf(cluster.CodeNotFound, "find version %d of job %q: not found: `%s` lists the versions", number, key.ID, c.JobCommand("history", key))
}
