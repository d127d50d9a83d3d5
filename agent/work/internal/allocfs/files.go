package allocfs

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"mime"
	"net/http"
	"os"
	"path"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/logindex"
	"github.com/cluster/cluster/internal/lists"
)

// Tree gives the file API read access to an allocation directory. Tasks write there, so its
// content is untrusted: symlinks are resolved one component at a time, and may neither leave the
// directory nor lead to secrets.
type Tree string

// resolvedPath is a file and its open parent directory, which the caller must close.
type resolvedPath struct {
	dir  *os.Root
	base string // in dir; "." for dir itself
	path string // relative to the root, without symlinks
	info fs.FileInfo
}

// maxLinks limits the number of symlinks in one path.
const maxLinks = 40

// resolve finds a file. The path is relative to the root of the tree, with or without a leading
// slash.
func (t Tree) resolve(name string) (resolvedPath, error) {
	parts := SplitPath(name)
	for range maxLinks {
		found, next, err := t.walk(name, parts)
		if err != nil || next == nil {
			return found, err
		}
		parts = next
	}
	return resolvedPath{}, cluster.Errorf(cluster.CodeInvalid, "open %q: more than %d levels of symbolic links", name, maxLinks)
}

// SplitPath returns the components of a cleaned path. ".." cannot go above the root.
func SplitPath(name string) []string {
	name = strings.Trim(path.Clean("/"+name), "/")
	if name == "" {
		return []string{}
	}
	return strings.Split(name, "/")
}

// walk descends through parts. At the first symlink it returns the components to walk instead.
func (t Tree) walk(name string, parts []string) (found resolvedPath, next []string, err error) {
	dir, err := os.OpenRoot(string(t))
	if err != nil {
		return resolvedPath{}, nil, FileError(name, err)
	}
	defer func() {
		if err != nil || next != nil {
			dir.Close()
		}
	}()
	found = resolvedPath{base: ".", path: strings.Join(parts, "/")}
	for i, part := range parts {
		if isSecretPath(parts[:i+1]) {
			return resolvedPath{}, nil, cluster.Errorf(cluster.CodeForbidden, "open %q: reading task secrets is not allowed", name)
		}
		info, err := dir.Lstat(part)
		if err != nil {
			return resolvedPath{}, nil, FileError(name, err)
		}
		if info.Mode()&fs.ModeSymlink != 0 {
			target, err := dir.Readlink(part)
			if err != nil {
				return resolvedPath{}, nil, FileError(name, err)
			}
			if path.IsAbs(target) {
				return resolvedPath{}, nil, cluster.Errorf(cluster.CodeForbidden, "open %q: the link escapes the allocation directory", name)
			}
			return resolvedPath{}, append(SplitPath(path.Join(path.Join(parts[:i]...), target)), parts[i+1:]...), nil
		}
		if i == len(parts)-1 {
			found.dir, found.base, found.info = dir, part, info
			return found, nil, nil
		}
		if !info.IsDir() {
			return resolvedPath{}, nil, FileError(name, fs.ErrNotExist)
		}
		subdir, err := openSubdir(dir, part, info)
		if err != nil {
			return resolvedPath{}, nil, FileError(name, err)
		}
		dir.Close()
		dir = subdir
	}
	found.dir = dir
	found.info, err = dir.Stat(".")
	return found, nil, err
}

// openSubdir opens the directory that info describes, and fails if it has been replaced since.
func openSubdir(dir *os.Root, part string, info fs.FileInfo) (*os.Root, error) {
	subdir, err := dir.OpenRoot(part)
	if err != nil {
		return nil, err
	}
	if now, err := subdir.Stat("."); err != nil || !os.SameFile(now, info) {
		subdir.Close()
		return nil, fs.ErrNotExist
	}
	return subdir, nil
}

// isSecretPath reports whether the path is in a task's secrets or private directory.
func isSecretPath(parts []string) bool {
	return len(parts) > 1 && parts[0] != "alloc" && (parts[1] == "secrets" || parts[1] == "private" || parts[0] == cluster.ScratchDirName)
}

// open opens the file for reading. It must be a regular file.
func (p resolvedPath) open() (*os.File, error) { return p.openFile(os.O_RDONLY) }

func (p resolvedPath) openFile(flags int) (*os.File, error) {
	if !p.info.Mode().IsRegular() {
		return nil, cluster.Errorf(cluster.CodeInvalid, "open %q: not a regular file", p.path)
	}
	file, err := p.dir.OpenFile(p.base, flags|NonBlocking, 0)
	if err != nil {
		return nil, FileError(p.path, err)
	}
	if now, err := file.Stat(); err != nil || !os.SameFile(now, p.info) {
		file.Close()
		return nil, FileError(p.path, fs.ErrNotExist)
	}
	return file, nil
}

// Open resolves and opens a regular file. It also returns the path without symlinks.
func (t Tree) Open(name string) (*os.File, string, error) {
	found, err := t.resolve(name)
	if err != nil {
		return nil, "", err
	}
	defer found.dir.Close()
	file, err := found.open()
	return file, found.path, err
}

// Stat describes one file.
func (t Tree) Stat(name string) (cluster.FileEntry, error) {
	found, err := t.resolve(name)
	if err != nil {
		return cluster.FileEntry{}, err
	}
	defer found.dir.Close()
	return fileEntry(found), nil
}

// List describes the entries of a directory, sorted by name. It does not follow symlinks among
// them, and leaves out the indexes of log files.
func (t Tree) List(name string) ([]cluster.FileEntry, error) {
	found, err := t.resolve(name)
	if err != nil {
		return nil, err
	}
	defer found.dir.Close()
	if !found.info.IsDir() {
		return nil, cluster.Errorf(cluster.CodeInvalid, "list %q: not a directory", name)
	}
	dir, err := openSubdir(found.dir, found.base, found.info)
	if err != nil {
		return nil, FileError(name, err)
	}
	defer dir.Close()
	names, err := readDirNames(dir)
	if err != nil {
		return nil, FileError(name, err)
	}
	all := make([]cluster.FileEntry, 0, len(names))
	for _, base := range names {
		if found.path == logsDir && logindex.IsIndex(base) {
			continue
		}
		info, err := dir.Lstat(base)
		if err != nil {
			continue // removed in the meantime
		}
		all = append(all, fileEntry(resolvedPath{dir: dir, base: base, path: path.Join(found.path, base), info: info}))
	}
	lists.Sort(all, func(a, b cluster.FileEntry) int { return cmp.Compare(a.Name, b.Name) })
	return all, nil
}

func readDirNames(dir *os.Root) ([]string, error) {
	file, err := dir.Open(".")
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return file.Readdirnames(-1)
}

func fileEntry(p resolvedPath) cluster.FileEntry {
	name := path.Base("/" + p.path)
	return cluster.FileEntry{Name: name, IsDir: p.info.IsDir(), Size: p.info.Size(), FileMode: p.info.Mode().String(),
		ModTime: p.info.ModTime(), ContentType: p.contentType()}
}

// contentType guesses the MIME type of a regular file. It returns "" for other files.
func (p resolvedPath) contentType() string {
	if !p.info.Mode().IsRegular() {
		return ""
	}
	if known := mime.TypeByExtension(path.Ext(p.base)); known != "" {
		return known
	}
	file, err := p.open()
	if err != nil {
		return "application/octet-stream"
	}
	defer file.Close()
	head := make([]byte, 512)
	n, _ := io.ReadFull(file, head)
	return http.DetectContentType(head[:n])
}

// FileError converts a file system error to an API error.
func FileError(name string, err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return cluster.Errorf(cluster.CodeNotFound, "open %q: no such file in the allocation directory", name)
	}
	return cluster.Errorf(cluster.CodeInternal, "open %q: %w", name, err)
}
