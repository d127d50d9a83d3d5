// This file implements `cluster job revert` (rollback), `scale`, `scaling-events`, `eval` and
// `tag`.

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

// jobFromArg returns an API client and the job in the first argument.
func (c *cmdContext) jobFromArg() (*api.Client, cluster.JobKey, error) {
	client, err := c.client()
	if err != nil {
		return nil, cluster.JobKey{}, err
	}
	key, err := c.resolveJob(client, c.Args().First())
	return client, key, err
}

// monitorJobChange monitors a change until the job reaches its desired state. With -detach it only
// prints the evaluation ID.
func (c *cmdContext) monitorJobChange(client *api.Client, key cluster.JobKey, eval cluster.ID) error {
	if eval.IsZero() {
		c.out.Line("Job %q updated; it only launches other jobs, so nothing is placed now", key.ID)
		return nil
	}
	if c.Bool("detach") {
		c.out.Line("Evaluation ID: %s", eval)
		c.noteIfUnchanged(client, key, eval)
		return nil
	}
	job, _, err := client.Job(c.ctx(), key.ID, api.Query{Namespace: key.Namespace})
	if cluster.CodeOf(err) == cluster.CodeForbidden {
		return c.reportMonitorDenied(monitor.Target{Job: &cluster.Job{ID: key.ID, Namespace: key.Namespace}, EvalID: eval}, err)
	}
	if err != nil {
		return err
	}
	f := monitor.Target{Job: job, EvalID: eval, Until: monitor.UntilPlaced, FullIDs: c.Bool("verbose")}
	if job.Stop {
		f.Until = monitor.UntilStopped
	}
	return c.monitorJob(client, f)
}

func (app *application) jobRevert() *cli.Command {
	return app.newCommand(commandSpec{
		name: "revert", short: "roll back a job to an earlier version", args: "ID VERSION|TAG", minArgs: 2, maxArgs: 2,
		long: "The earlier version is submitted under a new version number and deployed like any other update.\n" +
			"The command monitors the deployment.\n\n" +
			"Exit status: 0 success, 1 error, 2 not placed or failed, 130 interrupted (the deployment\n" +
			"continues).",
		example: "cluster job revert web 3\ncluster job revert web golden",
		flags:   []cli.Flag{detachFlag(), verboseFlag()},
		run: func(c *cmdContext) error {
			client, key, err := c.jobFromArg()
			if err != nil {
				return err
			}
			q := api.Query{Namespace: key.Namespace}
			versions, _, err := client.JobVersions(c.ctx(), key.ID, q)
			if err != nil {
				return err
			}
			wanted, err := c.resolveVersion(key, versions, c.Args().Get(1))
			if err != nil {
				return err
			}
			resp, err := client.RevertJob(c.ctx(), api.JobRevertRequest{JobID: key.ID, JobVersion: wanted.Version, EnforcePriorVersion: &versions[0].Version}, q)
			if err != nil {
				return err
			}
			return c.monitorJobChange(client, key, resp.EvalID)
		},
	})
}

// resolveVersion is findVersion with an error if there is no match.
func (c *cmdContext) resolveVersion(key cluster.JobKey, versions []*cluster.Job, text string) (*cluster.Job, error) {
	if j := findVersion(versions, text); j != nil {
		return j, nil
	}
	return nil, cluster.Errorf(cluster.CodeNotFound, "find version %q of job %q: not found: `%s` lists the versions and tags", truncateInput(text), key.ID, c.jobCommand("history", key))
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

func (app *application) jobScale() *cli.Command {
	return app.newCommand(commandSpec{
		name: "scale", short: "change the count of a task group", args: "ID [GROUP] COUNT", minArgs: 2, maxArgs: 3,
		long: "GROUP is optional if the job has only one. The count must be within the limits of the group's\n" +
			"scaling block. A deployment in progress continues with the new count. The command waits until\n" +
			"the allocations are running.\n\n" +
			"Exit status: 0 success, 1 error, 2 not placed or failed, 130 interrupted (the scaling\n" +
			"continues).",
		example: "cluster job scale web 5\ncluster job scale web api 5\ncluster job scale -message \"sale begins\" web 20",
		flags: []cli.Flag{detachFlag(), verboseFlag(),
			&cli.StringFlag{Name: "check-index", Usage: "scale only if the job's modify index is `N`"},
			&cli.StringFlag{Name: "message", Usage: "record `TEXT` in the scaling event"}},
		run: scaleJob,
	})
}

func scaleJob(c *cmdContext) error {
	client, key, err := c.jobFromArg()
	if err != nil {
		return err
	}
	q := api.Query{Namespace: key.Namespace}
	job, _, err := client.Job(c.ctx(), key.ID, q)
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
		return fmt.Errorf("scale job %q: group %q not found; available groups: %s", key.ID, truncateInput(group), strings.Join(groupNames(job), ", "))
	}
	count, err := strconv.ParseInt(words[len(words)-1], 10, 32)
	if err != nil || count < 0 {
		return fmt.Errorf("read count %q: expected a number of allocations, 0 or more", truncateInput(words[len(words)-1]))
	}
	req := api.JobScaleRequest{Count: &count, Target: map[string]string{"Group": group}, Message: c.String("message")}
	if req.Message == "" {
		req.Message = "submitted using the command line"
	}
	index, err := c.checkIndex()
	if err != nil {
		return err
	}
	if index != nil {
		if req.JobModifyIndex = *index; *index == 0 {
			return errors.New("read flag -check-index 0: expected the job's modify index, which is above 0: only an existing job can be scaled")
		}
	}
	resp, err := client.ScaleJob(c.ctx(), key.ID, req, q)
	if err != nil {
		return explainIndexMismatch(err, c.jobCommand("inspect", key))
	}
	return c.monitorJobChange(client, key, resp.EvalID)
}

func groupNames(job *cluster.Job) []string {
	var names []string
	for i := range job.TaskGroups {
		names = append(names, job.TaskGroups[i].Name)
	}
	return names
}

func (app *application) jobScalingEvents() *cli.Command {
	return app.newCommand(commandSpec{
		name: "scaling-events", short: "list a job's scaling events", args: "ID", minArgs: 1, maxArgs: 1,
		example: "cluster job scaling-events web", flags: []cli.Flag{jsonFlag(), templateFlag(), verboseFlag()},
		run: func(c *cmdContext) error {
			client, key, err := c.jobFromArg()
			if err != nil {
				return err
			}
			q := api.Query{Namespace: key.Namespace}
			if c.wantsStructured() {
				return c.printAPIObject(client, api.JobScaleState.URL(key.ID), q)
			}
			scaling, _, err := client.JobScaling(c.ctx(), key.ID, q)
			if err != nil {
				return err
			}
			c.out.scalingEvents(scaling, c.Bool("verbose"))
			return nil
		},
	})
}

func (o *output) scalingEvents(s *api.JobScaling, verbose bool) {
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

func (app *application) jobEval() *cli.Command {
	return app.newCommand(commandSpec{
		name: "eval", short: "force a new evaluation of a job", args: "ID", minArgs: 1, maxArgs: 1,
		long: "Jobs are evaluated automatically whenever something changes. With -force-reschedule, permanently\n" +
			"failed allocations are replaced regardless of the job's reschedule policy.",
		example: "cluster job eval web\ncluster job eval -force-reschedule web",
		flags: []cli.Flag{detachFlag(), verboseFlag(),
			&cli.BoolFlag{Name: "force-reschedule", Usage: "reschedule permanently failed allocations"}},
		run: func(c *cmdContext) error {
			client, key, err := c.jobFromArg()
			if err != nil {
				return err
			}
			resp, err := client.EvaluateJob(c.ctx(), key.ID, c.Bool("force-reschedule"), api.Query{Namespace: key.Namespace})
			if err != nil {
				return err
			}
			return c.monitorJobChange(client, key, resp.EvalID)
		},
	})
}

func (app *application) jobTagApply() *cli.Command {
	return app.newCommand(commandSpec{
		name: "apply", short: "tag a job version, which protects it from garbage collection", args: "ID", minArgs: 1, maxArgs: 1,
		long: "A tag refers to one version of a job at a time. `cluster job revert` accepts a tag instead of a\n" +
			"version number.",
		example: "cluster job tag apply -name golden web\ncluster job tag apply -name golden -version 3 -description \"before the sale\" web",
		flags: []cli.Flag{
			&cli.StringFlag{Name: "name", Usage: "`NAME` of the tag (required)"},
			&cli.StringFlag{Name: "description", Usage: "description `TEXT` of the tag"},
			&cli.StringFlag{Name: "version", Usage: "tag version `N` (default: the latest)"}},
		run: func(c *cmdContext) error {
			client, key, err := c.jobFromArg()
			if err != nil {
				return err
			}
			if c.String("name") == "" {
				return errors.New("tag version: -name NAME is required")
			}
			req := api.JobTagRequest{Latest: true, Description: c.String("description")}
			if text := c.String("version"); text != "" {
				req.Latest = false
				if req.Version, err = strconv.ParseUint(text, 10, 64); err != nil {
					return fmt.Errorf("read flag -version %q: expected a number", truncateInput(text))
				}
			}
			if _, err := client.TagJob(c.ctx(), key.ID, c.String("name"), req, api.Query{Namespace: key.Namespace}); err != nil {
				return err
			}
			which := "The latest version"
			if !req.Latest {
				which = fmt.Sprintf("Version %d", req.Version)
			}
			c.out.Line("%s of job %q is now tagged %q. To roll back to it, run `%s %s`", which, key.ID, c.String("name"), c.jobCommand("revert", key), shellQuote(c.String("name")))
			return nil
		},
	})
}

func (app *application) jobTagUnset() *cli.Command {
	return app.newCommand(commandSpec{
		name: "unset", short: "remove a tag from a job version", args: "ID", minArgs: 1, maxArgs: 1,
		long:    "The version is then garbage collected once there are enough newer versions.",
		example: "cluster job tag unset -name golden web",
		flags:   []cli.Flag{&cli.StringFlag{Name: "name", Usage: "`NAME` of the tag (required)"}},
		run: func(c *cmdContext) error {
			client, key, err := c.jobFromArg()
			if err != nil {
				return err
			}
			name := c.String("name")
			if name == "" {
				return errors.New("unset tag: -name NAME is required")
			}
			if err := client.UntagJob(c.ctx(), key.ID, name, api.Query{Namespace: key.Namespace}); err != nil {
				return err
			}
			c.out.Line("Job %q no longer has the tag %q", key.ID, name)
			return nil
		},
	})
}
