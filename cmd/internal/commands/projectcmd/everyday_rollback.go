// This file implements `cluster rollback`.

package projectcmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/cmd/internal/project/target"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/server/api"
)

func everydayRollback(app *cli.App) *cli.Command {
	return newEverydayCommand(app, cli.Spec{
		Name: "rollback", Short: "return to the previous deployment", Args: "[NAME [REVISION]]", MaxArgs: 2,
		Long: "It needs no files, also reverts the values from .env and secrets, and does not restore data. A project\n" +
			"can return to any REVISION that `cluster project history` lists. For a single service, a second\n" +
			"rollback undoes the first.\n\n" + target.NameHelp + "\n\n" + exitHelp,
		Example: "cluster rollback\ncluster rollback shop/web\ncluster rollback -dry-run shop 3",
		Flags:   rollbackFlags(),
	}, func(s *selection) error {
		if !s.Bool("dry-run") {
			if err := s.confirmUnnamed("Roll back", false); err != nil {
				return err
			}
		}
		if !s.IsProject() {
			return s.rollBackService()
		}
		return explainOldServer(s.Ctx(), s.client, rollBack(s.session))
	})
}

// previousVersion returns the newest earlier version that differs from the job, and has not failed to
// deploy, or nil. versions starts with the job.
func previousVersion(versions []*cluster.Job, failed map[uint64]bool) *cluster.Job {
	current := *versions[0]
	current.Stop, current.TaskGroups = false, slices.Clone(current.TaskGroups)
	for _, v := range versions[1:] {
		for i := range current.TaskGroups { // the autoscaler's versions are not deployments
			if g, earlier := &current.TaskGroups[i], v.Group(current.TaskGroups[i].Name); g.Scales() && earlier != nil {
				g.Count = earlier.Count
			}
		}
		if !v.Stop && !failed[v.Version] && cluster.Diff(&current, v, false).Type != cluster.DiffNone {
			return v
		}
	}
	return nil
}

// rollBackService reverts one job. In a project, that is a new revision.
func (s *selection) rollBackService() error {
	if err := s.checkWholeJobs("roll back"); err != nil {
		return err
	}
	job := s.Services[0].Job
	if job.Stop {
		return fmt.Errorf("roll back %s: it is stopped, and a rollback would start it: run `%s` first", s.Name, s.commandFor("start", s.Name))
	}
	if s.NArg() > 1 {
		return fmt.Errorf("roll back %s: only a whole project has revisions: omit the number, or use `%s VERSION`", s.Name, s.JobCommand("revert", job.Key()))
	}
	versions, _, err := s.client.JobVersions(s.Ctx(), job.ID, s.query())
	if err != nil {
		return err
	}
	deployments, _, err := s.client.JobDeployments(s.Ctx(), job.ID, s.query())
	if err != nil {
		return err
	}
	failed := map[uint64]bool{}
	for _, d := range deployments {
		failed[d.JobVersion] = failed[d.JobVersion] || d.Status == cluster.DeploymentFailed
	}
	previous := previousVersion(versions, failed)
	if previous == nil {
		return cluster.Errorf(cluster.CodeRejected, "roll back %s: it has no earlier version that has worked: deploy the earlier files with `cluster up`", s.Name)
	}
	s.Out.Line("A rollback returns %s to its version of %s. It does not restore data.", termfmt.OneLine(s.Name), s.Out.Timestamp(previous.SubmitTime))
	if s.Bool("dry-run") {
		display.DiffPrinter{Output: s.Out}.Job(cluster.Diff(job, previous, false))
		return nil
	}
	if project.WritesData(job) {
		s.warnOfStateful(s.Name)
		if err := s.confirmStateful(); err != nil {
			return err
		}
	}
	if err := s.revert(versions[0], previous); err != nil {
		return err
	}
	if s.Project != "" {
		if p, err := s.project(); err == nil && p.Source == api.SourceCLI { // otherwise the change is drift, which the next sync reverts
			projectcli.RecordRevision(s.Context, s.client, s.namespace, s.Project, p.Location)
		}
	}
	if s.Out.Line("Rolled back %s", termfmt.OneLine(s.Name)); s.Bool("detach") {
		return nil
	}
	return s.awaitServices([]string{job.ID})
}

// revert registers the earlier version. The engine also restores its values, and keeps it with its data.
// For a Kubernetes workload, the servers use the engine themselves.
func (s *selection) revert(job, earlier *cluster.Job) error {
	if s.Project == "" || job.Meta[cluster.MetaKubeObject] != "" {
		response, err := s.client.RevertJob(s.Ctx(), api.JobRevertRequest{JobID: job.ID, JobVersion: earlier.Version, EnforcePriorVersion: &job.Version}, s.query())
		if err == nil && response.Warnings != "" {
			s.warnAll(strings.Split(strings.TrimSpace(response.Warnings), "\n"))
		}
		return err
	}
	engine, err := s.engine()
	if err != nil {
		return err
	}
	request := deploy.RollbackRequest{Only: []string{job.ID}, Jobs: map[string]api.ProjectJobVersion{job.ID: {Version: earlier.Version, CreateIndex: earlier.CreateIndex}}}
	return deploy.RetryStale(func() error {
		plan, err := engine.PlanRollback(s.Ctx(), request)
		if err != nil {
			return err
		}
		for _, text := range plan.Warnings {
			s.progress.WarnOnce(text)
		}
		return engine.RollBack(s.Ctx(), plan, deploy.ApplyOptions{Detach: true})
	})
}
