// Package projectrun is the program in the container of a project's run; see package syncjob.
//
// It reads the project's files, has the deployment engine plan and apply them, and reports to the servers.
// No person watches, so it asks nothing, and rolls back what fails. Its result is a report, not its output.
package projectrun

import (
	"context"
	"fmt"
	"os"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/server/api"
)

// Command returns the hidden command `cluster project run-task`. It succeeds once the final report is
// stored, whatever that says.
func Command(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "run-task", Hidden: true, Short: "plan or deploy a project in the container of its run", Example: "cluster project run-task",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "spec", Value: syncjob.SpecFile, Usage: "read the run's specification from `FILE`"},
			&cli.StringFlag{Name: "source", Value: syncjob.SourceDir, Usage: "read the project's files from `DIR`"},
		},
		Run: runTask,
	})
}

func runTask(c *cli.Context) error {
	if err := hideEnvironment(); err != nil {
		return fmt.Errorf("hide the run's token from the project's files: %w", err)
	}
	var spec api.ProjectRunSpec
	if err := atomicfile.ReadJSON(c.String("spec"), &spec); err != nil {
		return fmt.Errorf("read the run's specification: %w", err)
	}
	client, err := c.Client()
	if err != nil {
		return err
	}
	root := ""
	if spec.Kind != api.RunImages {
		if err = os.Chdir(c.String("source")); err == nil { // positions are relative to the working directory
			root, err = os.Getwd()
		}
		if err != nil {
			return fmt.Errorf("open the project's files: %w", err)
		}
	}
	send := func(ctx context.Context, report api.ProjectRunReportRequest) error {
		return client.ReportProjectRun(ctx, spec.Project, report, api.Query{Namespace: spec.Namespace})
	}
	r := newRun(c, client, spec, root, send)
	return r.reporter.run(c.Ctx(), r.execute)
}
