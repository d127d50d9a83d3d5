// This file checks that a container's entrypoint exists before the task starts.

package docker

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/cluster/cluster/internal/files/fstree"
)

// checkEntrypoint returns why a created container cannot run its command, or "" if it can or that
// is unknown. It is unknown for paths under the mount points in hidden, and for runtimes other than
// runc, which may inject binaries as NVIDIA's does.
func (d *Driver) checkEntrypoint(ctx context.Context, id string, image *imageFiles, hidden []string) (reason string, err error) {
	found, err := d.inspect(ctx, id)
	if err != nil {
		return "", err
	}
	if found.HostConfig == nil || found.Path == "" || !slices.Contains([]string{"runc", "io.containerd.runc.v2"}, found.HostConfig.Runtime) {
		return "", nil
	}
	candidates, searched := commandCandidates(found.Path, found.Config)
	if reason, err = image.checkExecutable(candidates, hidden); reason == "" || err != nil {
		if ctx.Err() != nil {
			return "", context.Cause(ctx)
		}
		return "", nil // do not reject the task if the check itself fails
	}
	if _, err := d.inspect(ctx, id); err != nil { // if the container was removed, every path looks missing
		return "", err
	}
	if reason == reasonNotFound && searched != "" {
		reason = "not found in PATH (" + searched + ")"
	}
	return fmt.Sprintf("cannot run command %q: %s", found.Path, reason), nil
}

// defaultPath is Docker's PATH for containers that do not set one.
const defaultPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// commandCandidates returns the paths at which a container's command may be, or nil if its config
// does not determine them. searched is the PATH, if it was used.
func commandCandidates(command string, c *container.Config) (candidates []string, searched string) {
	dir := cmp.Or(c.WorkingDir, "/")
	switch {
	case path.IsAbs(command):
		return []string{command}, ""
	case strings.Contains(command, "/"):
		return []string{dir + "/" + command}, ""
	}
	searched = defaultPath
	for _, variable := range c.Env {
		if value, ok := strings.CutPrefix(variable, "PATH="); ok {
			searched = value
		}
	}
	for part := range strings.SplitSeq(searched, ":") {
		if !path.IsAbs(part) {
			return nil, ""
		}
		candidates = append(candidates, part+"/"+command)
	}
	return candidates, searched
}

// imageFiles looks up files in an image, one path at a time.
type imageFiles struct {
	lstat    func(name string) (container.PathStat, error) // does not follow a final symbolic link
	readlink func(name string) (string, error)             // returns a link's target

	cache map[string]container.PathStat
}

var errHidden = errors.New("the path is hidden by a mount")

const reasonNotFound = "no such file"

// checkExecutable returns why none of the candidates is executable, or "" if one is or that is
// unknown.
func (f *imageFiles) checkExecutable(candidates, hidden []string) (reason string, err error) {
	mountPoints, err := f.resolveMountPoints(hidden)
	if err != nil {
		return "", err
	}
	for _, candidate := range candidates {
		_, mode, err := f.resolve(candidate, mountPoints)
		switch {
		case errors.Is(err, errHidden):
			return "", nil
		case isNotFound(err):
			reason = cmp.Or(reason, reasonNotFound)
		case err != nil:
			return "", err
		case mode.IsDir():
			reason = candidate + " is a directory"
		case mode&0o111 == 0:
			reason = candidate + " is not executable"
		default:
			return "", nil
		}
	}
	return reason, nil
}

// resolveMountPoints resolves symbolic links in the mount targets.
func (f *imageFiles) resolveMountPoints(hidden []string) (mountPoints []string, err error) {
	mountPoints = make([]string, len(hidden))
	for i, target := range hidden {
		if mountPoints[i], _, err = f.resolve(target, nil); err != nil && !isNotFound(err) {
			return nil, err
		}
	}
	return mountPoints, nil
}

// resolve follows a path as a process in the container would, and returns the resolved path. From
// the first missing component on, the path is kept as written. It returns errHidden if the path
// leads to or through one of mountPoints.
func (f *imageFiles) resolve(name string, mountPoints []string) (real string, mode os.FileMode, err error) {
	const limit = 40 // the kernel's limit on symbolic links
	real, mode = "/", os.ModeDir
	left := strings.Split(name, "/")
	for links := 0; len(left) > 0; {
		next := path.Join(real, left[0])
		left = left[1:]
		if slices.Contains(mountPoints, next) {
			return next, 0, errHidden
		}
		stat, err := f.stat(next)
		switch {
		case isNotFound(err): // a deeper mount point and its parents will still exist
			real = path.Join(append([]string{next}, left...)...)
			if slices.Contains(left, "..") || slices.ContainsFunc(mountPoints, func(cover string) bool { return fstree.IsWithin(real, cover) }) {
				err = errHidden
			}
			return real, 0, err
		case err != nil:
			return next, 0, err
		case stat.Mode&os.ModeSymlink == 0:
			real, mode = next, stat.Mode
			continue
		}
		if links++; links > limit {
			return next, 0, fmt.Errorf("resolve %q: too many levels of symbolic links", name)
		}
		target, err := f.readlink(next)
		if err != nil {
			return next, 0, err
		}
		if path.IsAbs(target) {
			real = "/"
		}
		left = slices.Concat(strings.Split(target, "/"), left)
	}
	return real, mode, nil
}

func (f *imageFiles) stat(name string) (container.PathStat, error) {
	if name == "/" {
		return container.PathStat{Mode: os.ModeDir}, nil
	}
	if stat, ok := f.cache[name]; ok {
		return stat, nil
	}
	stat, err := f.lstat(name)
	if err == nil {
		if f.cache == nil {
			f.cache = map[string]container.PathStat{}
		}
		f.cache[name] = stat
	}
	return stat, err
}

// containerFiles returns the files of a container that has not been started.
func (d *Driver) containerFiles(ctx context.Context, id string) *imageFiles {
	return &imageFiles{lstat: func(name string) (container.PathStat, error) { return d.statFile(ctx, id, name) },
		readlink: func(name string) (string, error) { return d.readLink(ctx, id, name) }}
}

func (d *Driver) statFile(ctx context.Context, id, name string) (container.PathStat, error) {
	var found client.ContainerStatPathResult
	err := d.engine.call(ctx, func(ctx context.Context) (err error) {
		found, err = d.engine.api().ContainerStatPath(ctx, id, client.ContainerStatPathOptions{Path: name})
		return err
	})
	return found.Stat, err
}

// readLink reads a link's target from an archive, because the engine's stat call resolves the whole
// chain of links.
func (d *Driver) readLink(ctx context.Context, id, name string) (target string, err error) {
	err = d.engine.call(ctx, func(ctx context.Context) error {
		found, err := d.engine.api().CopyFromContainer(ctx, id, client.CopyFromContainerOptions{SourcePath: name})
		if err != nil {
			return err
		}
		defer found.Content.Close()
		header, err := tar.NewReader(found.Content).Next()
		if err == nil && header.Typeflag != tar.TypeSymlink {
			err = fmt.Errorf("read link %q: not a symbolic link", name)
		}
		if err == nil {
			target = header.Linkname
		}
		return err
	})
	return target, err
}
