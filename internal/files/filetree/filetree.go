// Package filetree packs local files into tar archives and images, and hashes them. It keeps
// content, modes, owners, modification times and symlinks. On Linux an archive also keeps holes and
// hard links, which affect neither a hash nor an image. Sockets, named pipes and device files inside a
// directory are skipped.
package filetree

import (
	"archive/tar"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/files/treecopy"
)

// Source is a local file or directory, and its place in an archive.
type Source struct {
	Path string // a symlink here is followed; those inside a directory are kept
	// Name is its slash-separated name in the archive; "." is the top directory. The directories above
	// it get no entries.
	Name string
}

// Options are the options of Write.
type Options struct {
	NoHardLinks bool         // for a destination that may be unable to link two of the files
	Check       func() error // if set, it is called after the last file, and can fail the archive
}

// Write writes the sources as a tar archive, sorted by name. After an error the archive has no end
// marker, so that a reader can tell that it is incomplete.
func Write(w io.Writer, sources []Source, opts Options) error {
	archive := treecopy.NewArchiveWriter(w)
	archive.NoHardLinks = opts.NoHardLinks
	err := Add(archive, sources)
	if err == nil && opts.Check != nil {
		err = opts.Check()
	}
	if err != nil {
		return err
	}
	return archive.Close()
}

// Add writes the sources to an archive, sorted by name, and leaves it open.
func Add(archive *treecopy.ArchiveWriter, sources []Source) error {
	return walk(sources, func(e entry) error {
		if e.Kind != tar.TypeReg {
			return archive.WriteFile(&e.Entry, nil)
		}
		return e.read(func(file *os.File) error { return archive.WriteFile(&e.Entry, file) })
	})
}

// Limit restricts the size of a tree. Zero fields mean no limit.
type Limit struct {
	Bytes int64
	Files int
}

// ErrLimit matches the error of a tree that exceeds its Limit.
var ErrLimit = errors.New("exceeds the limit")

// Summary describes a tree. Projects store its hash, so that must not change.
type Summary struct {
	Hash  string // hex SHA-256 of names, types, modes, link targets and content; not of times or owners
	Bytes int64  // the total size of the regular files
	Files int    // files, directories and symlinks
}

// Scan summarizes what Write would write. It reads no content until it knows that the sources are
// within the limit.
func Scan(sources []Source, limit Limit) (Summary, error) {
	var sum Summary
	var entries []entry
	err := walk(sources, func(e entry) error {
		sum.Files, sum.Bytes = sum.Files+1, sum.Bytes+e.Size
		switch {
		case limit.Files > 0 && sum.Files > limit.Files:
			return fmt.Errorf("%s %w of %d files", e.source, ErrLimit, limit.Files)
		case limit.Bytes > 0 && sum.Bytes > limit.Bytes:
			return fmt.Errorf("%s %w of %s", e.source, ErrLimit, formatLimit(limit.Bytes))
		}
		entries = append(entries, e)
		return nil
	})
	if err != nil {
		return Summary{}, err
	}
	hash := sha256.New()
	for _, e := range entries {
		name := e.Path
		if e.Kind == tar.TypeDir {
			name += "/"
		}
		fmt.Fprintf(hash, "%s\x00%c %o %d %s\x00", name, e.Kind, e.Mode, e.Size, e.Target)
		if e.Kind != tar.TypeReg {
			continue
		}
		err := e.read(func(file *os.File) error {
			_, err := io.CopyN(hash, file, e.Size)
			return err
		})
		if err != nil {
			return Summary{}, err
		}
	}
	sum.Hash = hex.EncodeToString(hash.Sum(nil))
	return sum, nil
}

func formatLimit(bytes int64) string {
	if bytes%(1<<20) == 0 {
		return fmt.Sprintf("%d MiB", bytes>>20)
	}
	return fmt.Sprintf("%d bytes", bytes)
}

// entry is a file, directory or symlink of a source.
type entry struct {
	treecopy.Entry
	local  string // its path on this host
	source string // the Path of its Source
}

// read calls use with a regular file, and fails if its size is no longer that of the entry.
func (e entry) read(use func(*os.File) error) error {
	file, err := os.Open(e.local)
	if err != nil {
		return err
	}
	defer file.Close()
	err = use(file)
	last := max(e.Size-1, 0)
	if n, end := file.ReadAt(make([]byte, 2), last); last+int64(n) != e.Size && (end == nil || end == io.EOF) {
		return fmt.Errorf("read %s: its size changed meanwhile: stop the program that writes to it", e.local)
	}
	return err
}

// walk visits the entries of the sources in order, each directory before its content.
func walk(sources []Source, visit func(entry) error) error {
	sources = slices.Clone(sources)
	for i := range sources {
		sources[i].Name = path.Clean(sources[i].Name)
	}
	slices.SortStableFunc(sources, func(a, b Source) int {
		return slices.Compare(nameElements(a.Name), nameElements(b.Name))
	})
	for _, s := range sources {
		info, err := os.Stat(s.Path)
		switch {
		case err != nil:
			return err
		case path.IsAbs(s.Name) || strings.HasPrefix(s.Name+"/", "../"):
			return fmt.Errorf("pack %s: the name %q is outside the archive", s.Path, s.Name)
		case !info.IsDir() && !info.Mode().IsRegular():
			return fmt.Errorf("pack %s: it is not a regular file or a directory", s.Path)
		case !info.IsDir() && s.Name == ".":
			return fmt.Errorf("pack %s: a file cannot be the top directory of an archive", s.Path)
		}
		if err := walkEntry(s.Path, s.Path, s.Name, info, visit); err != nil {
			return err
		}
	}
	return nil
}

func nameElements(name string) []string {
	if name == "." {
		return nil
	}
	return strings.Split(name, "/")
}

func walkEntry(source, file, name string, info fs.FileInfo, visit func(entry) error) error {
	e, err := newEntry(file, name, info)
	if e == nil {
		return err
	}
	if err := visit(entry{*e, file, source}); err != nil || !info.IsDir() {
		return err
	}
	children, err := os.ReadDir(file)
	if err != nil {
		return err
	}
	for _, child := range children {
		info, err := child.Info()
		if err == nil {
			err = walkEntry(source, filepath.Join(file, child.Name()), path.Join(name, child.Name()), info, visit)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// newEntry returns the metadata of a file, or nil if its type is skipped.
func newEntry(file, name string, info fs.FileInfo) (*treecopy.Entry, error) {
	e := &treecopy.Entry{Path: name, ModTime: info.ModTime()}
	switch info.Mode().Type() {
	case 0:
		e.SetStat(info)
		e.Kind, e.Size = tar.TypeReg, info.Size()
	case fs.ModeDir:
		e.Kind = tar.TypeDir
	case fs.ModeSymlink:
		target, err := os.Readlink(file)
		if err != nil {
			return nil, err
		}
		e.Kind, e.Target = tar.TypeSymlink, filepath.ToSlash(target)
	default:
		return nil, nil
	}
	e.Mode, e.UID, e.GID = modeAndOwner(info)
	if e.Kind == tar.TypeSymlink {
		e.Mode = 0o777 // it differs between systems
	}
	return e, nil
}
