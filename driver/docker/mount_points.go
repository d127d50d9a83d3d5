// This file creates the mount points of nested mounts where a container runtime cannot.

package docker

import (
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/moby/moby/api/types/mount"

	"github.com/cluster/cluster/driver"
)

// createNestedMountPoints creates the mount points that lie in a read-only mount of a directory of the
// allocation, such as one with templates. Volumes and host paths are not changed.
func createNestedMountPoints(t driver.Task, binds []string, mounts []mount.Mount) error {
	all := slices.Clone(mounts)
	for _, bind := range binds {
		if source, target, err := splitVolume(bind); err == nil {
			all = append(all, mount.Mount{Type: mount.TypeBind, Source: source, Target: target, ReadOnly: slices.Contains(bindModes(bind), "ro")})
		}
	}
	for _, m := range all {
		parent, below := enclosingMount(all, path.Clean(m.Target))
		if parent == nil || parent.Type != mount.TypeBind || !parent.ReadOnly {
			continue
		}
		if err := createMountPoint(filepath.Dir(t.AllocDir), parent.Source, below, isFileMount(m)); err != nil {
			return fmt.Errorf("create the mount point %s in the read-only mount at %s: %w", m.Target, parent.Target, err)
		}
	}
	return nil
}

// enclosingMount returns the innermost mount that contains target, and target's path in it. The mount
// is nil if there is none.
func enclosingMount(all []mount.Mount, target string) (parent *mount.Mount, below string) {
	for i := range all {
		if rest, inside := strings.CutPrefix(target, path.Clean(all[i].Target)+"/"); inside && (parent == nil || len(rest) < len(below)) {
			parent, below = &all[i], rest
		}
	}
	return parent, below
}

func isFileMount(m mount.Mount) bool {
	if m.Type != mount.TypeBind {
		return false
	}
	info, err := os.Stat(m.Source)
	return err == nil && !info.IsDir()
}

// createMountPoint creates name in dir, unless it exists or dir is outside allocDir. Symbolic links,
// which tasks can create, cannot lead out of dir.
func createMountPoint(allocDir, dir, name string, isFile bool) error {
	resolved, err := filepath.EvalSymlinks(allocDir)
	if err != nil {
		return err
	}
	relative, inside := strings.CutPrefix(dir, resolved+string(filepath.Separator))
	if !inside {
		if relative, inside = strings.CutPrefix(dir, allocDir+string(filepath.Separator)); !inside {
			return nil
		}
	}
	top, err := os.OpenRoot(allocDir)
	if err != nil {
		return err
	}
	defer top.Close()
	root, err := top.OpenRoot(relative)
	if err != nil {
		return err
	}
	defer root.Close()
	if _, err := root.Lstat(name); !errors.Is(err, os.ErrNotExist) {
		return nil // the runtime resolves links within the container, and reports other problems
	}
	if !isFile {
		return root.MkdirAll(name, 0o755)
	}
	if err := root.MkdirAll(path.Dir(name), 0o755); err != nil {
		return err
	}
	file, err := root.OpenFile(name, os.O_RDONLY|os.O_CREATE|syscall.O_NONBLOCK, 0o644)
	if err != nil {
		return err
	}
	return file.Close()
}
