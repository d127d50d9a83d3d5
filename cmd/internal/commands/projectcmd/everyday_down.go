// This file implements `cluster down`.

package projectcmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/cmd/internal/project/projectfiles"
	"github.com/cluster/cluster/cmd/internal/project/target"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/server/api"
)

func everydayDown(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "down", Short: "remove an application, and keep its data", Args: "[NAME]", MaxArgs: 1,
		Long: "Volumes, backups and logs stay, and `cluster up` finds them again. A project from Git is no longer\n" +
			"synced, and its settings and deploy key are deleted. Without a name, the command asks first.\n\n" + target.NameHelp,
		Example: "cluster down\ncluster down shop/worker\ncluster down -v staging",
		Flags: []cli.Flag{&cli.BoolFlag{Name: "volumes", Aliases: []string{"v"}, Usage: "also delete the volumes that the project created, with their data"},
			target.ProjectFlag(), projectcli.YesFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			r, err := target.NewResolver(c, client)
			if err != nil {
				return err
			}
			r.Removed = c.Bool("volumes")
			t, err := r.ResolveArgument(0)
			if err != nil {
				return err
			}
			return removeServices(newSelection(c, client, t))
		},
	})
}

func removeServices(s *selection) error {
	if err := s.checkWholeJobs("remove"); err != nil {
		return err
	}
	if s.Bool("volumes") && !s.IsProject() {
		return fmt.Errorf("remove %s: -v applies to a whole project: delete single volumes with `cluster volume delete`", s.Name)
	}
	if err := s.checkOneFormat(); err != nil {
		return err
	}
	if err := s.confirmUnnamed("Remove", true); err != nil {
		return err
	}
	if s.Project == "" {
		return s.removeJob()
	}
	p, err := s.project()
	if target.IsUnknown(err) {
		p = new(api.Project)
	} else if err != nil {
		return err
	}
	if s.IsProject() && p.Source == api.SourceUpload {
		if err := s.confirmSourceDeletion(); err != nil {
			return err
		}
	}
	hasSettings := s.IsProject() && p.Settings != nil
	if hasSettings && !s.Bool("volumes") { // first, so that no sync deploys it again; -v has a question that can keep it
		if err := s.client.DeleteProject(s.Ctx(), s.Project, s.query()); err != nil {
			return err
		}
	}
	if s.EngineName == kube.EngineName(s.Project) {
		err = s.deleteObjects()
	} else {
		err = s.removeJobs()
	}
	switch {
	case err != nil:
		return err
	case !s.IsProject() && p.Source == api.SourceGit:
		s.Out.Warn("the next sync deploys %s again, unless you remove it from the repository", s.Name)
	case hasSettings && s.Bool("volumes"):
		if err := s.client.DeleteProject(s.Ctx(), s.Project, s.query()); err != nil {
			return fmt.Errorf("the services are removed, but the project's settings are not, so a sync can deploy them again: %w", err)
		}
	}
	if s.IsProject() && !s.Bool("volumes") && len(p.Volumes) > 0 {
		var names []string
		for _, v := range p.Volumes {
			names = append(names, v.Name)
		}
		s.Out.Line("Kept %s: %s", termfmt.Plural(len(names), "volume"), termfmt.OneLine(strings.Join(names, ", ")))
	}
	return nil
}

// removeJob removes a job outside a project.
func (s *selection) removeJob() error {
	engine, err := s.engine()
	if err == nil {
		err = engine.Stop(s.Ctx(), []string{s.Name})
	}
	if err == nil {
		_, err = s.client.DeregisterJob(s.Ctx(), s.Name, true, s.query())
	}
	if err == nil {
		s.progress.PrintEvent(deploy.ServiceChanged{Service: s.Name, Status: deploy.ServiceRemoved})
	}
	return err
}

func (s *selection) removeJobs() error {
	engine, err := s.engine()
	if err != nil {
		return err
	}
	if err := engine.AwaitUnlocked(s.Ctx()); err != nil {
		return err
	}
	request := deploy.DownRequest{Volumes: s.Bool("volumes")}
	if !s.IsProject() {
		request.Jobs = s.jobs(anyJob)
	}
	// The project may have created a volume that its files now declare as external.
	if local, err := projectfiles.Find(nil, s.App.Getenv); err == nil && request.Volumes {
		if request.KeepVolumes, err = local.ExternalVolumes(s.Ctx()); err != nil && s.Dir != "" {
			return fmt.Errorf("%w\nThe files say which volumes are external, so nothing was removed", err)
		}
	}
	return s.progress.Remove(engine, func() (deploy.DownRequest, error) { return request, nil })
}

// deleteObjects deletes the stored objects of manifests, which would otherwise keep their routes.
func (s *selection) deleteObjects() error {
	args := slices.Concat([]string{"kube", "delete", "-namespace=" + s.namespace, "-project=" + s.Project},
		s.GivenFlags(cli.FindFlag(s.Context.Command.Flags, "volumes"), projectcli.YesFlag()))
	if !s.IsProject() {
		args = append(args, s.Services[0].Job.Meta[cluster.MetaKubeObject])
	}
	return s.Invoke(args...)
}
