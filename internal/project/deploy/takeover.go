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

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/internal/files/treecopy"
	"github.com/cluster/cluster/internal/project"
)

// Docker is the Docker Engine on the host that has a project's files.
type Docker interface {
	// Inspect returns the project's containers and volumes, and the named volumes. It returns the zero
	// value if no engine runs.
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
	for _, v := range p.usedVolumes() {
		if _, found := p.docker.sources[v.Name]; found && v.External && p.volumes[v.Name].Name == "" && !p.request.FromDocker {
			p.warn(warning("Docker Engine on this host has the external volume %q, whose data the services do not get: "+
				"to copy it, pass %s instead of creating the volume", v.Name, p.config.Terms.FromDocker))
		}
	}
	return nil
}

func (p *planner) awaitsImport(volume string) bool {
	i, recorded := p.plan.Record.Imports[volume]
	return recorded && !i.Done
}

// changedInDocker reports whether Docker's volume was written to after it was copied, as it is when a
// project goes back to Docker. It also returns the current state, as far as that can be read.
func (p *planner) changedInDocker(ctx context.Context, volume string) (now project.Import, changed bool) {
	copied := p.plan.Record.Imports[volume]
	source, found := p.docker.Volumes[copied.From]
	if !copied.Done || !found || source.Empty || source.Unreadable != "" {
		return copied, false
	}
	if stamp, err := p.in.Files.Stamp(source.Dir); err == nil && stamp == copied.Stamp && !p.request.FromDocker {
		if listed, _ := filetree.List(filetree.Source{Path: source.Dir, Name: "."}); exceedsRoutineRead(listed) {
			return copied, false
		}
	}
	now, err := p.identifyImport(ctx, copied.From, source.Dir)
	return now, err != nil || now.Stamp != copied.Stamp || copied.Hash != "" && now.Hash != copied.Hash
}

// identifyImport reads Docker's volume, because writes through mmap can leave its stamp the same.
func (t *translation) identifyImport(ctx context.Context, from, dir string) (i project.Import, err error) {
	i = project.Import{From: from, Done: true}
	if i.Stamp, err = t.in.Files.Stamp(dir); err == nil {
		i.Hash, err = treecopy.HashContent(ctx, dir)
	}
	return i, err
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
func (p *planner) planTakeover(ctx context.Context) error {
	if !p.request.FromDocker {
		p.askAboutDocker(ctx)
		return nil
	}
	if len(p.docker.Containers)+len(p.docker.sources) == 0 && len(p.JobIDs()) == 0 {
		return fmt.Errorf("take over project %q: no Docker Engine on this host has its containers or volumes: "+
			"start Docker, set DOCKER_HOST, or choose the project's name with %s", p.config.Name, p.config.Terms.Name)
	}
	p.plan.DockerContainers = slices.DeleteFunc(slices.Clone(p.docker.Containers), func(c project.DockerContainer) bool { return !c.IsLive() })
	for i := range p.plan.Volumes {
		if err := p.planImport(ctx, &p.plan.Volumes[i]); err != nil {
			return fmt.Errorf("take over volume %q: %w", p.plan.Volumes[i].Name, err)
		}
	}
	if i := slices.IndexFunc(p.docker.Containers, func(c project.DockerContainer) bool { return c.Dir != p.request.Origin.Location }); i >= 0 {
		p.confirm(project.ConfirmOrigin, "Docker Compose has started project %q from another directory, %s. Take it over?",
			p.config.Name, p.docker.Containers[i].Dir)
	}
	if mounts := p.unmatchedMounts(); len(mounts) > 0 {
		p.warn(warning("this data stays in Docker Engine, and is not copied: %s", strings.Join(mounts, ", ")))
		p.confirm(project.ConfirmDocker, "Docker Engine has data for which the project's files have no volume: %s. "+
			"To keep it, add those paths to volumes. Start without it?", strings.Join(mounts, ", "))
	}
	p.reportUnselected()
	return nil
}

// reportUnselected names the containers and volumes of the services that the plan does not start, such as
// those of an inactive profile.
func (p *planner) reportUnselected() {
	var containers, volumes []string
	for _, c := range p.plan.DockerContainers {
		if c.Running && !p.replaces(c) {
			containers = append(containers, c.Name)
		}
	}
	if len(containers) > 0 {
		p.confirm(project.ConfirmDocker, "No selected service replaces some of Docker's containers (%s). "+
			"To move them too, select their services or profiles. Stop them anyway?", strings.Join(containers, ", "))
	}
	covered := slices.Collect(maps.Values(p.docker.sources))
	for _, copied := range p.plan.Record.Imports {
		covered = append(covered, copied.From)
	}
	for _, c := range p.docker.Containers {
		if p.replaces(c) { // unmatchedMounts has the others
			covered = slices.AppendSeq(covered, maps.Values(c.Volumes))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(p.docker.Volumes)) {
		if !p.docker.Volumes[name].Empty && !slices.Contains(covered, name) {
			volumes = append(volumes, name)
		}
	}
	if len(volumes) > 0 {
		p.warn(warning("no selected service mounts some of Docker's volumes (%s), so they are not copied: "+
			"before you delete them, pass %s with their services or profiles", strings.Join(volumes, ", "), p.config.Terms.FromDocker))
	}
}

// replaces reports whether a container is a replica of a selected service.
func (p *planner) replaces(c project.DockerContainer) bool {
	return c.Number > 0 && slices.ContainsFunc(p.selected, func(j *selectedJob) bool { return slices.Contains(j.Services, c.Service) })
}

func (p *planner) planImport(ctx context.Context, step *project.VolumeStep) error {
	from, found := p.docker.sources[step.Name]
	source, pending := p.docker.Volumes[from], p.awaitsImport(step.Name)
	_, changed := p.changedInDocker(ctx, step.Name)
	switch {
	case !found && pending:
		return fmt.Errorf("its copy is incomplete, and Docker Engine lacks volume %q: start Docker, or delete the cluster's volume",
			p.plan.Record.Imports[step.Name].From)
	case !found:
		return nil
	case source.Unreadable != "":
		return fmt.Errorf("cannot read Docker's volume: %s: run this command as root on Docker's host", source.Unreadable)
	case step.IsNew() || pending:
	case source.Empty || p.plan.Record.Imports[step.Name].Done && !changed && len(p.plan.DockerContainers) == 0:
		return nil
	default:
		return fmt.Errorf("the cluster has it already, with other data than Docker Engine: to replace that, run `down` and "+
			"`cluster volume delete%s %s`; to keep it, stop Docker's containers and omit %s",
			p.namespaceArgument(), cluster.ShellWord(step.Name), p.config.Terms.FromDocker)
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
		if j := p.bundle.Job(c.Service); j == nil || p.owns(j.ID) || !p.replaces(c) {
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
func (p *planner) askAboutDocker(ctx context.Context) {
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
	p.askAboutNewerData(ctx)
	if running && usesFiles {
		p.confirm(project.ConfirmDocker, "Docker's containers can be writing to the project's files, so that a database gets corrupted. Use the files anyway?")
	}
}

// askAboutNewerData asks once for each state of Docker's volumes.
func (p *planner) askAboutNewerData(ctx context.Context) {
	var newer []string
	for _, step := range p.plan.Volumes {
		if now, changed := p.changedInDocker(ctx, step.Name); changed {
			newer, p.plan.Record.Imports[step.Name] = append(newer, now.From), now
		}
	}
	if len(newer) > 0 {
		p.confirm(project.ConfirmDocker, "Docker's volumes have changed since the move (%s). To copy them again, delete the cluster's "+
			"volumes and pass %s. Start without those changes?", strings.Join(newer, ", "), p.config.Terms.FromDocker)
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
		copied, err := a.importVolume(ctx, step, from)
		if err != nil {
			return fmt.Errorf("copy Docker's volume %q: %w", from, err)
		}
		a.record.Imports[step.Name] = copied
		if err := a.saveRecord(ctx); err != nil {
			return err
		}
		a.emit(StepDone{VolumeImported, step.Name})
	}
	return nil
}

func (a *applier) importVolume(ctx context.Context, step project.VolumeStep, from string) (project.Import, error) {
	before, err := a.identifyImport(ctx, from, step.ImportDir)
	if err != nil {
		return before, err
	}
	if err := a.upload(ctx, step.Name, filetree.Source{Path: step.ImportDir, Name: "."}); err != nil {
		return before, err
	}
	after, err := a.identifyImport(ctx, from, step.ImportDir)
	if err == nil && after != before {
		err = fmt.Errorf("it has changed meanwhile, so the copy is not used: stop the program that writes to %s, and pass %s again",
			step.ImportDir, a.config.Terms.FromDocker)
	}
	return after, err
}
