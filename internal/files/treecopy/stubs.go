// This file keeps a mirror between incremental backups, without the content that they have stored.

package treecopy

import (
	"archive/tar"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"

	"github.com/cluster/cluster/internal/files/fstree"
)

// StubMirror is a [Mirror] for a backup program that skips a file if its size, modification time and
// inode number are as in the previous backup. Once a file is backed up, its copy becomes a stub: it keeps
// those three and its other metadata, but occupies no blocks. A file that is copied again always differs
// from the previous backup in one of them.
//
// The program thus sees the whole tree at one point in time, although only the changed files are copied.
// A stub reads as zeros, so the caller must check with Count that the program has skipped exactly the stubs.
//
// The mirror lasts across restarts. After a crash, it drops whatever differs from its index. It is not
// safe for concurrent use.
type StubMirror struct {
	*Mirror
	// Reserve, if set, is called before content is copied that needs disk space. It may call Count and Commit.
	Reserve func(name string, bytes int64) error

	dir       string
	base      string
	committed map[string]fileIdentity // the files of the base backup, as they were left here
	copied    map[string]bool         // the names that were copied since
	reflinks  *bool                   // nil until it is known
}

// StubTreeName is the name of the copy in the directory of a [StubMirror].
const StubTreeName = "data"

// fileIdentity is the state of a file in the copy.
type fileIdentity struct {
	inode   uint64
	version fileVersion
}

func identityOf(info fs.FileInfo) fileIdentity {
	var e Entry
	e.SetStat(info)
	return fileIdentity{e.ID.number, e.version}
}

// OpenStubMirror opens or creates the mirror of from in the directory dir. The caller must close it.
func OpenStubMirror(from, dir string) (*StubMirror, error) {
	s := &StubMirror{Mirror: NewMirror(from, filepath.Join(dir, StubTreeName)), dir: dir}
	s.stubs = s
	if err := errors.Join(os.MkdirAll(dir, 0o700), s.load()); err != nil { // it is only a cache
		return s, s.Reset()
	}
	return s, nil
}

// Base returns the argument of the last Commit, or "" if the mirror has no stubs.
func (s *StubMirror) Base() string { return s.base }

// Reset empties the mirror, so that the next update copies everything.
func (s *StubMirror) Reset() error {
	s.base, s.stamps, s.committed, s.copied = "", map[string]Stamp{}, map[string]fileIdentity{}, map[string]bool{}
	if err := DiscardStubs(s.dir); err != nil {
		return err
	}
	if err := fstree.RemoveAll(s.to); err != nil {
		return err
	}
	return os.Mkdir(s.to, 0o700)
}

// Close frees the space of the files that were copied after the last Commit.
func (s *StubMirror) Close() error {
	if len(s.copied) == 0 {
		return nil
	}
	if s.load() != nil {
		return s.Reset()
	}
	return nil
}

// load returns to the last commit.
func (s *StubMirror) load() (err error) {
	var stamps map[string]Stamp
	if s.base, stamps, s.committed, err = s.readIndex(); err != nil {
		return err
	}
	s.stamps, s.copied = make(map[string]Stamp, len(stamps)), map[string]bool{}
	root, err := os.OpenRoot(s.to)
	if err != nil {
		return err
	}
	defer root.Close()
	return walkInfo(root, func(name string, info fs.FileInfo, err error) error {
		switch stamp, known := stamps[name]; {
		case err != nil:
			return err
		case known && identityOf(info) == s.committed[name]:
			s.stamps[name] = stamp
		case info.IsDir():
			s.stamps[name] = staleDir
		default:
			s.stamps[path.Dir(name)] = staleDir
			return fstree.RemoveAllIn(root, name)
		}
		return nil
	})
}

// FileCount describes the regular files of a [StubMirror]. Each name of a file counts.
type FileCount struct{ Copied, Stubs int }

// Count counts the files that a backup must read and skip.
func (s *StubMirror) Count() (n FileCount) {
	for name, stamp := range s.stamps {
		switch {
		case stamp.IsDir || !stamp.version.mode.IsRegular():
		case s.copied[name]:
			n.Copied++
		default:
			n.Stubs++
		}
	}
	return n
}

// Commit records that the backup named base has all files, and turns them into stubs.
func (s *StubMirror) Commit(base string) error {
	root, err := os.OpenRoot(s.to)
	if err != nil {
		return err
	}
	defer root.Close()
	maps.DeleteFunc(s.committed, func(name string, _ fileIdentity) bool { return s.stamps[name] == Stamp{} })
	emptied := map[uint64]bool{}
	for name := range s.copied {
		info, err := root.Lstat(name)
		if errors.Is(err, fs.ErrNotExist) || s.stamps[name] == (Stamp{}) { // it was skipped, or removed again
			continue
		}
		if err == nil && info.Mode().IsRegular() && info.Size() > 0 && !emptied[identityOf(info).inode] {
			emptied[identityOf(info).inode] = true
			if err = makeStub(root, name); err == nil {
				info, err = root.Lstat(name)
			}
		}
		if err != nil {
			return fmt.Errorf("free the copies in %s: %w", s.to, err)
		}
		s.committed[name] = identityOf(info)
	}
	s.base, s.copied = base, map[string]bool{}
	return s.writeIndex()
}

// makeStub frees a file's blocks. It sets the metadata again, because truncating clears some.
func makeStub(root *os.Root, name string) error {
	e, file, err := OpenEntry(root, name)
	if err != nil {
		return err
	}
	if err := errors.Join(file.Chmod(0o600), file.Close()); err != nil {
		return err
	}
	if file, err = root.OpenFile(name, os.O_WRONLY|os.O_TRUNC, 0); err != nil {
		return err
	}
	defer file.Close()
	if err := file.Truncate(e.Size); err != nil {
		return err
	}
	return (&Destination{root: root}).setMetadata(file, e.TarHeader())
}

// reserveError is an error of Reserve. It ends an update, even if it is about a missing file.
type reserveError struct{ error }

func (e reserveError) Unwrap() error { return e.error }

// prepare precedes the copy of a file that is not a directory. It does nothing for a plain mirror.
func (p *mirrorPass) prepare(f *Entry, content *os.File) error {
	s, earlier := p.stubs, p.names[f.ID]
	switch {
	case s == nil || f.Kind != tar.TypeReg:
		return nil
	case len(earlier) == 0 || f.Links == 1:
		if err := p.removeOld(f.Path); err != nil { // the new copy can have its space
			return err
		}
		return s.reserve(f, content)
	}
	target, err := p.destination.root.Open(earlier[0]) // while it is open, a new copy gets another inode
	if err != nil {
		return err
	}
	defer target.Close()
	info, err := target.Stat()
	if err != nil || s.copied[earlier[0]] && identityOf(info).inode != s.committed[f.Path].inode {
		return err
	}
	delete(p.names, f.ID) // a link to it would be backed up as zeros, or be skipped
	for _, name := range earlier {
		if err := p.copyFile(name); err != nil && (!errors.Is(err, fs.ErrNotExist) || errors.As(err, new(reserveError))) {
			return err
		}
	}
	return p.prepare(f, content)
}

func (s *StubMirror) reserve(f *Entry, content *os.File) error {
	if s.Reserve == nil || f.Size == 0 || s.canClone(content) {
		return nil
	}
	extents, err := DataExtents(content, f.Size)
	if err != nil {
		return err
	}
	var bytes int64
	for _, e := range extents {
		bytes += e.Length
	}
	if err := s.Reserve(f.Path, bytes); err != nil {
		return reserveError{err}
	}
	return nil
}

// canClone reports whether copies are reflinks. It tries that with the first file.
func (s *StubMirror) canClone(content *os.File) bool {
	if s.reflinks == nil {
		name := filepath.Join(s.dir, "probe")
		probe, err := os.Create(name)
		s.reflinks = new(err == nil && s.synced.tracked && cloneFile(probe, content) == nil)
		probe.Close()
		os.Remove(name)
	}
	return *s.reflinks
}

var errSameInode = errors.New("the copy has the inode number of the previous one")

// create is Destination.Create with a new inode number. A file system reuses that of a removed file at
// once, but not while it is open.
func (s *StubMirror) create(to *Destination, f *Entry, fill func(*os.File) error) error {
	s.copied[f.Path] = true
	previous, known := s.committed[f.Path]
	err := to.Create(f.TarHeader(), func(into *os.File) error {
		info, err := into.Stat()
		if err != nil {
			return err
		}
		if known && identityOf(info).inode == previous.inode {
			return errSameInode
		}
		return fill(into)
	})
	if !errors.Is(err, errSameInode) {
		return err
	}
	held, err := to.root.Open(f.Path)
	if err != nil {
		return err
	}
	defer held.Close()
	if err := to.root.Remove(f.Path); err != nil {
		return err
	}
	return to.Create(f.TarHeader(), fill)
}
