// This file decides how local changes are applied to a volume that containers have written to.

package projectdir

import (
	"archive/tar"
	"cmp"
	"maps"
	"slices"

	"github.com/cluster/cluster/internal/files/filetree"
)

// Volume is the content of a volume.
type Volume struct {
	Files []filetree.File // each directory before its content
	// Digests returns the named regular files with their digests, and leaves out those that are gone.
	Digests func([]filetree.Name) ([]filetree.File, error)
}

// Merge applies local changes to a volume. A database that has changed locally replaces the volume's as a
// whole. Other files that have not changed locally stay as containers have left them.
type Merge struct {
	Patch filetree.Patch
	// These are sorted, and name a database instead of its files.
	Changed   []string // all that Patch changes
	Discarded []string // what containers have written, and Patch overwrites or removes
	Deleted   []string // what Patch removes because it was deleted locally
	Databases []string // the databases in Changed that are replaced
}

// OnlyCopies reports whether a plain copy of Patch.Copy has the same effect, also while containers run.
func (m Merge) OnlyCopies() bool {
	return len(m.Databases)+len(m.Patch.Remove)+len(m.Patch.Attributes) == 0
}

// merger computes one Merge.
type merger struct {
	*Changes
	Volume
	local, stored map[filetree.Name]filetree.File
	databases     databases
	replaced      map[filetree.Name]bool // the databases that have changed locally

	patch                       filetree.Patch
	affected                    map[filetree.Name]bool // what is removed or copied, also with a directory
	lost                        []filetree.Name        // the volume's files among those
	changed, discarded, deleted map[string]bool
}

// Merge returns the changes to the volume. Only with deletions does it remove the files that were deleted
// locally, and never a database or a file that a container has changed.
func (c *Changes) Merge(v Volume, deletions bool) (Merge, error) {
	m := &merger{Changes: c, Volume: v, local: byName(c.files), stored: byName(v.Files), replaced: map[filetree.Name]bool{},
		affected: map[filetree.Name]bool{}, changed: map[string]bool{}, discarded: map[string]bool{}, deleted: map[string]bool{}}
	m.databases = findDatabases(m.local, m.stored)
	if err := m.readLookalikes(func(filetree.Name) bool { return !m.IsExact() }); err != nil {
		return Merge{}, err
	}
	for _, f := range m.files {
		if database := m.databases.of(f.Name); database != "" && !f.IsDir() && !isConfiguration(f.Name) && m.isModified(f) {
			m.replaced[database] = true
		}
	}
	if err := m.readLookalikes(func(name filetree.Name) bool { return m.replaced[m.databases.of(name)] }); err != nil {
		return Merge{}, err
	}
	m.planCopies()
	m.planReplacedFiles()
	if err := m.findDiscarded(); err != nil {
		return Merge{}, err
	}
	if deletions && m.unmatched > 0 {
		if err := m.planDeletions(); err != nil {
			return Merge{}, err
		}
	}
	m.planAttributes()
	sorted := func(names map[string]bool) []string { return slices.Sorted(maps.Keys(names)) }
	databases := slices.DeleteFunc(sorted(m.changed), func(name string) bool { return !m.replaced[filetree.Name(name)] })
	return Merge{m.patch, sorted(m.changed), sorted(m.discarded), sorted(m.deleted), databases}, nil
}

func byName(files []filetree.File) map[filetree.Name]filetree.File {
	all := make(map[filetree.Name]filetree.File, len(files))
	for _, f := range files {
		all[f.Name] = f
	}
	return all
}

// looksCopied reports whether the volume has a regular file with the size and time of the local one.
func (m *merger) looksCopied(name filetree.Name) bool {
	local, stored := m.local[name], m.stored[name]
	return local.Type == tar.TypeReg && stored.Type == local.Type && stored.Size == local.Size && stored.ModTime == local.ModTime &&
		!m.modified[name]
}

// readLookalikes reads both digests of the selected files that look copied, because a write through
// mmap can leave the size and time the same.
func (m *merger) readLookalikes(selected func(filetree.Name) bool) (err error) {
	var names []filetree.Name
	for _, listed := range m.files {
		f := m.local[listed.Name]
		if !m.looksCopied(f.Name) || !selected(f.Name) {
			continue
		}
		if f.Digest == "" {
			f.Mode = m.stored[f.Name].Mode // chmod must not count as new content
			if listed.Digest, err = m.source.Digest(f); err != nil {
				return err
			}
			m.local[f.Name] = listed
		}
		names = append(names, f.Name)
	}
	return m.readDigests(names)
}

// isCopy reports whether the volume is known to have a local file.
func (m *merger) isCopy(name filetree.Name) bool {
	local := m.local[name]
	return local.Digest != "" && m.stored[name].Digest == local.Digest && (local.Type != tar.TypeReg || m.looksCopied(name))
}

func (m *merger) isModified(f filetree.File) bool {
	_, known := m.copied[f.Digest]
	if !m.IsExact() || f.Type == tar.TypeSymlink && !known { // an old manifest lacks it
		return !m.isCopy(f.Name)
	}
	return m.modified[f.Name]
}

// unit returns the name under which a change to a file is reported.
func (m *merger) unit(name filetree.Name) string {
	if database := m.databases.of(name); m.replaced[database] {
		return string(database)
	}
	return string(name)
}

func (m *merger) planCopies() {
	wanted := map[filetree.Name]bool{}
	for _, f := range m.files {
		if !m.isModified(f) && !m.replaced[m.databases.of(f.Name)] || m.isCopy(f.Name) {
			continue
		}
		wanted[f.Name] = true
		for dir := f.Name.Dir(); dir != "."; dir = dir.Dir() { // a container has removed or replaced it
			wanted[dir] = wanted[dir] || !m.stored[dir].IsDir()
		}
	}
	for _, f := range m.files {
		switch stored, exists := m.stored[f.Name]; {
		case f.Name == ".":
		case m.affected[f.Name.Dir()]:
			m.affected[f.Name] = true
		case wanted[f.Name]:
			if exists && stored.IsDir() != f.IsDir() {
				m.patch.Remove = append(m.patch.Remove, f.Name)
			}
			m.patch.Copy, m.affected[f.Name], m.changed[m.unit(f.Name)] = append(m.patch.Copy, f.Name), true, true
		}
	}
}

// planReplacedFiles removes the files that only the volume's version of a replaced database has, and lists
// all that the volume loses.
func (m *merger) planReplacedFiles() {
	for _, f := range m.Files {
		_, isLocal := m.local[f.Name]
		switch {
		case f.Name == ".":
		case m.affected[f.Name], m.affected[f.Name.Dir()]:
			m.affected[f.Name] = true
		case !isLocal && m.replaced[m.databases.of(f.Name)]:
			m.patch.Remove, m.affected[f.Name], m.changed[m.unit(f.Name)] = append(m.patch.Remove, f.Name), true, true
		}
		if m.affected[f.Name] && !f.IsDir() {
			m.lost = append(m.lost, f.Name)
		}
	}
}

// readDigests completes the named files of the volume.
func (m *merger) readDigests(names []filetree.Name) error {
	names = slices.DeleteFunc(slices.Clone(names), func(name filetree.Name) bool { return m.stored[name].Digest != "" })
	if len(names) == 0 {
		return nil
	}
	files, err := m.Digests(names)
	maps.Copy(m.stored, byName(files))
	return err
}

// wasCopied reports whether a file of the volume is as in the manifest.
func (m *merger) wasCopied(name filetree.Name) bool {
	_, copied := m.copied[m.stored[name].Digest]
	return copied
}

func (m *merger) findDiscarded() error {
	if m.IsExact() {
		if err := m.readDigests(m.lost); err != nil {
			return err
		}
	}
	for _, name := range m.lost {
		digest := m.stored[name].Digest
		switch {
		case m.wasCopied(name):
			if _, isLocal := m.local[name]; isLocal {
				m.unmatched--
			}
		case digest == "" || digest != m.local[name].Digest: // an interrupted run may have copied it
			m.discarded[m.unit(name)] = true
		}
	}
	return nil
}

func (m *merger) planDeletions() error {
	var missing []filetree.Name // locally, in directories that were copied
	isMissing := map[filetree.Name]bool{}
	for _, f := range m.Files {
		_, isLocal := m.local[f.Name]
		inCopiedDir := m.local[f.Name.Dir()].IsDir() || isMissing[f.Name.Dir()] && m.wasCopied(f.Name.Dir())
		if !isLocal && inCopiedDir && !m.affected[f.Name] && m.databases.of(f.Name) == "" {
			missing, isMissing[f.Name] = append(missing, f.Name), true
		}
	}
	if err := m.readDigests(missing); err != nil {
		return err
	}
	kept := map[filetree.Name]bool{}
	for _, f := range slices.Backward(m.Files) {
		if kept[f.Name] || !isMissing[f.Name] || !m.wasCopied(f.Name) {
			kept[f.Name], kept[f.Name.Dir()] = true, true
		}
	}
	for _, name := range missing {
		if !kept[name] && kept[name.Dir()] {
			m.patch.Remove, m.changed[string(name)], m.deleted[string(name)] = append(m.patch.Remove, name), true, true
		}
		m.affected[name] = !kept[name]
	}
	return nil
}

// planAttributes also gives the files of containers a new owner that all local files have, as after chown -R.
func (m *merger) planAttributes() {
	top := m.files[0]
	before := m.copied[top.Digest]
	recursive := top.IsDir() && before != nil && (before.UID != top.UID || before.GID != top.GID) &&
		!slices.ContainsFunc(m.files, func(f filetree.File) bool {
			return f.Type != tar.TypeSymlink && (f.UID != top.UID || f.GID != top.GID)
		})
	for _, f := range m.Files {
		want := f.Attributes
		local := m.local[f.Name]
		if local.Type == f.Type && (m.reowned[f.Name] || !m.IsExact()) {
			want = local.Attributes
		} else if recursive {
			want.UID, want.GID = top.UID, top.GID
		}
		if want == f.Attributes || m.affected[f.Name] || f.Type != tar.TypeReg && !f.IsDir() {
			continue
		}
		if m.patch.Attributes == nil {
			m.patch.Attributes = map[filetree.Name]filetree.Attributes{}
		}
		m.patch.Attributes[f.Name] = want
		m.changed[string(cmp.Or(m.reportedAs(f.Name, recursive), f.Name))] = true
	}
}

// reportedAs keeps the list of changes the same while containers create files.
func (m *merger) reportedAs(name filetree.Name, recursive bool) filetree.Name {
	if recursive {
		return "."
	}
	return m.databases.of(name)
}

// MergeUnseen is Merge for a volume whose content is unknown, so that any copied file can discard a
// container's. It cannot replace a database: the result then has only Databases.
func (c *Changes) MergeUnseen() (m Merge) {
	databases := findDatabases(byName(c.files))
	for _, f := range c.files {
		if found := databases.of(f.Name); found != "" && !isConfiguration(f.Name) && (c.modified[f.Name] || !c.IsExact()) {
			return Merge{Databases: []string{string(found)}}
		}
	}
	for _, name := range c.Names() {
		if !c.reowned[filetree.Name(name)] {
			m.Patch.Copy, m.Changed = append(m.Patch.Copy, filetree.Name(name)), append(m.Changed, name)
		}
	}
	slices.Sort(m.Changed)
	m.Discarded = m.Changed
	return m
}
