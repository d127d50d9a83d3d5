// This file implements `cluster compose down`, `stop`, `start` and `restart`.

package composecmd

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/composeplan"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/jobspec/compose"
	"github.com/cluster/cluster/server/api"
)

func composeDown(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "down", Short: "stop and remove a project's services, and keep its data", Args: "[SERVICE…]", MaxArgs: -1,
		Long:    "Services stop before those that they depend on. Host paths and external volumes are never deleted.",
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
	if err := p.checkDirectory("Remove"); err != nil {
		return err
	}
	ids, err := p.selectJobs()
	if err != nil {
		return err
	}
	if p.source != nil && p.NArg() == 0 {
		ids = p.keepUnselected(ids)
	}
	var volumes []api.VolumeStub
	if p.Bool("volumes") {
		if volumes, err = p.confirmVolumeDeletion(ids); err != nil {
			return err
		}
	}
	if len(ids)+len(volumes) == 0 {
		p.Out.Line("Project %q has nothing to remove", p.name)
	}
	if err := p.stopJobs(ids, true); err != nil {
		return err
	}
	for _, id := range slices.Clone(p.record.WithSecrets) {
		if _, exists := p.deployed[id]; !exists && p.NArg() == 0 {
			err = errors.Join(err, p.forgetJob(id))
		}
	}
	for _, v := range volumes {
		if failure := p.client.DeleteVolume(p.Ctx(), v.ID, false); failure != nil {
			err = errors.Join(err, fmt.Errorf("delete volume %q: %w", v.Name, failure))
			continue
		}
		p.Out.Line("Deleted volume %s", v.Name)
		if slices.ContainsFunc(slices.Collect(maps.Values(p.record.Paths)), func(decided compose.Path) bool { return decided.Volume == v.Name }) {
			err = errors.Join(err, p.storeManifest(v.Name, ""))
		}
		p.record.Volumes = slices.DeleteFunc(p.record.Volumes, func(name string) bool { return name == v.Name })
		maps.DeleteFunc(p.record.Paths, func(_ string, decided compose.Path) bool { return decided.Volume == v.Name })
	}
	if len(p.record.Volumes) > 0 && p.NArg() == 0 && !p.Bool("volumes") {
		p.Out.Line("Kept %s: %s", termfmt.Plural(len(p.record.Volumes), "volume"), strings.Join(p.record.Volumes, ", "))
	}
	if p.recordText == "" {
		return err
	}
	return errors.Join(err, p.removeUnusedImages(0), p.saveRecord())
}

// selectJobs returns the jobs of the services that the arguments name, or all jobs of the project.
func (p *composeProject) selectJobs() (ids []string, err error) {
	if p.NArg() == 0 {
		return p.ownJobIDs(), nil
	}
	services, err := p.deployedServices(p.Args().Slice(), false)
	for _, s := range services {
		if g := &s.job.TaskGroups[0]; s.name != g.Name && !slices.Contains(p.Args().Slice(), g.Name) {
			return nil, fmt.Errorf("select service %q: it shares the network of %q, and starts and stops with it: name that service", s.name, g.Name)
		}
		ids = appendUnique(ids, s.job.ID)
	}
	return ids, err
}

// keepUnselected removes from ids the orphans and the services of inactive profiles, and says so.
func (p *composeProject) keepUnselected(ids []string) []string {
	var kept []string
	if orphans := p.orphans(); len(orphans) > 0 && !p.isEnabled("remove-orphans", "COMPOSE_REMOVE_ORPHANS") {
		p.warnOfOrphans(orphans)
		kept = orphans
	}
	for _, name := range p.source.DisabledServiceNames() {
		if id := compose.JobID(p.name, name); slices.Contains(ids, id) {
			p.Out.Warn("service %q is kept, because its profile is not active: add --profile %s", name, p.source.DisabledServices[name].Profiles[0])
			kept = append(kept, id)
		}
	}
	return slices.DeleteFunc(ids, func(id string) bool { return slices.Contains(kept, id) })
}

// confirmVolumeDeletion returns the volumes that the project created, except those that are external
// now or that a remaining job uses, once the user has agreed to delete them.
func (p *composeProject) confirmVolumeDeletion(removed []string) (volumes []api.VolumeStub, err error) {
	existing, err := p.listVolumes()
	if err != nil {
		return nil, err
	}
	kept := map[string]bool{}
	if p.source != nil {
		for _, v := range p.source.Volumes {
			kept[v.Name] = bool(v.External)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(p.deployed)) {
		if slices.Contains(removed, id) || p.deployed[id].Meta[compose.MetaProject] == "" && p.deployed[id].Status == cluster.JobStatusDead {
			continue
		}
		job, _, err := p.client.Job(p.Ctx(), id, p.query())
		if err != nil {
			continue // DeleteVolume refuses a volume that is in use
		}
		for i := range job.TaskGroups {
			for _, v := range job.TaskGroups[i].Volumes {
				for index := range max(job.TaskGroups[i].Count, 1) {
					if name := v.SourceFor(index); slices.Contains(p.record.Volumes, name) {
						p.warnOnce(fmt.Sprintf("volume %q is kept, because job %q uses it", name, id))
						kept[name] = true
					}
				}
			}
		}
	}
	var names []string
	for _, name := range p.record.Volumes {
		if v, exists := existing[name]; exists && !kept[name] {
			volumes, names = append(volumes, v), append(names, name)
		}
	}
	if len(volumes) == 0 {
		return nil, nil
	}
	return volumes, p.ask(fmt.Sprintf("Delete %s with all data (%s)?", termfmt.Plural(len(names), "volume"), strings.Join(names, ", ")))
}

// stopJobs stops jobs before those that they depend on. With remove, it also deletes them and their secrets.
func (p *composeProject) stopJobs(ids []string, remove bool) error {
	for _, wave := range composeplan.StopOrder(ids, p.record.DependsOn) {
		for _, id := range wave {
			if _, err := p.client.DeregisterJob(p.Ctx(), id, false, p.query()); err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
				return fmt.Errorf("stop service %q: %w", p.serviceName(id), err)
			}
		}
		for _, id := range wave {
			verb, err := "stopped", p.awaitStopped(id)
			if err == nil && remove {
				verb, err = "removed", p.removeJob(id)
			}
			if err != nil {
				return fmt.Errorf("stop service %q: %w", p.serviceName(id), err)
			}
			p.Out.Line("%s: %s %s", p.Out.Clock(), p.serviceName(id), verb)
		}
	}
	return nil
}

// awaitStopped returns when no allocation of the job runs on a reachable node.
func (p *composeProject) awaitStopped(id string) error {
	for q := p.query(); ; {
		allocs, meta, err := p.client.JobAllocations(p.Ctx(), id, false, q)
		if err != nil || !slices.ContainsFunc(allocs, func(a api.AllocListStub) bool {
			return !a.ClientStatus.Terminal() && a.ClientStatus != cluster.ClientUnknown
		}) {
			return err
		}
		q.Index = meta.Index
	}
}

func (p *composeProject) removeJob(id string) error {
	if _, err := p.client.DeregisterJob(p.Ctx(), id, true, p.query()); err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
		return err
	}
	return p.forgetJob(id)
}

// forgetJob removes the secrets of a job that no longer exists, and its entries in the record.
func (p *composeProject) forgetJob(id string) error {
	delete(p.record.DependsOn, id)
	delete(p.record.Revisions, id)
	delete(p.record.SecretVersions, id)
	p.record.WithSecrets = slices.DeleteFunc(p.record.WithSecrets, func(other string) bool { return other == id })
	return p.removeSecrets(id)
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
			return p.stopJobs(ids, false)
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
			return p.startJobs(ids)
		},
	})
}

// startJobs starts those of the jobs in which a container is not running, and waits until they are healthy.
func (p *composeProject) startJobs(ids []string) error {
	var jobs []*startingJob
	for _, wave := range slices.Backward(composeplan.StopOrder(ids, p.record.DependsOn)) {
		for _, id := range wave {
			if p.deployed[id].Meta[compose.MetaOneOff] != "" {
				continue
			}
			j, err := p.restartableJob(id)
			if err != nil {
				return err
			}
			jobs = append(jobs, j)
		}
	}
	return p.startInOrder(jobs, true)
}

func (p *composeProject) restartableJob(id string) (*startingJob, error) {
	job, _, err := p.client.Job(p.Ctx(), id, p.query())
	if err != nil {
		return nil, err
	}
	allocs, _, err := p.client.JobAllocations(p.Ctx(), id, false, p.query())
	if err != nil {
		return nil, err
	}
	j := &startingJob{id: id}
	for _, task := range job.TaskGroups[0].Tasks {
		j.services = append(j.services, task.Name)
	}
	for _, other := range p.record.DependsOn[id] {
		j.dependsOn = append(j.dependsOn, compose.Dependency{Service: p.serviceName(other), Condition: p.condition(j.services[0], p.serviceName(other))})
	}
	replicas := composeplan.Latest(job, allocs)
	exited := slices.DeleteFunc(slices.Clone(replicas), func(a api.AllocListStub) bool { return !a.ClientStatus.Terminal() })
	switch {
	case job.Stop, len(exited) > 0 && len(exited) == len(replicas):
		j.submit = func() error { return p.resubmit(job) }
	case len(exited) > 0:
		j.submit = func() error { return p.replaceExited(job, exited) }
	}
	return j, nil
}

// resubmit starts all replicas of a job again.
func (p *composeProject) resubmit(job *cluster.Job) error {
	if !job.Stop { // an unchanged job would not run again
		if err := p.stopJobs([]string{job.ID}, false); err != nil {
			return err
		}
	}
	source, _, _ := p.client.JobSubmission(p.Ctx(), job.ID, job.Version, p.query()) // nil if it is not kept
	job.Stop = false
	_, err := p.client.RegisterJob(p.Ctx(), job, api.RegisterOptions{Submission: source})
	return err
}

// replaceExited replaces the replicas that have exited, and leaves the others running.
func (p *composeProject) replaceExited(job *cluster.Job, exited []api.AllocListStub) error {
	last, _, err := p.client.JobDeployment(p.Ctx(), job.ID, p.query())
	if err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
		return err
	}
	if err == nil && last != nil && last.JobVersion == job.Version && last.Status == cluster.DeploymentFailed {
		return p.resubmit(job) // nothing is placed for a version whose deployment has failed
	}
	for _, a := range exited {
		if _, err := p.client.StopAllocation(p.Ctx(), a.ID, p.query()); err != nil {
			return err
		}
	}
	return nil
}

// condition returns what a service waits for in another, as far as the project's files are at hand.
func (p *composeProject) condition(service, dependency string) string {
	if p.source == nil {
		return types.ServiceConditionStarted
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
			var ids []string
			for _, s := range services {
				if err := p.restartService(s); err != nil {
					return fmt.Errorf("restart service %q: %w", s.name, err)
				}
				ids = appendUnique(ids, s.job.ID)
			}
			return p.startJobs(ids)
		},
	})
}

// restartService restarts the service's running containers in place.
func (p *composeProject) restartService(s deployedService) error {
	allocs, _, err := p.client.JobAllocations(p.Ctx(), s.job.ID, false, p.query())
	if err != nil {
		return err
	}
	for _, a := range composeplan.Latest(s.job, allocs) {
		if a.ClientStatus != cluster.ClientRunning || a.TaskStates[s.name].State == cluster.TaskDead {
			continue
		}
		if err := p.client.Restart(p.Ctx(), api.Restart{Tasks: []string{s.name}}, a); err != nil {
			return err
		}
		p.Out.Line("%s: %s restarted", p.Out.Clock(), composeplan.NewContainer(p.name, a, s.name, nil).Name)
	}
	return nil
}
