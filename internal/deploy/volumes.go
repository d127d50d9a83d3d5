// This file plans and creates the volumes of a project.

package deploy

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

// listVolumes returns the namespace's volumes by name.
func (e *Engine) listVolumes(ctx context.Context) (map[string]api.VolumeStub, error) {
	list, _, err := e.client.Volumes(ctx, e.query())
	volumes := map[string]api.VolumeStub{}
	for _, v := range list {
		volumes[v.Name] = v
	}
	return volumes, err
}

// readVolumes reads the existing volumes, and forgets the recorded ones that were deleted.
func (p *planner) readVolumes(ctx context.Context) (err error) {
	if p.volumes, err = p.listVolumes(ctx); err != nil {
		return err
	}
	for _, name := range p.record.Volumes {
		if stub, exists := p.volumes[name]; !exists {
			p.warn(warning("volume %q of project %q no longer exists, so a service that uses it gets a new one", name, p.config.Name))
			p.plan.Record.ForgetVolume(name)
		} else if stub.NodeLost {
			p.warn(warning("volume %q is unavailable, so its services cannot start or move: "+
				"`cluster volume status %s` shows how to restore it, and -node chooses the node for that", name, stub.ID.Short()))
		} else if stub.State == cluster.VolumePending && !isConverting(stub) {
			v, _, err := p.client.Volume(ctx, stub.ID, p.query())
			if err != nil {
				return err
			}
			p.unfinished[name] = !v.IsRestoreTarget() // completing that would start its services without their data
		}
	}
	maps.DeleteFunc(p.plan.Record.Paths, func(_ string, decided project.Path) bool {
		_, exists := p.volumes[decided.Volume]
		return decided.Storage == project.InVolume && !exists
	})
	return nil
}

// isMissing reports whether the project must create the volume, or complete its creation.
func (p *planner) isMissing(name string) bool {
	if _, exists := p.volumes[name]; exists {
		return p.unfinished[name]
	}
	return p.bundle.Volumes[name] == nil || !p.bundle.Volumes[name].External
}

// usedVolumes returns the volumes of the selected jobs, sorted by name.
func (p *planner) usedVolumes() (all []*project.Volume) {
	for _, name := range slices.Sorted(maps.Keys(p.bundle.Volumes)) {
		if slices.ContainsFunc(p.selected, func(j *selectedJob) bool { return slices.Contains(j.Volumes, name) }) {
			all = append(all, p.bundle.Volumes[name])
		}
	}
	return all
}

// adoptPaths takes over the decisions of the translation, such as what it has made of bind mounts. A
// volume that the project did not create is never filled or deleted.
func (p *planner) adoptPaths(context.Context) error {
	p.plan.Record = p.bundle.Record.Clone()
	for _, v := range p.usedVolumes() {
		if _, exists := p.volumes[v.Name]; exists && !v.External && !slices.Contains(p.record.Volumes, v.Name) {
			p.warn(warning("volume %q was not created by project %q: it is used as it is, and `down -v` keeps it", v.Name, p.config.Name))
			if decided := p.plan.Record.Paths[v.Path]; v.Path != "" && !decided.Seeded {
				_ = p.identifyContent(v.Path, &decided) // without it, the path counts as changed
				decided.Seeded = true
				p.plan.Record.Paths[v.Path] = decided
			}
		}
		if p.record.Paths[v.Path].Storage == project.OnHost {
			p.confirm(project.ConfirmPathToVolume, "Volume %q does not get the data in %s on node %s, unless this is that host. "+
				"Use the volume from now on?", v.Name, v.Path, p.record.NodeName)
		}
	}
	return nil
}

// planVolumes records a volume as the project's before it is created. Otherwise the run after an
// interruption would neither fill nor ever delete it.
func (p *planner) planVolumes(ctx context.Context) (err error) {
	for _, v := range p.usedVolumes() {
		step := project.VolumeStep{Name: v.Name, Path: v.Path, CreateOn: p.newVolumes[v.Name]}
		if !step.CreateOn.IsZero() {
			step.NodeName, p.plan.Record.Volumes = p.nodeName(ctx, step.CreateOn), appendUnique(p.plan.Record.Volumes, v.Name)
		}
		if v.Path != "" {
			if step.Seed, err = p.planSeed(ctx, v); err != nil {
				return err
			}
		}
		p.plan.Volumes, p.plan.VolumeIDs[v.Name] = append(p.plan.Volumes, step), p.volumes[v.Name].ID
	}
	return nil
}

// createVolumes also requests changes of replication, which awaitReplicas waits for.
func (a *applier) createVolumes(ctx context.Context) error {
	for _, step := range a.plan.Volumes {
		if step.CreateOn.IsZero() && step.Replication == nil {
			continue
		}
		v := &cluster.Volume{Namespace: a.config.Namespace, Name: step.Name, NodeID: step.CreateOn}
		if step.Path != "" {
			v.Parameters = map[string]string{"mode": project.PathVolumeMode}
		}
		if change := step.Replication; change != nil {
			v.ReplicationSpec, v.RequestedCapacityMinBytes = &change.To.ReplicationSpec, change.To.Size
		}
		resp, err := a.client.CreateVolume(ctx, v)
		if err != nil {
			return fmt.Errorf("create volume %q: %w", v.Name, err)
		}
		for line := range strings.Lines(resp.Warnings) {
			a.warn(project.Problem{Text: strings.TrimSuffix(line, "\n")})
		}
		if a.volumeIDs[v.Name] = resp.Volume.ID; !step.CreateOn.IsZero() {
			a.emit(StepDone{VolumeCreated, v.Name})
		}
	}
	return nil
}
