// This file plans and creates the volumes of a project.

package deploy

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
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
	p.cancelConversions()
	for _, name := range p.record.Volumes {
		if stub, exists := p.volumes[name]; !exists {
			neverFilled := func(d project.Path) bool { return d.Volume == name && d.WasInPlace } // the data is still in place
			if !slices.ContainsFunc(slices.Collect(maps.Values(p.record.Paths)), neverFilled) {
				p.warn(warning("volume %q of project %q no longer exists, so a service that uses it gets a new one", name, p.config.Name))
			}
			p.plan.Record.ForgetVolume(name)
		} else if stub.NodeLost && stub.Share != nil {
			p.warn(warning("volume %q is unavailable, because its share %s is unreachable: its services continue or start "+
				"when the share is back, and `cluster problems` shows the error", name, stub.Share))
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
		return decided.Volume != "" && !exists
	})
	maps.DeleteFunc(p.plan.Record.Directories, func(name string, _ project.NodeDirectory) bool { return p.volumes[name].Name == "" })
	return nil
}

// isMissing reports whether the project must create the volume, or complete its creation.
func (p *planner) isMissing(name string) bool {
	if _, exists := p.volumes[name]; exists {
		return p.unfinished[name]
	}
	return p.bundle.Volumes[name] == nil || !p.bundle.Volumes[name].External || p.importsExternal(name)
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
			if v.Share == nil { // an operator registers the share if the deployment's token may not
				p.warn(warning("volume %q was not created by project %q: it is used as it is, and `down -v` keeps it", v.Name, p.config.Name))
			}
			if decided := p.plan.Record.Paths[v.Path]; v.Path != "" && !decided.Seeded {
				_ = p.identifyWithoutManifest(v.Path, &decided) // without it, the path counts as changed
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
		step := project.VolumeStep{Name: v.Name, Path: v.Path, Sharing: p.sharing[v.Name]}
		if node := p.newVolumes[v.Name]; !node.IsZero() && step.Sharing == nil {
			step.CreateOn, step.NodeName = node, p.nodeName(ctx, node)
		}
		if step.IsNew() && !v.External {
			p.plan.Record.Volumes = lists.AppendUnique(p.plan.Record.Volumes, v.Name)
		}
		if step.IsNew() && v.Directory != nil {
			step.HostPath = v.Directory.Path
		} else if step.IsNew() && p.classes != nil { // older servers warn of the unknown field
			step.Class = p.classOf(v)
		}
		step.NoteCredentials = p.staleCredentials[v.Name] || isSMB(v) && step.Sharing.Registers()
		if v.Path != "" {
			if step.Seed, err = p.planSeed(ctx, v); err != nil {
				return err
			}
		}
		p.plan.Volumes, p.plan.VolumeIDs[v.Name] = append(p.plan.Volumes, step), p.volumes[v.Name].ID
	}
	return nil
}

// createVolumes also changes their settings. awaitReplicas waits for changes of replication.
func (a *applier) createVolumes(ctx context.Context) error {
	for _, step := range a.plan.Volumes {
		if !step.IsNew() && step.Replication == nil && step.Sharing == nil {
			continue
		}
		v := &cluster.Volume{Namespace: a.config.Namespace, Name: step.Name, NodeID: step.CreateOn, Class: step.Class}
		if step.Path != "" {
			v.Parameters = map[string]string{"mode": project.PathVolumeMode}
		} else if wanted := a.bundle.Volumes[step.Name]; step.IsNew() && wanted != nil && wanted.Mode != "" {
			v.Parameters = map[string]string{"mode": wanted.Mode}
		}
		if change := step.Replication; change != nil { // the replicas select the class
			v.ReplicationSpec, v.RequestedCapacityMinBytes, v.Class = &change.To.ReplicationSpec, change.To.Size, ""
		}
		var resp *api.VolumeResponse
		var err error
		switch {
		case step.Sharing != nil:
			resp, err = a.applySharing(ctx, step, v)
		case step.HostPath != "":
			resp, err = a.registerDirectory(ctx, step)
		default:
			resp, err = a.client.CreateVolume(ctx, v)
		}
		if err != nil && !step.IsNew() {
			return volumeError("update", v.Name, err)
		}
		if err != nil {
			return volumeError("create", v.Name, err)
		}
		for line := range strings.Lines(resp.Warnings) {
			a.warn(project.Problem{Text: strings.TrimSuffix(line, "\n")})
		}
		if a.volumeIDs[v.Name] = resp.Volume.ID; step.IsNew() {
			a.emit(StepDone{VolumeCreated, v.Name})
		}
	}
	return nil
}

// volumeError names the operation in a denial. The servers name it in the errors of the operation itself.
func volumeError(verb, name string, err error) error {
	if cluster.CodeOf(err) != cluster.CodeForbidden {
		return err
	}
	return fmt.Errorf("%s volume %q: %w", verb, name, err)
}
