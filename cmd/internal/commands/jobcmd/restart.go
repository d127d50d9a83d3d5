// This file implements `cluster job restart`.

package jobcmd

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

func jobRestart(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "restart", Short: "restart a job's allocations in batches", Args: "ID", MinArgs: 1, MaxArgs: 1,
		Long: "Running allocations are restarted in place. With -reschedule, they are stopped and replaced,\n" +
			"possibly on other nodes. Each batch starts when the previous one is running again.\n\n" +
			"Exit status: 0 all allocations are running again, 1 otherwise, 130 interrupted (the remaining\n" +
			"allocations are not restarted).",
		Example: "cluster job restart web\ncluster job restart -batch-size 25% -batch-wait 30s web\n" +
			"cluster job restart -group api -task server -on-error fail web\ncluster job restart -reschedule -batch-wait ask web",
		Flags: []cli.Flag{cli.VerboseFlag(), cli.NoShutdownDelayFlag(),
			&cli.BoolFlag{Name: "all-tasks", Usage: "also restart tasks that have exited"},
			&cli.StringFlag{Name: "batch-size", Value: "1", Usage: "restart `N` allocations, or N% of them, at a time (default: 1)"},
			&cli.StringFlag{Name: "batch-wait", Value: "0", Usage: "wait `DURATION` between batches; ask prompts instead (default: 0)"},
			&cli.StringSliceFlag{Name: "group", KeepSpace: true, Usage: "restart only allocations of `GROUP` (repeatable)"},
			&cli.StringSliceFlag{Name: "task", KeepSpace: true, Usage: "restart only tasks named `TASK` (repeatable)"},
			&cli.StringFlag{Name: "on-error", Value: "ask", Usage: "`ask|fail` when an allocation fails to restart (default: ask, or fail without a terminal)"},
			&cli.BoolFlag{Name: "reschedule", Usage: "stop and replace the allocations instead of restarting them in place"},
			&cli.BoolFlag{Name: "yes", Usage: "do not prompt, and continue after errors"}},
		RunWithClient: restartJob,
	})
}

// restartOptions holds the flags of `job restart`.
type restartOptions struct {
	api.Restart
	batchSize       func(total int) int
	batchWait       time.Duration
	prompt          bool // prompt between batches instead of waiting
	continueOnError bool
	fullIDs         bool
}

// restartOptionsFromFlags parses and validates the flags.
func restartOptionsFromFlags(c *cli.Context) (r restartOptions, err error) {
	r = restartOptions{Restart: api.Restart{Groups: c.StringSlice("group"), Tasks: c.StringSlice("task"), All: c.Bool("all-tasks"), Reschedule: c.Bool("reschedule")},
		continueOnError: c.Bool("yes"), fullIDs: c.Bool("verbose")}
	r.NoShutdownDelay = c.Bool("no-shutdown-delay")
	if r.batchSize, err = parseBatchSize(c.String("batch-size")); err != nil {
		return r, err
	}
	if text := c.String("batch-wait"); text == "ask" {
		r.prompt = !r.continueOnError
	} else if r.batchWait, err = time.ParseDuration(text); err != nil || r.batchWait < 0 {
		return r, fmt.Errorf("read flag -batch-wait %q: expected a duration such as 30s, or ask", cli.TruncateInput(text))
	}
	_, terminal := c.App.Terminal()
	switch {
	case !slices.Contains([]string{"ask", "fail"}, c.String("on-error")):
		return r, fmt.Errorf("read flag -on-error %q: expected ask or fail", cli.TruncateInput(c.String("on-error")))
	case r.Reschedule && (r.All || len(r.Tasks) > 0):
		return r, errors.New("restart job: -reschedule replaces whole allocations and cannot be combined with -task or -all-tasks")
	case r.All && len(r.Tasks) > 0:
		return r, errors.New("restart job: -all-tasks cannot be combined with -task")
	case r.prompt && !terminal:
		return r, errors.New("restart job: cannot prompt without a terminal: use -batch-wait DURATION or -yes")
	}
	return r, nil
}

// parseBatchSize parses "3" or "25%". A percentage is rounded up.
func parseBatchSize(text string) (func(total int) int, error) {
	digits, percent := strings.CutSuffix(text, "%")
	n, err := strconv.Atoi(digits)
	if err != nil || n < 1 || percent && n > 100 {
		return nil, fmt.Errorf("read flag -batch-size %q: expected a number of allocations, or a percentage from 1%% to 100%%", cli.TruncateInput(text))
	}
	return func(total int) int {
		if percent {
			return max(1, (total*n+99)/100)
		}
		return n
	}, nil
}

func restartJob(c *cli.Context, client *api.Client) error {
	r, err := restartOptionsFromFlags(c)
	if err != nil {
		return err
	}
	key, err := resolve.Job(c, client, c.Args().First())
	if err != nil {
		return err
	}
	q := api.Query{Namespace: key.Namespace}
	job, _, err := client.Job(c.Ctx(), key.ID, q)
	if err != nil {
		return err
	}
	if err := r.validate(job); err != nil {
		return err
	}
	stubs, _, err := client.JobAllocations(c.Ctx(), key.ID, false, q)
	if err != nil {
		return err
	}
	list := r.Choose(stubs)
	if len(list) == 0 {
		c.Out.Line("Job %q has no running allocations to restart", key.ID)
		if job.Status == cluster.JobStatusDead && !job.IsTemplate() {
			c.Out.Line("%s", display.RestartHint(c, key))
		}
		return nil
	}
	return restartBatches(c, client, r, slices.Collect(slices.Chunk(list, r.batchSize(len(list)))))
}

// validate rejects group and task names that the job does not have.
func (r *restartOptions) validate(job *cluster.Job) error {
	for _, name := range r.Groups {
		if job.Group(name) == nil {
			return fmt.Errorf("restart job %q: group %q not found; available groups: %s", job.ID, cli.TruncateInput(name), strings.Join(groupNames(job), ", "))
		}
	}
	for _, name := range r.Tasks {
		known := slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool {
			return g.Task(name) != nil && (len(r.Groups) == 0 || slices.Contains(r.Groups, g.Name))
		})
		if !known {
			return fmt.Errorf("restart job %q: task %q not found in any group", job.ID, cli.TruncateInput(name))
		}
	}
	return nil
}

// restartBatches restarts the batches in order.
func restartBatches(c *cli.Context, client *api.Client, r restartOptions, batches [][]api.AllocListStub) error {
	status := c.JobCommand("status", cluster.JobKey{Namespace: batches[0][0].Namespace, ID: batches[0][0].JobID})
	failed, back, total := 0, 0, 0
	for _, batch := range batches {
		total += len(batch)
	}
	again := "restarted"
	if r.Reschedule {
		again = "replaced"
	}
	onRunning := func(a api.AllocListStub) {
		back++
		c.Out.Line("%s: Allocation %q %s (%d of %d)", c.Out.Clock(), termfmt.ID(a.ID, r.fullIDs), again, back, total)
	}
	for i, batch := range batches {
		if i > 0 {
			if err := waitBetweenBatches(c, r); err != nil {
				if c.Ctx().Err() != nil {
					c.Out.Line("Restart interrupted after batch %d of %d; the remaining allocations were not restarted", i, len(batches))
				}
				return err
			}
		}
		c.Out.Line("%s: Restarting batch %d of %d: %s", c.Out.Clock(), i+1, len(batches), r.joinIDs(batch))
		problems := restartBatch(c, client, r, batch, onRunning)
		if c.Ctx().Err() != nil {
			c.Out.Line("Restart interrupted during batch %d of %d; later batches were not restarted", i+1, len(batches))
			return &cli.ExitStatus{Status: exitcode.Interrupted}
		}
		for _, err := range problems {
			if cluster.CodeOf(err) == cluster.CodeForbidden {
				return fmt.Errorf("restart job: %w", err) // the remaining restarts would be denied too
			}
			c.Out.PrintError(err)
		}
		failed += len(problems)
		if len(problems) > 0 && i < len(batches)-1 && !r.continueOnError && !confirmContinue(c) {
			return fmt.Errorf("restart job: stopped after batch %d of %d; the remaining allocations were not restarted: see `%s`", i+1, len(batches), status)
		}
	}
	if failed > 0 {
		return fmt.Errorf("restart job: %d allocations failed to restart: see `%s`", failed, status)
	}
	c.Out.Line("%s: All allocations are running again", c.Out.Clock())
	return nil
}

func (r *restartOptions) joinIDs(batch []api.AllocListStub) string {
	var names []string
	for _, a := range batch {
		names = append(names, termfmt.ID(a.ID, r.fullIDs))
	}
	return strings.Join(names, ", ")
}

// confirmContinue asks whether to continue after an error. It returns false without a terminal or
// with -on-error=fail.
func confirmContinue(c *cli.Context) bool {
	_, terminal := c.App.Terminal()
	return terminal && c.String("on-error") == "ask" && c.Confirm("Continue with the next batch?")
}

// waitBetweenBatches waits or prompts. An error aborts the restart.
func waitBetweenBatches(c *cli.Context, r restartOptions) error {
	if r.prompt {
		if !c.Confirm("Continue with the next batch?") {
			return errors.New("restart job: canceled; the remaining allocations were not restarted")
		}
		return nil
	}
	if r.batchWait > 0 {
		c.Out.Line("%s: Waiting %s before the next batch", c.Out.Clock(), r.batchWait)
	}
	if !timeutil.Sleep(c.Ctx(), r.batchWait) {
		return &cli.ExitStatus{Status: exitcode.Interrupted}
	}
	return nil
}

// restartBatch restarts allocations concurrently, waits until they run again and returns the
// errors. It calls onRunning for each success, never concurrently.
func restartBatch(c *cli.Context, client *api.Client, r restartOptions, batch []api.AllocListStub, onRunning func(api.AllocListStub)) []error {
	problems := make([]error, len(batch))
	var group sync.WaitGroup
	var callbackMu sync.Mutex // serializes onRunning
	for i, a := range batch {
		group.Go(func() {
			err := client.Restart(c.Ctx(), r.Restart, a)
			if err != nil {
				problems[i] = fmt.Errorf("restart allocation %s: %w", termfmt.ID(a.ID, r.fullIDs), err)
				return
			}
			callbackMu.Lock()
			defer callbackMu.Unlock()
			onRunning(a)
		})
	}
	group.Wait()
	return slices.DeleteFunc(problems, func(err error) bool { return err == nil })
}
