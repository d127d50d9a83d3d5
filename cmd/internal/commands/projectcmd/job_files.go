// This file deploys local job files as a project.

package projectcmd

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/cmd/internal/project/projectfiles"
	"github.com/cluster/cluster/cmd/internal/project/target"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/jobfiles"
)

// jobVariables returns the values that the environment has for HCL variables, as for `job run`.
func jobVariables(environ []string) map[string]string {
	values := map[string]string{}
	for _, prefix := range []string{"NOMAD_VAR_", "CLUSTER_VAR_"} {
		for _, entry := range environ {
			if rest, found := strings.CutPrefix(entry, prefix); found {
				name, value, _ := strings.Cut(rest, "=")
				values[name] = value
			}
		}
	}
	return values
}

func deployJobFiles(c *cli.Context, local *projectfiles.Local) error {
	name, namespace := cmp.Or(c.String("project"), projectfiles.NameOfDirectory(local.Dir)), c.Namespace(cluster.DefaultNamespace)
	if !projectfiles.IsName(name) {
		return fmt.Errorf("read flag -p %q: use up to 53 lowercase letters, digits, dashes and underscores", cli.TruncateInput(name))
	}
	if namespace == cluster.AllNamespaces {
		return target.ErrOneNamespace
	}
	var files []string
	for _, file := range local.Files {
		absolute, err := filepath.Abs(file)
		if err == nil {
			file, err = filepath.Rel(local.Dir, absolute)
		}
		if err != nil {
			return err
		}
		files = append(files, file)
	}
	source, err := jobfiles.Load(jobfiles.Options{Name: name, Namespace: namespace, Root: local.Dir, Dir: local.Dir, Files: files, Values: jobVariables(os.Environ())})
	if err != nil {
		return err
	}
	client, err := c.Client()
	if err != nil {
		return err
	}
	progress := projectcli.NewProgress(c)
	progress.OnPlanned = func(plan *project.Plan) { printJobPlan(c, plan, false) }
	engine := deploy.New(deploy.Config{Name: name, Namespace: namespace, Client: client, Holder: projectcli.LockHolder(c), OnEvent: progress.PrintEvent,
		Terms: deploy.Terms{Name: "-p", NameKey: "another directory name", NameRemedy: "rename the job in its file",
			PurgeJob: func(key cluster.JobKey) string { return c.NameCommand("down", key) }}})
	in := deploy.Input{Source: source, CheckTasks: projectcli.TaskChecker(c)}
	request := project.Request{Origin: project.Origin{Kind: project.FromDirectory, Location: local.Dir}, RemoveOrphans: c.Bool("remove-orphans")}
	err = deploy.RetryStale(func() error {
		plan, err := engine.Plan(c.Ctx(), in, request)
		if err != nil {
			return err
		}
		if c.Bool("dry-run") {
			printJobPlan(c, plan, true)
			return nil
		}
		if err := progress.AskAll(plan.Confirmations); err != nil {
			return err
		}
		return engine.Apply(c.Ctx(), in, plan, deploy.ApplyOptions{Confirmed: progress.Confirmed, Detach: c.Bool("detach")})
	})
	if err != nil || c.Bool("dry-run") {
		return projectcli.Explain(c, client, cluster.JobKey{Namespace: namespace, ID: name}, err)
	}
	projectcli.RecordRevision(c, client, namespace, name, local.Dir)
	return printSummary(c, client, namespace, name)
}

// printJobPlan prints a plan, and with diffs the changes to each job.
func printJobPlan(c *cli.Context, plan *project.Plan, diffs bool) {
	if len(plan.KeptOrphans) > 0 {
		c.Out.Warn("project %q still has jobs that are not in these files: %s. Remove them with --remove-orphans", plan.Project, strings.Join(plan.KeptOrphans, ", "))
	}
	if !plan.HasChanges() {
		c.Out.Line("Project %q is up to date", plan.Project)
		return
	}
	c.Out.Line("%s", c.Out.Bold(fmt.Sprintf("Plan for project %q:", plan.Project)))
	rows := [][]string{{"Job", "Action", "Note"}}
	for _, j := range plan.Jobs {
		rows = append(rows, []string{j.ID, string(j.Action), projectcli.JobNote(j)})
	}
	for _, id := range plan.Remove {
		rows = append(rows, []string{id, "remove", "its volumes are kept"})
	}
	c.Out.Table(rows)
	for _, j := range plan.Jobs {
		if diffs && j.Diff != nil {
			c.Out.Line("")
			display.DiffPrinter{Output: c.Out}.Job(j.Diff)
		}
	}
	c.Out.Line("")
}
