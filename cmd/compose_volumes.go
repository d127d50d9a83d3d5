// This file creates the volumes of a Compose project, and copies local files into them.

package cmd

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/filetree"
	"github.com/cluster/cluster/jobspec/compose"
	"github.com/cluster/cluster/server/api"
)

// listVolumes returns the namespace's volumes by name.
func (p *composeProject) listVolumes() (map[string]api.VolumeStub, error) {
	list, _, err := p.client.Volumes(p.ctx(), p.query())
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
			d.out.Warn("volume %q of project %q no longer exists, so a service that uses it gets a new one", name, d.name)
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
			if decided := d.record.Paths[v.Path]; v.Path != "" {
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

// planSeeds decides which local paths are copied into their volumes: each one once, and again with
// --reseed if it has changed.
func (d *composeDeployer) planSeeds() error {
	for _, v := range d.usedVolumes() {
		decided := d.record.Paths[v.Path]
		if v.Path == "" {
			continue
		}
		if !decided.Seeded {
			d.seeds = append(d.seeds, v.Path)
			continue
		}
		changed, err := d.hasLocalChanges(v.Path, decided)
		switch {
		case err != nil && d.Bool("reseed"):
			return fmt.Errorf("copy %s: %w", displayPath(v.Path), err)
		case err != nil:
			d.warnOnce(fmt.Sprintf("cannot compare %s with what was copied into volume %q: %v", displayPath(v.Path), v.Name, err))
		case changed && d.Bool("reseed"):
			d.seeds = append(d.seeds, v.Path)
		case changed:
			d.warnOnce(fmt.Sprintf("%s has changed since it was copied into volume %q, and services still use the volume's content: pass --reseed to copy it again", displayPath(v.Path), v.Name))
		}
	}
	return nil
}

// hasLocalChanges reports whether a path exists and differs from what was copied into its volume.
func (d *composeDeployer) hasLocalChanges(source string, decided compose.Path) (bool, error) {
	switch kind := d.files.Kind(source); {
	case kind == compose.Missing:
		return false, nil
	case kind != cmp.Or(decided.Kind, compose.Directory):
		return false, fmt.Errorf("it is a %s, but the volume holds a %s: to start over, stop its services and delete the volume", kind, cmp.Or(decided.Kind, compose.Directory))
	}
	if stamp, err := d.files.Stamp(source); err != nil || stamp == decided.Stamp {
		return false, err
	}
	summary, err := filetree.Scan(d.files.SeedSources(source, decided.Kind), filetree.Limit{})
	return summary.Hash != decided.Hash, err
}

func (d *composeDeployer) printVolumePlan() {
	for _, v := range d.usedVolumes() {
		node, isNew := d.newVolumes[v.Name]
		copied := slices.Contains(d.seeds, v.Path) && d.files.Kind(v.Path) != compose.Missing
		switch {
		case isNew && copied:
			d.out.Line("New volume %s on node %s, filled once from %s", v.Name, d.nodeName(d.client, node), displayPath(v.Path))
		case isNew && v.Path != "":
			d.out.Line("New volume %s on node %s, in place of %s", v.Name, d.nodeName(d.client, node), displayPath(v.Path))
		case isNew:
			d.out.Line("New volume %s on node %s", v.Name, d.nodeName(d.client, node))
		case copied:
			d.out.Line("Copy %s into volume %s", displayPath(v.Path), v.Name)
		}
	}
}

func (d *composeDeployer) createVolumes() error {
	for _, name := range slices.Sorted(maps.Keys(d.newVolumes)) {
		resp, err := d.client.CreateVolume(d.ctx(), &cluster.Volume{Namespace: d.namespace, Name: name, NodeID: d.newVolumes[name]})
		if err != nil {
			return fmt.Errorf("create volume %q: %w", name, err)
		}
		d.printWarnings(resp.Warnings)
		d.volumes[name] = api.VolumeStub{ID: resp.Volume.ID, Name: name, NodeID: resp.Volume.NodeID}
	}
	return nil
}

// seedVolumes copies local files into volumes. No job that uses a new volume is submitted before its
// copy is recorded, so a repeated copy cannot overwrite what a container wrote.
func (d *composeDeployer) seedVolumes() error {
	for _, source := range d.seeds {
		decided := d.record.Paths[source]
		if d.files.Kind(source) != compose.Missing {
			if err := d.seedVolume(source, &decided); err != nil {
				return fmt.Errorf("copy %s into volume %q: %w", displayPath(source), decided.Volume, err)
			}
		}
		decided.Seeded = true
		d.record.Paths[source] = decided
		if err := d.saveRecord(); err != nil {
			return err
		}
	}
	return nil
}

func (d *composeDeployer) seedVolume(source string, decided *compose.Path) (err error) {
	if !decided.Seeded {
		decided.Kind = cmp.Or(decided.Kind, compose.Directory)
	}
	sources := d.files.SeedSources(source, decided.Kind)
	if decided.Stamp, err = d.files.Stamp(source); err != nil {
		return err
	}
	summary, err := filetree.Scan(sources, filetree.Limit{})
	if err != nil {
		return err
	}
	decided.Hash = summary.Hash
	return d.copyToVolume(d.client, &cluster.Volume{Namespace: d.namespace, ID: d.volumes[decided.Volume].ID, Name: decided.Volume}, sources)
}
