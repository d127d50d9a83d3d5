// This file keeps a new copy of a path from hiding newer data in another volume.

package deploy

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/projectdir"
)

// followRenames gives a path the volume of one that it was renamed from. If that is only likely, it asks.
// It needs a translation, and makes another one necessary.
func (p *planner) followRenames(context.Context) error {
	record := &p.plan.Record
	for _, source := range slices.Sorted(maps.Keys(p.bundle.Record.Paths)) {
		decided := p.bundle.Record.Paths[source]
		if _, exists := p.volumes[decided.Volume]; exists || decided.Volume == "" || p.in.Files.Kind(source) == project.Missing {
			continue
		}
		for _, old := range slices.Sorted(maps.Keys(record.Paths)) {
			before := record.Paths[old]
			if !before.Seeded || before.Kind != decided.Kind || p.isMounted(old) {
				continue
			}
			stamp, err := p.in.Files.Stamp(source)
			gone, same := p.in.Files.Kind(old) == project.Missing, err == nil && stamp == before.Stamp
			if gone && same {
				p.warn(warning("%s was renamed to %s, which keeps its volume %q", project.DisplayPath(old), project.DisplayPath(source), before.Volume))
				before.CopiedFrom = p.in.Files.RealPath(source)
				record.Paths[source] = before
				delete(record.Paths, old)
				break
			}
			if gone || same {
				p.confirm(project.ConfirmSeparateCopy, "What containers have written to %s is in volume %q, which no service mounts now. "+
					"Start %s without that data?", project.DisplayPath(old), before.Volume, project.DisplayPath(source))
			}
		}
	}
	return nil
}

// isMounted reports whether a service mounts the path, or a part of it.
func (p *planner) isMounted(source string) bool {
	return slices.ContainsFunc(p.bundle.BindSources, func(mounted string) bool { return source == "." || fstree.IsWithin(mounted, source) })
}

// checkOtherProjects asks before a new path gets a copy of its own, or leaves a copy aside, while another
// deployed project writes to the same files.
func (p *planner) checkOtherProjects(ctx context.Context) error {
	var sources []string
	for source, decided := range p.plan.Record.Paths {
		if !p.newVolumes[decided.Volume].IsZero() {
			sources = append(sources, source)
		}
	}
	if slices.Sort(sources); len(sources) == 0 {
		return nil
	}
	for _, name := range p.otherProjects() {
		other, err := p.readOtherRecord(ctx, name)
		if err != nil {
			return err
		}
		if other == nil || other.OriginKind != project.FromDirectory || other.Dir == p.request.Origin.Location {
			continue // one directory can be deployed several times
		}
		for _, source := range sources {
			if p.sharesFiles(source, *other) {
				p.confirm(project.ConfirmSeparateCopy, "Project %q also mounts %s, and the two share it only if both keep it in place (%s). "+
					"Use separate copies?", name, p.in.Files.RealPath(source), p.config.Terms.InPlace)
			}
		}
	}
	return nil
}

// readOtherRecord returns nil if the project has no record that this token and version can read.
func (e *Engine) readOtherRecord(ctx context.Context, name string) (*project.Record, error) {
	stored, err := e.readVariable(ctx, project.RecordPath(name))
	if isDenial(err) {
		return nil, nil // a token may read only its own project
	}
	if err != nil {
		return nil, fmt.Errorf("read the record of project %q: %w", name, err)
	}
	if record, err := project.DecodeRecord(stored.Items[recordItem]); err == nil {
		return &record, nil
	}
	return nil, nil
}

func (e *Engine) otherProjects() (names []string) {
	for _, job := range e.jobs {
		if name := job.Meta[project.MetaProject]; name != "" && name != e.config.Name {
			names = lists.AppendUnique(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// sharesFiles reports whether the other project has a path that overlaps the source, and one of the two is a
// copy.
func (p *planner) sharesFiles(source string, other project.Record) bool {
	own, files := p.in.Files.RealPath(source), &projectdir.Files{Dir: other.Dir, Home: other.Home}
	for theirs, decided := range other.Paths {
		storages := []project.Storage{decided.Storage, p.plan.Record.Paths[source].Storage}
		if path := files.RealPath(theirs); decided.Storage != project.Shipped && slices.Contains(storages, project.InVolume) &&
			pathsOverlap(path, own) {
			return true
		}
	}
	return false
}
