// This file writes rendered templates and tokens to the allocation directory.

package render

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/cluster/cluster/agent/work/internal/allocfs"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// Write writes the selected files of k, skipping those that are up to date. It replaces a file
// atomically, unless a task has mounted the file itself.
func (r *Renderer) Write(k *Result, which func(*File) bool) error {
	root, err := os.OpenRoot(string(r.Dirs))
	if err != nil {
		return fmt.Errorf("write task files: %w", err)
	}
	defer root.Close()
	mounted := r.mountedFiles(k.Given)
	for i := range k.Files {
		f := &k.Files[i]
		if !which(f) {
			continue
		}
		info, err := root.Lstat(f.Path)
		exists := err == nil && info.Mode().IsRegular()
		if exists && info.Mode() == f.owner.Mode {
			if current, err := allocfs.ReadIn(root, f.Path, int64(len(f.text))); err == nil && bytes.Equal(current, f.text) {
				continue
			}
		}
		if exists && slices.ContainsFunc(mounted, func(m fs.FileInfo) bool { return os.SameFile(m, info) }) {
			err = allocfs.OverwriteIn(root, f.Path, info, f.text, f.owner)
		} else {
			err = allocfs.ReplaceIn(root, f.Path, f.text, f.owner)
		}
		if err != nil {
			return fmt.Errorf("write %s: %w", f.description, err)
		}
	}
	return nil
}

// mountedFiles returns the files that the allocation's tasks mount one by one. given is what the
// Renderer's own task gets.
func (r *Renderer) mountedFiles(given cluster.TaskInputs) (all []fs.FileInfo) {
	for _, t := range r.Alloc.Group().Tasks {
		d, ok := r.Drivers[t.Driver].(driver.BindMounter)
		if !ok {
			continue
		}
		var inputs cluster.TaskInputs
		if t.Name == r.Spec.Name {
			inputs = given
		}
		config, _ := r.Alloc.TaskScopeWith(r.Node, t.Name, r.Dirs.HostDirs(t.Name), inputs).InterpolateValue(t.Config).(map[string]any)
		for _, source := range d.BindSources(t.Driver, config) {
			if !filepath.IsAbs(source) {
				source = filepath.Join(r.Dirs.Task(t.Name), source)
			}
			if inside, err := filepath.Rel(string(r.Dirs), source); err != nil || !filepath.IsLocal(inside) {
				continue // a host path may be on a network file system that hangs
			}
			if info, err := os.Stat(source); err == nil && info.Mode().IsRegular() {
				all = append(all, info)
			}
		}
	}
	return all
}

// fileMode converts a template's perms. The setuid and setgid bits are kept only for a container
// whose root is the host's, which could set them itself. Any other task could gain privileges.
func (r *Renderer) fileMode(perms uint64) fs.FileMode {
	mode := fs.FileMode(perms) & fs.ModePerm
	if perms&0o1000 != 0 {
		mode |= fs.ModeSticky
	}
	if !r.Spec.HasImage() || r.Node.Drivers["docker"].Attributes["driver.docker.userns"] != "" {
		return mode
	}
	if perms&0o2000 != 0 {
		mode |= fs.ModeSetgid
	}
	if perms&0o4000 != 0 {
		mode |= fs.ModeSetuid
	}
	return mode
}
