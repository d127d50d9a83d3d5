// This file copies the writable local paths of a project into their volumes: once, and on request the
// files that have changed since then.

package deploy

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/filetree"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/projectdir"
)

// planSeed returns what is copied into a volume that replaces a path, or nil.
func (p *planner) planSeed(ctx context.Context, v *project.Volume) (*project.Seed, error) {
	decided, name, option := p.plan.Record.Paths[v.Path], project.DisplayPath(v.Path), p.config.Terms.Reseed
	files, exact, err := p.filesToSeed(ctx, v, decided)
	seed := &project.Seed{Files: fileNames(files), Again: decided.Seeded}
	newMount := slices.IndexFunc(v.Subpaths, func(subpath string) bool {
		return !slices.Contains(decided.Mounted, subpath) &&
			slices.ContainsFunc(seed.Files, func(file string) bool { return strings.HasPrefix(subpath+"/", file+"/") })
	})
	switch {
	case !seed.Again:
		return seed, nil
	case err != nil && p.request.Reseed:
		return nil, fmt.Errorf("copy %s: %w", name, err)
	case err != nil:
		p.warn(warning("cannot compare %s with what was copied into volume %q: %v", name, v.Name, err))
	case len(files) == 0:
	case p.request.Reseed:
		if !exact {
			p.confirm(project.ConfirmOverwrite, "Overwrite every file in volume %q that %s also has, "+
				"whatever containers have written to it?", v.Name, name)
		}
		return seed, nil
	case newMount >= 0:
		return nil, fmt.Errorf("mount %s/%s: it is part of volume %q, and has changed since that was filled: pass %s to copy it",
			name, v.Subpaths[newMount], v.Name, option)
	default:
		p.warn(warning("%s has changed since it was copied into volume %q, and services still use the volume's content: "+
			"pass %s to overwrite %s there", name, v.Name, option, seed))
	}
	decided.Mounted = v.Subpaths // with a seed, this waits until the files are there
	p.plan.Record.Paths[v.Path] = decided
	return nil, nil
}

func fileNames(files []filetree.Source) (names []string) {
	for _, f := range files {
		names = append(names, f.Name)
	}
	return names
}

// filesToSeed returns the local files that differ from what was copied into the volume. exact is false
// if only the whole path is known to differ.
func (t *translation) filesToSeed(ctx context.Context, v *project.Volume,
	decided project.Path) (files []filetree.Source, exact bool, err error) {
	all := t.in.Files.SeedSources(v.Path, decided.Kind)
	switch kind, held := t.in.Files.Kind(v.Path), cmp.Or(decided.Kind, project.Directory); {
	case kind == project.Missing:
		return nil, true, nil
	case !decided.Seeded:
		return all, true, nil
	case kind != held:
		return nil, true, fmt.Errorf("it is a %s, but the volume holds a %s: "+
			"to start over, stop its services and delete the volume", kind, held)
	}
	if stamp, err := t.in.Files.Stamp(v.Path); err != nil || stamp == decided.Stamp {
		return nil, true, err
	}
	manifest, err := t.readVariable(ctx, t.volumeVariablePath(v.Name))
	if err != nil {
		return nil, true, err
	}
	if text := manifest.Items[manifestItem]; text != "" {
		files, err = projectdir.Changed(all[0], text)
		return files, true, err
	}
	if summary, err := filetree.Scan(all, filetree.Limit{}); err != nil || summary.Hash == decided.Hash {
		return nil, true, err
	}
	return all, false, nil
}

// identifyContent notes the current content of a local path in decided.
func (t *translation) identifyContent(source string, decided *project.Path) (err error) {
	if decided.Stamp, err = t.in.Files.Stamp(source); err != nil {
		return err
	}
	summary, err := filetree.Scan(t.in.Files.SeedSources(source, decided.Kind), filetree.Limit{})
	decided.Hash = summary.Hash
	return err
}

// manifestItem is the item of the variable that lists what was copied into a volume.
const manifestItem = "files"

// volumeVariablePath is the variable with a volume's manifest, or the hash of its credentials.
func (e *Engine) volumeVariablePath(volume string) string {
	return e.recordPath() + "/" + cluster.VariablePath(strings.TrimPrefix(volume, e.config.Name+"_"))
}

// storeVolumeItems replaces a volume's variable, or deletes it if there are no items.
func (e *Engine) storeVolumeItems(ctx context.Context, volume string, items map[string]string) error {
	v, err := e.readVariable(ctx, e.volumeVariablePath(volume))
	if err != nil {
		return err
	}
	return writeItems(ctx, e.client, v, items, nil)
}

// checkSeeds finds the files of each seed, which must be the planned ones.
func (a *applier) checkSeeds(ctx context.Context) error {
	for _, step := range a.plan.Volumes {
		if step.Seed == nil {
			continue
		}
		files, _, err := a.filesToSeed(ctx, a.bundle.Volumes[step.Name], a.plan.Record.Paths[step.Path])
		if err != nil {
			return fmt.Errorf("copy %s: %w", project.DisplayPath(step.Path), err)
		}
		if a.seedFiles[step.Name] = files; !slices.Equal(fileNames(files), step.Seed.Files) {
			return stale("%s", project.DisplayPath(step.Path))
		}
	}
	return nil
}

// stopReseededJobs stops the services whose files are about to be overwritten, because a program may
// write them when it stops.
func (a *applier) stopReseededJobs(ctx context.Context) error {
	var ids []string
	for i, j := range a.selected {
		reseeded := slices.ContainsFunc(a.plan.Volumes, func(v project.VolumeStep) bool {
			return v.Seed != nil && v.Seed.Again && slices.Contains(j.Volumes, v.Name)
		})
		switch action := a.plan.Jobs[i].Action; {
		case !reseeded, action == project.ActionCreate:
		case action == project.ActionStart: // an interrupted run may have left it stopping
			if err := a.awaitStopped(ctx, j.ID); err != nil {
				return err
			}
		default:
			ids = append(ids, j.ID)
		}
	}
	if err := a.Stop(ctx, ids); err != nil {
		return err
	}
	for _, id := range ids {
		job, _, err := a.client.Job(ctx, id, a.query())
		if err != nil {
			return err
		}
		a.jobIndexes[id] = job.JobModifyIndex
	}
	return nil
}

// seedVolumes copies local files into volumes. No job that uses a new volume is submitted before its
// copy is recorded, so repeating an interrupted copy cannot overwrite what a container wrote.
func (a *applier) seedVolumes(ctx context.Context) error {
	for _, step := range a.plan.Volumes {
		if step.Seed == nil {
			continue
		}
		if err := a.seedVolume(ctx, a.bundle.Volumes[step.Name]); err != nil {
			return fmt.Errorf("copy %s into volume %q: %w", project.DisplayPath(step.Path), step.Name, err)
		}
		if err := a.saveRecord(ctx); err != nil {
			return err
		}
		a.emit(StepDone{VolumeSeeded, step.Name})
	}
	return nil
}

func (a *applier) seedVolume(ctx context.Context, v *project.Volume) (err error) {
	decided, manifest := a.record.Paths[v.Path], ""
	if files := a.seedFiles[v.Name]; len(files) > 0 {
		if err := a.identifyContent(v.Path, &decided); err != nil {
			return err
		}
		if manifest, err = projectdir.Manifest(a.in.Files.SeedSources(v.Path, decided.Kind)[0]); err != nil {
			return err
		}
		// If this run is suspended during the upload, another can fill the volume and start its services.
		renew := func() error { return a.lock.renew(ctx) }
		if err := renew(); err != nil {
			return err
		}
		target := &cluster.Volume{Namespace: a.config.Namespace, ID: a.volumeIDs[v.Name], Name: v.Name}
		if err := a.in.Uploader.CopyToVolume(ctx, target, files, renew); err != nil {
			return err
		}
	}
	decided.Seeded, decided.Mounted = true, v.Subpaths
	a.record.Paths[v.Path] = decided
	if manifest == "" {
		return a.storeVolumeItems(ctx, v.Name, nil)
	}
	return a.storeVolumeItems(ctx, v.Name, map[string]string{manifestItem: manifest})
}
