// This file implements `cluster job status` and `inspect`.

package cmd

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/monitor"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

func (app *application) jobStatus(name string) *cli.Command {
	return app.newCommand(commandSpec{
		name: name, aliases: listAliases(name), short: "list jobs, or show a job and its allocations", args: "[ID]", maxArgs: 1,
		example: "cluster job status\ncluster job status web\ncluster job status -json web",
		flags: []cli.Flag{jsonFlag(), templateFlag(), verboseFlag(),
			&cli.BoolFlag{Name: "short", Usage: "show only the summary"},
			&cli.BoolFlag{Name: "evals", Usage: "also show evaluations"},
			&cli.BoolFlag{Name: "all-allocs", Usage: "include allocations of an earlier job with the same ID"}},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			if c.NArg() == 0 {
				return listJobs(c, client)
			}
			key, err := c.resolveJob(client, c.Args().First())
			if err != nil {
				return err
			}
			return showJob(c, client, key)
		},
	})
}

func listJobs(c *cmdContext, client *api.Client) error {
	if c.wantsStructured() {
		return c.printAPIObject(client, api.JobsList.Path, api.Query{})
	}
	list, _, err := client.Jobs(c.ctx(), api.Query{})
	if err != nil {
		return err
	}
	if len(list) == 0 {
		c.out.Line("No running jobs")
		return nil
	}
	several := c.namespace("") == cluster.AllNamespaces
	rows := [][]string{{"ID", "Type", "Priority", "Status", "Submit Date"}}
	if several {
		rows[0] = slices.Insert(rows[0], 1, "Namespace")
	}
	words := c.jobStatusLabels(client, list)
	for i, j := range list {
		row := []string{j.ID, jobTypeLabel(j), strconv.Itoa(j.Priority), words[i], c.out.Timestamp(j.SubmitTime)}
		if several {
			row = slices.Insert(row, 1, j.Namespace)
		}
		rows = append(rows, row)
	}
	c.out.Table(rows)
	return nil
}

func showJob(c *cmdContext, client *api.Client, key cluster.JobKey) error {
	q := api.Query{Namespace: key.Namespace}
	if c.wantsStructured() {
		return c.printAPIObject(client, api.JobRead.URL(key.ID), q.WithPorts())
	}
	job, _, err := client.Job(c.ctx(), key.ID, q)
	if err != nil {
		return err
	}
	c.out.jobHeader(job, c.jobStatusLabel(client, job))
	if c.Bool("short") {
		return nil
	}
	if job.IsTemplate() {
		return showParentJob(c, client, job)
	}
	summary, _, err := client.JobSummary(c.ctx(), key.ID, q)
	if err != nil {
		return err
	}
	c.out.Heading("Summary")
	c.out.summary(summary)
	evals, _, err := client.JobEvaluations(c.ctx(), key.ID, q)
	if err != nil {
		return err
	}
	if c.Bool("evals") {
		c.out.Heading("Evaluations")
		c.out.evaluations(evals, c.Bool("verbose"))
	}
	if blocked := blockedEvaluation(evals); blocked != nil && !job.Stop {
		c.out.Heading("Placement Failure")
		for _, line := range monitor.PlacementFailures(blocked) {
			c.out.Line("%s", termfmt.OneLine(line))
		}
	}
	deployment, _, err := client.JobDeployment(c.ctx(), key.ID, q)
	if err != nil {
		return err
	}
	if deployment != nil {
		c.out.Heading("Latest Deployment")
		c.out.deployment(deployment, c.Bool("verbose"), false)
	}
	if slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool { return len(g.Networks) > 0 }) {
		ports, err := client.JobPorts(c.ctx(), key.ID, q)
		if err != nil {
			return err
		}
		c.out.openPorts(ports)
		c.out.upstreams(job)
	}
	allocs, _, err := client.JobAllocations(c.ctx(), key.ID, c.Bool("all-allocs"), q)
	if err != nil {
		return err
	}
	c.out.Heading("Allocations")
	failing := c.fetchFailingChecks(client, job, allocs)
	if len(allocs) == 0 {
		c.out.Line("No allocations placed")
	} else {
		c.out.allocations(allocs, failing, c.Bool("verbose"))
		c.out.failingChecks(allocs, failing, c.Bool("verbose"))
		c.out.notStartedTasks(allocs, c.Bool("verbose"))
	}
	if !job.Stop && (blockedEvaluation(evals) != nil || len(failing) > 0 || slices.ContainsFunc(allocs, isUnhealthy)) {
		c.out.Line("\nFor the cause and a fix, run `%s`", c.jobCommand("why", key))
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
	return monitor.HasFailedOrRestarted(a) && allocStatusDetail(a, false) != "" || a.DeploymentStatus != nil && a.DeploymentStatus.Healthy != nil && !*a.DeploymentStatus.Healthy
}

func (o *output) jobHeader(j *cluster.Job, status string) {
	o.pairs([]pair{
		{"ID", j.ID}, {"Name", j.Name}, {"Submit Date", o.Timestamp(j.SubmitTime)}, {"Type", j.Type},
		{"Priority", strconv.Itoa(j.Priority)}, {"Datacenters", strings.Join(j.Datacenters, ",")}, {"Namespace", j.Namespace},
		{"Node Pool", j.NodePool}, {"Version", strconv.FormatUint(j.Version, 10)}, {"Status", status},
		{"Periodic", strconv.FormatBool(j.IsPeriodic())}, {"Parameterized", strconv.FormatBool(j.IsParameterized())},
	})
}

func (o *output) summary(s *cluster.JobSummary) {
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

// allocations prints a table of allocations, newest first. failing has their failing checks, or is
// nil if they were not queried.
func (o *output) allocations(list []api.AllocListStub, failing map[cluster.ID][]cluster.CheckStatus, verbose bool) {
	rows := [][]string{{"ID", "Node ID", "Node Name", "Task Group", "Version", "Desired", "Status", "Created", "Modified"}}
	slices.SortStableFunc(list, func(a, b api.AllocListStub) int { return int(b.CreateIndex) - int(a.CreateIndex) })
	for _, a := range list {
		rows = append(rows, []string{termfmt.ID(a.ID, verbose), termfmt.ID(a.NodeID, verbose), a.NodeName, a.TaskGroup,
			strconv.FormatUint(a.JobVersion, 10), a.DesiredStatus.String(), withDetail(a.ClientStatus.String(), allocStatusDetail(a, len(failing[a.ID]) > 0)),
			o.Ago(a.CreateTime), o.Ago(a.ModifyTime)})
	}
	o.Table(rows)
}

// blockedEvaluation returns the evaluation that waits for capacity, or nil.
func blockedEvaluation(evals []*cluster.Evaluation) *cluster.Evaluation {
	for _, e := range evals {
		if e.Status == cluster.EvalBlocked {
			return e
		}
	}
	return nil
}

func (app *application) jobInspect(name string) *cli.Command {
	return app.newCommand(commandSpec{
		name: name, short: "print a job as JSON, or its submitted job file", args: "ID", minArgs: 1, maxArgs: 1,
		example: "cluster job inspect web\ncluster job inspect -version 3 web\ncluster job inspect -hcl web",
		flags: []cli.Flag{&cli.BoolFlag{Name: "json", Usage: "print JSON (the default)"},
			&cli.StringFlag{Name: "t", Usage: "format the job with a Go `TEMPLATE`"},
			&cli.BoolFlag{Name: "hcl", Usage: "print the submitted job file"},
			&cli.BoolFlag{Name: "with-vars", Usage: "with -hcl: append the values of its variables as comments"},
			&cli.StringFlag{Name: "version", Usage: "inspect version `N` (default: the latest)"}},
		run: inspectJob,
	})
}

func inspectJob(c *cmdContext) error {
	client, err := c.client()
	if err != nil {
		return err
	}
	key, err := c.resolveJob(client, c.Args().First())
	if err != nil {
		return err
	}
	q := api.Query{Namespace: key.Namespace}
	job, _, err := client.Job(c.ctx(), key.ID, q)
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
		return c.printStructured(job)
	case !c.Bool("hcl"):
		return c.out.JSON(map[string]any{"Job": job})
	}
	submission, _, err := client.JobSubmission(c.ctx(), key.ID, job.Version, q)
	if err != nil {
		return err
	}
	c.out.Text(strings.TrimRight(submission.Source, "\n"))
	if c.Bool("with-vars") {
		c.out.variables(submission)
	}
	return nil
}

func jobVersion(c *cmdContext, client *api.Client, key cluster.JobKey, text string) (*cluster.Job, error) {
	number, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return nil, fmt.Errorf("read flag -version %q: expected a number", truncateInput(text))
	}
	versions, _, err := client.JobVersions(c.ctx(), key.ID, api.Query{Namespace: key.Namespace})
	if err != nil {
		return nil, err
	}
	for _, j := range versions {
		if j.Version == number {
			return j, nil
		}
	}
	return nil, cluster.Errorf(cluster.CodeNotFound, "find version %d of job %q: not found: `%s` lists the versions", number, key.ID, c.jobCommand("history", key))
}
