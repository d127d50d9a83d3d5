// This file implements `cluster job dispatch` and `periodic force`, and the status of parameterized
// and periodic jobs.

package cmd

import (
	"cmp"
	"fmt"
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

func (app *application) jobDispatch() *cli.Command {
	return app.newCommand(commandSpec{
		name: "dispatch", short: "dispatch a parameterized job and wait for it to complete", args: "ID [FILE|-]", minArgs: 1, maxArgs: 2,
		long: "Each dispatch creates a child job. The payload, at most 16 KB, is read from FILE, or from\n" +
			"standard input with -. The exit status is the same as for `cluster job run`.",
		example: "cluster job dispatch -meta input=film.mkv encode\n" +
			"cluster job dispatch -detach -idempotency-token night-2026-05-01 encode settings.json\n" +
			"cluster job dispatch -payload - -id-prefix-template night encode",
		flags: []cli.Flag{detachFlag(), verboseFlag(),
			&cli.StringSliceFlag{Name: "meta", KeepSpace: true, Usage: "set metadata `KEY=VALUE` on the dispatched job (repeatable)"},
			&cli.StringFlag{Name: "payload", Usage: "read the payload from `FILE` (- for standard input), like the second argument"},
			&cli.StringFlag{Name: "idempotency-token", Usage: "dispatch at most one job for the same `TOKEN`"},
			&cli.StringFlag{Name: "id-prefix-template", Usage: "add the prefix `TEXT` to the generated part of the job ID"},
			&cli.StringFlag{Name: "priority", Usage: "dispatch with priority `N`, from 1 to 100 (default: the job's priority)"},
			&cli.BoolFlag{Name: "wait", Usage: "wait for the job to complete (the default)"}},
		run: dispatchJob,
	})
}

func dispatchJob(c *cmdContext) error {
	req := api.JobDispatchRequest{Meta: map[string]string{}, IdPrefixTemplate: c.String("id-prefix-template")}
	for _, text := range c.StringSlice("meta") {
		key, value, found := strings.Cut(text, "=")
		if !found || key == "" {
			return fmt.Errorf("read flag -meta %q: expected KEY=VALUE", truncateInput(text))
		}
		req.Meta[key] = value
	}
	var err error
	if text := c.String("priority"); text != "" {
		if req.Priority, err = strconv.Atoi(text); err != nil || req.Priority < 1 || req.Priority > 100 {
			return fmt.Errorf("read flag -priority %q: expected a number from 1 to 100", truncateInput(text))
		}
	}
	if c.NArg() > 1 && c.String("payload") != "" {
		return fmt.Errorf("read payload: specified both as %q and with -payload: omit one", truncateInput(c.Args().Get(1)))
	}
	if name := cmp.Or(c.Args().Get(1), c.String("payload")); name != "" {
		if req.Payload, _, err = readFile(c, name); err != nil {
			return fmt.Errorf("read payload: %w", err)
		}
		if len(req.Payload) > cluster.MaxPayload {
			return fmt.Errorf("read payload %s: exceeds the limit of %d KB: store it where the task can download it, and dispatch its location", truncateInput(name), cluster.MaxPayload>>10)
		}
	}
	client, err := c.client()
	if err != nil {
		return err
	}
	key, err := c.resolveJob(client, c.Args().First())
	if err != nil {
		return err
	}
	resp, err := client.DispatchJob(c.ctx(), key.ID, req, c.String("idempotency-token"), api.Query{Namespace: key.Namespace})
	if err != nil {
		return err
	}
	return c.monitorLaunch(client, cluster.JobKey{Namespace: key.Namespace, ID: resp.DispatchedJobID}, "Dispatched Job ID", resp.EvalID)
}

// monitorLaunch prints a launched child job and monitors it, unless -detach is set. eval is zero if
// the job already existed, or only launches other jobs.
func (c *cmdContext) monitorLaunch(client *api.Client, key cluster.JobKey, title string, eval cluster.ID) error {
	pairs := []pair{{title, key.ID}}
	if !eval.IsZero() {
		pairs = append(pairs, pair{"Evaluation ID", eval.String()})
	}
	c.out.pairs(pairs)
	if c.Bool("detach") {
		return nil
	}
	job, _, err := client.Job(c.ctx(), key.ID, api.Query{Namespace: key.Namespace})
	if err != nil {
		return err
	}
	if job.IsTemplate() {
		c.printNextLaunch(job)
		return nil
	}
	c.out.Line("")
	return c.monitorJob(client, monitor.Target{Job: job, EvalID: eval, Until: monitor.UntilPlaced, FullIDs: c.Bool("verbose")})
}

// printRegistered confirms the registration of a periodic or parameterized job.
func (c *cmdContext) printRegistered(job *cluster.Job) {
	c.out.Line("Job registration successful")
	c.printNextLaunch(job)
}

// printNextLaunch prints the next launch time of a periodic job.
func (c *cmdContext) printNextLaunch(job *cluster.Job) {
	if next, ok := c.out.nextLaunch(job); ok {
		c.out.Line("Approximate next launch time: %s", next)
	}
}

// nextLaunch formats the next launch time. ok is false if the job has no active schedule.
func (o *output) nextLaunch(job *cluster.Job) (text string, ok bool) {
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

func (app *application) jobForce() *cli.Command {
	return app.newCommand(commandSpec{
		name: "force", short: "launch a periodic job now and wait for it to complete", args: "ID", minArgs: 1, maxArgs: 1,
		long:    "The schedule is not affected. prohibit_overlap does not apply to a forced launch.",
		example: "cluster job periodic force nightly\ncluster job periodic force -detach nightly",
		flags:   []cli.Flag{detachFlag(), verboseFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			key, err := c.resolveJob(client, c.Args().First())
			if err != nil {
				return err
			}
			resp, err := client.ForceJob(c.ctx(), key.ID, api.Query{Namespace: key.Namespace})
			if err != nil {
				return err
			}
			return c.monitorLaunch(client, cluster.JobKey{Namespace: key.Namespace, ID: resp.LaunchedJobID}, "Launched Job ID", resp.EvalID)
		},
	})
}

// maxListedLaunches is how many of the latest child jobs are listed with their parent.
const maxListedLaunches = 20

// showParentJob prints the settings and child jobs of a periodic or parameterized job.
func showParentJob(c *cmdContext, client *api.Client, job *cluster.Job) error {
	q := api.Query{Namespace: job.Namespace}
	summary, _, err := client.JobSummary(c.ctx(), job.ID, q)
	if err != nil {
		return err
	}
	if p := job.ParameterizedJob; job.IsParameterized() {
		c.out.Heading("Parameterized Job")
		c.out.pairs([]pair{{"Payload", p.Payload}, {"Required Metadata", strings.Join(p.MetaRequired, ", ")}, {"Optional Metadata", strings.Join(p.MetaOptional, ", ")}})
	}
	if l := summary.Launches; l != nil {
		c.out.Heading("Periodic Job")
		c.out.launches(job, l, summary.HeldUp)
	}
	c.out.Heading("Children Job Summary")
	n := summary.Children
	c.out.Table([][]string{{"Pending", "Running", "Dead"}, {strconv.Itoa(n.Pending), strconv.Itoa(n.Running), strconv.Itoa(n.Dead)}})
	q.Prefix = job.ID + "/"
	list, _, err := client.Jobs(c.ctx(), q)
	if err != nil {
		return err
	}
	list = slices.DeleteFunc(list, func(j api.JobListStub) bool { return j.ParentID != job.ID })
	slices.SortStableFunc(list, func(a, b api.JobListStub) int { return cmp.Compare(b.SubmitTime, a.SubmitTime) })
	title := "Previously Launched Jobs"
	if job.IsParameterized() {
		title = "Dispatched Jobs"
	}
	c.out.Heading(title)
	if len(list) == 0 {
		c.out.Line("No launches")
		return nil
	}
	rows := [][]string{{"ID", "Status", "Submit Date"}}
	shown := list[:min(len(list), maxListedLaunches)]
	words := c.jobStatusLabels(client, shown)
	for i, j := range shown {
		rows = append(rows, []string{j.ID, words[i], c.out.Timestamp(j.SubmitTime)})
	}
	c.out.Table(rows)
	if more := len(list) - maxListedLaunches; more > 0 {
		c.out.Line("and %d older jobs: `cluster operator api '/v1/jobs?prefix=%s/'` lists all", more, job.ID)
	}
	return nil
}

// launches prints a periodic job's schedule and launch history. heldUp is the reason why a launch
// is blocked, or "".
func (o *output) launches(job *cluster.Job, l *cluster.Launches, heldUp string) {
	slot := func(at int64) string {
		if at == 0 {
			return ""
		}
		return o.Timestamp(at * int64(time.Second))
	}
	next, ok := o.nextLaunch(job)
	switch {
	case ok:
	case job.Stop:
		next = "never: the job is stopped"
	default:
		next = "never: the schedule is disabled"
	}
	specs := append(slices.Clone(job.Periodic.Specs), job.Periodic.Spec)
	pairs := []pair{{"Schedule", strings.TrimSpace(strings.Join(specs, "  ")) + " (" + cmp.Or(job.Periodic.TimeZone, "UTC") + ")"},
		{"Next Launch", next}, {"Last Launch", slot(l.Last)}}
	if heldUp != "" {
		pairs = append(pairs, pair{"Waiting", "one launch is blocked by its namespace: " + heldUp})
	}
	if l.Missed > 0 {
		pairs = append(pairs, pair{"Missed", fmt.Sprintf("%d while no server was available; most recently from %s to %s", l.Missed, slot(l.LastMissed.From), slot(l.LastMissed.To))})
	}
	if l.Skipped > 0 {
		pairs = append(pairs, pair{"Skipped", fmt.Sprintf("%d while a previous launch was running; most recently %s", l.Skipped, slot(l.LastSkipped))})
	}
	o.pairs(pairs)
}

// reportParentStopped confirms that a periodic or parameterized job has stopped, and mentions child
// jobs that still run.
func reportParentStopped(c *cmdContext, client *api.Client, job *cluster.Job) {
	c.out.Line("Job %q has stopped", job.ID)
	list, _, err := client.Jobs(c.ctx(), api.Query{Namespace: job.Namespace, Prefix: job.ID + "/"})
	if err != nil {
		return
	}
	list = slices.DeleteFunc(list, func(j api.JobListStub) bool { return j.ParentID != job.ID || j.Status == cluster.JobStatusDead })
	if len(list) > 0 {
		c.out.Line("It still has %s running, such as %s: stop it with `%s`", termfmt.Plural(len(list), "child job"), list[0].ID, c.jobCommand("stop", cluster.JobKey{Namespace: job.Namespace, ID: list[0].ID}))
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
