// This file implements `cluster job run` and `validate`.

package jobcmd

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/jobwatch"
	"github.com/cluster/cluster/server/api"
)

func jobRun(app *cli.App, name string, compose Compose) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: name, Short: "submit a job and monitor it until it is healthy, complete or failed", Args: "FILE|URL|-", MinArgs: 1, MaxArgs: 1,
		Long: "The command monitors a service job until its deployment succeeds, a batch job until it\n" +
			"completes, and a system job until it runs on every eligible node. A Compose file is deployed as\n" +
			"by `cluster compose up`.\n\n" +
			"Exit status: 0 success, 1 error, 2 not placed or failed, 130 interrupted (the job continues).",
		Example: "cluster job run web.hcl\ncluster job run -var count=3 -detach web.hcl\ncluster job run -check-index 42 web.hcl\ncluster job run -create-volumes db.hcl\ncluster job run -var-file - web.hcl < secrets.hcl",
		Flags: append(jobFileFlags(), cli.DetachFlag(), cli.VerboseFlag(),
			&cli.StringFlag{Name: "check-index", Usage: "submit only if the job's modify index is `N`; 0 means that the job must not exist"},
			&cli.BoolFlag{Name: "output", Usage: "print the job as JSON without submitting it"},
			&cli.BoolFlag{Name: "create-volumes", Usage: "create and report missing volumes; otherwise the job waits for them"},
			&cli.BoolFlag{Name: "preserve-counts", Usage: "keep the counts of existing groups; =false also resets autoscaled counts"},
			&cli.BoolFlag{Name: "preserve-resources", Usage: "keep the resources of existing tasks"},
			cli.PolicyOverrideFlag(),
			&cli.StringFlag{Name: "eval-priority", Usage: "evaluation priority `N`, from 1 to 100 (default: the job's priority)"}),
		Run: func(c *cli.Context) error { return runJob(c, compose) },
	})
}

func runJob(c *cli.Context, compose Compose) error {
	file, err := readJobFile(c, c.Args().First())
	if project, ok := errors.AsType[composeFileError](err); ok {
		return compose.Run(c, project.options)
	}
	if err != nil {
		return err
	}
	if c.Bool("output") {
		c.Out.WarnJob(append(file.refused, file.warnings...))
		return c.Out.JSON(map[string]any{"Job": file.job})
	}
	if len(file.refused) > 0 {
		return cluster.Errorf(cluster.CodeRejected, "%s", strings.Join(file.refused, "\n"))
	}
	options := api.RegisterOptions{Submission: file.submission, PreserveCounts: c.Bool("preserve-counts"), ResetCounts: c.IsSet("preserve-counts") && !c.Bool("preserve-counts"), PreserveResources: c.Bool("preserve-resources")}
	c.WarnPolicyOverride()
	if options.CheckIndex, err = checkIndex(c); err != nil {
		return err
	}
	if options.EvalPriority, err = evalPriority(c); err != nil {
		return err
	}
	client, err := c.Client()
	if err != nil {
		return err
	}
	if c.Bool("create-volumes") {
		// Create no volumes for a job that the servers would reject. RegisterJob reports why.
		if plan, err := client.PlanJob(c.Ctx(), file.job, false); err == nil && (options.CheckIndex == nil || *options.CheckIndex == plan.JobModifyIndex) {
			if err := createVolumes(c, client, file.job); err != nil {
				return err
			}
		}
	}
	resp, err := client.RegisterJob(c.Ctx(), file.job, options)
	if err != nil {
		if cluster.CodeOf(err) == cluster.CodeRejected {
			c.Out.WarnJob(file.warnings) // they have the line numbers of possible causes
			if _, _, missing := client.Namespace(c.Ctx(), file.job.Namespace, api.Query{}); cluster.CodeOf(missing) == cluster.CodeNotFound {
				return fmt.Errorf("%w: create it with `cluster namespace apply %s`", err, cli.ShellQuote(file.job.Namespace))
			}
		}
		return display.ExplainIndexMismatch(err, "cluster job plan "+cli.ShellQuote(c.Args().First()))
	}
	c.Out.WarnJob(file.mergeWarnings(resp.Warnings))
	if file.job.Stop {
		c.Out.Warn("the job is stopped (its JSON has \"Stop\": true), so nothing runs: start it with `%s`", c.JobCommand("start", file.job.Key()))
	}
	if file.job.IsTemplate() {
		printRegistered(c, file.job)
		return nil
	}
	if c.Bool("detach") {
		c.Out.Line("Job registration successful\nEvaluation ID: %s", resp.EvalID)
		noteIfUnchanged(c, client, file.job.Key(), resp.EvalID)
		return nil
	}
	job, _, err := client.Job(c.Ctx(), file.job.ID, api.Query{Namespace: file.job.Namespace})
	switch {
	case cluster.CodeOf(err) == cluster.CodeForbidden:
		return jobwatch.ReportMonitorDenied(c, jobwatch.Target{Job: file.job, EvalID: resp.EvalID}, err)
	case err != nil:
		return fmt.Errorf("monitor job %q: %w; the operation continues: see `%s`", file.job.ID, err, c.JobCommand("status", file.job.Key()))
	}
	goal := jobwatch.UntilPlaced
	if job.Stop {
		goal = jobwatch.UntilStopped
	}
	if err := jobwatch.Monitor(c, client, jobwatch.Target{Job: job, EvalID: resp.EvalID, Until: goal, FullIDs: c.Bool("verbose")}); err != nil {
		return err
	}
	for _, text := range job.ScalingFaults() { // repeat the warning: it has scrolled away, and the job looks healthy
		c.Out.Warn("%s", text)
	}
	return nil
}

// noteIfUnchanged notes, for -detach, that a change starts nothing because the job has already
// finished and is unchanged. It prints nothing if the caller may not read the job.
func noteIfUnchanged(c *cli.Context, client *api.Client, key cluster.JobKey, eval cluster.ID) {
	job, _, err := client.Job(c.Ctx(), key.ID, api.Query{Namespace: key.Namespace})
	if err != nil || !job.IsBatch() || job.Stop || c.Bool("force-reschedule") {
		return
	}
	s, err := jobwatch.Fetch(c.Ctx(), client, jobwatch.Target{Job: job, EvalID: eval})
	if err == nil && s.IsUnchanged() {
		c.Out.Line("Nothing was started: job %q has already finished and is unchanged: %s", job.ID, display.RestartHint(c, key))
	}
}

// checkIndex returns the value of -check-index, or nil if the flag is not set. An empty value, as
// from an unset shell variable, is an error, because it would disable the check.
func checkIndex(c *cli.Context) (*uint64, error) {
	if !c.IsSet("check-index") {
		return nil, nil
	}
	index, err := strconv.ParseUint(c.String("check-index"), 10, 64)
	if err != nil {
		return nil, fmt.Errorf("read flag -check-index %q: expected a number, the job's modify index", cli.TruncateInput(c.String("check-index")))
	}
	return &index, nil
}

// evalPriority returns the value of -eval-priority, or 0 for the job's own priority.
func evalPriority(c *cli.Context) (int, error) {
	text := c.String("eval-priority")
	if text == "" {
		return 0, nil
	}
	priority, err := strconv.Atoi(text)
	if err != nil || priority < 1 || priority > 100 {
		return 0, fmt.Errorf("read flag -eval-priority %q: expected a number from 1 to 100", cli.TruncateInput(text))
	}
	return priority, nil
}

func jobValidate(app *cli.App, name string, compose Compose) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: name, Short: "validate a job file locally and, if an agent is reachable, against the cluster", Args: "FILE|URL|-", MinArgs: 1, MaxArgs: 1,
		Example: "cluster job validate web.hcl", Flags: jobFileFlags(),
		Run: func(c *cli.Context) error {
			file, err := readJobFile(c, c.Args().First())
			if project, ok := errors.AsType[composeFileError](err); ok {
				return compose.Validate(c, project.options)
			}
			if err != nil {
				return err
			}
			client, err := c.Client()
			if err != nil {
				return err
			}
			resp, err := client.ValidateJob(c.Ctx(), file.job)
			if err == nil {
				c.Out.WarnJob(append(file.refused, file.mergeWarnings(resp.Warnings)...))
			} else {
				c.Out.WarnJob(append(file.refused, file.warnings...))
			}
			if unreachable, ok := errors.AsType[*cli.UnreachableError](c.ExplainError(err)); ok {
				c.Out.Line("Job validation successful (local checks only: cannot reach an agent at %s)", unreachable.Address)
				printRunRefusal(c.Out, file, 0)
				return nil
			}
			if err != nil {
				return err
			}
			if problems := resp.ValidationErrors; len(problems) > 0 || resp.Error != "" {
				if len(problems) == 0 { // Error has the same content as the list
					problems = []string{resp.Error}
				}
				return cluster.Errorf(cluster.CodeInvalid, "validate job %q: %s", file.job.ID, strings.TrimSpace(strings.Join(problems, "\n")))
			}
			c.Out.Line("Job validation successful")
			printRunRefusal(c.Out, file, resp.Refused)
			return nil
		},
	})
}

// printRunRefusal explains that `job run` would refuse a valid job. The warnings must already be
// printed, with the blocking ones first. refused is the number of blocking warnings that the server
// counted.
func printRunRefusal(o *cli.Output, file jobFile, refused int) {
	switch n := len(file.refused); n {
	case 0:
	case 1:
		o.Line("`cluster job run` refuses this job because of the first warning: the job must not run without that feature.")
	default:
		o.Line("`cluster job run` refuses this job because of the first %d warnings: the job must not run without those features.", n)
	}
	if refused > len(file.refused) {
		o.Line("`cluster job run` refuses this job: the warnings that name a driver explain why it would not start a task.")
	}
}
