// This file installs staged files at the artifact's destination, and records them in a manifest.

package artifact

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/fstree"
)

// installer installs one artifact. Its paths are relative to the allocation directory.
//
// A manifest in the task's private/ directory lists the installed paths and a hash of the request.
// While the hash matches and the paths exist, the artifact is not fetched again, even after a
// restart of the task or the agent.
type installer struct {
	root               *os.Root
	dest               string // the destination directory or file
	isFile             bool   // dest is a file
	allocDir           string // the allocation directory's path on the host
	stagingDir         string // where the artifact is assembled
	gitDir             string // the temporary repository, in a location that tasks cannot modify
	manifestPath       string
	requestHash        string // hash of the artifact's definition and the task's user
	legacyManifestPath string // name used by older agents, without subpath and query; "" if it is the same
	chown              bool
	uid                int
	gid                int
}

func newInstaller(root *os.Root, s source, a cluster.Artifact, into Destination) (*installer, error) {
	if into.Task == "" || !filepath.IsLocal(into.Task) || strings.ContainsAny(into.Task, `/\`) {
		return nil, fmt.Errorf("%q is not a task directory", into.Task)
	}
	to, err := resolveDestination(into, a.RelativeDest)
	if err != nil {
		return nil, err
	}
	a.GetterHeaders = nil
	request, err := json.Marshal([]any{a, into.UID, into.GID})
	if err != nil {
		return nil, err
	}
	from := into.Task + "\n" + to + "\n" + s.String()
	name, old := hashedName(from), ""
	if s.url != nil && s.subpath+s.url.RawQuery != "" { // several artifacts from one URL can share a destination
		old, name = name, hashedName(from+"//"+s.subpath+"?"+s.url.RawQuery)
	}
	p := &installer{root: root, allocDir: into.Root, gitDir: "." + name, dest: to, chown: a.Chown, uid: into.UID, gid: into.GID, requestHash: fmt.Sprintf("%x", sha256.Sum256(request))}
	p.manifestPath = path.Join(into.Task, "private", name+".json")
	if old != "" {
		p.legacyManifestPath = path.Join(into.Task, "private", old+".json")
	}
	p.stagingDir = path.Join(into.Task, "private", name)
	if secrets := path.Join(into.Task, "secrets"); to == secrets || strings.HasPrefix(to, secrets+"/") {
		p.stagingDir = path.Join(secrets, "."+name) // keep secrets in memory
	}
	if a.GetterMode == "file" || s.unnamed && s.archive == "" {
		info, err := root.Stat(to)
		p.isFile = !strings.HasSuffix(a.RelativeDest, "/") && (err != nil || !info.IsDir())
	}
	return p, nil
}

func hashedName(key string) string {
	return fmt.Sprintf("artifact-%.8x", sha256.Sum256([]byte(key)))
}

// resolveDestination returns a destination relative to the allocation directory. An absolute path
// inside that directory keeps its meaning. Every other path starts at the task directory.
func resolveDestination(into Destination, written string) (string, error) {
	written = cmp.Or(written, "local/")
	if inside, err := filepath.Rel(into.Root, written); err == nil && filepath.IsAbs(written) && filepath.IsLocal(inside) {
		return filepath.ToSlash(inside), nil
	}
	to := path.Join(into.Task, written)
	if !filepath.IsLocal(to) {
		return "", fmt.Errorf("destination %.200q escapes the allocation directory: use a path such as local/", written)
	}
	return to, nil
}

// manifest records an installed artifact. Asked is the installer's requestHash.
type manifest struct {
	Asked string
	Owner string   `json:",omitempty"` // "uid:gid" that Fetcher.Chown applied
	Names []string // the installed files and directories, relative to the allocation directory
}

// isInstalled reports whether the same artifact was installed earlier and is still present.
func (in *installer) isInstalled() bool {
	text, err := in.root.ReadFile(in.manifestPath)
	if err != nil && in.legacyManifestPath != "" {
		text, err = in.root.ReadFile(in.legacyManifestPath)
	}
	var before manifest
	if err != nil || json.Unmarshal(text, &before) != nil || before.Asked != in.requestHash {
		return false
	}
	for _, name := range before.Names {
		if _, err := in.root.Lstat(name); err != nil {
			return false
		}
	}
	return true
}

// createStaging creates an empty staging directory, and removes the leftovers of an earlier
// attempt.
func (in *installer) createStaging() (*os.Root, error) {
	if err := errors.Join(fstree.RemoveAllIn(in.root, in.stagingDir), fstree.RemoveAllIn(in.root, in.manifestPath)); err != nil {
		return nil, err
	}
	if err := in.mkdirAll(path.Dir(path.Dir(in.stagingDir))); err != nil {
		return nil, err
	}
	if err := in.root.MkdirAll(path.Dir(in.stagingDir), 0o700); err != nil {
		return nil, err
	}
	if err := fstree.WithAccess(in.root, func() error { return in.root.Mkdir(in.stagingDir, 0o700) }, path.Dir(in.stagingDir)); err != nil {
		return nil, err
	}
	return in.root.OpenRoot(in.stagingDir)
}

func (in *installer) removeStaging(staging *os.Root) {
	staging.Close()
	fstree.RemoveAllIn(in.root, in.stagingDir) // leftovers are removed by the next attempt or with the allocation
}

// noSpaceError adds a remedy to an ENOSPC error.
func (in *installer) noSpaceError(err error) error {
	if path.Base(path.Dir(in.stagingDir)) == "secrets" {
		return fmt.Errorf("not enough space in the task's secrets directory: set resources { secrets = … }, in MB, or choose another destination (%w)", err)
	}
	return fmt.Errorf("not enough space on the node's disk (%w)", err)
}

// spaceCheckedWriter writes to a file while its disk has enough free space for the rest of the
// node.
type spaceCheckedWriter struct {
	file           *os.File
	checkFreeSpace func(*os.File) error
	unchecked      int  // bytes since the last check
	sparse         bool // leave holes for zeros
}

// spaceCheckBytes is the number of bytes written between free space checks.
const spaceCheckBytes = 4 << 20

// Write fails with ENOSPC before the disk is full.
func (w *spaceCheckedWriter) Write(b []byte) (int, error) {
	if w.unchecked += len(b); w.unchecked >= spaceCheckBytes {
		w.unchecked = 0
		if err := w.checkFreeSpace(w.file); err != nil {
			return 0, err
		}
	}
	if w.sparse {
		return fstree.SparseWriter{File: w.file}.Write(b)
	}
	return w.file.Write(b)
}

// install moves the staged files to the destination and writes the manifest.
func (in *installer) install(staging *os.Root, s source) error {
	from, err := selectSubpath(staging, s.subpath)
	if err != nil {
		return err
	}
	if err := in.prepare(staging, from, s.getter == getterImage); err != nil {
		return err
	}
	info, err := staging.Stat(from)
	if err != nil {
		return err
	}
	var names []string
	switch {
	case in.isFile:
		if from, err = singleFile(staging, from); err != nil {
			return err
		}
		if err := in.mkdirAll(path.Dir(in.dest)); err != nil {
			return err
		}
		names, err = []string{in.dest}, in.move(path.Join(in.stagingDir, from), in.dest)
	case s.getter == getterImage && in.isNewDest(): // it keeps the owner and mode of the image's top directory
		if err := in.mkdirAll(path.Dir(in.dest)); err != nil {
			return err
		}
		names, err = []string{in.dest}, in.move(path.Join(in.stagingDir, from), in.dest)
	case info.IsDir():
		if err := in.mkdirAll(in.dest); err != nil {
			return err
		}
		names, err = in.merge(path.Join(in.stagingDir, from), in.dest)
	default:
		if err := in.mkdirAll(in.dest); err != nil {
			return err
		}
		to := path.Join(in.dest, path.Base(from))
		names, err = []string{to}, in.move(path.Join(in.stagingDir, from), to)
	}
	if err != nil {
		return err
	}
	return in.writeManifest(names)
}

func (in *installer) isNewDest() bool {
	_, err := in.root.Lstat(in.dest)
	return errors.Is(err, fs.ErrNotExist)
}

// selectSubpath returns the staged path that subpath selects, either literally or as a glob with
// exactly one match.
func selectSubpath(staging *os.Root, subpath string) (string, error) {
	if subpath == "" {
		return contentDir, nil
	}
	from := path.Join(contentDir, subpath)
	if _, err := staging.Lstat(from); err == nil {
		return from, nil
	}
	found, err := fs.Glob(staging.FS(), from)
	switch {
	case err != nil || len(found) == 0:
		return "", fmt.Errorf("%s not found in the artifact, whose top level has %s", subpath, topLevelNames(staging))
	case len(found) > 1:
		return "", fmt.Errorf("%s matches %d paths in the artifact, expected one", subpath, len(found))
	}
	return found[0], nil
}

// topLevelNames lists the first few staged entries, for error messages.
func topLevelNames(staging *os.Root) string {
	entries, _ := fs.ReadDir(staging.FS(), contentDir)
	var names []string
	for i, e := range entries {
		if i == 5 {
			names = append(names, "…")
			break
		}
		names = append(names, e.Name())
	}
	return cmp.Or(strings.Join(names, ", "), "no files")
}

// singleFile returns the only file in the directory from, or from itself if it is a file.
func singleFile(staging *os.Root, from string) (string, error) {
	var files []string
	err := walk(staging, from, func(name string, mode fs.FileMode) error {
		if !mode.IsDir() {
			files = append(files, name)
		}
		return nil
	})
	if err != nil {
		return "", err
	}
	if len(files) != 1 {
		return "", fmt.Errorf(`it has %d files, but mode = "file" requires one: set mode = "any" for all of them, or options { archive = "false" } for the archive itself`, len(files))
	}
	return files[0], nil
}

// prepare validates symlinks, sets the owner and syncs the files, before the task can see any of
// them. The symlinks of an image may point anywhere, because they are meant for a container's mounts.
func (in *installer) prepare(staging *os.Root, from string, isImage bool) error {
	var files []string
	err := walk(staging, from, func(name string, mode fs.FileMode) error {
		if mode.Type() == fs.ModeSymlink && !isImage {
			target, err := staging.Readlink(name)
			if err != nil {
				return err
			}
			if linkEscapes(from, name, target) {
				return fmt.Errorf(`%.200q is a link to %.200q, which is outside the artifact; set options { archive = "false" } to skip unpacking`, strings.TrimPrefix(name, contentDir+"/"), target)
			}
		}
		if mode.IsRegular() {
			files = append(files, name)
		}
		if in.chown {
			return staging.Lchown(name, in.uid, in.gid)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return syncFiles(staging, files)
}

// maxIndividualSyncs is the largest number of files that are synced one by one. Syncing the whole
// file system also waits for other writers.
const maxIndividualSyncs = 32

// syncFiles flushes files to disk, so that the manifest cannot survive a crash that they do not.
func syncFiles(staging *os.Root, files []string) error {
	if len(files) > maxIndividualSyncs {
		files = []string{"."}
	}
	for _, name := range files {
		file, err := staging.Open(name)
		if err != nil {
			return err
		}
		if name == "." {
			err = syncFilesystem(file)
		} else {
			err = file.Sync()
		}
		if err = errors.Join(err, file.Close()); err != nil {
			return fmt.Errorf("write to disk: %w", err)
		}
	}
	return nil
}

// linkEscapes reports whether a relative symlink can point outside the directory from, or the link
// is from itself. ".." is allowed only at the start of the target: later it could follow another
// symlink and ascend from elsewhere. An absolute link is meant for the task's file system, and
// os.Root never follows it.
func linkEscapes(from, name, target string) bool {
	if name == from {
		return true
	}
	if path.IsAbs(target) {
		return false
	}
	down := target
	for strings.HasPrefix(down, "../") || strings.HasPrefix(down, "./") || strings.HasPrefix(down, "/") {
		_, down, _ = strings.Cut(down, "/")
	}
	if down != ".." && strings.Contains("/"+down+"/", "/../") {
		return true
	}
	end := path.Join(path.Dir(name), target)
	return end != from && !strings.HasPrefix(end, from+"/")
}

// mkdirAll creates a directory and any missing parents.
func (in *installer) mkdirAll(name string) error {
	if info, err := in.root.Stat(name); err == nil && info.IsDir() {
		return nil
	}
	if name != "." {
		if err := in.mkdirAll(path.Dir(name)); err != nil {
			return err
		}
	}
	if info, err := in.root.Lstat(name); err == nil && info.Mode().Type() == fs.ModeSymlink {
		return fmt.Errorf("%s is a link that does not lead to a directory of the allocation: choose another destination", name)
	}
	if err := fstree.WithAccess(in.root, func() error { return mkdir(in.root, name) }, path.Dir(name)); err != nil {
		return err
	}
	if in.chown {
		return in.root.Lchown(name, in.uid, in.gid)
	}
	return nil
}

// mkdir creates a directory that every user can read, whatever the agent's umask is.
func mkdir(root *os.Root, name string) error {
	if err := root.Mkdir(name, 0o755); err != nil {
		return err
	}
	return root.Chmod(name, 0o755)
}

// merge moves the contents of one directory into another, and keeps the other files there. It
// returns the top-level paths.
func (in *installer) merge(from, to string) ([]string, error) {
	entries, err := readDir(in.root, from)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, e := range entries {
		source, target := path.Join(from, e.Name()), path.Join(to, e.Name())
		names = append(names, target)
		if info, err := in.root.Stat(target); e.IsDir() && err == nil && info.IsDir() {
			if _, err := in.merge(source, target); err != nil {
				return nil, err
			}
		} else if err := in.move(source, target); err != nil {
			return nil, err
		}
	}
	return names, nil
}

// move renames a file or directory into place. It replaces a file atomically, and never replaces a
// non-empty directory.
func (in *installer) move(from, to string) error {
	fromInfo, err := in.root.Lstat(from)
	if err != nil {
		return err
	}
	if err := in.checkLinkPlaces(from, to); err != nil {
		return err
	}
	if toInfo, err := in.root.Lstat(to); err == nil && toInfo.IsDir() != fromInfo.IsDir() {
		if fstree.WithAccess(in.root, func() error { return in.root.Remove(to) }, path.Dir(to)) != nil {
			return fmt.Errorf("%s is a non-empty directory, and the artifact has a file with that name: choose another destination", to)
		}
	}
	return fstree.WithAccess(in.root, func() error { return in.root.Rename(from, to) }, path.Dir(to))
}

// checkLinkPlaces fails if moving from to its destination would put a symlink at a reserved path.
func (in *installer) checkLinkPlaces(from, to string) error {
	top, err := filepath.EvalSymlinks(in.allocDir)
	if err != nil {
		return err
	}
	parent, err := filepath.EvalSymlinks(filepath.Join(top, path.Dir(to)))
	if err == nil {
		parent, err = filepath.Rel(top, parent)
	}
	if err != nil {
		return err
	}
	return walk(in.root, from, func(name string, mode fs.FileMode) error {
		place := path.Join(filepath.ToSlash(parent), path.Base(to), strings.TrimPrefix(name, from))
		if mode.Type() == fs.ModeSymlink && isReservedPath(place) {
			return fmt.Errorf("%.200q would be a link, but the agent uses that path: choose a destination in local/", place)
		}
		return nil
	})
}

// isReservedPath reports whether the agent mounts or writes to a path in the allocation directory.
// A symlink there could lead it to the host's files.
func isReservedPath(name string) bool {
	top, below, _ := strings.Cut(name, "/")
	if top == "alloc" {
		return slices.Contains([]string{"", "data", "logs", "tmp"}, below) || strings.HasPrefix(below, "logs/")
	}
	return slices.Contains([]string{"", "local", "private", "secrets", "tmp"}, below)
}

// readDir lists a directory. Unlike fs.FS, it accepts names that are not UTF-8, which old archives
// contain.
func readDir(root *os.Root, name string) ([]fs.DirEntry, error) {
	dir, err := root.Open(name)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	return dir.ReadDir(-1)
}

// walk calls visit for name and everything below it.
func walk(root *os.Root, name string, visit func(name string, mode fs.FileMode) error) error {
	info, err := root.Lstat(name)
	if err != nil {
		return err
	}
	if err := visit(name, info.Mode()); err != nil || !info.IsDir() {
		return err
	}
	entries, err := readDir(root, name)
	for _, e := range entries {
		if err == nil {
			err = walk(root, path.Join(name, e.Name()), visit)
		}
	}
	return err
}

// writeManifest records the installed paths.
func (in *installer) writeManifest(names []string) error {
	if err := in.root.MkdirAll(path.Dir(in.manifestPath), 0o700); err != nil {
		return err
	}
	text, err := json.Marshal(manifest{Asked: in.requestHash, Names: names})
	if err != nil {
		return err
	}
	return in.root.WriteFile(in.manifestPath, text, 0o600)
}
