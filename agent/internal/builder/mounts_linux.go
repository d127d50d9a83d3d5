// This file prepares the mounts of a RUN step, and keeps their mount points out of its layer.

package builder

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/internal/build/dockerfile"
)

// addMounts adds the step's mounts to the process. sets has the context files of each.
func (c *stepContainer) addMounts(ctx context.Context, mounts []dockerfile.Mount, sets []fileSet) (err error) {
	if err := c.lockCaches(ctx, mounts); err != nil {
		return err
	}
	var caches []string
	for i, m := range mounts {
		mount := container.Mount{Target: m.Target, ReadOnly: m.ReadOnly}
		switch m.Type {
		case dockerfile.MountTmpfs:
			mount.Tmpfs = &container.Tmpfs{Size: m.Size, Mode: c.tmpfsMode(m.Target), Exec: true}
		case dockerfile.MountBind:
			mount.Source, err = c.bindSource(ctx, m, sets[i])
		case dockerfile.MountCache:
			mount.Source, err = c.cacheSource(ctx, m, sets[i], c.cacheEntries[i])
			caches = append(caches, mount.Source)
		case dockerfile.MountScript:
			mount.Source, err = c.memoryFile(i, m, []byte(m.Script))
		case dockerfile.MountSecret:
			mount.Source, err = c.addSecret(i, m)
			mount.ReadOnly = true
		}
		if err != nil {
			return fmt.Errorf("mount %s: %w", cmp.Or(m.Target, m.ID), err)
		}
		if mount.Source != "" || mount.Tmpfs != nil {
			c.process.Mounts = append(c.process.Mounts, mount)
		}
	}
	c.disk.setMounts(caches)
	return nil
}

// tmpfsMode returns the mode of the directory that a tmpfs covers, which it gets in Docker, or 0.
func (c *stepContainer) tmpfsMode(target string) fs.FileMode {
	var st unix.Stat_t
	if real, err := c.root.tree.RealPath(target); err != nil || unix.Lstat(filepath.Join(c.root.dir, real), &st) != nil {
		return 0
	}
	return fs.FileMode(st.Mode & 0o7777)
}

func (c *stepContainer) memoryFile(i int, m dockerfile.Mount, content []byte) (string, error) {
	name := filepath.Join(c.memoryDir, "mount-"+strconv.Itoa(i))
	return name, cmp.Or(writeFile(name, content, m.Mode), os.Chown(name, m.UID, m.GID))
}

// addSecret sets a secret's variable, and returns its file, if the mount has them.
func (c *stepContainer) addSecret(i int, m dockerfile.Mount) (file string, err error) {
	value, given := c.request.Secrets[m.ID]
	if m.Env != "" {
		if bytes.IndexByte(value, 0) >= 0 {
			return "", errors.New("the secret contains a NUL, so it cannot be a variable: mount it as a file")
		}
		env := slices.DeleteFunc(c.process.Env, func(entry string) bool { return strings.HasPrefix(entry, m.Env+"=") })
		c.process.Env = append(env, m.Env+"="+string(value))
	}
	if !given || m.Target == "" {
		return "", nil
	}
	return c.memoryFile(i, m, value)
}

// bindSource returns a host path with the mount's files. Writes to it are discarded.
func (c *stepContainer) bindSource(ctx context.Context, m dockerfile.Mount, set fileSet) (string, error) {
	if m.From.Context != "" {
		dir, err := c.work.newDir(c.work.path)
		if err == nil {
			err = c.fetch(ctx, set)
		}
		if err != nil {
			return "", err
		}
		return materialize(ctx, set, dir)
	}
	from, err := c.work.mount(c.snapshotOf(m.From).layers)
	if err != nil {
		return "", err
	}
	real, err := from.tree.RealPath(m.Path)
	if err != nil {
		return "", err
	}
	if _, err := os.Lstat(filepath.Join(from.dir, real)); err != nil {
		return "", fmt.Errorf("%q does not exist in the source", m.Path)
	}
	return filepath.Join(from.dir, real), nil
}

// materialize writes the files of a single match into an empty directory, and returns their path.
func materialize(ctx context.Context, set fileSet, dir string) (string, error) {
	w := &fileWriter{ctx: ctx}
	err := inChroot(dir, func() error {
		for _, f := range set.files {
			if err := w.copyFile(set, f, "/"+contentName); err != nil {
				return err
			}
		}
		// The runtime would follow a symbolic link here on the host.
		if info, err := os.Lstat("/" + contentName); err != nil || !info.IsDir() && !info.Mode().IsRegular() {
			return errors.New("the source is neither a directory nor a regular file")
		}
		return setDirTimes(set.files, "/"+contentName)
	})
	return filepath.Join(dir, contentName), err
}

// missingMountPoints returns the paths that the runtime will create for mounts, deepest first.
func (c *stepContainer) missingMountPoints() ([]string, error) {
	targets := []string{"/etc/hosts", "/etc/resolv.conf"} // as in Docker, /dev, /proc and /sys remain
	for _, m := range c.process.Mounts {
		targets = append(targets, m.Target)
	}
	var missing []string
	for _, target := range targets {
		real, err := c.root.tree.RealPath(target)
		if err != nil {
			return nil, err
		}
		for ; real != "/"; real = path.Dir(real) {
			if _, err := os.Lstat(filepath.Join(c.root.dir, real)); err == nil {
				break
			}
			missing = append(missing, real)
		}
	}
	slices.Sort(missing)
	slices.Reverse(missing)
	return missing, nil
}

// removeMountPoints removes those of the paths that are still empty.
func removeMountPoints(root *overlay, paths []string) error {
	return inChroot(root.dir, func() error {
		for _, name := range paths {
			if info, err := os.Lstat(name); err == nil && (info.IsDir() || info.Mode().IsRegular() && info.Size() == 0) {
				os.Remove(name) // fails for a directory to which the command has written
			}
		}
		return nil
	})
}
