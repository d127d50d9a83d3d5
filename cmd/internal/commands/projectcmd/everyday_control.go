// This file implements `cluster stop`, `start` and `restart`.

package projectcmd

import (
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/cmd/internal/project/target"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/server/api"
)

// resolveNames resolves all arguments before anything is changed. With none, that is one project.
func resolveNames(c *cli.Context, client *api.Client) (all []*selection, _ error) {
	r, err := target.NewResolver(c, client)
	if err != nil {
		return nil, err
	}
	for i := range max(c.NArg(), 1) {
		t, err := r.ResolveArgument(i)
		if err != nil {
			return nil, err
		}
		all = append(all, newSelection(c, client, t))
	}
	return all, nil
}

// forEachName returns the action of a command that takes any number of names.
func forEachName(run func(*selection) error) func(*cli.Context, *api.Client) error {
	return func(c *cli.Context, client *api.Client) error {
		all, err := resolveNames(c, client)
		for i := 0; i < len(all) && err == nil; i++ {
			err = run(all[i])
		}
		return err
	}
}

// jobStopFlags are those of `job stop` that do not apply to a project or a service.
var jobStopFlags = []string{"purge", "purge-logs", "detach", "eval-priority", "no-shutdown-delay"}

func everydayStop(app *cli.App, spec cli.Spec) *cli.Command {
	stopJobs := spec.RunWithClient
	spec.Name, spec.Short, spec.Args, spec.MinArgs = "stop", "stop services, and keep them for `cluster start`", "[NAME…]", 0
	spec.Long = "Services stop before those that they depend on. Without a name, the command asks first.\n\n" + target.NameHelp + "\n" +
		"A job's ID or ID prefix takes precedence, and makes this `cluster job stop`, to which the other flags apply."
	spec.Example = "cluster stop\ncluster stop shop/worker\ncluster stop -p staging"
	cli.FindFlag(spec.Flags, "yes").(*cli.BoolFlag).Aliases = []string{"y"}
	spec.Flags = append(spec.Flags, target.ProjectFlag())
	spec.RunWithClient = func(c *cli.Context, client *api.Client) error {
		jobFlag := slices.IndexFunc(jobStopFlags, c.IsSet)
		jobs, jobErr := matchingJobs(c, client)
		all, err := resolveNames(c, client)
		switch {
		case jobs != nil && (err != nil || jobFlag >= 0 || !meansServices(c, all, jobs)), err != nil && c.Bool("purge-logs") && c.NArg() > 0:
			warnOfOtherServices(c, client, jobs)
			return stopJobs(c, client)
		case err != nil && jobErr != nil && cluster.CodeOf(jobErr) != cluster.CodeNotFound: // such as an ambiguous prefix
			return jobErr
		case err != nil:
			return err
		case jobFlag >= 0:
			return fmt.Errorf("read flag -%s: it applies only to a job's ID, so nothing was stopped; `%s` removes services", jobStopFlags[jobFlag], all[0].commandFor("down", all[0].Name))
		}
		for i := 0; i < len(all) && err == nil; i++ {
			err = stopServices(all[i])
		}
		return err
	}
	return app.NewCommand(spec)
}

// matchingJobs returns the job that each argument is the ID or ID prefix of, or nil if one has none.
func matchingJobs(c *cli.Context, client *api.Client) (ids []string, _ error) {
	if c.IsSet("project") {
		return nil, nil
	}
	for _, input := range c.Args().Slice() {
		key, err := resolve.Job(c, client, input)
		if err != nil {
			return nil, err
		}
		ids = append(ids, key.ID)
	}
	return ids, nil
}

// meansServices reports whether names that also match jobs are taken as projects and services. That
// never changes what the command does unasked: a name selects just its job, or it is a prefix of
// another that would need a confirmation.
func meansServices(c *cli.Context, all []*selection, jobs []string) bool {
	return slices.EqualFunc(all, jobs, func(s *selection, id string) bool {
		isID := slices.Contains(c.Args().Slice(), id)
		if !slices.Equal(s.jobs(anyJob), []string{id}) {
			return !isID && !c.Bool("yes")
		}
		return !isID && s.otherOrigin() == "" || s.Dir != "" && s.otherOrigin() == "" && !s.Services[0].Job.IsTemplate()
	})
}

// warnOfOtherServices names the services of this directory's project that the arguments do not stop.
func warnOfOtherServices(c *cli.Context, client *api.Client, jobs []string) {
	for i, id := range jobs {
		if t, err := target.Here(c, client, c.Args().Get(i)); err == nil && t.Services[0].Job.ID != id {
			c.Out.Warn("%q matches the job %q, which takes precedence: for this directory's service, use %s", c.Args().Get(i), id, t.Name)
		}
	}
}

// checkWholeJobs refuses a part of a job, which cannot be started, stopped or removed on its own.
func (s *selection) checkWholeJobs(verb string) error {
	if s.IsProject() {
		return nil
	}
	switch service := s.Services[0]; {
	case service.Name != service.Job.DisplayName() && s.Project != "":
		return fmt.Errorf("%s %s: it shares the network of %s, and comes and goes with it: name that service", verb, s.Name, service.Job.DisplayName())
	case s.Name != service.Name:
		return fmt.Errorf("%s %s: this command applies to all containers of a service: name %s, or use `%s`", verb, s.Name, service.Name, s.commandFor("restart", s.Name))
	}
	return nil
}

func stopServices(s *selection) error {
	if err := s.checkWholeJobs("stop"); err != nil {
		return err
	}
	ids := s.jobs(project.IsStoppable)
	if len(ids) == 0 {
		s.Out.Line("%s is not running", termfmt.OneLine(s.Name))
		return nil
	}
	if err := s.confirmUnnamed("Stop", true); err != nil {
		return err
	}
	engine, err := s.engine()
	if err != nil {
		return err
	}
	return engine.Stop(s.Ctx(), ids)
}

func everydayStart(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "start", Short: "start services that have stopped or exited", Args: "[NAME…]", MaxArgs: -1,
		Long: "The services, and those that they depend on, start as they were last deployed. The command waits\n" +
			"until they are healthy. A one-shot service that has completed runs again only if it is named.\n\n" + target.NameHelp + "\n\n" + exitHelp,
		Example: "cluster start\ncluster start shop/worker", Flags: []cli.Flag{target.ProjectFlag(), projectcli.YesFlag()},
		RunWithClient: forEachName(startServices),
	})
}

func startServices(s *selection) error {
	if err := s.checkWholeJobs("start"); err != nil {
		return err
	}
	if err := s.confirmUnnamed("Start", false); err != nil {
		return err
	}
	engine, err := s.engine()
	if err != nil {
		return err
	}
	// A job that a deployment or a rollback has stopped is no longer a part of the project.
	isStartable := func(job *cluster.Job) bool { return (job.Stop || !job.IsBatch()) && !engine.Record().HasStopped(job) }
	ids := s.jobs(func(job *cluster.Job) bool { return !s.IsProject() || isStartable(job) })
	if len(ids) == 0 {
		s.Out.Line("%s has no service to start", termfmt.OneLine(s.Name))
		return nil
	}
	for _, id := range engine.WithDependencies(ids) {
		if slices.Contains(ids, id) {
			continue
		}
		job, _, err := s.client.Job(s.Ctx(), id, s.query())
		if err != nil {
			return err
		}
		if isStartable(job) {
			ids = append(ids, id)
		}
	}
	start := engine.Start
	if p, err := s.project(); s.Project != "" && err == nil && p.Source == api.SourceGit {
		start = engine.StartLocked // the leader syncs the commits that the jobs have missed as soon as the first one starts
	}
	err = start(s.Ctx(), ids, deploy.StartOptions{})
	if err == nil && s.progress.IsSilent() {
		s.Out.Line("%s is already running", termfmt.OneLine(s.Name))
	}
	return s.explain(err)
}

func everydayRestart(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "restart", Short: "restart services, one container at a time", Args: "[NAME…]", MaxArgs: -1,
		Long: "Containers that have stopped are started. One-shot and scheduled services are left out unless they\n" +
			"are named. Changes to the files are not applied: use `cluster up` for that.\n\n" + target.NameHelp + "\n\n" + exitHelp,
		Example: "cluster restart shop/web\ncluster restart shop/web-2", Flags: []cli.Flag{target.ProjectFlag(), projectcli.YesFlag()},
		RunWithClient: forEachName(restartServices),
	})
}

func restartServices(s *selection) error {
	if err := s.confirmUnnamed("Restart", false); err != nil {
		return err
	}
	if s.Container != "" {
		return s.restartContainers()
	}
	engine, err := s.engine()
	if err != nil {
		return err
	}
	var services []deploy.Service
	for _, service := range s.Services {
		if !s.IsProject() || !service.Job.IsBatch() && !engine.Record().HasStopped(service.Job) {
			services = append(services, engineServices(service)...)
		}
	}
	if len(services) == 0 {
		s.Out.Line("%s has no long-running service to restart", termfmt.OneLine(s.Name))
		return nil
	}
	if s.Project != "" && !s.IsProject() {
		if services, err = engine.WithRestartedDependents(s.Ctx(), services, engine.Dependency); err != nil {
			return err
		}
	}
	return s.explain(engine.Restart(s.Ctx(), services, deploy.StartOptions{}))
}

// restartContainers restarts the selected replicas in place.
func (s *selection) restartContainers() error {
	service := s.Services[0]
	var r api.Restart
	if service.Task != "" {
		r.Tasks = []string{service.Task}
	}
	allocs, _, err := s.client.JobAllocations(s.Ctx(), service.Job.ID, false, s.query())
	if err != nil {
		return err
	}
	if allocs = slices.DeleteFunc(allocs, func(a api.AllocListStub) bool { return !s.Selects(a) }); len(allocs) == 0 {
		return s.ErrNoContainer(s.Context)
	}
	if allocs = r.Choose(allocs); len(allocs) == 0 {
		return fmt.Errorf("restart %s: it is not running: start it with `%s`", s.Name, s.commandFor("start", service.Job.DisplayName()))
	}
	for _, a := range allocs {
		if err := s.client.Restart(s.Ctx(), r, a); err != nil {
			return fmt.Errorf("restart %s: %w", a.Container(service.Task), err)
		}
		s.progress.PrintEvent(deploy.StepDone{Step: deploy.ContainerRestarted, Name: a.Container(service.Task)})
	}
	return nil
}
