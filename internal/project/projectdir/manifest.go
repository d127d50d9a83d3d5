// This file tells which local files have changed since they were copied into a volume.

package projectdir

import (
	"archive/tar"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/files/filetree"
)

const (
	// MaxManifestFiles limits the files and directories of a manifest, which must fit in a variable.
	MaxManifestFiles = 8000
	// maxAttributesLength is the space that such a manifest leaves in its variable.
	maxAttributesLength = 1200
)

// Manifest lists what was copied into a volume.
type Manifest struct {
	// Files has the filetree.Digest of each file, without separators. It is "" if there are too many.
	Files string
	// Attributes has MODE:UID:GID*COUNT for each run of Files with the same attributes. It is "" if there
	// are too many, and in the manifests of version 0.3.0, which have no symlinks either.
	Attributes string
}

const attributesFormat = "%o:%d:%d*%d"

// NewManifest reads the listed files of a source, unless there are more than MaxManifestFiles.
func NewManifest(source filetree.Source, files []filetree.File) (m Manifest, err error) {
	if len(files) > MaxManifestFiles {
		return m, nil
	}
	byAttributes, order := map[filetree.Attributes][]string{}, []filetree.Attributes(nil)
	for _, f := range files {
		if f.Digest == "" {
			if f.Digest, err = source.Digest(f); err != nil {
				return m, err
			}
		}
		if byAttributes[f.Attributes] == nil {
			order = append(order, f.Attributes)
		}
		byAttributes[f.Attributes] = append(byAttributes[f.Attributes], f.Digest)
	}
	var digests, runs []string
	for _, a := range order {
		digests = append(digests, byAttributes[a]...)
		runs = append(runs, fmt.Sprintf(attributesFormat, a.Mode, a.UID, a.GID, len(byAttributes[a])))
	}
	if m.Files, m.Attributes = strings.Join(digests, ""), strings.Join(runs, " "); len(m.Attributes) > maxAttributesLength {
		m.Attributes = ""
	}
	return m, nil
}

// entries returns the attributes by digest, which are nil if they are unknown.
func (m Manifest) entries() map[string]*filetree.Attributes {
	all, runs := map[string]*filetree.Attributes{}, strings.Fields(m.Attributes)
	var current *filetree.Attributes
	left := 0
	for rest := m.Files; len(rest) >= filetree.DigestLength; rest, left = rest[filetree.DigestLength:], left-1 {
		if left <= 0 {
			current = nil
		}
		if left <= 0 && len(runs) > 0 {
			var a filetree.Attributes
			if _, err := fmt.Sscanf(runs[0], attributesFormat, &a.Mode, &a.UID, &a.GID, &left); err == nil {
				current = &a
			}
			runs = runs[1:]
		}
		all[rest[:filetree.DigestLength]] = current
	}
	return all
}

// Owners identifies the owners of the files, which Files.Stamp leaves out.
func Owners(files []filetree.File) string {
	sum := sha256.New()
	for _, f := range files {
		fmt.Fprintln(sum, f.UID, f.GID)
	}
	return fmt.Sprintf("%x", sum.Sum(nil)[:12])
}

// Changes compares local files with a manifest.
type Changes struct {
	source filetree.Source
	files  []filetree.File // with digests, if there is a manifest
	// copied has the manifest's entries. It is nil without a manifest: any file can then have changed.
	copied map[string]*filetree.Attributes
	// modified has the files that are new or have other content; reowned has those that only have another
	// owner or mode.
	modified, reowned map[filetree.Name]bool
	// unmatched counts the manifest's entries for files that were modified or deleted.
	unmatched int
}

// Compare reads the listed files of a source, unless the manifest is empty.
func (m Manifest) Compare(source filetree.Source, files []filetree.File) (c *Changes, err error) {
	c = &Changes{source: source, files: slices.Clone(files), modified: map[filetree.Name]bool{}, reowned: map[filetree.Name]bool{}}
	if m.Files == "" {
		return c, nil
	}
	c.copied = m.entries()
	c.unmatched = len(c.copied)
	executable := map[int64]bool{}
	for _, a := range c.copied {
		if a != nil {
			executable[a.Mode&0o111] = true
		}
	}
	for i := range c.files {
		f := &c.files[i]
		if f.Digest == "" {
			if f.Digest, err = source.Digest(*f); err != nil {
				return nil, err
			}
		}
		before, known := c.copied[f.Digest]
		for _, bits := range slices.Sorted(maps.Keys(executable)) { // chmod must not count as new content
			if !known && f.Type == tar.TypeReg && bits != f.Mode&0o111 {
				digest, err := source.Digest(filetree.File{Name: f.Name, Type: f.Type, Attributes: filetree.Attributes{Mode: bits}})
				if err != nil {
					return nil, err
				}
				before, known = c.copied[digest]
			}
		}
		switch {
		case known:
			c.unmatched--
			c.reowned[f.Name] = before != nil && *before != f.Attributes && f.Type != tar.TypeSymlink
		case f.Type != tar.TypeSymlink || m.Attributes != "":
			c.modified[f.Name] = true
		}
	}
	return c, nil
}

// IgnoreOwners counts a file with the same content as changed only if its owner's execute permission has
// changed, which is all that a repository records.
func (c *Changes) IgnoreOwners() {
	for _, f := range c.files {
		if before := c.copied[f.Digest]; before != nil && before.Mode&0o100 == f.Mode&0o100 || f.Type == tar.TypeDir {
			delete(c.reowned, f.Name)
		}
	}
}

// HasDeletions reports whether files are missing that were copied. It can miss those beside new files.
func (c *Changes) HasDeletions() bool { return c.unmatched > len(c.modified) }

// IsExact reports whether it is known which files have changed.
func (c *Changes) IsExact() bool { return c.copied != nil }

// Names returns the files that are new or changed, but not the content of a new directory. Deleted files
// have no names in a manifest.
func (c *Changes) Names() (names []string) {
	if !c.IsExact() {
		return []string{string(c.files[0].Name)}
	}
	for _, f := range c.files {
		if c.reowned[f.Name] || c.modified[f.Name] && (f.Name == "." || !c.modified[f.Name.Dir()]) {
			names = append(names, string(f.Name))
		}
	}
	return names
}
