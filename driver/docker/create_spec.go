package docker

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/container"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/image"
)

// Container is what a task's job file asks for, as an engine would be asked to create it. A node without an engine makes the same of it.
type Container struct {
	Ref    reference.Named
	Config *container.Config
	Host   *container.HostConfig
	// Joins says that it is in the network that the agent made for its allocation.
	Joins bool
	// Hostname is the task's own there; "" is the network's.
	Hostname string

	options Options
	config  taskConfig
}

// Container reads a task. What a node says is denied; notice is told what the task may not expect.
func (c Config) Container(t driver.Task, notice func(string)) (Container, error) {
	read, ref, err := c.Options.parseTask(t)
	if err != nil {
		return Container{}, err
	}
	if read.NetworkMode == "bridge" || read.NetworkMode == "default" { // the agent makes that
		read.NetworkMode = ""
	}
	own := ""
	if joinsAllocNetwork(t, read) && read.Hostname != "" { // which only an engine's containers could not have beside the network's
		own, read.Hostname = read.Hostname, ""
		if read.ExtraHosts, err = addHostAlias(own, t.Network, read.ExtraHosts); err != nil {
			return Container{}, fmt.Errorf("start task %q: %w", t.Name, err)
		}
	}
	d := &Driver{config: c}
	create, err := d.createOptions(t, read, reference.FamiliarString(ref), notice)
	created := Container{Ref: ref, Config: create.Config, Host: create.HostConfig, Joins: joinsAllocNetwork(t, read), Hostname: own, options: c.Options, config: read}
	return created, err
}

// addHostAlias adds another name for the addresses that a network's own name has.
func addHostAlias(name string, n driver.Network, extra []string) ([]string, error) {
	hosts, err := os.ReadFile(n.Hosts)
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(string(hosts)) {
		if fields := strings.Fields(line); len(fields) > 1 && slices.Contains(fields[1:], n.Hostname) {
			extra = append(slices.Clone(extra), name+":"+fields[0])
			if short, _, long := strings.Cut(name, "."); long {
				extra = append(extra, short+":"+fields[0])
			}
		}
	}
	return extra, nil
}

// Names has the container see the machine's files by which names are found, with what the task says of names. One that joins a network has that one's.
func (c Container) Names(t driver.Task) error {
	t.Network.Hosts, t.Network.Resolv = "/etc/hosts", "/etc/resolv.conf"
	return mountDNSFiles(t, c.config, c.Host)
}

// Secludes reports whether a task of this config, of a driver by this name, is in a network of containers, and which ports in there those of its group lead to where it says so.
func Secludes(name string, config map[string]any) (inside map[string]int, secluded bool) {
	var c taskConfig
	config, _ = translateConfig(name, config)
	driver.CheckConfig(config, &c, unsupportedTaskOptions...) // what is wrong with it is told at the start
	inside = map[string]int{}
	for label := range c.PortMap {
		if port, err := c.mappedPort(label); err == nil && port != 0 {
			inside[label] = int(port)
		}
	}
	return inside, c.NetworkMode == "" || c.NetworkMode == "bridge" || c.NetworkMode == "default"
}

// Unasked reports whether a task of this config, of a driver by this name, wants nothing of the health check of its image.
func Unasked(name string, config map[string]any) bool {
	var c taskConfig
	config, _ = translateConfig(name, config)
	driver.CheckConfig(config, &c, unsupportedTaskOptions...)
	return c.Healthchecks.Disable
}

// Fresh reports whether the registry is to be asked though the image is on the node; must that it is no use without an answer.
func (c Container) Fresh() (fresh, must bool) {
	return c.config.ForcePull || image.Latest(c.Ref), c.config.ForcePull
}

// PullTimeout is after how long a pull is given up; 0 is never.
func (c Container) PullTimeout() time.Duration {
	limit, _ := parseDuration(c.config.ImagePullTimeout)
	if limit == 0 {
		limit, _ = parseDuration(c.options.ImagePullTimeout)
	}
	return limit
}

// Credentials are those for the image's registry; nil if there are none. They must not get into messages or logs.
func (c Container) Credentials(ctx context.Context, notice func(string)) (*image.Credentials, error) {
	return c.options.credentials(ctx, c.config, c.Ref, notice)
}

// PullIdle is after how long a pull in which nothing moves is given up.
func (o Options) PullIdle() time.Duration {
	timeout, _ := parseDuration(o.PullActivityTimeout)
	return timeout
}

// KeepImages is how long images stay that nobody uses; 0 is for as long as there is room.
func (o Options) KeepImages() time.Duration {
	delay, _ := parseDuration(o.GC.ImageDelay)
	if !o.GC.Image {
		return 0
	}
	return delay
}

// Mounts are where a task sees its directories.
var Mounts = taskMounts

// Registries say how a node without an engine asks for images.
func (o Options) Registries() image.Registries {
	return image.Registries{Keys: image.Keys{File: o.Auth.Config, Helper: o.Auth.Helper}, Mirrors: o.mirrors(), Insecure: o.InsecureRegistries}
}

// mirrors are those of each registry. One without a name is Docker Hub's.
func (o Options) mirrors() map[string][]string {
	all := map[string][]string{}
	for _, text := range o.RegistryMirrors {
		registry, address, named := strings.Cut(text, "=")
		if !named {
			registry, address = "docker.io", text
		}
		all[registry] = append(all[registry], address)
	}
	return all
}

// SplitVolume takes "source:/target:mode" apart.
func SplitVolume(text string) (source, target string, err error) { return splitVolume(text) }

// Attributes are what a node says of what its containers may have.
func (o Options) Attributes() map[string]string {
	return map[string]string{
		"driver.docker":                    "1",
		"driver.docker.volumes.enabled":    fmt.Sprint(o.Volumes.Enabled),
		"driver.docker.privileged.enabled": fmt.Sprint(o.AllowPrivileged),
	}
}

// Files are those of an image.
type Files interface {
	Lstat(name string) (fs.FileInfo, error)
	Readlink(name string) (string, error)
}

// newImageFiles adapts an unpacked image to the path lookup that is also used with an engine.
func newImageFiles(image Files) *imageFiles {
	missing := func(err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return errdefs.ErrNotFound
		}
		return err
	}
	return &imageFiles{
		lstat: func(name string) (container.PathStat, error) {
			info, err := image.Lstat(name)
			if err != nil {
				return container.PathStat{}, missing(err)
			}
			return container.PathStat{Name: info.Name(), Size: info.Size(), Mode: info.Mode()}, nil
		},
		readlink: func(name string) (string, error) {
			target, err := image.Readlink(name)
			return target, missing(err)
		},
	}
}

// Lacks says why the container could not run a command, "" if it could or that cannot be told: something else may be mounted there. dir and env are those that it
// will have.
func (c Container) Lacks(image Files, command, dir string, env []string) string {
	candidates, searched := commandCandidates(command, &container.Config{WorkingDir: dir, Env: env})
	reason, err := newImageFiles(image).checkExecutable(candidates, mountTargets(c.Host))
	if reason == "" || err != nil {
		return ""
	}
	if reason == reasonNotFound && searched != "" {
		reason = "not found in PATH (" + searched + ")"
	}
	return fmt.Sprintf("cannot run command %q: %s", command, reason)
}

// Archive is the file on the node that has the image, "" if it comes from a registry.
func (c Container) Archive(t driver.Task) (string, error) {
	if c.config.Load == "" {
		return "", nil
	}
	return c.config.archivePath(t)
}

// NotInArchive is the error where that file has other images.
func (c Container) NotInArchive() error { return errNotInArchive(c.Ref, c.config.Load) }
