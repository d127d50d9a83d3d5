// This file implements `cluster compose down`, `stop`, `start` and `restart`.

package composecmd

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/internal/deploy"
	"github.com/cluster/cluster/internal/project"
)

// lifecycleCommands returns the commands other than `up` that start, stop or remove services.
func lifecycleCommands(app *cli.App) []*cli.Command {
	return []*cli.Command{composeDown(app), composeStop(app), composeStart(app), composeRestart(app)}
}

func composeDown(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "down", Short: "stop and remove a project's services, and keep its data", Args: "[SERVICE…]", MaxArgs: -1,
		Long: "Services stop before those that they depend on. Host paths, external volumes and the files of\n" +
			"NFS and SMB volumes with driver_opts are never deleted.",
		Example: "cluster compose down\ncluster compose down -v\ncluster compose -p shop down",
		Flags: composeFlags(
			&cli.BoolFlag{Name: "volumes", Aliases: []string{"v"}, Usage: "also delete the volumes that the project created, with their data"},
			&cli.BoolFlag{Name: "remove-orphans", Usage: "also remove services that are no longer in the files (COMPOSE_REMOVE_ORPHANS)"},
			yesFlag()),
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
	if err := p.engine.AwaitUnlocked(p.Ctx()); err != nil {
		return err
	}
	if err := p.checkDirectory("Remove"); err != nil {
		return err
	}
	if err := retryStale(p.planAndRemove); err != nil {
		return err
	}
	if kept := p.engine.Record().Volumes; len(kept) > 0 && p.NArg() == 0 && !p.Bool("volumes") {
		p.Out.Line("Kept %s: %s", termfmt.Plural(len(kept), "volume"), strings.Join(kept, ", "))
	}
	return nil
}

func (p *composeProject) planAndRemove() error {
	request, err := p.downRequest()
	if err != nil {
		return err
	}
	plan, err := p.engine.PlanDown(p.Ctx(), request)
	if err != nil {
		return err
	}
	if err := p.confirm(plan.Confirmations); err != nil {
		return err
	}
	if len(plan.Jobs)+len(plan.Volumes) == 0 {
		p.Out.Line("Project %q has nothing to remove", p.name)
	}
	return p.engine.Down(p.Ctx(), plan, p.confirmed)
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

// selectJobs returns the jobs of the services that the arguments name, or all jobs of the project.
func (p *composeProject) selectJobs() (ids []string, err error) {
	if p.NArg() == 0 {
		return p.engine.JobIDs(), nil
	}
	services, err := p.deployedServices(p.Args().Slice(), false)
	for _, s := range services {
		if owner := project.ServiceName(p.name, s.Job.ID); s.Job.Group(s.Name) == nil && !slices.Contains(p.Args().Slice(), owner) {
			return nil, fmt.Errorf("select service %q: it shares the network of %q, and starts and stops with it: name that service", s.Name, owner)
		}
		ids = appendUnique(ids, s.Job.ID)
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
		Example: "cluster compose stop worker", Flags: composeFlags(yesFlag()),
		Run: func(c *cli.Context) error {
			p, ids, err := findProjectJobs(c)
			if err != nil {
				return err
			}
			return p.engine.Stop(c.Ctx(), ids)
		},
	})
}

// findProjectJobs returns a deployed project and the jobs that the arguments select, at least one.
func findProjectJobs(c *cli.Context) (*composeProject, []string, error) {
	p, err := findProject(c, true)
	if err == nil {
		err = p.checkDirectory("Change")
	}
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
	return cluster.Errorf(cluster.CodeNotFound, "project %q has no services in namespace %q: start it with `cluster compose up`, or see `cluster compose ls`", p.name, p.namespace)
}

func composeStart(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "start", Short: "start services that have stopped or exited", Args: "[SERVICE…]", MaxArgs: -1,
		Long:    "The services start with the settings of their last `up`, in new containers.",
		Example: "cluster compose start worker", Flags: composeFlags(yesFlag()),
		Run: func(c *cli.Context) error {
			p, ids, err := findProjectJobs(c)
			if err != nil {
				return err
			}
			return p.explain(p.engine.Start(c.Ctx(), ids, p.condition))
		},
	})
}

// condition returns what a service waits for in another, as far as the project's files are at hand.
func (p *composeProject) condition(service, dependency string) string {
	if p.source == nil {
		return project.ConditionStarted
	}
	return p.source.Services[service].DependsOn[dependency].Condition
}

func composeRestart(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "restart", Short: "restart services, one replica at a time", Args: "[SERVICE…]", MaxArgs: -1,
		Long:    "Changes to the project's files are not applied: use `up` for that.",
		Example: "cluster compose restart web", Flags: composeFlags(yesFlag()),
		Run: func(c *cli.Context) error {
			p, err := findProject(c, true)
			if err == nil {
				err = p.checkDirectory("Change")
			}
			if err != nil {
				return err
			}
			services, err := p.deployedServices(c.Args().Slice(), false)
			if err == nil && len(services) == 0 {
				err = p.errNotDeployed()
			}
			if err != nil {
				return err
			}
			return p.explain(p.engine.Restart(c.Ctx(), services, p.condition))
		},
	})
}
