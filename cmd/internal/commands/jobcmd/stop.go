// This file implements `cluster job stop` and `start`.

package jobcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/jobwatch"
	"github.com/cluster/cluster/server/api"
)

// StopSpec defines `cluster job stop`.
func StopSpec() cli.Spec {
	return cli.Spec{
		Name: "stop", Short: "stop jobs and wait for their allocations to exit", Args: "ID…", MinArgs: 1, MaxArgs: -1,
		Long: "An ID prefix requires confirmation. Without a terminal, use the full ID or -yes. Interrupting\n" +
			"the command only stops the monitoring; the job still stops. `cluster job start` starts a stopped\n" +
			"job again.",
		Example: "cluster job stop web\ncluster job stop web worker\ncluster job stop -yes we\ncluster job stop -purge web",
		Flags: []cli.Flag{cli.DetachFlag(), cli.VerboseFlag(),
			&cli.BoolFlag{Name: "purge", Usage: "delete the job and its history, but not its logs; requires the full ID or -yes"},
			&cli.BoolFlag{Name: "purge-logs", Usage: "like -purge, and also delete the job's logs on all nodes, even if the job no longer exists; requires the full ID"},
			&cli.BoolFlag{Name: "yes", Usage: "do not prompt, and accept an ID prefix for stopping or purging"},
			&cli.StringFlag{Name: "eval-priority", Usage: "evaluation priority `N`, from 1 to 100 (default: the job's priority)"},
			cli.NoShutdownDelayFlag(),
			&cli.BoolFlag{Name: "global", Usage: "stop the job in all regions (no effect: there is only one region)"}},
		RunWithClient: stopJobs,
	}
}

// stopJobs stops the jobs in the arguments. If any is not found, none is stopped.
func stopJobs(c *cli.Context, client *api.Client) error {
	q, err := stopQuery(c)
	if err != nil {
		return err
	}
	inputs, purged, err := splitRemovedJobs(c, client)
	if err != nil {
		return err
	}
	jobs, err := findJobs(c, client, inputs)
	if err != nil {
		return err
	}
	for i, input := range inputs {
		if err := confirmStop(c, input, jobs[i].ID); err != nil {
			return err
		}
	}
	evals := make([]cluster.ID, len(jobs))
	for i, job := range jobs {
		q.Namespace = job.Namespace
		resp, err := client.DeregisterJob(c.Ctx(), job.ID, c.Bool("purge") || c.Bool("purge-logs"), q)
		if err != nil {
			return fmt.Errorf("stop job %q: %w", job.ID, err)
		}
		if evals[i] = resp.EvalID; c.Bool("purge-logs") {
			purged = append(purged, job.Key())
		}
	}
	logsErr := purgeLogs(c, client, purged)
	display.WarnIfBrokerPaused(c, client)
	err = monitorEach(c, jobs, func(i int) error {
		job := *jobs[i]
		switch {
		case job.IsTemplate():
			reportParentStopped(c, client, &job)
			return nil
		case c.Bool("detach"):
			c.Out.Line("Evaluation ID: %s", evals[i])
			return nil
		}
		job.Stop = true
		return jobwatch.Monitor(c, client, jobwatch.Target{Job: &job, EvalID: evals[i], Until: jobwatch.UntilStopped, FullIDs: c.Bool("verbose")})
	})
	return cmp.Or(logsErr, err)
}

// splitRemovedJobs separates the arguments of -purge-logs that are not the full ID of an existing job.
// They are taken as the full IDs of removed jobs, and never as prefixes.
func splitRemovedJobs(c *cli.Context, client *api.Client) (inputs []string, removed []cluster.JobKey, err error) {
	if !c.Bool("purge-logs") {
		return c.Args().Slice(), nil, nil
	}
	for _, input := range c.Args().Slice() {
		key := cluster.JobKey{Namespace: c.Namespace(cluster.DefaultNamespace), ID: input}
		switch _, _, err := client.Job(c.Ctx(), input, api.Query{Namespace: key.Namespace}); {
		case cluster.CodeOf(err) == cluster.CodeNotFound && hasNoLogs(c, client, key):
			return nil, nil, cluster.Errorf(cluster.CodeNotFound, "purge logs of job %q: namespace %q has neither that job nor logs of it, so nothing was deleted: "+
				"specify a job's full ID, which for a Compose service is PROJECT-SERVICE", cli.TruncateInput(input), key.Namespace)
		case cluster.CodeOf(err) == cluster.CodeNotFound:
			c.Out.Line("Job %q does not exist in namespace %q, so only logs can remain", cli.TruncateInput(input), key.Namespace)
			removed = append(removed, key)
		case err != nil:
			return nil, nil, err
		default:
			inputs = append(inputs, input)
		}
	}
	return inputs, removed, nil
}

// hasNoLogs reports whether a complete search finds no trace of a job. It is false if the search fails.
func hasNoLogs(c *cli.Context, client *api.Client, job cluster.JobKey) bool {
	results, err := client.SearchLogs(c.Ctx(), api.LogSearch{Jobs: []string{job.ID}, Tail: 1}, api.Query{Namespace: job.Namespace})
	if err != nil {
		return false
	}
	defer results.Close()
	_, err = results.Next()
	return errors.Is(err, io.EOF) && len(results.Gaps()) == 0
}

// purgeLogs deletes the logs of jobs that no longer exist. It fails if a node may still have some.
func purgeLogs(c *cli.Context, client *api.Client, jobs []cluster.JobKey) error {
	var errs []error
	for _, job := range jobs {
		remaining, err := client.PurgeLogs(c.Ctx(), job.ID, api.Query{Namespace: job.Namespace})
		var causes []string
		for _, gap := range remaining {
			causes = append(causes, gap.Message)
		}
		switch {
		case cluster.ReasonOf(err) == cluster.ErrorUnknownRoute:
			errs = append(errs, fmt.Errorf("purge logs of job %q: the leader runs an older version: upgrade it, and run this command again", job.ID))
		case err != nil:
			errs = append(errs, err)
		case len(causes) > 0:
			errs = append(errs, fmt.Errorf("purge logs of job %q: %s, so logs may remain there until they expire: run this command again later", job.ID, strings.Join(causes, "; ")))
		default:
			c.Out.Line("Deleted the logs of job %q on all nodes", cli.TruncateInput(job.ID))
		}
	}
	return errors.Join(errs...)
}

// confirmStop requires confirmation if the job was selected by an ID prefix. The prefix may match
// another job than the one that the user intended.
func confirmStop(c *cli.Context, input, id string) error {
	if id == input || c.Bool("yes") {
		return nil
	}
	if c.Bool("purge") {
		return fmt.Errorf("purge job %q: this would permanently delete job %q: use the full ID or -yes", cli.TruncateInput(input), id)
	}
	if _, terminal := c.App.Terminal(); !terminal {
		return fmt.Errorf("stop job %q: this would stop job %q: use the full ID or -yes", cli.TruncateInput(input), id)
	}
	if !c.Confirm(fmt.Sprintf("Stop job %q?", id)) {
		return errors.New("stop job: canceled; nothing was stopped")
	}
	return nil
}

// stopQuery returns the query parameters for the flags of `job stop`.
func stopQuery(c *cli.Context) (api.Query, error) {
	q := api.Query{Params: map[string][]string{}}
	priority, err := evalPriority(c)
	if err != nil {
		return q, err
	}
	if priority > 0 {
		q.Params["eval_priority"] = []string{fmt.Sprint(priority)}
	}
	if c.Bool("no-shutdown-delay") {
		q = q.WithoutShutdownDelay()
	}
	return q, nil
}

// findJobs returns the job for each ID or prefix.
func findJobs(c *cli.Context, client *api.Client, inputs []string) ([]*cluster.Job, error) {
	var jobs []*cluster.Job
	for _, input := range inputs {
		key, err := resolve.Job(c, client, input)
		if err != nil {
			return nil, err
		}
		job, _, err := client.Job(c.Ctx(), key.ID, api.Query{Namespace: key.Namespace})
		if err != nil {
			return nil, err
		}
		jobs = append(jobs, job)
	}
	return jobs, nil
}

// monitorEach monitors the jobs in order and then returns the first failure. An interrupt ends it
// immediately.
func monitorEach(c *cli.Context, jobs []*cluster.Job, follow func(int) error) error {
	var failed error
	for i, job := range jobs {
		if len(jobs) > 1 {
			c.Out.Heading(fmt.Sprintf("Job %q", job.ID))
		}
		err := follow(i)
		if c.Ctx().Err() != nil {
			return err
		}
		if exit, ok := errors.AsType[*cli.ExitStatus](err); err != nil && i < len(jobs)-1 && (!ok || exit.Cause != nil) {
			c.Out.PrintError(err)
		}
		if failed == nil {
			failed = err
		}
	}
	return failed
}

func jobStart(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "start", Short: "start stopped or finished jobs again", Args: "ID…", MinArgs: 1, MaxArgs: -1,
		Long: "The jobs start with their last specification, and the command monitors them until they are\n" +
			"running. A purged job no longer exists: submit its file with `cluster job run`.\n\n" +
			"Exit status: 0 success, 1 error, 2 not placed or failed, 130 interrupted (the jobs continue).",
		Example:       "cluster job start web\ncluster job start -detach web worker",
		Flags:         []cli.Flag{cli.DetachFlag(), cli.VerboseFlag()},
		RunWithClient: startJobs,
	})
}

// startJobs registers stopped jobs again. If any is not stopped, none is started.
func startJobs(c *cli.Context, client *api.Client) error {
	jobs, err := findJobs(c, client, c.Args().Slice())
	if err != nil {
		return err
	}
	for _, job := range jobs {
		if err := checkStartable(c, job); err != nil {
			return err
		}
	}
	evals := make([]cluster.ID, len(jobs))
	for i, job := range jobs {
		if job, err = ensureStopped(c, client, job); err != nil {
			return err
		}
		q := api.Query{Namespace: job.Namespace}
		source, _, err := client.JobSubmission(c.Ctx(), job.ID, job.Version, q)
		if err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
			return err
		}
		next := *job
		next.Stop = false
		resp, err := client.RegisterJob(c.Ctx(), &next, api.RegisterOptions{Submission: source, CheckIndex: &job.JobModifyIndex})
		if err != nil {
			return fmt.Errorf("start job %q: %w", job.ID, err)
		}
		evals[i] = resp.EvalID
	}
	return monitorEach(c, jobs, func(i int) error {
		if jobs[i].IsTemplate() {
			next := *jobs[i]
			next.Stop = false
			printRegistered(c, &next)
			return nil
		}
		return monitorJobChange(c, client, jobs[i].Key(), evals[i])
	})
}

// checkStartable rejects a job that is still running, and a periodic or parameterized job that is
// not stopped.
func checkStartable(c *cli.Context, job *cluster.Job) error {
	switch key := job.Key(); {
	case job.Stop:
		return nil
	case job.IsParameterized():
		return fmt.Errorf("start job %q: the job is parameterized and not stopped: launch it with `%s`", job.ID, c.JobCommand("dispatch", key))
	case job.IsTemplate():
		return fmt.Errorf("start job %q: the job is periodic and not stopped: launch it with `%s`", job.ID, c.JobCommand("periodic force", key))
	case job.Status != cluster.JobStatusDead:
		return fmt.Errorf("start job %q: the job is not stopped: `%s` restarts its allocations, and `%s` evaluates it again", job.ID, c.JobCommand("restart", key), c.JobCommand("eval", key))
	}
	return nil
}

// ensureStopped stops a job that finished on its own and returns the stopped job. Starting after a
// stop creates a new version, so that all allocations run again.
func ensureStopped(c *cli.Context, client *api.Client, job *cluster.Job) (*cluster.Job, error) {
	if job.Stop {
		return job, nil
	}
	q := api.Query{Namespace: job.Namespace}
	if _, err := client.DeregisterJob(c.Ctx(), job.ID, false, q); err != nil {
		return nil, fmt.Errorf("start job %q: %w", job.ID, err)
	}
	next, _, err := client.Job(c.Ctx(), job.ID, q)
	return next, err
}
