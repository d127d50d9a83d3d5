// This file notices that a local path has changed since it was copied, and on request applies the
// changes to its volume.

package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/projectdir"
)

// planChanges returns the reseed of a path that was copied before, or nil. Without Request.Reseed, it
// only reports the changes.
func (p *planner) planChanges(ctx context.Context, v *project.Volume, decided project.Path) (*project.Seed, error) {
	name, option := project.DisplayPath(v.Path), p.config.Terms.Reseed
	var changed []string
	changes, err := p.localChanges(ctx, p.in.Files, v.Path, decided, p.request.Reseed)
	if changes != nil {
		changed = changes.Names()
	}
	newMount := slices.IndexFunc(v.Subpaths, func(subpath string) bool {
		return !slices.Contains(decided.Mounted, subpath) &&
			slices.ContainsFunc(changed, func(file string) bool { return strings.HasPrefix(subpath+"/", file+"/") })
	})
	switch {
	case err != nil && p.request.Reseed:
		return nil, fmt.Errorf("copy %s: %w", name, err)
	case err != nil:
		p.warn(warning("cannot compare %s with what was copied into volume %q: %v", name, v.Name, err))
	case changes == nil:
	case p.request.Reseed:
		if seed, err := p.planReseed(ctx, v, decided, changes); seed != nil || err != nil {
			return seed, err
		}
	case len(changed) == 0:
		if changes.HasDeletions() && decided.CopiedFrom == p.in.Files.RealPath(v.Path) {
			p.plan.ChangedPaths = append(p.plan.ChangedPaths, v.Path)
		}
	case newMount >= 0:
		return nil, fmt.Errorf("mount %s/%s: it is part of volume %q, and has changed since that was filled: pass %s to copy it",
			name, v.Subpaths[newMount], v.Name, option)
	default:
		p.warn(p.changedPathWarning(v.Path, v.Name, changed))
		p.plan.ChangedPaths = append(p.plan.ChangedPaths, v.Path)
	}
	decided.Mounted = v.Subpaths // with a seed, this waits until the files are there
	p.plan.Record.Paths[v.Path] = decided
	return nil, nil
}

func (e *Engine) changedPathWarning(source, volume string, changed []string) project.Problem {
	return warning("%s has changed since it was copied into volume %q, and services still use the volume's content: "+
		"pass %s to overwrite %s there", project.DisplayPath(source), volume, e.config.Terms.Reseed, project.Seed{Files: changed})
}

// WarnOfChangedPaths warns of the local changes that the services do not see, because they use a copy.
func (e *Engine) WarnOfChangedPaths(ctx context.Context, files *projectdir.Files, services []Service) {
	for _, source := range slices.Sorted(maps.Keys(e.record.Paths)) {
		decided := e.record.Paths[source]
		if !decided.Seeded || !slices.ContainsFunc(services, func(s Service) bool { return slices.Contains(volumeNames(s.Job), decided.Volume) }) {
			continue
		}
		if changes, err := e.localChanges(ctx, files, source, decided, false); err == nil && changes != nil && len(changes.Names()) > 0 {
			e.warn(e.changedPathWarning(source, decided.Volume, changes.Names()))
		}
	}
}

// planReseed returns nil if nothing has changed locally after all.
func (p *planner) planReseed(ctx context.Context, v *project.Volume, decided project.Path, changes *projectdir.Changes) (*project.Seed, error) {
	name := project.DisplayPath(v.Path)
	merge, listed, err := p.merge(ctx, v, p.volumes[v.Name].ID, decided, changes)
	if err != nil {
		return nil, fmt.Errorf("copy %s: %w", name, err)
	}
	if merge.Patch.IsEmpty() && len(changes.Names()) == 0 {
		return nil, nil
	}
	skipped := slices.DeleteFunc(changes.Names(), func(file string) bool { return listed || isSubset([]string{file}, merge.Changed) })
	if len(skipped) > 0 {
		p.warn(warning("a server or the node of volume %q is too old to apply all changes in %s, so files keep their "+
			"old owners and modes (%s): upgrade first, or change them in a container", v.Name, name, project.Seed{Files: skipped}))
	}
	if id := p.unselectedUser(v.Name); id != "" && !merge.OnlyCopies() {
		return nil, fmt.Errorf("copy %s: service %q also uses volume %q, so no database can be replaced, and no file be removed or "+
			"given another owner: stop that service, or name it too", name, p.serviceName(id), v.Name)
	}
	switch {
	case !changes.IsExact():
		p.confirm(project.ConfirmOverwrite, "Overwrite every file in volume %q that %s also has, "+
			"whatever containers have written to it?", v.Name, name)
	case len(merge.Discarded) > 0:
		p.confirm(project.ConfirmOverwrite, "Files from %s replace what containers may have written in volume %q (%s). Discard that?",
			name, v.Name, project.Seed{Files: merge.Discarded})
	}
	if len(merge.Deleted) > 0 {
		p.confirm(project.ConfirmDeleteFiles, "Files were deleted in %s (%s). Delete them in volume %q too?",
			name, project.Seed{Files: merge.Deleted}, v.Name)
	}
	return &project.Seed{Again: true, Files: merge.Changed, Discarded: merge.Discarded, Deleted: merge.Deleted}, nil
}

// localChanges compares a path with what was copied into its volume. It returns nil if they are the same.
// Unless exact is set, it judges a large path by its stamp.
func (e *Engine) localChanges(ctx context.Context, files *projectdir.Files, path string, decided project.Path, exact bool) (*projectdir.Changes, error) {
	switch kind, held := files.Kind(path), cmp.Or(decided.Kind, project.Directory); {
	case kind == project.Missing:
		return nil, nil
	case kind != held:
		return nil, fmt.Errorf("it is a %s, but the volume holds a %s: "+
			"to start over, stop its services and delete the volume", kind, held)
	}
	stamp, err := files.Stamp(path)
	if err != nil || stamp == decided.Stamp && files.Checkout {
		return nil, err
	}
	source := files.SeedSource(path, decided.Kind)
	listed, err := filetree.List(source)
	sameOwners := files.Checkout || decided.Owners == "" || decided.Owners == projectdir.Owners(listed)
	looksSame := stamp == decided.Stamp && sameOwners
	if err != nil || looksSame && !exact && exceedsRoutineRead(listed) {
		return nil, err
	}
	stored, err := e.readVariable(ctx, e.volumeVariablePath(decided.Volume))
	if err != nil {
		return nil, err
	}
	manifest := projectdir.Manifest{Files: stored.Items[manifestItem], Attributes: stored.Items[attributesItem]}
	if manifest.Files == "" && decided.Hash == "" && looksSame { // up to 0.4.0, a large path got neither
		return nil, nil
	}
	if manifest.Files == "" && decided.Hash != "" && sameOwners {
		if summary, err := filetree.Scan([]filetree.Source{source}, filetree.Limit{}); err != nil || summary.Hash == decided.Hash {
			return nil, err
		}
	}
	changes, err := manifest.Compare(source, listed)
	if err != nil || looksSame && len(changes.Names()) == 0 {
		return nil, err
	}
	if files.Checkout {
		changes.IgnoreOwners()
	}
	return changes, nil
}

// merge compares local changes with the volume. listed is false if its node cannot list it.
func (t *translation) merge(ctx context.Context, v *project.Volume, id cluster.ID, decided project.Path,
	changes *projectdir.Changes) (m projectdir.Merge, listed bool, err error) {
	list := func(names []filetree.Name) ([]filetree.File, error) {
		return t.in.Uploader.ListVolume(ctx, &cluster.Volume{Namespace: t.config.Namespace, ID: id, Name: v.Name}, names)
	}
	files, err := list(nil)
	if errors.Is(err, errors.ErrUnsupported) {
		if m = changes.MergeUnseen(); len(m.Databases) > 0 {
			return m, false, fmt.Errorf("the database %s has changed, and a server or the node of volume %q is too old to replace it as a whole: "+
				"upgrade the servers and that node", m.Databases[0], v.Name)
		}
		return m, false, nil
	}
	if err != nil {
		return m, false, err
	}
	sameCheckout := decided.CopiedFrom == t.in.Files.RealPath(v.Path) // another one may never have had the files
	m, err = changes.Merge(projectdir.Volume{Files: files, Digests: list}, sameCheckout)
	return m, true, err
}

// reseed is what is copied into a volume that has been in use.
type reseed struct {
	projectdir.Merge
	listed bool // its node supports patches
}

// checkReseed compares a path with its volume again, and keeps the result for the upload.
func (a *applier) checkReseed(ctx context.Context, v *project.Volume, decided project.Path, planned *project.Seed) error {
	name := project.DisplayPath(v.Path)
	changes, err := a.localChanges(ctx, a.in.Files, v.Path, decided, true)
	if err != nil {
		return fmt.Errorf("copy %s: %w", name, err)
	}
	if changes == nil {
		return stale("%s", name)
	}
	merge, listed, err := a.merge(ctx, v, a.volumeIDs[v.Name], decided, changes)
	switch {
	case err != nil:
		return fmt.Errorf("copy %s: %w", name, err)
	case !changes.IsExact(): // the user has agreed to overwrite anything
	case !isSubset(merge.Changed, planned.Files) || !isSubset(merge.Deleted, planned.Deleted):
		return stale("%s", name)
	case !isSubset(merge.Discarded, planned.Discarded):
		return stale("volume %q", v.Name)
	}
	a.reseeds[v.Name] = reseed{merge, listed}
	return nil
}

// isSubset requires sorted lists.
func isSubset(some, all []string) bool {
	return !slices.ContainsFunc(some, func(name string) bool {
		_, found := slices.BinarySearch(all, name)
		return !found
	})
}

// stopReseededJobs stops the services whose files are about to be overwritten, because a program may
// write them when it stops. If one does, they start again, and a new plan asks about that.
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
	if err := a.stopForNow(ctx, ids); err != nil || len(a.reseeds)+len(ids) == 0 {
		return err
	}
	if err := a.checkSeeds(ctx); err != nil {
		if failure := a.Start(ctx, ids, StartOptions{}); failure != nil {
			a.warn(warning("cannot start the services again that were stopped for the copy: %v", failure))
		}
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

// uploadChanges applies a reseed, as a plain copy if the node cannot patch the volume.
func (a *applier) uploadChanges(ctx context.Context, target *cluster.Volume, source filetree.Source, r reseed, fence UploadFence) error {
	if r.listed {
		err := a.in.Uploader.PatchVolume(ctx, target, source, r.Patch, fence)
		if !r.OnlyCopies() || cluster.CodeOf(err) != cluster.CodeRejected { // otherwise another job uses the volume
			return err
		}
	}
	return a.in.Uploader.CopyToVolume(ctx, target, source.Subs(r.Patch.Copy), fence)
}
