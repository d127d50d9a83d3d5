// This file implements `cluster job why`, which diagnoses an unhealthy job.

package jobcmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/incidentlist"
	"github.com/cluster/cluster/cmd/internal/output/jobwatch"
	"github.com/cluster/cluster/cmd/internal/output/tasklog"
	"github.com/cluster/cluster/server/api"
)

func jobWhy(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "why", Short: "diagnose a job: its health, the cause of a problem and how to fix it", Args: "ID", MinArgs: 1, MaxArgs: 1,
		Long: "The first line summarizes the job's health. ID can also be an allocation ID or a service name.\n" +
			"-json adds a code for each cause; docs/operations/troubleshooting.md lists the codes.\n\n" +
			"With -since, the job's incidents of that time come first, each with the command for its logs.\n" + tasklog.TimeHelp + "\n\n" +
			"Exit status: 0 healthy or deploying, 1 error, 2 unhealthy.",
		Example: "cluster job why web\ncluster job why -since 24h web\ncluster job why -json web",
		Flags:   []cli.Flag{incidentlist.SinceFlag(), cli.JSONFlag(), cli.TemplateFlag(), cli.VerboseFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			key, err := resolveOwningJob(c, client, c.Args().First())
			if cluster.CodeOf(err) == cluster.CodeNotFound {
				return printFormerJob(c, client, err)
			}
			if err != nil {
				return err
			}
			history, err := incidentlist.Read(c, client, api.IncidentFilter{Namespace: key.Namespace, JobID: key.ID})
			if err != nil {
				return err
			}
			d, err := jobwatch.Diagnose(c, c.Ctx(), client, key)
			if cluster.CodeOf(err) == cluster.CodeNotFound {
				return fmt.Errorf("diagnose job: %w: the servers may run an older version: use `%s` instead", err, c.JobCommand("status", key))
			}
			if err != nil {
				return err
			}
			if c.WantsStructured() {
				if err := c.PrintStructured(struct {
					*cluster.Diagnosis
					History *incidentlist.History `json:",omitempty"`
				}{d, history}); err != nil {
					return err
				}
			} else {
				history.Print(c.Out)
				jobwatch.PrintDiagnosis(c.Out, d, c.Bool("verbose"))
			}
			if d.Condition == cluster.ConditionUnhealthy {
				return &cli.ExitStatus{Status: exitcode.Failed}
			}
			return nil
		},
	})
}

// printFormerJob prints the incidents that -since selects for a job that no longer exists. Without any, it
// returns notFound.
func printFormerJob(c *cli.Context, client *api.Client, notFound error) error {
	id := c.Args().First()
	history, err := incidentlist.Read(c, client, api.IncidentFilter{Namespace: c.Namespace(cluster.DefaultNamespace), JobID: id})
	if err != nil {
		return err
	}
	if history == nil || !slices.ContainsFunc(history.Incidents, func(i api.Incident) bool { return i.JobID == id }) {
		return notFound
	}
	if c.WantsStructured() {
		return c.PrintStructured(struct{ History *incidentlist.History }{history})
	}
	history.Print(c.Out)
	c.Out.Line("Job %q no longer exists", id)
	return nil
}

// resolveOwningJob resolves a job ID, an allocation ID or a service name to a job.
func resolveOwningJob(c *cli.Context, client *api.Client, input string) (cluster.JobKey, error) {
	key, err := resolve.Job(c, client, input)
	if cluster.CodeOf(err) != cluster.CodeNotFound {
		return key, err
	}
	if len(input) >= 4 && strings.Trim(strings.ToLower(input), "0123456789abcdef-") == "" {
		allocs, _, _ := client.Allocations(c.Ctx(), api.Query{Prefix: resolve.IDPrefix(strings.ToLower(input)), Namespace: resolve.LookupNamespace(c)})
		allocs = slices.DeleteFunc(allocs, func(a api.AllocListStub) bool { return !strings.HasPrefix(a.ID.String(), strings.ToLower(input)) })
		if len(allocs) == 1 {
			return cluster.JobKey{Namespace: allocs[0].Namespace, ID: allocs[0].JobID}, nil
		}
	}
	if instances, _, failed := client.ServiceInstances(c.Ctx(), input, api.Query{}); failed == nil && len(instances) > 0 {
		return cluster.JobKey{Namespace: instances[0].Namespace, ID: instances[0].JobID}, nil
	}
	return key, err
}
