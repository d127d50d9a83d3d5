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
)

// checkEntrypoint says why a container that was never started could not run its command, "" if it could or that cannot be told: what lies
// below one of the hidden paths is not the image's, and a runtime other than runc may bring programs of its own, as that of NVIDIA does.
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
		return "", nil // an engine that does not tell is no reason to refuse a task
	}
	if _, err := d.inspect(ctx, id); err != nil { // without the container nothing is there
		return "", err
	}
	if reason == reasonNotFound && searched != "" {
		reason = "not found in PATH (" + searched + ")"
	}
	return fmt.Sprintf("cannot run command %q: %s", found.Path, reason), nil
}

// defaultPath is the PATH of containers that have none.
const defaultPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// commandCandidates are the paths at which a container's command may be, none if that depends on more than its configuration. searched is
// the PATH for a command that is looked up there.
func commandCandidates(command string, c *container.Config) (candidates []string, searched string) {
	dir := c.WorkingDir
	if dir == "" {
		dir = "/"
	}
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

// imageFiles are the files of an image, of which one can be asked after the other.
type imageFiles struct {
	lstat    func(name string) (container.PathStat, error) // of the file itself, were it a link
	readlink func(name string) (string, error)             // what a link says

	cache map[string]container.PathStat
}

var errHidden = errors.New("the path is hidden by a mount")

const reasonNotFound = "no such file"

// checkExecutable says why none of the places has a program, "" if one has or nobody knows.
func (f *imageFiles) checkExecutable(candidates, hidden []string) (reason string, err error) {
	mountPoints, err := f.resolveMountPoints(hidden)
	if err != nil {
		return "", err
	}
	for _, hostPath := range candidates {
		_, mode, err := f.resolve(hostPath, mountPoints)
		switch {
		case errors.Is(err, errHidden):
			return "", nil
		case isNotFound(err):
			reason = cmp.Or(reason, reasonNotFound)
		case err != nil:
			return "", err
		case mode.IsDir():
			reason = hostPath + " is a directory"
		case mode&0o111 == 0:
			reason = hostPath + " is not executable"
		default:
			return "", nil
		}
	}
	return reason, nil
}

// resolveMountPoints are the hidden paths as they are without links: their way may lead over some too.
func (f *imageFiles) resolveMountPoints(hidden []string) (mountPoints []string, err error) {
	mountPoints = make([]string, len(hidden))
	for i, target := range hidden {
		if mountPoints[i], _, err = f.resolve(target, nil); err != nil && !isNotFound(err) {
			return nil, err
		}
	}
	return mountPoints, nil
}

// resolve follows a path from the root, as a process in the container would, and returns where it leads. If that is not there the path goes
// on as it is written. errHidden if it leads to, or through, one of the covers.
func (f *imageFiles) resolve(name string, mountPoints []string) (real string, mode os.FileMode, err error) {
	const limit = 40 // links, as for the kernel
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
		case isNotFound(err): // but what is mounted further down is there, and the way to it
			real = path.Join(append([]string{next}, left...)...)
			if slices.Contains(left, "..") || slices.ContainsFunc(mountPoints, func(cover string) bool { return isWithin(real, cover) }) {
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

// containerFiles are the files of a container that was never started.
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

// readLink reads a link from an archive of it: what the engine says of its target has followed all links behind it.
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
