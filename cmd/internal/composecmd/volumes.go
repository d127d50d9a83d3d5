// This file creates the volumes of a Compose project.

package composecmd

import (
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/resolve"
	"github.com/cluster/cluster/cmd/internal/specfile"
	"github.com/cluster/cluster/jobspec/compose"
	"github.com/cluster/cluster/server/api"
)

// listVolumes returns the namespace's volumes by name.
func (p *composeProject) listVolumes() (map[string]api.VolumeStub, error) {
	list, _, err := p.client.Volumes(p.Ctx(), p.query())
	volumes := map[string]api.VolumeStub{}
	for _, v := range list {
		volumes[v.Name] = v
	}
	return volumes, err
}

// readVolumes reads the existing volumes, and forgets the recorded ones that were deleted.
func (d *composeDeployer) readVolumes() (err error) {
	if d.volumes, err = d.listVolumes(); err != nil {
		return err
	}
	d.record.Volumes = slices.DeleteFunc(d.record.Volumes, func(name string) bool {
		_, exists := d.volumes[name]
		if !exists {
			d.Out.Warn("volume %q of project %q no longer exists, so a service that uses it gets a new one", name, d.name)
		}
		return !exists
	})
	maps.DeleteFunc(d.record.Paths, func(_ string, p compose.Path) bool {
		_, exists := d.volumes[p.Volume]
		return p.Storage == compose.InVolume && !exists
	})
	return nil
}

// usedVolumes returns the volumes of the selected jobs, sorted by name.
func (d *composeDeployer) usedVolumes() (all []*compose.Volume) {
	for _, name := range slices.Sorted(maps.Keys(d.result.Volumes)) {
		if slices.ContainsFunc(d.jobs, func(j *composeJob) bool { return slices.Contains(j.Volumes, name) }) {
			all = append(all, d.result.Volumes[name])
		}
	}
	return all
}

// adoptPaths records what the translation has made of the bind mounts. A volume that the project did
// not create is never filled or deleted.
func (d *composeDeployer) adoptPaths() error {
	before := d.record.Paths
	d.record.Paths = d.result.Record.Paths
	for _, v := range d.usedVolumes() {
		if _, exists := d.volumes[v.Name]; exists && !v.External && !slices.Contains(d.record.Volumes, v.Name) {
			d.warnOnce(fmt.Sprintf("volume %q was not created by project %q: it is used as it is, and `down -v` keeps it", v.Name, d.name))
			if decided := d.record.Paths[v.Path]; v.Path != "" && !decided.Seeded {
				_ = d.identifyContent(v.Path, &decided) // without it, the path counts as changed
				decided.Seeded = true
				d.record.Paths[v.Path] = decided
			}
		}
		if before[v.Path].Storage == compose.OnHost && !d.dryRun {
			if err := d.ask(fmt.Sprintf("Volume %q does not get the data in %s on node %s, unless this is that host. Use the volume from now on?", v.Name, v.Path, d.record.NodeName)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (d *composeDeployer) printVolumePlan() {
	for _, v := range d.usedVolumes() {
		node, isNew := d.newVolumes[v.Name]
		seed := slices.IndexFunc(d.seeds, func(seed volumeSeed) bool { return seed.Name == v.Name && len(seed.files) > 0 })
		copied := seed >= 0
		switch {
		case isNew && copied:
			d.Out.Line("New volume %s on node %s, filled once from %s", v.Name, resolve.NodeName(d.Context, d.client, node), displayPath(v.Path))
		case isNew && v.Path != "":
			d.Out.Line("New volume %s on node %s, in place of %s", v.Name, resolve.NodeName(d.Context, d.client, node), displayPath(v.Path))
		case isNew:
			d.Out.Line("New volume %s on node %s", v.Name, resolve.NodeName(d.Context, d.client, node))
		case copied:
			d.Out.Line("Copy from %s into volume %s: %s", displayPath(v.Path), v.Name, d.seeds[seed].describeFiles())
		}
	}
}

// pathVolumeMode is the mode with which Docker creates the missing source of a bind mount.
const pathVolumeMode = "0755"

func (d *composeDeployer) createVolumes() error {
	for _, name := range slices.Sorted(maps.Keys(d.newVolumes)) {
		v := &cluster.Volume{Namespace: d.namespace, Name: name, NodeID: d.newVolumes[name]}
		if d.result.Volumes[name].Path != "" {
			v.Parameters = map[string]string{"mode": pathVolumeMode}
		}
		resp, err := d.client.CreateVolume(d.Ctx(), v)
		if err != nil {
			return fmt.Errorf("create volume %q: %w", name, err)
		}
		specfile.PrintWarnings(d.Context, resp.Warnings)
		d.volumes[name] = api.VolumeStub{ID: resp.Volume.ID, Name: name, NodeID: resp.Volume.NodeID}
	}
	return nil
}
