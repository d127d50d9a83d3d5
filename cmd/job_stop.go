// This file implements `cluster job stop` and `start`.

package cmd

import (
	"errors"
	"fmt"

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/monitor"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

func (app *application) jobStop(name string) *cli.Command {
	return app.newCommand(commandSpec{
		name: name, short: "stop jobs and wait for their allocations to exit", args: "ID…", minArgs: 1, maxArgs: -1,
		long: "An ID prefix requires confirmation. Without a terminal, use the full ID or -yes. Interrupting\n" +
			"the command only stops the monitoring; the job still stops. `cluster job start` starts a stopped\n" +
			"job again.",
		example: "cluster job stop web\ncluster job stop web worker\ncluster job stop -yes we\ncluster job stop -purge web",
		flags: []cli.Flag{detachFlag(), verboseFlag(),
			&cli.BoolFlag{Name: "purge", Usage: "delete the job and its history; requires the full ID or -yes"},
			&cli.BoolFlag{Name: "yes", Usage: "do not prompt, and accept an ID prefix for stopping or purging"},
			&cli.StringFlag{Name: "eval-priority", Usage: "evaluation priority `N`, from 1 to 100 (default: the job's priority)"},
			noShutdownDelayFlag(),
			&cli.BoolFlag{Name: "global", Usage: "stop the job in all regions (no effect: there is only one region)"}},
		run: stopJobs,
	})
}

func detachFlag() cli.Flag {
	return &cli.BoolFlag{Name: "detach", Usage: "print the evaluation ID and return immediately"}
}

func noShutdownDelayFlag() cli.Flag {
	return &cli.BoolFlag{Name: "no-shutdown-delay", Usage: "signal the tasks without waiting for shutdown_delay; requests in flight may fail"}
}

// stopJobs stops the jobs in the arguments. If any is not found, none is stopped.
func stopJobs(c *cmdContext) error {
	q, err := c.stopQuery()
	if err != nil {
		return err
	}
	client, jobs, err := c.jobsFromArgs()
	if err != nil {
		return err
	}
	for i, input := range c.Args().Slice() {
		if err := c.confirmStop(input, jobs[i].ID); err != nil {
			return err
		}
	}
	evals := make([]cluster.ID, len(jobs))
	for i, job := range jobs {
		q.Namespace = job.Namespace
		resp, err := client.DeregisterJob(c.ctx(), job.ID, c.Bool("purge"), q)
		if err != nil {
			return fmt.Errorf("stop job %q: %w", job.ID, err)
		}
		evals[i] = resp.EvalID
	}
	c.warnIfBrokerPaused(client)
	return c.monitorEach(jobs, func(i int) error {
		job := *jobs[i]
		switch {
		case job.IsTemplate():
			reportParentStopped(c, client, &job)
			return nil
		case c.Bool("detach"):
			c.out.Line("Evaluation ID: %s", evals[i])
			return nil
		}
		job.Stop = true
		return c.monitorJob(client, monitor.Target{Job: &job, EvalID: evals[i], Until: monitor.UntilStopped, FullIDs: c.Bool("verbose")})
	})
}

// confirmStop requires confirmation if the job was selected by an ID prefix. The prefix may match
// another job than the one that the user intended.
func (c *cmdContext) confirmStop(input, id string) error {
	if id == input || c.Bool("yes") {
		return nil
	}
	if c.Bool("purge") {
		return fmt.Errorf("purge job %q: this would permanently delete job %q: use the full ID or -yes", truncateInput(input), id)
	}
	if _, terminal := c.app.terminal(); !terminal {
		return fmt.Errorf("stop job %q: this would stop job %q: use the full ID or -yes", truncateInput(input), id)
	}
	if !c.confirm(fmt.Sprintf("Stop job %q?", id)) {
		return errors.New("stop job: canceled; nothing was stopped")
	}
	return nil
}

// stopQuery returns the query parameters for the flags of `job stop`.
func (c *cmdContext) stopQuery() (api.Query, error) {
	q := api.Query{Params: map[string][]string{}}
	priority, err := c.evalPriority()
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

// jobsFromArgs returns an API client and the jobs in the arguments.
func (c *cmdContext) jobsFromArgs() (*api.Client, []*cluster.Job, error) {
	client, err := c.client()
	if err != nil {
		return nil, nil, err
	}
	var jobs []*cluster.Job
	for _, input := range c.Args().Slice() {
		key, err := c.resolveJob(client, input)
		if err != nil {
			return nil, nil, err
		}
		job, _, err := client.Job(c.ctx(), key.ID, api.Query{Namespace: key.Namespace})
		if err != nil {
			return nil, nil, err
		}
		jobs = append(jobs, job)
	}
	return client, jobs, nil
}

// monitorEach monitors the jobs in order and then returns the first failure. An interrupt ends it
// immediately.
func (c *cmdContext) monitorEach(jobs []*cluster.Job, follow func(int) error) error {
	var failed error
	for i, job := range jobs {
		if len(jobs) > 1 {
			c.out.Heading(fmt.Sprintf("Job %q", job.ID))
		}
		err := follow(i)
		if c.ctx().Err() != nil {
			return err
		}
		if exit, ok := errors.AsType[*agent.ExitStatus](err); err != nil && i < len(jobs)-1 && (!ok || exit.Cause != nil) {
			c.out.PrintError(err)
		}
		if failed == nil {
			failed = err
		}
	}
	return failed
}

func (app *application) jobStart() *cli.Command {
	return app.newCommand(commandSpec{
		name: "start", short: "start stopped or finished jobs again", args: "ID…", minArgs: 1, maxArgs: -1,
		long: "The jobs start with their last specification, and the command monitors them until they are\n" +
			"running. A purged job no longer exists: submit its file with `cluster job run`.\n\n" +
			"Exit status: 0 success, 1 error, 2 not placed or failed, 130 interrupted (the jobs continue).",
		example: "cluster job start web\ncluster job start -detach web worker",
		flags:   []cli.Flag{detachFlag(), verboseFlag()},
		run:     startJobs,
	})
}

// startJobs registers stopped jobs again. If any is not stopped, none is started.
func startJobs(c *cmdContext) error {
	client, jobs, err := c.jobsFromArgs()
	if err != nil {
		return err
	}
	for _, job := range jobs {
		if err := c.checkStartable(job); err != nil {
			return err
		}
	}
	evals := make([]cluster.ID, len(jobs))
	for i, job := range jobs {
		if job, err = ensureStopped(c, client, job); err != nil {
			return err
		}
		q := api.Query{Namespace: job.Namespace}
		source, _, err := client.JobSubmission(c.ctx(), job.ID, job.Version, q)
		if err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
			return err
		}
		next := *job
		next.Stop = false
		resp, err := client.RegisterJob(c.ctx(), &next, api.RegisterOptions{Submission: source, CheckIndex: &job.JobModifyIndex})
		if err != nil {
			return fmt.Errorf("start job %q: %w", job.ID, err)
		}
		evals[i] = resp.EvalID
	}
	return c.monitorEach(jobs, func(i int) error {
		if jobs[i].IsTemplate() {
			next := *jobs[i]
			next.Stop = false
			c.printRegistered(&next)
			return nil
		}
		return c.monitorJobChange(client, jobs[i].Key(), evals[i])
	})
}

// checkStartable rejects a job that is still running, and a periodic or parameterized job that is
// not stopped.
func (c *cmdContext) checkStartable(job *cluster.Job) error {
	switch key := job.Key(); {
	case job.Stop:
		return nil
	case job.IsParameterized():
		return fmt.Errorf("start job %q: the job is parameterized and not stopped: launch it with `%s`", job.ID, c.jobCommand("dispatch", key))
	case job.IsTemplate():
		return fmt.Errorf("start job %q: the job is periodic and not stopped: launch it with `%s`", job.ID, c.jobCommand("periodic force", key))
	case job.Status != cluster.JobStatusDead:
		return fmt.Errorf("start job %q: the job is not stopped: `%s` restarts its allocations, and `%s` evaluates it again", job.ID, c.jobCommand("restart", key), c.jobCommand("eval", key))
	}
	return nil
}

// ensureStopped stops a job that finished on its own and returns the stopped job. Starting after a
// stop creates a new version, so that all allocations run again.
func ensureStopped(c *cmdContext, client *api.Client, job *cluster.Job) (*cluster.Job, error) {
	if job.Stop {
		return job, nil
	}
	q := api.Query{Namespace: job.Namespace}
	if _, err := client.DeregisterJob(c.ctx(), job.ID, false, q); err != nil {
		return nil, fmt.Errorf("start job %q: %w", job.ID, err)
	}
	next, _, err := client.Job(c.ctx(), job.ID, q)
	return next, err
}
