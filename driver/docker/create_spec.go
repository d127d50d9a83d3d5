// This file exposes the translated container spec to the built-in runtime.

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

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/internal/container/logdriver"
	"github.com/cluster/cluster/internal/policy/containerpolicy"
)

// Container is a task translated into Docker's create options. The built-in runtime creates its
// containers from it.
type Container struct {
	Ref    reference.Named
	Config *container.Config
	Host   *container.HostConfig
	// Joins is true if the container joins the allocation's network.
	Joins bool
	// Hostname is the task's own host name in that network; "" means the network's.
	Hostname string

	options Options
	config  taskConfig
}

// Container translates a task, and rejects options that the node does not allow. notice receives
// warnings.
func (c Config) Container(t driver.Task, notice func(string)) (Container, error) {
	read, ref, err := c.Options.parseTask(t)
	if err != nil {
		return Container{}, err
	}
	if read.NetworkMode == "bridge" || read.NetworkMode == "default" { // the agent creates the bridge network
		read.NetworkMode = ""
	}
	own := ""
	if joinsAllocNetwork(t, read) && read.Hostname != "" { // unlike Docker, the built-in runtime supports a host name per task
		own, read.Hostname = read.Hostname, ""
		if read.ExtraHosts, err = addHostAlias(own, t.Network, read.ExtraHosts); err != nil {
			return Container{}, fmt.Errorf("start task %q: %w", t.Name, err)
		}
	}
	read.Logging = c.Options.Logging.applyTo(read.Logging)
	if read.Logging.isExternal() && !logdriver.Supports(read.Logging.name()) {
		notice(read.Logging.unavailable("the built-in runtime"))
	}
	for _, ignored := range read.ignoredByBuiltIn() {
		notice(ignored.Text)
	}
	d := &Driver{config: c}
	create, err := d.createOptions(t, read, reference.FamiliarString(ref), notice)
	result := Container{Ref: ref, Config: create.Config, Host: create.HostConfig, Joins: joinsAllocNetwork(t, read), Hostname: own, options: c.Options, config: read}
	return result, err
}

// addHostAlias appends extra_hosts entries that map name to the addresses of the network's host
// name.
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

// MountDNSFiles mounts the host's /etc/hosts and /etc/resolv.conf, modified by the task's DNS
// options. A container that joins an allocation network uses that network's files instead.
func (c Container) MountDNSFiles(t driver.Task) error {
	t.Network.Hosts, t.Network.Resolv = "/etc/hosts", "/etc/resolv.conf"
	return mountDNSFiles(t, c.config, c.Host)
}

// UsesBridgeNetwork reports whether a task with this config runs in a bridge network, and returns the
// container ports that it sets by port label. name is the driver name used in the job.
func UsesBridgeNetwork(name string, config map[string]any) (inside map[string]int, secluded bool) {
	var c taskConfig
	config, _ = translateConfig(name, config)
	driver.CheckConfig(config, &c, unsupportedTaskOptions...) // errors are reported when the task starts
	inside = map[string]int{}
	for label := range c.PortMap {
		if port, err := c.mappedPort(label); err == nil && port != 0 {
			inside[label] = int(port)
		}
	}
	return inside, c.NetworkMode == "" || c.NetworkMode == "bridge" || c.NetworkMode == "default"
}

// PullPolicy reports whether to query the registry even if the image is cached, and whether the cached
// image must not be used if that fails.
func (c Container) PullPolicy() (fresh, must bool) {
	return c.config.ForcePull || image.IsLatest(c.Ref), c.config.ForcePull
}

// DiscardsOutput reports whether the task's log driver is "none".
func (c Container) DiscardsOutput() bool { return c.config.Logging.name() == logDriverNone }

// PullTimeout returns the timeout for the image pull; 0 means none.
func (c Container) PullTimeout() time.Duration {
	limit, _ := parseDuration(c.config.ImagePullTimeout)
	if limit == 0 {
		limit, _ = parseDuration(c.options.ImagePullTimeout)
	}
	return limit
}

// Credentials returns the credentials for the image's registry, or nil if there are none. They must
// never appear in messages or logs.
func (c Container) Credentials(ctx context.Context, notice func(string)) (*image.Credentials, error) {
	return c.options.credentials(ctx, c.config, c.Ref, notice)
}

// OwnCredentials returns those of the task's auth block, or nil.
func (c Container) OwnCredentials() *image.Credentials { return c.config.ownCredentials() }

// PullIdleTimeout returns how long a pull may go without progress.
func (o Options) PullIdleTimeout() time.Duration {
	timeout, _ := parseDuration(o.PullActivityTimeout)
	return timeout
}

// ImageGCDelay returns how long unused images are kept; 0 means until disk space is low.
func (o Options) ImageGCDelay() time.Duration {
	delay, _ := parseDuration(o.GC.ImageDelay)
	if !o.GC.Image {
		return 0
	}
	return delay
}

// Mounts holds the paths of the task directories inside a container.
var Mounts = taskMounts

// SplitVolume returns the source and target of "source:/target:mode".
func SplitVolume(text string) (source, target string, err error) { return splitVolume(text) }

// Attributes returns the node attributes that describe what containers are allowed.
func (o Options) Attributes() map[string]string {
	var caps []string
	for _, name := range o.AllowCaps {
		caps = append(caps, strings.ToLower(capName(name)))
	}
	const prefix = "driver.docker."
	attributes := map[string]string{
		"driver.docker":                         "1",
		prefix + "volumes.enabled":              fmt.Sprint(o.Volumes.Enabled),
		prefix + cluster.AttributeBasicMounts:   fmt.Sprint(!o.refuses(containerpolicy.Path)),
		prefix + cluster.AttributeAllowable:     cluster.AttributeList(o.allowableSettings()),
		prefix + cluster.AttributePrivileged:    fmt.Sprint(o.AllowPrivileged),
		prefix + cluster.AttributeAllowCaps:     cluster.AttributeList(caps),
		prefix + cluster.AttributeAllowRuntimes: cluster.AttributeList(o.AllowRuntimes),
		prefix + cluster.AttributeSELinux:       fmt.Sprint(o.selinux),
	}
	modes := o.AllowedModes
	for kind, allowed := range map[string][]string{"pid": modes.Pid, "ipc": modes.Ipc, "uts": modes.Uts, "userns": modes.Userns} {
		attributes[prefix+cluster.AttributeAllowedModes+kind] = cluster.AttributeList(allowed)
	}
	if o.PidsLimit > 0 {
		attributes[prefix+cluster.AttributePidsLimit] = fmt.Sprint(o.PidsLimit)
	}
	return attributes
}

// Files provides access to the files of an image.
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

// CheckCommand returns why the container cannot run command, or "" if it can or if a mount makes that
// unknown. dir and env are the container's working directory and environment.
func (c Container) CheckCommand(image Files, command, dir string, env []string) string {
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

// Archive returns the host path of the image archive, or "" if the image comes from a registry.
func (c Container) Archive(t driver.Task) (string, error) {
	if c.config.Load == "" {
		return "", nil
	}
	return c.config.archivePath(t)
}

// NotInArchive returns the error for an archive that does not contain the task's image.
func (c Container) NotInArchive() error { return errNotInArchive(c.Ref, c.config.Load) }
