// Package buildcontext selects the files that a COPY, ADD or bind mount reads: from a build context
// on the user's host, or from the root file system of a stage on a node.
//
// A [Tree] resolves paths as a chroot would. Neither ".." nor a symbolic link leads out of it, and
// files that .dockerignore excludes do not exist.
package buildcontext

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
	"syscall"

	"github.com/moby/patternmatcher"
	"github.com/moby/patternmatcher/ignorefile"
)

// Tree is a directory to select files from. It is not safe for concurrent use.
type Tree struct {
	root    *os.Root
	isImage bool // owners, devices and extended attributes count
	ignore  *patternmatcher.PatternMatcher
	digests *DigestCache
}

// OpenContext opens a build context. Its files belong to root. ignore is the content of its
// .dockerignore. digests may be nil.
func OpenContext(dir string, ignore io.Reader, digests *DigestCache) (*Tree, error) {
	patterns, err := ignorefile.ReadAll(ignore)
	if err != nil {
		return nil, fmt.Errorf("read .dockerignore: %w", err)
	}
	matcher, err := newMatcher(patterns)
	if err != nil {
		return nil, fmt.Errorf("read .dockerignore: %w", err)
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, fmt.Errorf("open the build context: %w", err)
	}
	return &Tree{root: root, ignore: matcher, digests: digests}, nil
}

// OpenImage opens the root file system of an image or stage.
func OpenImage(dir string) (*Tree, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	return &Tree{root: root, isImage: true}, nil
}

// Close closes the directory.
func (t *Tree) Close() error { return t.root.Close() }

// Open opens a regular file that [Tree.Select] returned.
func (t *Tree) Open(f File) (*os.File, error) {
	file, err := t.root.OpenFile(f.origin, os.O_RDONLY|syscall.O_NONBLOCK, 0) // it may have become a FIFO
	if err != nil {
		return nil, err
	}
	if info, err := file.Stat(); err != nil || !info.Mode().IsRegular() {
		file.Close()
		return nil, fmt.Errorf("read %q: it is no longer a regular file", f.origin)
	}
	return file, nil
}

// OpenPath opens the regular file at a path. Anything else counts as missing.
func (t *Tree) OpenPath(name string) (*os.File, error) {
	real, err := t.RealPath(name)
	if err != nil {
		return nil, err
	}
	if info, err := t.lstat(real); err != nil || !info.Mode().IsRegular() {
		return nil, fs.ErrNotExist
	}
	return t.Open(File{origin: relative(real)})
}

// errIgnored means that a path exists, but .dockerignore excludes it.
var errIgnored = fmt.Errorf("%w", fs.ErrNotExist)

// maxLinks is the kernel's limit on the symbolic links in one path.
const maxLinks = 40

// RealPath returns the absolute path of name without symbolic links. Its last elements need not
// exist.
func (t *Tree) RealPath(name string) (string, error) {
	resolved, rest := "/", strings.Split(name, "/")
	for links := 0; len(rest) > 0; {
		next := path.Join(resolved, rest[0])
		rest = rest[1:]
		info, err := t.lstat(next)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
		if err != nil || info.Mode()&fs.ModeSymlink == 0 {
			resolved = next
			continue
		}
		if links++; links > maxLinks {
			return "", fmt.Errorf("resolve %q: too many levels of symbolic links", name)
		}
		target, err := t.readLink(next)
		if err != nil {
			return "", err
		}
		if path.IsAbs(target) {
			resolved = "/"
		}
		rest = append(strings.Split(target, "/"), rest...)
	}
	return resolved, nil
}

// relative turns an absolute, clean path into a name for the root.
func relative(name string) string { return path.Join(".", name[1:]) }

// lstat describes an absolute path whose parents are not symbolic links. An ignored directory
// exists if an exception could apply within it.
func (t *Tree) lstat(name string) (fs.FileInfo, error) {
	info, err := t.root.Lstat(relative(name))
	if errors.Is(err, syscall.ENOTDIR) {
		return nil, fs.ErrNotExist
	}
	if err != nil {
		return nil, err
	}
	if t.ignores(name, info) {
		return nil, errIgnored
	}
	return info, nil
}

func (t *Tree) ignores(name string, info fs.FileInfo) bool {
	return t.ignore != nil && matches(t.ignore, relative(name)) && !(info.IsDir() && hasExceptionIn(t.ignore, relative(name)))
}

func (t *Tree) readLink(name string) (string, error) {
	target, err := t.root.Readlink(relative(name))
	return slashPath(target), err
}
