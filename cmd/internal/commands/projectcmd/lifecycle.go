// This file implements the commands that pause, stop, start, roll back and remove a project.

package projectcmd

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/server/api"
)

func pauseCommand(app *cli.App) *cli.Command {
	return newCommand(app, cli.Spec{
		Name: "pause", Short: "stop deploying a project automatically",
		Long:    "Its services keep running, and a deployment in progress continues. Polls and image checks go on.",
		Example: "cluster project pause shop",
	}, func(s *session) error {
		err := s.client.PauseProject(s.Ctx(), s.name, true, s.query())
		if err == nil {
			s.Out.Line("Paused project %q. Its services keep running; undo this with `%s`", s.name, s.command("resume"))
		}
		return err
	})
}

func resumeCommand(app *cli.App) *cli.Command {
	return newCommand(app, cli.Spec{Name: "resume", Short: "deploy a paused project automatically again", Example: "cluster project resume shop"},
		func(s *session) error {
			err := s.client.PauseProject(s.Ctx(), s.name, false, s.query())
			if err == nil {
				s.Out.Line("Resumed project %q: see `%s`", s.name, s.command("status"))
			}
			return err
		})
}

// printChange prints the jobs that a request has changed, or the message for none.
func (s *session) printChange(change *api.ProjectChange, err error, verb, none string) error {
	if err != nil {
		return err
	}
	s.warnAll(change.Warnings)
	if len(change.Jobs) == 0 {
		s.Out.Line("Project %q %s", s.name, none)
	} else {
		s.Out.Line("%s %s", verb, s.serviceNames(change.Jobs...))
	}
	return nil
}

func stopCommand(app *cli.App) *cli.Command {
	return newCommand(app, cli.Spec{
		Name: "stop", Short: "stop a project's services", Long: "Dependents stop first. Volumes stay, and a sync does not start the services again.",
		Example: "cluster project stop shop",
	}, func(s *session) error {
		change, err := s.client.StopProject(s.Ctx(), s.name, s.query())
		return s.printChange(change, err, "Stopped", "has no running service")
	})
}

func startCommand(app *cli.App) *cli.Command {
	return newCommand(app, cli.Spec{
		Name: "start", Short: "start a project's stopped services, and wait until they are healthy", Example: "cluster project start shop",
	}, func(s *session) error {
		change, err := s.client.StartProject(s.Ctx(), s.name, s.query())
		return s.printChange(change, err, "Started", "has no stopped service")
	})
}

func rollbackCommand(app *cli.App) *cli.Command {
	return newCommand(app, cli.Spec{
		Name: "rollback", Short: "revert a project's jobs to an earlier revision", Args: "NAME [REVISION]", MinArgs: 1, MaxArgs: 2,
		Long: "Without REVISION, it reverts to the last one that differs from what runs. A rollback does not restore\n" +
			"data: an older version of a service may not read a volume that a newer one has migrated. The commit\n" +
			"that was rolled back is not deployed again before `cluster project sync`, or a change to its files.\n\n" +
			"It also reverts interpolated and secret values, and prints their names. Kubernetes workloads get their\n" +
			"earlier manifests, with the current Secrets, claims, Services, routes and policies.\n\n" + exitHelp,
		Example: "cluster project rollback shop\ncluster project rollback -dry-run shop 3",
		Flags:   rollbackFlags(),
	}, rollBack)
}

func rollbackFlags() []cli.Flag {
	return []cli.Flag{&cli.BoolFlag{Name: "dry-run", Usage: "show what would change, and change nothing"}, detachFlag(), projectcli.YesFlag()}
}

// serviceNames returns the names of a project's jobs, as one line.
func (s *session) serviceNames(ids ...string) string {
	var names []string
	for _, id := range ids {
		names = append(names, s.name+"/"+project.ServiceName(s.name, id))
	}
	return termfmt.OneLine(strings.Join(names, ", "))
}

// warnOfStateful names the services whose rollback leaves their data as it is.
func (s *session) warnOfStateful(names string) {
	s.Out.Warn("%s may have migrated the data in a volume. If the older version cannot read it, and you have not restored a backup yet, do so: see `cluster backup restore -h`", names)
}

func (s *session) confirmStateful() error {
	return projectcli.Ask(s.Context, "Roll back the services, and leave the data as it is now?")
}

func (s *session) confirmSourceDeletion() error {
	return projectcli.Ask(s.Context, fmt.Sprintf("Delete the stored source of project %q? The cluster has no other copy.", s.name))
}

func rollBack(s *session) (err error) {
	r := api.ProjectRollbackRequest{DryRun: true}
	if text := s.Args().Get(1); text != "" {
		if r.Revision, err = strconv.Atoi(text); err != nil || r.Revision < 1 {
			return fmt.Errorf("invalid revision %q: use a number from `%s`", cli.TruncateInput(text), s.command("history"))
		}
	}
	plan, err := s.client.RollBackProject(s.Ctx(), s.name, r, s.query())
	if err != nil {
		return err
	}
	if err := s.printChange(plan, nil, fmt.Sprintf("A rollback to revision %d changes", plan.Revision), "already runs that revision"); err != nil || len(plan.Jobs) == 0 {
		return err
	}
	for _, id := range slices.Sorted(maps.Keys(plan.Values)) {
		s.Out.Line("It reverts these values of %s: %s", s.serviceNames(id), termfmt.OneLine(strings.Join(plan.Values[id], ", ")))
	}
	s.Out.Line("A rollback does not restore data.")
	if len(plan.Stateful) > 0 {
		s.warnOfStateful(s.serviceNames(plan.Stateful...))
	}
	if s.Bool("dry-run") {
		return nil
	}
	if len(plan.Stateful) > 0 {
		if err := s.confirmStateful(); err != nil {
			return err
		}
	}
	if _, err := s.client.RollBackProject(s.Ctx(), s.name, api.ProjectRollbackRequest{Revision: plan.Revision}, s.query()); err != nil {
		return err
	}
	if s.Out.Line("Rolled back to revision %d", plan.Revision); s.Bool("detach") {
		return nil
	}
	if err := s.awaitServices(plan.Jobs); err != nil {
		return err
	}
	return s.printServices()
}

// awaitServices waits until the jobs are healthy, or one has failed.
func (s *session) awaitServices(ids []string) error {
	var running []string
	engineName := ""
	for _, id := range ids {
		job, _, err := s.client.Job(s.Ctx(), id, s.query())
		if err != nil {
			return err
		}
		if engineName = job.Meta[project.MetaProject]; !job.Stop && !job.IsTemplate() {
			running = append(running, id)
		}
	}
	engine := deploy.New(deploy.Config{Name: engineName, Namespace: s.namespace, Client: s.client, OnEvent: projectcli.NewProgress(s.Context).PrintEvent})
	return projectcli.Explain(s.Context, s.client, cluster.JobKey{Namespace: s.namespace, ID: s.name}, engine.AwaitRollouts(s.Ctx(), running))
}

func removeCommand(app *cli.App) *cli.Command {
	return newCommand(app, cli.Spec{
		Name: "remove", Short: "stop deploying a project, and with -down remove its services",
		Long:    "Deletes the project's settings, deploy key and stored sources. Its volumes and its variable always stay.",
		Example: "cluster project remove shop\ncluster project remove -down shop",
		Flags:   []cli.Flag{&cli.BoolFlag{Name: "down", Usage: "also stop and remove its jobs"}, projectcli.YesFlag()},
	}, func(s *session) error {
		p, err := s.project()
		if err != nil {
			return err
		}
		if p.Settings == nil && p.TotalServices > 0 && !s.Bool("down") {
			return fmt.Errorf("project %q has only jobs, and no settings to remove: add -down to remove the jobs", s.name)
		}
		if p.Source == api.SourceUpload {
			if err := s.confirmSourceDeletion(); err != nil {
				return err
			}
		}
		if err := s.client.DeleteProject(s.Ctx(), s.name, s.query()); err != nil {
			return err
		}
		switch {
		case p.TotalServices == 0:
			s.Out.Line("Removed project %q", s.name)
		case !s.Bool("down"):
			s.Out.Line("Project %q is no longer synced. Its services keep running: remove them with `%s`", s.name, s.command("remove -down"))
		default:
			change, err := s.client.DownProject(s.Ctx(), s.name, s.query())
			if err := s.printChange(change, err, "Removed", "has no jobs"); err != nil {
				return err
			}
			for _, v := range p.Volumes {
				s.Out.Line("Volume %s stays", termfmt.OneLine(v.Name))
			}
		}
		return nil
	})
}
