// This file implements `cluster compose down`, `rm`, `stop`, `start` and `restart`.

package composecmd

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
)

// lifecycleCommands returns the commands other than `up` that start, stop or remove services.
func lifecycleCommands(app *cli.App) []*cli.Command {
	return []*cli.Command{composeDown(app), composeStop(app), composeStart(app), composeRestart(app),
		composeRemove(app), composeCreate(app), composeScale(app)}
}

func composeDown(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "down", Short: "stop and remove a project's services, and keep its data", Args: "[SERVICE…]", MaxArgs: -1,
		Long: "Services stop before those that they depend on. Host paths, paths in place, external volumes\n" +
			"and the files of NFS and SMB volumes with driver_opts are never deleted.",
		Example: "cluster compose down\ncluster compose down -v\ncluster compose -p shop down",
		Flags: composeFlags(
			&cli.BoolFlag{Name: "volumes", Aliases: []string{"v"}, Usage: "also delete the volumes that the project created, with their data"},
			&cli.BoolFlag{Name: "remove-orphans", Usage: "also remove services that are no longer in the files (COMPOSE_REMOVE_ORPHANS)"},
			&cli.StringFlag{Name: "rmi", Hidden: true, Usage: "no effect: built images are removed, and nodes collect unused ones"},
			stopTimeoutFlag(), projectcli.YesFlag()),
		Run: func(c *cli.Context) error {
			p, err := findProject(c, true)
			if err != nil {
				return err
			}
			return p.down()
		},
	})
}

func (p *composeProject) down() error {
	if p.Bool("volumes") && p.NArg() > 0 {
		return errors.New("remove services: -v applies to the whole project: delete single volumes with `cluster volume delete`")
	}
	if kind := p.String("rmi"); kind != "" && kind != "local" && kind != "all" {
		return fmt.Errorf("read flag --rmi %q: expected local or all", cli.TruncateInput(kind))
	}
	if err := p.remove(p.downRequest); err != nil {
		return err
	}
	if kept := p.engine.Record().Volumes; len(kept) > 0 && p.NArg() == 0 && !p.Bool("volumes") {
		p.Out.Line("Kept %s: %s", termfmt.Plural(len(kept), "volume"), strings.Join(kept, ", "))
	}
	return nil
}

// remove calls newRequest for each plan that it makes.
func (p *composeProject) remove(newRequest func() (deploy.DownRequest, error)) error {
	if err := p.engine.AwaitUnlocked(p.Ctx()); err != nil {
		return err
	}
	if err := p.checkDirectory("Remove"); err != nil {
		return err
	}
	return p.withStopTimeout(func() error { return p.Remove(p.engine, newRequest) })
}

// downRequest returns what the flags and the project's files select.
func (p *composeProject) downRequest() (r deploy.DownRequest, err error) {
	if err := p.engine.LoadJobs(p.Ctx()); err != nil { // the command may have waited for another
		return r, err
	}
	r = deploy.DownRequest{Origin: p.origin(), Volumes: p.Bool("volumes")}
	if p.NArg() > 0 {
		r.Jobs, err = p.selectJobs()
	} else if p.source != nil {
		r.KeepJobs = p.unselectedJobs()
		for _, v := range p.source.Volumes {
			if v.External {
				r.KeepVolumes = append(r.KeepVolumes, v.Name)
			}
		}
	}
	return r, err
}

// selectServices returns the deployed services that the arguments name, or else all but the orphans.
func (p *composeProject) selectServices() ([]deploy.Service, error) {
	services, err := p.deployedServices(p.Args().Slice(), false)
	if p.NArg() > 0 || selectsByName(p.Context) {
		return services, err
	}
	var orphans []string
	services = slices.DeleteFunc(services, func(s deploy.Service) bool {
		if p.isOrphan(s.Name) {
			orphans = append(orphans, s.Name)
		}
		return p.isOrphan(s.Name)
	})
	if len(orphans) > 0 {
		p.Out.Warn("services that are not in the project's files are left as they are: %s. To include them, run `cluster compose -p %s %s`",
			strings.Join(orphans, ", "), p.name, p.Command.Name)
	}
	return services, err
}

// selectJobs returns the jobs of selectServices.
func (p *composeProject) selectJobs() (ids []string, err error) {
	services, err := p.selectServices()
	for _, s := range services {
		owner := project.ServiceName(p.name, s.Job.ID)
		if p.NArg() > 0 && p.Command.Name != startCommandName && s.Job.Group(s.Name) == nil && !slices.Contains(p.Args().Slice(), owner) {
			return nil, fmt.Errorf("select service %q: it shares the network of %q, and starts and stops with it: name that service", s.Name, owner)
		}
		ids = lists.AppendUnique(ids, s.Job.ID)
	}
	return ids, err
}

// unselectedJobs returns the orphans and the services of inactive profiles, and says that they are kept.
func (p *composeProject) unselectedJobs() (kept []string) {
	orphans := p.engine.Orphans(p.source.DeclaredJobs(p.engine.Record()))
	if len(orphans) > 0 && !p.isEnabled("remove-orphans", "COMPOSE_REMOVE_ORPHANS") {
		p.warnOfOrphans(orphans)
		kept = orphans
	}
	for _, name := range p.source.DisabledServiceNames() {
		if id := project.JobID(p.name, name); slices.Contains(p.engine.JobIDs(), id) {
			p.Out.Warn("service %q is kept, because its profile is not active: add --profile %s", name, p.source.DisabledServices[name].Profiles[0])
			kept = append(kept, id)
		}
	}
	return kept
}

func composeStop(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "stop", Short: "stop services without removing them", Args: "[SERVICE…]", MaxArgs: -1,
		Long:    "Containers of `compose run` keep running.",
		Example: "cluster compose stop worker\ncluster compose stop -t 0", Flags: composeFlags(stopTimeoutFlag(), projectcli.YesFlag()),
		Run: func(c *cli.Context) error {
			p, ids, err := findProjectJobs(c)
			if err != nil {
				return err
			}
			return p.withStopTimeout(func() error { return p.engine.Stop(c.Ctx(), ids) })
		},
	})
}

func stopTimeoutFlag() cli.Flag {
	return &cli.IntFlag{Name: "timeout", Aliases: []string{"t"}, DefaultText: "stop_grace_period",
		Usage: "kill containers that have not stopped after `SECONDS`"}
}

// withStopTimeout applies --timeout to the containers that stop during run.
func (p *composeProject) withStopTimeout(run func() error) error {
	if !p.IsSet("timeout") {
		return run()
	}
	seconds := p.Int("timeout")
	if seconds < 0 {
		return fmt.Errorf("read flag --timeout %d: expected 0 or more seconds", seconds)
	}
	services, err := p.deployedServices(nil, false)
	if err != nil {
		return err
	}
	var shorter []string
	for _, s := range services {
		task := s.Job.TaskGroups[0].Task(s.Name)
		if task != nil && task.KillTimeout.Seconds() < float64(seconds) && (p.NArg() == 0 || slices.Contains(p.Args().Slice(), s.Name)) {
			shorter = append(shorter, fmt.Sprintf("%s (%s)", s.Name, task.KillTimeout))
		}
	}
	if len(shorter) > 0 {
		p.WarnOnce(fmt.Sprintf("--timeout cannot extend the grace period of %s: set stop_grace_period", strings.Join(shorter, ", ")))
	}
	defer p.engine.LimitStops(p.Ctx(), time.Duration(min(seconds, math.MaxInt32))*time.Second)()
	return run()
}

// findProjectToChange returns a deployed project, if it may be changed from this directory.
func findProjectToChange(c *cli.Context) (*composeProject, error) {
	p, err := findProject(c, true)
	if err != nil {
		return nil, err
	}
	return p, p.checkDirectory("Change")
}

// findProjectJobs returns a deployed project and the jobs that the arguments select, at least one.
func findProjectJobs(c *cli.Context) (*composeProject, []string, error) {
	p, err := findProjectToChange(c)
	if err != nil {
		return nil, nil, err
	}
	ids, err := p.selectJobs()
	if err == nil && len(ids) == 0 {
		err = p.errNotDeployed()
	}
	return p, ids, err
}

func (p *composeProject) errNotDeployed() error {
	return cluster.Errorf(cluster.CodeNotFound, "project %q has no services in namespace %q: start it with `cluster up`, or see `cluster compose ls`", p.name, p.namespace)
}

const startCommandName = "start"

func composeStart(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: startCommandName, Short: "start services that have stopped or exited", Args: "[SERVICE…]", MaxArgs: -1,
		Long:    "The services, and those that they depend on, start with the settings of their last `up`, in new\ncontainers. The command waits until they are healthy.",
		Example: "cluster compose start worker",
		Flags:   composeFlags(&cli.BoolFlag{Name: "wait", Hidden: true, Usage: "the default"}, waitTimeoutFlag(), projectcli.YesFlag()),
		Run: func(c *cli.Context) error {
			p, ids, err := findProjectJobs(c)
			if err != nil {
				return err
			}
			return p.explain(p.engine.Start(c.Ctx(), p.engine.WithDependencies(ids), p.startOptions()))
		},
	})
}

func (p *composeProject) startOptions() deploy.StartOptions {
	return deploy.StartOptions{Condition: p.condition, Timeout: p.waitTimeout()}
}

func (p *composeProject) condition(service, dependency string) string {
	return p.dependency(service, dependency).Condition
}

// dependency returns how a service depends on another: as the project's files say, or without them as
// it was deployed. The result is zero if it does not.
func (p *composeProject) dependency(service, other string) project.Dependency {
	if p.source != nil && !p.isOrphan(service) {
		d := p.source.AllServices()[service].DependsOn[other]
		return project.Dependency{Condition: d.Condition, Restart: d.Restart}
	}
	return p.engine.Dependency(service, other)
}

func composeRestart(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "restart", Short: "restart services, one replica at a time", Args: "[SERVICE…]", MaxArgs: -1,
		Long: "Services that depend on them with restart: true restart afterwards. With --timeout, all replicas\n" +
			"stop at once. Changes to the project's files are not applied: use `up` for that.",
		Example: "cluster compose restart web",
		Flags: composeFlags(&cli.BoolFlag{Name: "no-deps", Usage: "do not restart the services that depend on them"},
			stopTimeoutFlag(), projectcli.YesFlag()),
		Run: restartServices,
	})
}

func restartServices(c *cli.Context) error {
	p, err := findProjectToChange(c)
	if err != nil {
		return err
	}
	services, err := p.selectServices()
	if err == nil && len(services) == 0 {
		err = p.errNotDeployed()
	}
	if c.NArg() == 0 {
		services = slices.DeleteFunc(services, func(s deploy.Service) bool { return s.Job.Meta[project.MetaHookOf] != "" })
	}
	if err == nil && !c.Bool("no-deps") {
		services, err = p.engine.WithRestartedDependents(c.Ctx(), services, p.dependency)
	}
	if err != nil {
		return err
	}
	if p.source != nil {
		p.engine.WarnOfChangedPaths(c.Ctx(), p.files, services)
	}
	if !c.IsSet("timeout") {
		return p.explain(p.engine.Restart(c.Ctx(), services, p.startOptions()))
	}
	var ids []string
	for _, s := range services {
		ids = lists.AppendUnique(ids, s.Job.ID)
	}
	if err := p.withStopTimeout(func() error { return p.engine.Stop(c.Ctx(), ids) }); err != nil {
		return err
	}
	return p.explain(p.engine.Start(c.Ctx(), ids, p.startOptions()))
}

func composeRemove(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "rm", Short: "remove services that have stopped or exited", Args: "[SERVICE…]", MaxArgs: -1,
		Long:    "A service is kept while one of its replicas runs. Named volumes are always kept.",
		Example: "cluster compose rm -f\ncluster compose rm --stop --volumes worker",
		Flags: composeFlags(
			&cli.BoolFlag{Name: "yes", Aliases: []string{"y", "force", "f"}, Usage: "do not ask for confirmation"},
			&cli.BoolFlag{Name: "stop", Aliases: []string{"s"}, Usage: "also stop and remove services that run"},
			&cli.BoolFlag{Name: "volumes", Aliases: []string{"v"}, Usage: "also delete their anonymous volumes, with their data"}),
		Run: removeServices,
	})
}

func removeServices(c *cli.Context) error {
	p, err := findProject(c, true)
	if err != nil {
		return err
	}
	ids, err := p.selectJobs()
	if err != nil {
		return err
	}
	request, err := p.engine.RemovalOf(c.Ctx(), ids, c.Bool("stop"))
	if err != nil {
		return err
	}
	if len(request.Jobs) == 0 {
		c.Out.Line("Project %q has no stopped services to remove", p.name)
		return nil
	}
	var names []string
	for _, id := range request.Jobs {
		names = append(names, project.ServiceName(p.name, id))
	}
	if err := projectcli.Ask(p.Context, fmt.Sprintf("Remove %s?", strings.Join(names, ", "))); err != nil {
		return err
	}
	request.Origin, request.Volumes = p.origin(), c.Bool("volumes")
	return p.remove(func() (deploy.DownRequest, error) { return request, nil })
}
