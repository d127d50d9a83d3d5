// This file implements `cluster job revert` (rollback), `scale`, `scaling-events`, `eval` and
// `tag`.

package jobcmd

import (
	"cmp"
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

// withJob returns the action of a command whose first argument is a job.
func withJob(run func(*cli.Context, *api.Client, cluster.JobKey) error) func(*cli.Context, *api.Client) error {
	return func(c *cli.Context, client *api.Client) error {
		key, err := resolve.Job(c, client, c.Args().First())
		if err != nil {
			return err
		}
		return run(c, client, key)
	}
}

// monitorJobChange monitors a change until the job reaches its desired state. With -detach it only
// prints the evaluation ID.
func monitorJobChange(c *cli.Context, client *api.Client, key cluster.JobKey, eval cluster.ID) error {
	if eval.IsZero() {
		c.Out.Line("Job %q updated; it only launches other jobs, so nothing is placed now", key.ID)
		return nil
	}
	if c.Bool("detach") {
		c.Out.Line("Evaluation ID: %s", eval)
		noteIfUnchanged(c, client, key, eval)
		return nil
	}
	job, _, err := client.Job(c.Ctx(), key.ID, api.Query{Namespace: key.Namespace})
	if cluster.CodeOf(err) == cluster.CodeForbidden {
		return jobwatch.ReportMonitorDenied(c, jobwatch.Target{Job: &cluster.Job{ID: key.ID, Namespace: key.Namespace}, EvalID: eval}, err)
	}
	if err != nil {
		return err
	}
	f := jobwatch.Target{Job: job, EvalID: eval, Until: jobwatch.UntilPlaced, FullIDs: c.Bool("verbose")}
	if job.Stop {
		f.Until = jobwatch.UntilStopped
	}
	return jobwatch.Monitor(c, client, f)
}

func jobRevert(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "revert", Short: "roll back a job to an earlier version", Args: "ID VERSION|TAG", MinArgs: 2, MaxArgs: 2,
		Long: "The earlier version is submitted under a new version number and deployed like any other update.\n" +
			"The command monitors the deployment. A Kubernetes workload gets its earlier manifest, with the current\n" +
			"Secrets, Services, routes and policies.\n\n" +
			"Exit status: 0 success, 1 error, 2 not placed or failed, 130 interrupted (the deployment\n" +
			"continues).",
		Example: "cluster job revert web 3\ncluster job revert web golden",
		Flags:   []cli.Flag{cli.DetachFlag(), cli.VerboseFlag()},
		RunWithClient: withJob(func(c *cli.Context, client *api.Client, key cluster.JobKey) error {
			q := api.Query{Namespace: key.Namespace}
			versions, _, err := client.JobVersions(c.Ctx(), key.ID, q)
			if err != nil {
				return err
			}
			wanted, err := resolveVersion(c, key, versions, c.Args().Get(1))
			if err != nil {
				return err
			}
			resp, err := client.RevertJob(c.Ctx(), api.JobRevertRequest{JobID: key.ID, JobVersion: wanted.Version, EnforcePriorVersion: &versions[0].Version}, q)
			if err != nil {
				return err
			}
			for warning := range strings.Lines(resp.Warnings) {
				c.Out.Warn("%s", strings.TrimSpace(warning))
			}
			if resp.EvalID.IsZero() && !wanted.IsTemplate() { // a warning says that the job is unchanged
				return nil
			}
			return monitorJobChange(c, client, key, resp.EvalID)
		}),
	})
}

// resolveVersion is findVersion with an error if there is no match.
func resolveVersion(c *cli.Context, key cluster.JobKey, versions []*cluster.Job, text string) (*cluster.Job, error) {
	if j := findVersion(versions, text); j != nil {
		return j, nil
	}
	return nil, cluster.Errorf(cluster.CodeNotFound, "find version %q of job %q: not found: `%s` lists the versions and tags", cli.TruncateInput(text), key.ID, c.JobCommand("history", key))
}

// findVersion returns the version with the given number or tag, or nil. Numbers take precedence
// over tags.
func findVersion(versions []*cluster.Job, text string) *cluster.Job {
	number, err := strconv.ParseUint(text, 10, 64)
	for _, j := range versions {
		if err == nil && j.Version == number {
			return j
		}
	}
	for _, j := range versions {
		if j.VersionTag != nil && j.VersionTag.Name == text {
			return j
		}
	}
	return nil
}

func jobScale(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "scale", Short: "change the count of a task group", Args: "ID [GROUP] COUNT", MinArgs: 2, MaxArgs: 3,
		Long: "GROUP is optional if the job has only one. The count must be within the limits of the group's\n" +
			"scaling block. A deployment in progress continues with the new count. The command waits until\n" +
			"the allocations are running.\n\n" +
			"Exit status: 0 success, 1 error, 2 not placed or failed, 130 interrupted (the scaling\n" +
			"continues).",
		Example: "cluster job scale web 5\ncluster job scale web api 5\ncluster job scale -message \"sale begins\" web 20",
		Flags: []cli.Flag{cli.DetachFlag(), cli.VerboseFlag(),
			&cli.StringFlag{Name: "check-index", Usage: "scale only if the job's modify index is `N`"},
			&cli.StringFlag{Name: "message", Usage: "record `TEXT` in the scaling event"}},
		RunWithClient: withJob(scaleJob),
	})
}

func scaleJob(c *cli.Context, client *api.Client, key cluster.JobKey) error {
	q := api.Query{Namespace: key.Namespace}
	job, _, err := client.Job(c.Ctx(), key.ID, q)
	if err != nil {
		return err
	}
	words := c.Args().Slice()
	group := ""
	switch {
	case len(words) == 3:
		group = words[1]
	case len(job.TaskGroups) == 1:
		group = job.TaskGroups[0].Name
	default:
		return fmt.Errorf("scale job %q: the job has %d groups; specify one of: %s", key.ID, len(job.TaskGroups), strings.Join(groupNames(job), ", "))
	}
	if job.Group(group) == nil {
		return fmt.Errorf("scale job %q: group %q not found; available groups: %s", key.ID, cli.TruncateInput(group), strings.Join(groupNames(job), ", "))
	}
	count, err := strconv.ParseInt(words[len(words)-1], 10, 32)
	if err != nil || count < 0 {
		return fmt.Errorf("read count %q: expected a number of allocations, 0 or more", cli.TruncateInput(words[len(words)-1]))
	}
	req := api.JobScaleRequest{Count: &count, Target: map[string]string{"Group": group}, Message: c.String("message")}
	req.Message = cmp.Or(req.Message, "submitted using the command line")
	index, err := checkIndex(c)
	if err != nil {
		return err
	}
	if index != nil {
		if req.JobModifyIndex = *index; *index == 0 {
			return errors.New("read flag -check-index 0: expected the job's modify index, which is above 0: only an existing job can be scaled")
		}
	}
	resp, err := client.ScaleJob(c.Ctx(), key.ID, req, q)
	if err != nil {
		return display.ExplainIndexMismatch(err, c.JobCommand("inspect", key))
	}
	return monitorJobChange(c, client, key, resp.EvalID)
}

func groupNames(job *cluster.Job) []string {
	var names []string
	for i := range job.TaskGroups {
		names = append(names, job.TaskGroups[i].Name)
	}
	return names
}

func jobScalingEvents(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "scaling-events", Short: "list a job's scaling events", Args: "ID", MinArgs: 1, MaxArgs: 1,
		Example: "cluster job scaling-events web", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(), cli.VerboseFlag()},
		RunWithClient: withJob(func(c *cli.Context, client *api.Client, key cluster.JobKey) error {
			q := api.Query{Namespace: key.Namespace}
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.JobScaleState.URL(key.ID), q)
			}
			scaling, _, err := client.JobScaling(c.Ctx(), key.ID, q)
			if err != nil {
				return err
			}
			printScalingEvents(c.Out, scaling, c.Bool("verbose"))
			return nil
		}),
	})
}

func printScalingEvents(o *cli.Output, s *api.JobScaling, verbose bool) {
	rows := [][]string{{"Time", "Task Group", "Count", "Previous Count", "Error", "Message", "Eval ID"}}
	for _, name := range slices.Sorted(maps.Keys(s.TaskGroups)) {
		for _, e := range s.TaskGroups[name].Events {
			count, eval, message := termfmt.None, termfmt.None, termfmt.FirstLine(e.Message)
			if verbose {
				message = strings.ReplaceAll(e.Message, "\n", " ")
			}
			if e.Count != nil {
				count = strconv.FormatInt(*e.Count, 10)
			}
			if e.EvalID != nil {
				eval = termfmt.ID(*e.EvalID, verbose)
			}
			rows = append(rows, []string{o.Timestamp(e.Time), name, count, strconv.FormatInt(e.PreviousCount, 10),
				strconv.FormatBool(e.Error), message, eval})
		}
	}
	if len(rows) == 1 {
		o.Line("No scaling events for job %q", s.JobID)
		return
	}
	o.Table(rows)
}

func jobEval(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "eval", Short: "force a new evaluation of a job", Args: "ID", MinArgs: 1, MaxArgs: 1,
		Long: "Jobs are evaluated automatically whenever something changes. With -force-reschedule, permanently\n" +
			"failed allocations are replaced regardless of the job's reschedule policy.",
		Example: "cluster job eval web\ncluster job eval -force-reschedule web",
		Flags: []cli.Flag{cli.DetachFlag(), cli.VerboseFlag(),
			&cli.BoolFlag{Name: "force-reschedule", Usage: "reschedule permanently failed allocations"}},
		RunWithClient: withJob(func(c *cli.Context, client *api.Client, key cluster.JobKey) error {
			resp, err := client.EvaluateJob(c.Ctx(), key.ID, c.Bool("force-reschedule"), api.Query{Namespace: key.Namespace})
			if err != nil {
				return err
			}
			return monitorJobChange(c, client, key, resp.EvalID)
		}),
	})
}

func jobTagApply(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "apply", Short: "tag a job version, which protects it from garbage collection", Args: "ID", MinArgs: 1, MaxArgs: 1,
		Long: "A tag refers to one version of a job at a time. `cluster job revert` accepts a tag instead of a\n" +
			"version number.",
		Example: "cluster job tag apply -name golden web\ncluster job tag apply -name golden -version 3 -description \"before the sale\" web",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "name", Usage: "`NAME` of the tag (required)"},
			&cli.StringFlag{Name: "description", Usage: "description `TEXT` of the tag"},
			&cli.StringFlag{Name: "version", Usage: "tag version `N` (default: the latest)"}},
		RunWithClient: withJob(func(c *cli.Context, client *api.Client, key cluster.JobKey) error {
			if c.String("name") == "" {
				return errors.New("tag version: -name NAME is required")
			}
			req := api.JobTagRequest{Latest: true, Description: c.String("description")}
			if text := c.String("version"); text != "" {
				req.Latest = false
				var err error
				if req.Version, err = strconv.ParseUint(text, 10, 64); err != nil {
					return fmt.Errorf("read flag -version %q: expected a number", cli.TruncateInput(text))
				}
			}
			if _, err := client.TagJob(c.Ctx(), key.ID, c.String("name"), req, api.Query{Namespace: key.Namespace}); err != nil {
				return err
			}
			which := "The latest version"
			if !req.Latest {
				which = fmt.Sprintf("Version %d", req.Version)
			}
			c.Out.Line("%s of job %q is now tagged %q. To roll back to it, run `%s %s`", which, key.ID, c.String("name"), c.JobCommand("revert", key), cli.ShellQuote(c.String("name")))
			return nil
		}),
	})
}

func jobTagUnset(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "unset", Short: "remove a tag from a job version", Args: "ID", MinArgs: 1, MaxArgs: 1,
		Long:    "The version is then garbage collected once there are enough newer versions.",
		Example: "cluster job tag unset -name golden web",
		Flags:   []cli.Flag{&cli.StringFlag{Name: "name", Usage: "`NAME` of the tag (required)"}},
		RunWithClient: withJob(func(c *cli.Context, client *api.Client, key cluster.JobKey) error {
			name := c.String("name")
			if name == "" {
				return errors.New("unset tag: -name NAME is required")
			}
			if err := client.UntagJob(c.Ctx(), key.ID, name, api.Query{Namespace: key.Namespace}); err != nil {
				return err
			}
			c.Out.Line("Job %q no longer has the tag %q", key.ID, name)
			return nil
		}),
	})
}
