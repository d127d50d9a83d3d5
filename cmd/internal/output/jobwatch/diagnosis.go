// This file fetches and prints the diagnosis of an unhealthy job.

package jobwatch

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

// printDiagnosis prints the `job why` diagnosis after a failed change. It returns false if the
// servers have none, or it is for another version.
func printDiagnosis(c *cli.Context, ctx context.Context, client *api.Client, s *State) bool {
	d, err := Diagnose(c, ctx, client, s.Job.Key())
	if err != nil || d.Condition != cluster.ConditionUnhealthy || d.Version != s.Job.Version {
		return false
	}
	c.Out.Line("")
	PrintDiagnosis(c.Out, d, s.FullIDs)
	return true
}

// isUnhealthy reports whether the job is known not to be ready, and is not just starting.
func (s *State) isUnhealthy(ctx context.Context, client *api.Client) bool {
	d, _, err := client.JobWhy(ctx, s.Job.ID, api.Query{Namespace: s.Job.Namespace})
	if err != nil || d.Condition != cluster.ConditionUnhealthy {
		return false
	}
	reason, err := rollout.ConfirmReady(ctx, client, s.Job, &s.State, time.Now())
	return err != nil || reason != ""
}

// Diagnose fetches the servers' diagnosis and adds check results and logs from the nodes.
func Diagnose(c *cli.Context, ctx context.Context, client *api.Client, key cluster.JobKey) (*cluster.Diagnosis, error) {
	d, _, err := client.JobWhy(ctx, key.ID, api.Query{Namespace: key.Namespace})
	if err != nil {
		return nil, err
	}
	logged := false
	for i := range d.Causes {
		cause := &d.Causes[i]
		if i >= maxCheckQueries || cause.AllocID.IsZero() {
			continue
		}
		if cause.Code == cluster.CauseCheckFailing {
			cause.Checks = describeFailingChecks(c, ctx, client, key, cause.AllocID)
			for k := 0; k < len(cause.Checks) && d.Name != ""; k++ { // a project's files can define it too
				cause.Checks[k] = strings.Replace(cause.Checks[k], "the image HEALTHCHECK of task", "the health check of", 1)
			}
			if slices.ContainsFunc(cause.Checks, func(text string) bool { return strings.Contains(text, "connection refused") }) {
				listens := cluster.Remedy{Text: "nothing is listening on that port: make the task listen on the port in its NOMAD_PORT_<label> environment variable and, in a container, not only on 127.0.0.1"}
				if d.Name != "" {
					listens.Text = "nothing is listening on that port: correct the port of the health check, or make the container listen on it, and not only on 127.0.0.1"
				}
				cause.Remedies = append([]cluster.Remedy{listens}, cause.Remedies...)
			}
		}
		if !cause.Logged {
			continue
		}
		lines, stream, err := causeLogLines(c, ctx, client, key, cause)
		switch {
		case cluster.CodeOf(err) == cluster.CodeNotFound:
			markLogUnavailable(cause)
			continue
		case !logged:
			cause.Log, logged = lines, len(lines) > 0
		}
		if stream == "stdout" {
			pointRemediesToStdout(cause)
		}
	}
	return d, nil
}

// markLogUnavailable removes the cause's references to a log that was garbage collected.
func markLogUnavailable(cause *cluster.Cause) {
	cause.Logged = false
	cause.Remedies = slices.DeleteFunc(slices.Clone(cause.Remedies), func(r cluster.Remedy) bool {
		return strings.HasPrefix(r.Command, "cluster alloc logs ") || strings.HasPrefix(r.Command, "cluster logs ")
	})
	cause.Details = append(slices.Clip(cause.Details), "its node has no logs of it: it wrote nothing, or they were deleted (`log_retention`)")
}

// pointRemediesToStdout makes the suggested log commands read stdout, for a task that wrote nothing
// to stderr.
func pointRemediesToStdout(cause *cluster.Cause) {
	cause.Remedies = slices.Clone(cause.Remedies)
	for i, r := range cause.Remedies {
		if rest, found := strings.CutPrefix(r.Command, "cluster alloc logs -stderr "); found {
			cause.Remedies[i] = cluster.Remedy{Command: "cluster alloc logs " + rest, Text: "shows the full log"}
		}
	}
}

// describeFailingChecks queries an allocation's node and describes the checks that do not pass.
func describeFailingChecks(c *cli.Context, ctx context.Context, client *api.Client, key cluster.JobKey, alloc cluster.ID) (texts []string) {
	ctx, stop := context.WithTimeout(ctx, CheckPollInterval)
	defer stop()
	checks, err := client.AllocationChecks(ctx, alloc, api.Query{Namespace: key.Namespace})
	if err != nil {
		return nil // the details are optional
	}
	for _, check := range checks {
		if check.Status != cluster.CheckSuccess && check.Timestamp != 0 {
			texts = append(texts, checkTitle(check)+": "+display.CheckOutput(check))
		}
	}
	slices.Sort(texts)
	return texts
}

// causeLogLines returns the last lines of the task's stderr, or of its stdout if stderr is empty,
// and the stream's name. If the cause names no task, it uses the group's only task. Errors come
// from tailTaskLog.
func causeLogLines(c *cli.Context, ctx context.Context, client *api.Client, key cluster.JobKey, cause *cluster.Cause) (lines []string, stream string, err error) {
	if cause.Task == "" {
		job, _, err := client.Job(ctx, key.ID, api.Query{Namespace: key.Namespace})
		if err != nil || job.Group(cause.TaskGroup) == nil || len(job.Group(cause.TaskGroup).Tasks) != 1 {
			return nil, "", nil
		}
		cause.Task = job.Group(cause.TaskGroup).Tasks[0].Name
	}
	var alloc api.AllocListStub
	alloc.ID, alloc.Namespace = cause.AllocID, key.Namespace
	for _, stream := range []string{"stderr", "stdout"} {
		text, err := tailTaskLog(c, ctx, client, alloc, cause.Task, stream)
		if text != "" {
			return collapseRepeats(strings.Split(text, "\n")), stream, nil
		}
		if err != nil {
			return nil, "", err
		}
	}
	return nil, "", nil
}

// collapseRepeats replaces each run of equal lines with one line and a count.
func collapseRepeats(lines []string) (list []string) {
	for i := 0; i < len(lines); {
		same := i + 1
		for same < len(lines) && lines[same] == lines[i] {
			same++
		}
		line := lines[i]
		if same-i > 1 {
			line += fmt.Sprintf(" (%d times)", same-i)
		}
		list, i = append(list, line), same
	}
	return list
}

// maxShownCauses limits the causes that are printed.
const maxShownCauses = 3

// PrintDiagnosis prints a job's condition, followed by the causes and their remedies.
func PrintDiagnosis(o *cli.Output, d *cluster.Diagnosis, verbose bool) {
	since := ""
	if d.Since != 0 && len(d.Causes) == 0 {
		since = ", since " + o.Timestamp(d.Since)
	}
	color := map[cluster.Condition]string{cluster.ConditionHealthy: "32", cluster.ConditionChanging: "33", cluster.ConditionUnhealthy: "31"}[d.Condition]
	o.Line("%s%s", o.Paint(color, termfmt.Printable(d.Text)), since)
	var shown []cluster.Remedy
	for i, cause := range d.Causes {
		if i == maxShownCauses {
			o.Line("\nand %d more: use -json to see all causes", len(d.Causes)-i)
			break
		}
		cause.Remedies = slices.DeleteFunc(slices.Clone(cause.Remedies), func(r cluster.Remedy) bool { return slices.Contains(shown, r) })
		if i > 0 && d.Name != "" && cause.Code == cluster.CauseRolloutFailed && len(cause.Remedies) == 0 {
			continue // it only repeats the first cause
		}
		shown = append(shown, cause.Remedies...)
		printCause(o, d.Name, &cause, i > 0, verbose)
	}
	if len(d.Notes) > 0 {
		o.Line("")
	}
	for _, note := range d.Notes {
		o.Line("%s", sentence(d.Name, note))
	}
}

// sentence capitalizes a text, unless it starts with a name in the service's project.
func sentence(service, text string) string {
	if project, _, found := strings.Cut(service, "/"); !found || !strings.HasPrefix(text, project+"/") {
		text = termfmt.Capitalize(text)
	}
	return termfmt.Printable(text)
}

// printCause prints a cause. service is the job's name in its project, or "".
func printCause(o *cli.Output, service string, cause *cluster.Cause, additional, verbose bool) {
	title := "Cause"
	if additional {
		title = "Additional cause"
	}
	o.Heading(title + " (" + string(cause.Code) + ")")
	for _, text := range slices.Concat([]string{cause.Text}, cause.Checks, cause.Details) {
		o.Line("%s", sentence(service, text))
	}
	var about []string
	noun, name, logTitle := "allocation", termfmt.ID(cause.AllocID, verbose), fmt.Sprintf("task %q", cause.Task)
	if service != "" {
		noun = "container"
	}
	if cause.ContainerName != "" {
		name, logTitle = termfmt.OneLine(cause.ContainerName), cause.ContainerName
	}
	if cause.Instances > 1 {
		about, noun = append(about, termfmt.Plural(cause.Instances, noun)), "including"
	}
	if !cause.AllocID.IsZero() {
		about = append(about, fmt.Sprintf("%s %s on node %s", noun, name, cause.NodeName))
	}
	if cause.Since != 0 {
		about = append(about, "since "+o.Timestamp(cause.Since))
	}
	if len(about) > 0 {
		o.Line("%s", o.Faint(termfmt.Capitalize(strings.Join(about, ", "))))
	}
	if len(cause.Log) > 0 {
		o.Heading("Last log lines of " + logTitle)
		o.Line("%s", termfmt.Indent(termfmt.Printable(strings.Join(cause.Log, "\n")), "  "))
	}
	if len(cause.Remedies) == 0 {
		return
	}
	o.Heading("Next steps")
	for _, r := range cause.Remedies {
		if r.Command == "" {
			o.Line("- %s", termfmt.Printable(termfmt.Capitalize(r.Text)))
			continue
		}
		o.Line("- `%s` %s", termfmt.Printable(r.Command), termfmt.Printable(r.Text))
	}
}
