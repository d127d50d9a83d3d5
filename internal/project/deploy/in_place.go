// This file registers the directories of paths that stay in place as volumes, and unregisters them.

package deploy

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

// planDirectories treats a directory that is not registered yet like a volume whose creation was
// interrupted: it is missing, but its node is decided.
func (p *planner) planDirectories(ctx context.Context) error {
	for _, v := range p.usedVolumes() {
		if _, exists := p.volumes[v.Name]; v.Directory != nil && !exists {
			p.volumes[v.Name] = api.VolumeStub{Name: v.Name, NodeID: v.Directory.Node, State: cluster.VolumePending}
			p.unfinished[v.Name] = true
		}
	}
	for _, source := range slices.Sorted(maps.Keys(p.plan.Record.Paths)) {
		decided := p.plan.Record.Paths[source]
		if node := p.plan.Record.Directories[decided.Volume].Node; decided.Storage == project.InPlace &&
			p.record.Paths[source].Storage == project.OnHost && node != p.record.Node {
			return fmt.Errorf("keep %s in place: its data is on node %s: run this command there", source, p.record.NodeName)
		}
		if decided.Storage == project.InPlace && p.record.InPlace && !p.plan.Record.InPlace {
			p.warn(warning("%s stays in place, because only new paths are copied: to copy it, pass --to-volume with that path",
				project.DisplayPath(source)))
		}
	}
	for _, name := range p.plan.Record.UnusedDirectories() {
		stub, exists := p.volumes[name]
		inPlace, err := p.isInPlace(ctx, stub)
		if err != nil {
			return err
		}
		if exists && !inPlace {
			return fmt.Errorf("replace volume %q: it was moved, so %s no longer has its data: back it up, and delete it first",
				name, p.record.Directories[name].Path)
		}
	}
	return nil
}

// cancelConversions returns paths to their directories if the volume that should replace one is missing.
func (p *planner) cancelConversions() {
	record := &p.plan.Record
	for source, decided := range record.Paths {
		if _, exists := p.volumes[decided.Volume]; exists || !decided.WasInPlace {
			continue
		}
		restored, dir := project.Path{Storage: project.InPlace, Kind: decided.Kind}, decided.CopiedFrom
		if decided.Kind == project.File {
			dir, restored.Name = path.Dir(dir), path.Base(dir)
		}
		for name, registered := range record.Directories {
			if registered.Path == dir {
				restored.Volume = name
				record.Paths[source] = restored
			}
		}
	}
}

// isInPlace reports whether a volume still is the directory that the project has registered.
func (e *Engine) isInPlace(ctx context.Context, stub api.VolumeStub) (bool, error) {
	dir, recorded := e.record.Directories[stub.Name]
	if !recorded || stub.NodeID != dir.Node {
		return false, nil
	}
	v, _, err := e.client.Volume(ctx, stub.ID, e.query())
	if err != nil {
		return false, fmt.Errorf("read volume %q: %w", stub.Name, err)
	}
	return v.HostPath == dir.Path, nil
}

// registerDirectory creates a missing directory, as Docker does. It must be on this host.
func (a *applier) registerDirectory(ctx context.Context, step project.VolumeStep) (*api.VolumeResponse, error) {
	local, err := a.agentNode(ctx)
	if err != nil {
		return nil, err
	}
	if step.CreateOn == local {
		if err := os.MkdirAll(step.HostPath, 0o755); err != nil {
			return nil, fmt.Errorf("create the source of a mount: %w", err)
		}
	}
	resp, err := a.client.RegisterVolume(ctx, &cluster.Volume{Namespace: a.config.Namespace, Name: step.Name, NodeID: step.CreateOn,
		HostPath: step.HostPath})
	if cluster.CodeOf(err) == cluster.CodeForbidden {
		err = fmt.Errorf("%w: keeping %s in place needs the permission to register volumes and to write node %s: "+
			"use an operator's token, or pass %s", err, step.HostPath, step.NodeName, a.config.Terms.CopyPaths)
	}
	return resp, err
}

// unregisterDirectories removes the volumes of paths that have moved, or have been copied. One that a
// stopping container still uses is left to the next deployment.
func (a *applier) unregisterDirectories(ctx context.Context) error {
	unused := a.record.UnusedDirectories()
	awaitsCopy := func(p project.Path) bool { return p.WasInPlace }
	if a.lock == nil || len(unused) == 0 || slices.ContainsFunc(slices.Collect(maps.Values(a.record.Paths)), awaitsCopy) {
		return nil
	}
	volumes, err := a.listVolumes(ctx)
	if err != nil {
		return err
	}
	for _, name := range unused {
		stub, exists := volumes[name]
		inPlace, err := a.isInPlace(ctx, stub)
		if err != nil {
			return err
		}
		if !exists || inPlace && a.client.DeleteVolume(ctx, stub.ID, false) == nil {
			a.record.ForgetVolume(name)
			a.emit(StepDone{DirectoryUnregistered, name})
		}
	}
	return a.saveRecord(ctx)
}
