// This file copies the writable local paths of a project into their volumes, and records what was copied.
// Later changes are the subject of reseed.go.

package deploy

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/projectdir"
	"github.com/cluster/cluster/server/api"
)

// planSeed returns what is copied into a volume that replaces a path, or nil.
func (p *planner) planSeed(ctx context.Context, v *project.Volume) (*project.Seed, error) {
	decided, name := p.plan.Record.Paths[v.Path], project.DisplayPath(v.Path)
	if decided.WasInPlace && decided.CopiedFrom != p.in.Files.RealPath(v.Path) {
		return nil, fmt.Errorf("move %s into volume %q: its copy is incomplete: run this command where %s is, or delete the volume",
			name, v.Name, decided.CopiedFrom)
	}
	if id := p.unselectedUser(v.Name); id != "" && decided.WasInPlace {
		return nil, fmt.Errorf("copy %s: service %q still uses it in place: deploy that service too", name, p.serviceName(id))
	}
	if !decided.Seeded {
		return p.firstSeed(v, decided), nil
	}
	return p.planChanges(ctx, v, decided)
}

func (t *translation) firstSeed(v *project.Volume, decided project.Path) *project.Seed {
	if t.in.Files.Kind(v.Path) == project.Missing {
		return new(project.Seed)
	}
	return &project.Seed{Files: []string{t.in.Files.SeedSource(v.Path, decided.Kind).Name}, Again: decided.WasInPlace}
}

// unselectedUser returns a job that uses the volume, and is neither stopped nor in the plan; or "".
func (p *planner) unselectedUser(volume string) string {
	for _, j := range p.bundle.Jobs {
		deployed, exists := p.jobs[j.ID]
		if exists && !deployed.Stop && slices.Contains(j.Volumes, volume) &&
			!slices.ContainsFunc(p.selected, func(s *selectedJob) bool { return s.ID == j.ID }) {
			return j.ID
		}
	}
	return ""
}

// maxRoutineRead limits the bytes of a path that are read only to check an unchanged stamp. A request
// to copy the path reads any amount.
const maxRoutineRead = 256 << 20

func exceedsRoutineRead(files []filetree.File) bool {
	var total int64
	for _, f := range files {
		total += f.Size
	}
	return total > maxRoutineRead
}

// identifyContent notes the current content of a local path in decided, and returns its manifest.
func (t *translation) identifyContent(path string, decided *project.Path) (m projectdir.Manifest, err error) {
	if decided.Stamp, err = t.in.Files.Stamp(path); err != nil {
		return m, err
	}
	source := t.in.Files.SeedSource(path, decided.Kind)
	listed, err := filetree.List(source)
	if err != nil {
		return m, err
	}
	decided.Owners, decided.CopiedFrom, decided.Hash = projectdir.Owners(listed), t.in.Files.RealPath(path), ""
	if m, err = projectdir.NewManifest(source, listed); err != nil || m.Files != "" {
		return m, err
	}
	return m, t.identifyWithoutManifest(path, decided)
}

// identifyWithoutManifest sets the Stamp and Hash of a local path in decided.
func (t *translation) identifyWithoutManifest(path string, decided *project.Path) (err error) {
	if decided.Stamp, err = t.in.Files.Stamp(path); err != nil {
		return err
	}
	summary, err := filetree.Scan([]filetree.Source{t.in.Files.SeedSource(path, decided.Kind)}, filetree.Limit{})
	decided.Hash = summary.Hash
	return err
}

// The items of the variable that lists what was copied into a volume; see projectdir.Manifest.
const manifestItem, attributesItem = "files", "attributes"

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

// checkSeeds finds the files of each seed. They must not cause a change that the plan lacks.
func (a *applier) checkSeeds(ctx context.Context) error {
	for _, step := range a.plan.Volumes {
		if step.Seed == nil {
			continue
		}
		v, decided := a.bundle.Volumes[step.Name], a.plan.Record.Paths[step.Path]
		if decided.Seeded {
			if err := a.checkReseed(ctx, v, decided, step.Seed); err != nil {
				return err
			}
		} else if !slices.Equal(a.firstSeed(v, decided).Files, step.Seed.Files) {
			return stale("%s", project.DisplayPath(step.Path))
		}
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
		if err := a.seedVolume(ctx, step); err != nil {
			return fmt.Errorf("copy %s into volume %q: %w", project.DisplayPath(step.Path), step.Name, err)
		}
		if err := a.saveRecord(ctx); err != nil {
			return err
		}
		a.emit(StepDone{VolumeSeeded, step.Name})
	}
	return nil
}

func (a *applier) seedVolume(ctx context.Context, step project.VolumeStep) (err error) {
	v := a.bundle.Volumes[step.Name]
	decided, items := a.record.Paths[v.Path], map[string]string{}
	if decided.Seeded || len(step.Seed.Files) > 0 {
		manifest, err := a.identifyContent(v.Path, &decided)
		if err != nil {
			return err
		}
		items[manifestItem], items[attributesItem] = manifest.Files, manifest.Attributes
		if err := a.upload(ctx, v.Name, a.in.Files.SeedSource(v.Path, decided.Kind)); err != nil {
			return err
		}
		after := decided
		if now, _ := a.identifyContent(v.Path, &after); now != manifest || after.Stamp != decided.Stamp || after.Hash != decided.Hash {
			a.warn(warning("%s has changed while it was copied, so volume %q can have an inconsistent copy: "+
				"stop the program that writes to it, and pass %s", project.DisplayPath(v.Path), v.Name, a.config.Terms.Reseed))
		}
	}
	decided.Seeded, decided.WasInPlace, decided.Mounted = true, false, v.Subpaths
	a.record.Paths[v.Path] = decided
	maps.DeleteFunc(items, func(_, value string) bool { return value == "" })
	return a.storeVolumeItems(ctx, v.Name, items)
}

// upload applies the volume's reseed if it has one, and fills it otherwise.
func (a *applier) upload(ctx context.Context, volume string, source filetree.Source) error {
	// If this run is suspended during the upload, another can fill the volume and start its services.
	fence := UploadFence{Renew: func() error { return a.lock.renew(ctx) }}
	if a.lock != nil {
		fence.Lock = api.HeldLock{Path: a.recordPath(), Index: a.variable.ModifyIndex}
	}
	if err := fence.Renew(); err != nil {
		return err
	}
	target := &cluster.Volume{Namespace: a.config.Namespace, ID: a.volumeIDs[volume], Name: volume}
	if r, again := a.reseeds[volume]; again {
		return a.uploadChanges(ctx, target, source, r, fence)
	}
	return a.in.Uploader.FillVolume(ctx, target, source, fence)
}
