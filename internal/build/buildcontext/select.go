// This file lists the files that a source of a COPY, ADD or bind mount selects.

package buildcontext

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/moby/patternmatcher"
)

// Query is one source path of a step.
type Query struct {
	Path    string   // relative to the tree's root; it may have wildcards
	Literal bool     `json:",omitempty"` // Path has no wildcards, whatever its characters
	Exclude []string `json:",omitempty"` // patterns relative to each match
	// Parents makes the selected paths relative to the root, or to the "/./" in Path.
	Parents bool `json:",omitempty"`
}

// File describes a selected file. A list of them has the matches of a query in order. Each match
// starts with the File whose Path is ".", and a directory precedes its entries.
type File struct {
	Path     string // relative to the match
	Name     string `json:",omitempty"` // if Path is ".": the match's base name
	Mode     fs.FileMode
	ModTime  int64             // in Unix seconds
	ModNanos int               `json:",omitempty"` // the fraction of ModTime
	Size     int64             `json:",omitempty"` // of a regular file
	Digest   string            `json:",omitempty"` // of a regular file: its SHA-256, in hexadecimal
	Link     string            `json:",omitempty"` // the target of a symbolic link
	HardLink string            `json:",omitempty"` // the Path of an earlier file with the same inode
	UID, GID int               `json:",omitempty"`
	Device   uint64            `json:",omitempty"`
	Xattrs   map[string][]byte `json:",omitempty"`

	origin string // the path in the tree
}

// MaxFiles limits the files that one query selects.
const MaxFiles = 500_000

// ErrTooManyFiles means that a query exceeds MaxFiles.
var ErrTooManyFiles = fmt.Errorf("the source exceeds the limit of %d files: copy less at a time, or list more in .dockerignore", MaxFiles)

// unreadableError is a path in a context that Select has no permission to read.
type unreadableError struct{ denied *fs.PathError }

func (e unreadableError) Error() string {
	return fmt.Sprintf("read %q: %v: make it readable, or list it in .dockerignore", e.denied.Path, e.denied.Err)
}

// Unwrap returns the error of the file system.
func (e unreadableError) Unwrap() error { return e.denied }

// Select lists the files that a query selects, with their digests. A wildcard may match nothing,
// but the directory before it must exist. A symbolic link is followed if the query names it, and
// listed if it is inside a directory.
func (t *Tree) Select(ctx context.Context, q Query) ([]File, error) {
	files, err := t.list(ctx, q)
	if err == nil {
		err = t.addDigests(ctx, files)
	}
	if denied, ok := errors.AsType[*fs.PathError](err); ok && errors.Is(err, fs.ErrPermission) {
		return nil, unreadableError{denied}
	}
	if err != nil {
		return nil, err
	}
	return files, nil
}

func (t *Tree) list(ctx context.Context, q Query) ([]File, error) {
	w := &walker{ctx: ctx, tree: t}
	var err error
	if w.exclude, err = newMatcher(q.Exclude); err != nil {
		return nil, err
	}
	base := q.Path
	if q.Parents {
		if base, err = w.setParents(q.Path); err != nil {
			return nil, err
		}
	}
	names := []string{path.Join("/", base)}
	isPattern := !q.Literal && slices.ContainsFunc(strings.Split(names[0], "/"), hasWildcard)
	if isPattern {
		if names, err = t.glob(ctx, names[0], q); err != nil {
			return nil, err
		}
	}
	for _, name := range names {
		before := len(w.files)
		err := w.addMatch(name)
		if errors.Is(err, errIgnored) && isPattern && len(w.files) == before {
			continue
		}
		if err != nil {
			return nil, t.explain(name, q, err)
		}
	}
	return w.files, nil
}

// explain says why a source was not found.
func (t *Tree) explain(name string, q Query, err error) error {
	switch {
	case errors.Is(err, errIgnored):
		return fmt.Errorf("%q is excluded by .dockerignore", relative(name))
	case !errors.Is(err, fs.ErrNotExist):
		return err
	case t.isImage:
		return fmt.Errorf("%q does not exist in the source", name)
	case strings.HasPrefix(path.Clean(q.Path), ".."):
		return fmt.Errorf("%q is outside the build context: build from a parent directory, and select the Dockerfile with -f", q.Path)
	}
	if target, err := t.readLink(name); err == nil {
		return fmt.Errorf("%q is a symbolic link to %q, which is not in the build context", relative(name), target)
	}
	return fmt.Errorf("%q does not exist in the build context", relative(name))
}

// glob returns the paths that match an absolute pattern. Links are followed only before the first
// wildcard.
func (t *Tree) glob(ctx context.Context, pattern string, q Query) ([]string, error) {
	elements := strings.Split(pattern[1:], "/")
	first := slices.IndexFunc(elements, hasWildcard)
	parent := "/" + path.Join(elements[:first]...)
	start, err := t.findDir(ctx, parent)
	if err != nil {
		return nil, t.explain(parent, q, err)
	}
	names := []string{start}
	for _, element := range elements[first:] {
		dirs := names
		names = nil
		for _, dir := range dirs {
			info, err := t.lstat(dir)
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return nil, err
			}
			if err != nil || !info.IsDir() {
				continue
			}
			entries, err := t.readDir(dir)
			if err != nil {
				return nil, err
			}
			for _, entry := range entries {
				if ok, _ := path.Match(element, entry); ok {
					names = append(names, path.Join(dir, entry))
				}
			}
		}
	}
	return names, nil
}

// findDir returns the path without links of a directory that must exist.
func (t *Tree) findDir(ctx context.Context, name string) (string, error) {
	real, err := t.RealPath(name)
	if err != nil {
		return "", err
	}
	switch info, err := t.lstat(real); {
	case err != nil:
		return "", err
	case !info.IsDir():
		return "", fmt.Errorf("%q is not a directory", relative(name))
	case matches(t.ignore, relative(real)): // it exists only if an exception applies within it
		return real, (&walker{ctx: ctx, tree: t}).addMatch(real)
	}
	return real, nil
}

// readDir returns the sorted names in a directory, including ignored ones.
func (t *Tree) readDir(name string) ([]string, error) {
	dir, err := t.root.Open(relative(name))
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	names, err := dir.Readdirnames(-1)
	slices.Sort(names)
	return names, err
}

// statEntries is lstat for all entries of a directory, sorted by name. It resolves the directory only once.
func (t *Tree) statEntries(dir string) ([]fs.FileInfo, error) {
	names, err := t.readDir(dir)
	if err != nil || len(names) == 0 {
		return nil, err
	}
	root, err := t.root.OpenRoot(relative(dir))
	if err != nil {
		return nil, err
	}
	defer root.Close()
	var entries []fs.FileInfo
	for _, name := range names {
		info, err := root.Lstat(name)
		if err != nil {
			info, err = t.lstat(path.Join(dir, name)) // for the error with the whole path
		}
		switch {
		case err == nil && !t.ignores(path.Join(dir, name), info):
			entries = append(entries, info)
		case err != nil && !errors.Is(err, fs.ErrNotExist):
			return nil, err
		}
	}
	return entries, nil
}

// walker collects the files of a query.
type walker struct {
	ctx     context.Context
	tree    *Tree
	exclude *patternmatcher.PatternMatcher
	include *patternmatcher.PatternMatcher // with --parents, the one pattern; nil includes all
	inodes  map[inode]string               // of the current match: the first Path of each
	files   []File
}

// setParents prepares a --parents query, and returns the directory that its paths are relative to.
func (w *walker) setParents(source string) (base string, err error) {
	base, pattern, found := strings.Cut(source, "/./")
	if !found {
		base, pattern = "/", source
	}
	pattern = relative(path.Join("/", pattern))
	if whole := path.Join("/", base, pattern); !hasWildcard(whole) {
		dir, err := w.tree.RealPath(path.Dir(whole))
		if err == nil {
			_, err = w.tree.lstat(path.Join(dir, path.Base(whole)))
		}
		if err != nil {
			return "", w.tree.explain(whole, Query{Path: source}, err)
		}
	}
	if pattern != "." {
		w.include, err = newMatcher([]string{pattern})
	}
	return base, err
}

func (w *walker) addMatch(name string) error {
	real, err := w.tree.RealPath(name)
	if err != nil {
		return err
	}
	info, err := w.tree.lstat(real)
	if err != nil {
		return err
	}
	start := len(w.files)
	w.inodes = map[inode]string{}
	if err := w.add(real, ".", info); err != nil {
		return err
	}
	if len(w.files) == start && matches(w.tree.ignore, relative(real)) {
		return errIgnored
	}
	if len(w.files) > start {
		w.files[start].Name = path.Base(name)
	}
	return nil
}

// add lists a file, and the entries of a directory. A directory that is itself filtered out is
// listed only if one of its entries is.
func (w *walker) add(real, name string, info fs.FileInfo) error {
	if w.ctx.Err() != nil {
		return context.Cause(w.ctx)
	}
	excluded := matches(w.exclude, name)
	omitted := w.include != nil && name != "." && !matches(w.include, name)
	switch {
	case excluded && !(info.IsDir() && hasExceptionIn(w.exclude, name)):
		return nil
	case omitted && !(info.IsDir() && canMatchIn(slashPath(w.include.Patterns()[0].String()), name)):
		return nil
	case info.Mode()&fs.ModeSocket != 0: // an archive cannot hold it
		return nil
	case info.Mode()&(fs.ModeDevice|fs.ModeIrregular) != 0 && !w.tree.isImage:
		return fmt.Errorf("%q is a device or another special file: list it in .dockerignore", relative(real))
	case len(w.files) >= MaxFiles:
		return ErrTooManyFiles
	}
	file, err := w.describe(real, name, info)
	if err != nil {
		return err
	}
	w.files = append(w.files, file)
	if !info.IsDir() {
		return nil
	}
	start := len(w.files)
	entries, err := w.tree.statEntries(real)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		err := w.add(path.Join(real, entry.Name()), path.Join(name, entry.Name()), entry)
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // removed meanwhile
			return err
		}
	}
	if len(w.files) == start && (excluded || omitted || matches(w.tree.ignore, relative(real))) {
		w.files = w.files[:start-1]
	}
	return nil
}

func (w *walker) describe(real, name string, info fs.FileInfo) (f File, err error) {
	f = File{Path: name, Mode: fileMode(info), ModTime: info.ModTime().Unix(), ModNanos: info.ModTime().Nanosecond(), origin: relative(real)}
	switch {
	case info.Mode()&fs.ModeSymlink != 0:
		f.Link, err = w.tree.readLink(real)
	case info.Mode().IsRegular():
		f.Size, f.Digest = info.Size(), w.tree.digests.get(f.origin, info)
		if id, shared := inodeOf(info); shared {
			if f.HardLink = w.inodes[id]; f.HardLink == "" {
				w.inodes[id] = name
			}
		}
	}
	switch {
	case err != nil:
	case w.tree.isImage:
		err = w.tree.addImageMetadata(&f, info)
	case !utf8.ValidString(real) || !utf8.ValidString(f.Link):
		err = fmt.Errorf("the name or link target of %q is not valid UTF-8: rename the file, or list it in .dockerignore", f.origin)
	}
	return f, err
}
