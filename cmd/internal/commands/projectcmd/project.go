// Package projectcmd implements `cluster project`, and the everyday commands such as `cluster up`. The
// servers and the deployment engine decide and make the changes.
package projectcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/project/target"
	"github.com/cluster/cluster/server/api"
)

// Command returns `cluster project`. task is the hidden command that runs in a project's container.
func Command(app *cli.App, task *cli.Command) *cli.Command {
	return cli.ParentCommand("project", "manage applications as a whole, and deploy them from Git",
		addCommand(app), updateCommand(app), listCommand(app), statusCommand(app), logsCommand(app), diffCommand(app), syncCommand(app),
		cancelCommand(app), pauseCommand(app), resumeCommand(app), updatesCommand(app), historyCommand(app), rollbackCommand(app),
		stopCommand(app), startCommand(app), removeCommand(app), task)
}

// session is one command's connection to the project that its first argument names.
type session struct {
	*cli.Context
	client          *api.Client
	name, namespace string
	printed         map[string]bool // the parts of runs; one that follows a confirmation repeats them
}

// newCommand returns a command whose first argument is a project.
func newCommand(app *cli.App, spec cli.Spec, run func(*session) error) *cli.Command {
	if spec.Args == "" {
		spec.Args, spec.MinArgs, spec.MaxArgs = "NAME", 1, 1
	}
	spec.Run = func(c *cli.Context) (err error) {
		s := &session{Context: c, name: c.Args().First(), namespace: c.Namespace(cluster.DefaultNamespace), printed: map[string]bool{}}
		switch {
		case s.name == "" || strings.Contains(s.name, "/"):
			return fmt.Errorf("invalid project name %q: give a name such as shop as the first argument", cli.TruncateInput(s.name))
		case s.namespace == cluster.AllNamespaces:
			return target.ErrOneNamespace
		}
		if s.client, err = c.Client(); err != nil {
			return err
		}
		return explainOldServer(c.Ctx(), s.client, run(s))
	}
	return app.NewCommand(spec)
}

// explainOldServer explains the response of a server that lacks the routes.
func explainOldServer(ctx context.Context, client *api.Client, err error) error {
	if cluster.CodeOf(err) != cluster.CodeNotFound {
		return err
	}
	if _, _, listErr := client.Projects(ctx, api.Query{Namespace: cluster.AllNamespaces}); cluster.CodeOf(listErr) == cluster.CodeNotFound {
		return errors.New("manage projects: a server runs a version that does not support them: upgrade it with `cluster upgrade`")
	}
	return err
}

func (s *session) query() api.Query { return api.Query{Namespace: s.namespace} }

func (s *session) project() (*api.Project, error) {
	p, _, err := s.client.Project(s.Ctx(), s.name, s.query())
	return p, err
}

// command returns a command line for the project.
func (s *session) command(verb string) string {
	return api.ProjectCommand(verb, s.namespace, s.name)
}

func (s *session) warnAll(warnings []string) {
	for _, text := range warnings {
		s.Out.Warn("%s", text)
	}
}
