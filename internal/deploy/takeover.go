// This file notices that Docker Engine runs the project or has its data, and takes both over. It only
// reads Docker's volumes, so that the project can go back.

package deploy

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/filetree"
	"github.com/cluster/cluster/internal/project"
)

// Docker is the Docker Engine on the host that has a project's files.
type Docker interface {
	// Inspect returns the zero value if no engine runs.
	Inspect(ctx context.Context, name string, volumes []string) (project.DockerDeployment, error)
	// Stop returns once the container has stopped, and will not start by itself.
	Stop(context.Context, project.DockerContainer) error
}

// takeover is what a plan knows about Docker Engine.
type takeover struct {
	project.DockerDeployment
	sources map[string]string // Docker's volume with the data of each of the project's
}

// inspectDocker skips a project that is deployed, unless it gets further services or data.
func (p *planner) inspectDocker(ctx context.Context) (err error) {
	maps.DeleteFunc(p.plan.Record.Imports, func(name string, _ project.Import) bool { return p.volumes[name].Name == "" })
	var names []string
	adds := p.request.Reseed || slices.ContainsFunc(p.selected, func(j *selectedJob) bool { return !j.oneOff && !p.owns(j.ID) })
	for _, v := range p.usedVolumes() {
		if p.awaitsImport(v.Name) && !p.request.FromDocker {
			return fmt.Errorf("deploy project %q: volume %q was not completely copied from Docker Engine: pass %s again, or delete the volume",
				p.config.Name, v.Name, p.config.Terms.FromDocker)
		}
		if adds = adds || p.volumes[v.Name].ID.IsZero(); v.Path == "" && v.Directory == nil && v.Share == nil {
			names = append(names, v.Name, p.plan.Record.Imports[v.Name].From)
		}
	}
	if p.in.Docker == nil || !adds && !p.request.FromDocker {
		return nil
	}
	if p.docker.DockerDeployment, err = p.in.Docker.Inspect(ctx, p.config.Name, names); err != nil {
		if p.request.FromDocker {
			return fmt.Errorf("take over project %q: %w", p.config.Name, err)
		}
		p.warn(warning("cannot check whether Docker Engine on this host has data of the project: %v", err))
	}
	p.docker.sources = p.dockerSources(names)
	return nil
}

func (p *planner) awaitsImport(volume string) bool {
	i, recorded := p.plan.Record.Imports[volume]
	return recorded && !i.Done
}

// importsExternal reports whether the plan creates an external volume, because only Docker Engine has it.
func (p *planner) importsExternal(volume string) bool {
	i, recorded := p.plan.Record.Imports[volume]
	_, found := p.docker.sources[volume]
	return p.request.FromDocker && (found || recorded && !i.Done)
}

// dockerSources matches volumes by where a container mounts them, which covers anonymous ones, or else by
// their name.
func (p *planner) dockerSources(candidates []string) map[string]string {
	sources := map[string]string{}
	for _, name := range candidates {
		from := cmp.Or(p.plan.Record.Imports[name].From, name)
		if _, exists := p.docker.Volumes[from]; exists && p.bundle.Volumes[name] != nil {
			sources[name] = from
		}
	}
	for _, c := range p.docker.Containers {
		for _, j := range p.selected {
			for _, g := range j.spec.TaskGroups {
				task := g.Task(c.Service)
				if task == nil || c.Number == 0 {
					continue
				}
				for _, m := range task.VolumeMounts {
					name, from := g.Volumes[m.Volume].SourceFor(c.Number-1), c.Volumes[m.Destination]
					if _, exists := p.docker.Volumes[from]; exists && slices.Contains(candidates, name) && sources[name] == "" {
						sources[name] = from
					}
				}
			}
		}
	}
	return sources
}

// planTakeover follows planVolumes.
func (p *planner) planTakeover(context.Context) error {
	if !p.request.FromDocker {
		p.askAboutDocker()
		return nil
	}
	if len(p.docker.Containers)+len(p.docker.sources) == 0 && len(p.JobIDs()) == 0 {
		return fmt.Errorf("take over project %q: no Docker Engine on this host has its containers or volumes: "+
			"start Docker, set DOCKER_HOST, or choose the project's name with %s", p.config.Name, p.config.Terms.Name)
	}
	p.plan.DockerContainers = slices.DeleteFunc(slices.Clone(p.docker.Containers), func(c project.DockerContainer) bool { return !c.IsLive() })
	for i := range p.plan.Volumes {
		if err := p.planImport(&p.plan.Volumes[i]); err != nil {
			return fmt.Errorf("take over volume %q: %w", p.plan.Volumes[i].Name, err)
		}
	}
	if i := slices.IndexFunc(p.docker.Containers, func(c project.DockerContainer) bool { return c.Dir != p.request.Origin.Location }); i >= 0 {
		p.confirm(project.ConfirmOrigin, "Docker Compose has started project %q from another directory, %s. Take it over?",
			p.config.Name, p.docker.Containers[i].Dir)
	}
	if mounts := p.unmatchedMounts(); len(mounts) > 0 {
		p.confirm(project.ConfirmDocker, "Docker Engine has data for which the project's files have no volume: %s. "+
			"To keep it, add those paths to volumes. Start without it?", strings.Join(mounts, ", "))
	}
	return nil
}

func (p *planner) planImport(step *project.VolumeStep) error {
	from, found := p.docker.sources[step.Name]
	source, pending := p.docker.Volumes[from], p.awaitsImport(step.Name)
	switch {
	case !found && pending:
		return fmt.Errorf("its copy is incomplete, and Docker Engine lacks volume %q: start Docker, or delete the cluster's volume",
			p.plan.Record.Imports[step.Name].From)
	case !found:
		return nil
	case source.Unreadable != "":
		return fmt.Errorf("cannot read Docker's volume: %s: run this command as root on Docker's host", source.Unreadable)
	case step.IsNew() || pending:
	case source.Empty || p.plan.Record.Imports[step.Name].Done && len(p.plan.DockerContainers) == 0:
		return nil
	default:
		return fmt.Errorf("the cluster has it already, with other data than Docker Engine: to replace that, delete it first, "+
			"as `down -v` does; to keep it, stop Docker's containers and omit %s", p.config.Terms.FromDocker)
	}
	if len(source.Writers) > 0 {
		return fmt.Errorf("container %s, which is not the project's, writes to it: stop that container first", source.Writers[0])
	}
	step.ImportDir, p.plan.Record.Imports[step.Name] = source.Dir, project.Import{From: from}
	return nil
}

// unmatchedMounts describes the volumes with data, such as an image's, that a new service would lack.
func (p *planner) unmatchedMounts() (mounts []string) {
	matched := slices.Collect(maps.Values(p.docker.sources))
	for _, c := range p.docker.Containers {
		if j := p.bundle.Job(c.Service); j == nil || p.owns(j.ID) || c.Number == 0 {
			continue
		}
		for _, target := range slices.Sorted(maps.Keys(c.Volumes)) {
			if v, exists := p.docker.Volumes[c.Volumes[target]]; exists && !v.Empty && !slices.Contains(matched, c.Volumes[target]) {
				mounts = append(mounts, fmt.Sprintf("%s in %s", target, c.Name))
			}
		}
	}
	return mounts
}

// askAboutDocker asks before services start without Docker's data, or on files that Docker still writes to.
func (p *planner) askAboutDocker() {
	left, usesFiles := p.unmatchedMounts(), false
	for _, step := range p.plan.Volumes {
		if from, found := p.docker.sources[step.Name]; found && step.IsNew() && !p.docker.Volumes[from].Empty {
			left = append(left, "volume "+from)
		}
		usesFiles = usesFiles || step.HostPath != "" || step.Seed != nil && len(step.Seed.Files) > 0
	}
	usesFiles = usesFiles || slices.ContainsFunc(p.selected, func(j *selectedJob) bool { return len(j.HostPaths) > 0 })
	running := slices.ContainsFunc(p.docker.Containers, func(c project.DockerContainer) bool { return c.Running })
	if running || len(left) > 0 {
		p.warn(warning("Docker Engine on this host also has project %q: to stop its containers and take over their data, pass %s",
			p.config.Name, p.config.Terms.FromDocker))
	}
	if len(left) > 0 {
		p.confirm(project.ConfirmDocker, "Start without the data that Docker Engine has (%s)?", strings.Join(left, ", "))
	}
	if running && usesFiles {
		p.confirm(project.ConfirmDocker, "Docker's containers can be writing to the project's files, so that a database gets corrupted. Use the files anyway?")
	}
}

// stopDockerContainers stops each before those that it depends on.
func (a *applier) stopDockerContainers(ctx context.Context) error {
	byJob := map[string][]project.DockerContainer{}
	for _, c := range a.plan.DockerContainers {
		id := project.JobID(a.config.Name, c.Service)
		byJob[id] = append(byJob[id], c)
	}
	for _, id := range slices.Concat(project.StopOrder(slices.Sorted(maps.Keys(byJob)), a.record.DependsOn)...) {
		for _, c := range byJob[id] {
			if err := a.in.Docker.Stop(ctx, c); err != nil {
				return fmt.Errorf("stop container %s in Docker Engine: %w", c.Name, err)
			}
			a.emit(StepDone{DockerContainerStopped, c.Name})
		}
	}
	return nil
}

// importVolumes copies Docker's volumes. No job that uses one is submitted before its copy is recorded.
func (a *applier) importVolumes(ctx context.Context) error {
	for _, step := range a.plan.Volumes {
		if step.ImportDir == "" {
			continue
		}
		from := a.record.Imports[step.Name].From
		if err := a.upload(ctx, step.Name, filetree.Source{Path: step.ImportDir, Name: "."}); err != nil {
			return fmt.Errorf("copy Docker's volume %q: %w", from, err)
		}
		a.record.Imports[step.Name] = project.Import{From: from, Done: true}
		if err := a.saveRecord(ctx); err != nil {
			return err
		}
		a.emit(StepDone{VolumeImported, step.Name})
	}
	return nil
}
