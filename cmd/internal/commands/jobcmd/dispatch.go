// This file implements `cluster job dispatch` and `periodic force`, and the status of parameterized
// and periodic jobs.

package jobcmd

import (
	"cmp"
	"fmt"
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
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

func jobDispatch(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "dispatch", Short: "dispatch a parameterized job and wait for it to complete", Args: "ID [FILE|-]", MinArgs: 1, MaxArgs: 2,
		Long: "Each dispatch creates a child job. The payload, at most 16 KB, is read from FILE, or from\n" +
			"standard input with -. The exit status is the same as for `cluster job run`.",
		Example: "cluster job dispatch -meta input=film.mkv encode\n" +
			"cluster job dispatch -detach -idempotency-token night-2026-05-01 encode settings.json\n" +
			"cluster job dispatch -payload - -id-prefix-template night encode",
		Flags: []cli.Flag{cli.DetachFlag(), cli.VerboseFlag(),
			&cli.StringSliceFlag{Name: "meta", KeepSpace: true, Usage: "set metadata `KEY=VALUE` on the dispatched job (repeatable)"},
			&cli.StringFlag{Name: "payload", Usage: "read the payload from `FILE` (- for standard input), like the second argument"},
			&cli.StringFlag{Name: "idempotency-token", Usage: "dispatch at most one job for the same `TOKEN`"},
			&cli.StringFlag{Name: "id-prefix-template", Usage: "add the prefix `TEXT` to the generated part of the job ID"},
			&cli.StringFlag{Name: "priority", Usage: "dispatch with priority `N`, from 1 to 100 (default: the job's priority)"},
			&cli.BoolFlag{Name: "wait", Usage: "wait for the job to complete (the default)"}},
		RunWithClient: dispatchJob,
	})
}

func dispatchJob(c *cli.Context, client *api.Client) error {
	req := api.JobDispatchRequest{Meta: map[string]string{}, IdPrefixTemplate: c.String("id-prefix-template")}
	for _, text := range c.StringSlice("meta") {
		key, value, found := strings.Cut(text, "=")
		if !found || key == "" {
			return fmt.Errorf("read flag -meta %q: expected KEY=VALUE", cli.TruncateInput(text))
		}
		req.Meta[key] = value
	}
	var err error
	if text := c.String("priority"); text != "" {
		if req.Priority, err = strconv.Atoi(text); err != nil || req.Priority < 1 || req.Priority > 100 {
			return fmt.Errorf("read flag -priority %q: expected a number from 1 to 100", cli.TruncateInput(text))
		}
	}
	if c.NArg() > 1 && c.String("payload") != "" {
		return fmt.Errorf("read payload: specified both as %q and with -payload: omit one", cli.TruncateInput(c.Args().Get(1)))
	}
	if name := cmp.Or(c.Args().Get(1), c.String("payload")); name != "" {
		if req.Payload, _, err = cli.ReadFile(c, name); err != nil {
			return fmt.Errorf("read payload: %w", err)
		}
		if len(req.Payload) > cluster.MaxPayload {
			return fmt.Errorf("read payload %s: exceeds the limit of %d KB: store it where the task can download it, and dispatch its location", cli.TruncateInput(name), cluster.MaxPayload>>10)
		}
	}
	key, err := resolve.Job(c, client, c.Args().First())
	if err != nil {
		return err
	}
	resp, err := client.DispatchJob(c.Ctx(), key.ID, req, c.String("idempotency-token"), api.Query{Namespace: key.Namespace})
	if err != nil {
		return err
	}
	return monitorLaunch(c, client, cluster.JobKey{Namespace: key.Namespace, ID: resp.DispatchedJobID}, "Dispatched Job ID", resp.EvalID)
}

// monitorLaunch prints a launched child job and monitors it, unless -detach is set. eval is zero if
// the job already existed, or only launches other jobs.
func monitorLaunch(c *cli.Context, client *api.Client, key cluster.JobKey, title string, eval cluster.ID) error {
	pairs := []cli.Pair{{Key: title, Value: key.ID}}
	if !eval.IsZero() {
		pairs = append(pairs, cli.Pair{Key: "Evaluation ID", Value: eval.String()})
	}
	c.Out.Pairs(pairs)
	if c.Bool("detach") {
		return nil
	}
	job, _, err := client.Job(c.Ctx(), key.ID, api.Query{Namespace: key.Namespace})
	if err != nil {
		return err
	}
	if job.IsTemplate() {
		printNextLaunch(c, job)
		return nil
	}
	c.Out.Line("")
	return jobwatch.Monitor(c, client, jobwatch.Target{Job: job, EvalID: eval, Until: jobwatch.UntilPlaced, FullIDs: c.Bool("verbose")})
}

// printRegistered confirms the registration of a periodic or parameterized job.
func printRegistered(c *cli.Context, job *cluster.Job) {
	c.Out.Line("Job registration successful")
	printNextLaunch(c, job)
}

// printNextLaunch prints the next launch time of a periodic job.
func printNextLaunch(c *cli.Context, job *cluster.Job) {
	if next, ok := nextLaunch(c.Out, job); ok {
		c.Out.Line("Approximate next launch time: %s", next)
	}
}

// nextLaunch formats the next launch time. ok is false if the job has no active schedule.
func nextLaunch(o *cli.Output, job *cluster.Job) (text string, ok bool) {
	if !job.IsPeriodicActive() {
		return "", false
	}
	slots, err := job.Periodic.Schedule()
	if err != nil {
		return "", false
	}
	next := slots.Next(o.Now())
	if next.IsZero() {
		return "never", true
	}
	return next.In(o.Now().Location()).Format(time.RFC3339) + " (" + o.Ago(next.UnixNano()) + ")", true
}

func jobForce(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "force", Short: "launch a periodic job now and wait for it to complete", Args: "ID", MinArgs: 1, MaxArgs: 1,
		Long:    "The schedule is not affected. prohibit_overlap does not apply to a forced launch.",
		Example: "cluster job periodic force nightly\ncluster job periodic force -detach nightly",
		Flags:   []cli.Flag{cli.DetachFlag(), cli.VerboseFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			key, err := resolve.Job(c, client, c.Args().First())
			if err != nil {
				return err
			}
			resp, err := client.ForceJob(c.Ctx(), key.ID, api.Query{Namespace: key.Namespace})
			if err != nil {
				return err
			}
			return monitorLaunch(c, client, cluster.JobKey{Namespace: key.Namespace, ID: resp.LaunchedJobID}, "Launched Job ID", resp.EvalID)
		},
	})
}

// maxListedLaunches is how many of the latest child jobs are listed with their parent.
const maxListedLaunches = 20

// showParentJob prints the settings and child jobs of a periodic or parameterized job.
func showParentJob(c *cli.Context, client *api.Client, job *cluster.Job) error {
	q := api.Query{Namespace: job.Namespace}
	summary, _, err := client.JobSummary(c.Ctx(), job.ID, q)
	if err != nil {
		return err
	}
	if p := job.ParameterizedJob; job.IsParameterized() {
		c.Out.Heading("Parameterized Job")
		c.Out.Pairs([]cli.Pair{{Key: "Payload", Value: p.Payload}, {Key: "Required Metadata", Value: strings.Join(p.MetaRequired, ", ")}, {Key: "Optional Metadata", Value: strings.Join(p.MetaOptional, ", ")}})
	}
	if l := summary.Launches; l != nil {
		c.Out.Heading("Periodic Job")
		printLaunches(c.Out, job, l, summary.HeldUp)
	}
	c.Out.Heading("Children Job Summary")
	n := summary.Children
	c.Out.Table([][]string{{"Pending", "Running", "Dead"}, {strconv.Itoa(n.Pending), strconv.Itoa(n.Running), strconv.Itoa(n.Dead)}})
	q.Prefix = job.ID + "/"
	list, _, err := client.Jobs(c.Ctx(), q)
	if err != nil {
		return err
	}
	list = slices.DeleteFunc(list, func(j api.JobListStub) bool { return j.ParentID != job.ID })
	lists.SortStable(list, func(a, b api.JobListStub) int { return cmp.Compare(b.SubmitTime, a.SubmitTime) })
	title := "Previously Launched Jobs"
	if job.IsParameterized() {
		title = "Dispatched Jobs"
	}
	c.Out.Heading(title)
	if len(list) == 0 {
		c.Out.Line("No launches")
		return nil
	}
	rows := [][]string{{"ID", "Status", "Submit Date"}}
	shown := list[:min(len(list), maxListedLaunches)]
	words := display.JobStatusLabels(c, client, shown)
	for i, j := range shown {
		rows = append(rows, []string{j.ID, words[i], c.Out.Timestamp(j.SubmitTime)})
	}
	c.Out.Table(rows)
	if more := len(list) - maxListedLaunches; more > 0 {
		c.Out.Line("and %d older jobs: `cluster operator api '/v1/jobs?prefix=%s/'` lists all", more, job.ID)
	}
	return nil
}

// printLaunches prints a periodic job's schedule and launch history. heldUp is the reason why a launch
// is blocked, or "".
func printLaunches(o *cli.Output, job *cluster.Job, l *cluster.Launches, heldUp string) {
	slot := func(at int64) string {
		if at == 0 {
			return ""
		}
		return o.Timestamp(at * int64(time.Second))
	}
	next, ok := nextLaunch(o, job)
	switch {
	case ok:
	case job.Stop:
		next = "never: the job is stopped"
	default:
		next = "never: the schedule is disabled"
	}
	specs := append(slices.Clone(job.Periodic.Specs), job.Periodic.Spec)
	pairs := []cli.Pair{{Key: "Schedule", Value: strings.TrimSpace(strings.Join(specs, "  ")) + " (" + cmp.Or(job.Periodic.TimeZone, "UTC") + ")"},
		{Key: "Next Launch", Value: next}, {Key: "Last Launch", Value: slot(l.Last)}}
	if heldUp != "" {
		pairs = append(pairs, cli.Pair{Key: "Waiting", Value: "one launch is blocked by its namespace: " + heldUp})
	}
	if l.Missed > 0 {
		pairs = append(pairs, cli.Pair{Key: "Missed", Value: fmt.Sprintf("%d while no server was available; most recently from %s to %s", l.Missed, slot(l.LastMissed.From), slot(l.LastMissed.To))})
	}
	if l.Skipped > 0 {
		pairs = append(pairs, cli.Pair{Key: "Skipped", Value: fmt.Sprintf("%d while a previous launch was running or waiting; most recently %s", l.Skipped, slot(l.LastSkipped))})
	}
	o.Pairs(pairs)
}

// reportParentStopped confirms that a periodic or parameterized job has stopped, and mentions child
// jobs that still run.
func reportParentStopped(c *cli.Context, client *api.Client, job *cluster.Job) {
	c.Out.Line("Job %q has stopped", job.ID)
	list, _, err := client.Jobs(c.Ctx(), api.Query{Namespace: job.Namespace, Prefix: job.ID + "/"})
	if err != nil {
		return
	}
	list = slices.DeleteFunc(list, func(j api.JobListStub) bool { return j.ParentID != job.ID || j.Status == cluster.JobStatusDead })
	if len(list) > 0 {
		c.Out.Line("It still has %s running, such as %s: stop it with `%s`", termfmt.Plural(len(list), "child job"), list[0].ID, c.JobCommand("stop", cluster.JobKey{Namespace: job.Namespace, ID: list[0].ID}))
	}
}

// jobTypeLabel returns the job's type as shown in lists.
func jobTypeLabel(j api.JobListStub) string {
	switch {
	case j.ParameterizedJob:
		return j.Type + "/parameterized"
	case j.Periodic:
		return j.Type + "/periodic"
	}
	return j.Type
}
