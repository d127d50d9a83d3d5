// This file runs the container of a RUN step.

package builder

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/driver/rawexec"
	"github.com/cluster/cluster/internal/build/buildcontext"
	"github.com/cluster/cluster/internal/build/buildjob"
	"github.com/cluster/cluster/internal/build/dockerfile"
	"github.com/cluster/cluster/internal/container/apparmor"
)

// stepSeparator joins a task's ID and a step's number in the ID of the step's container.
const stepSeparator = "#step-"

// prepareRun lists the context files that the step mounts. Secrets are no part of its key.
func (b *build) prepareRun(ctx context.Context, step *dockerfile.Run) (op operation, err error) {
	sets, keys := make([]fileSet, len(step.Mounts)), make([]string, len(step.Mounts))
	entries := map[int]string{}
	for i, m := range step.Mounts {
		switch {
		case m.Type == dockerfile.MountSecret && m.Required && b.request.Secrets[m.ID] == nil:
			return op, fmt.Errorf("secret %q is required: pass -secret id=%[1]s,src=FILE, or list it under build.secrets in a Compose file", m.ID)
		case m.From.Context != "":
			if sets[i], err = b.selectInContext(ctx, m.From.Context, buildcontext.Query{Path: m.Path, Literal: true}); err != nil {
				return op, err
			}
			keys[i] = sets[i].key()
		default:
			keys[i] = b.snapshotOf(m.From).key
		}
		if m.Type == dockerfile.MountCache {
			if entries[i], err = b.cacheMountEntry(ctx, m, keys[i]); err != nil {
				return op, err
			}
			op.cacheEntries = append(op.cacheEntries, entries[i])
		}
	}
	network := cmp.Or(step.Network, b.task.limits.NetworkMode)
	if network == buildjob.NetworkHost && b.task.limits.NetworkMode != buildjob.NetworkHost {
		return op, errors.New("RUN --network=host needs a build with -network host, or with build.network: host in a Compose file")
	}
	op.key = cacheKey("run", step, keys, network)
	if slices.ContainsFunc(step.Mounts, bindsSnapshot) {
		op.contentKey = func() (_ string, err error) {
			for i, m := range step.Mounts {
				if err == nil && bindsSnapshot(m) {
					keys[i], err = b.mountedFilesKey(ctx, m)
				}
			}
			// The mounted stage may also have left its result in a cache mount.
			return cacheKey("run", step, keys, network, executionsIn(b.mounts.producers, op.cacheEntries...)), err
		}
	}
	op.apply = func(root *overlay) error {
		c := &stepContainer{build: b, root: root, cacheEntries: entries}
		defer c.release()
		if err := c.configure(step, network); err != nil {
			return err
		}
		if err := c.addMounts(ctx, step.Mounts, sets); err != nil {
			return err
		}
		stubs, err := c.missingMountPoints()
		if err != nil {
			return err
		}
		return cmp.Or(c.run(ctx), removeMountPoints(root, stubs))
	}
	return op, nil
}

func bindsSnapshot(m dockerfile.Mount) bool {
	return m.Type == dockerfile.MountBind && m.From.Context == ""
}

// mountedFilesKey identifies the files that a bind mount takes from a stage or image.
func (b *build) mountedFilesKey(ctx context.Context, m dockerfile.Mount) (key string, err error) {
	source := b.snapshotOf(m.From)
	record := cacheKey("mounted files", source.key, m.Path)
	if b.cache.get(record, &key) {
		return key, nil
	}
	from, err := b.work.mount(source.layers)
	if err != nil {
		return "", err
	}
	set, err := selectInOverlay(ctx, from, buildcontext.Query{Path: m.Path, Literal: true})
	if err != nil { // too many files to list can still be mounted, and mounting reports other errors
		return source.key, nil
	}
	key = set.key()
	return key, b.cache.put(record, key)
}

// stepContainer is the container of a RUN step.
type stepContainer struct {
	*build
	root         *overlay
	memoryDir    string // on a tmpfs
	process      rawexec.Process
	cacheEntries map[int]string // by the position of the mount
	unlocks      []func()       // of cache mounts
}

func (c *stepContainer) release() {
	c.disk.setMounts(nil)
	for _, unlock := range c.unlocks {
		unlock()
	}
}

// configure describes the process, except for the step's mounts.
func (c *stepContainer) configure(step *dockerfile.Run, network string) (err error) {
	if c.memoryDir, err = c.work.newMemoryDir(); err != nil {
		return err
	}
	t, options := c.task, c.driver.config.Options
	allowed, err := container.Capabilities(options.AllowCaps, []string{"ALL"})
	if err != nil {
		return err
	}
	capabilities := slices.DeleteFunc(container.DefaultCapabilities(), func(name string) bool { return !slices.Contains(allowed, name) })
	c.process = rawexec.Process{
		ID: t.ID + stepSeparator + strconv.Itoa(c.stepNumber), Command: step.Args[0], Args: step.Args[1:],
		Env: slices.Concat(step.Env, step.ProxyEnv), Dir: step.Dir, User: step.User,
		CPUShares: t.Resources.CPU, CPUHardLimit: max(t.limits.CPULimit, 0), Cores: t.Cores, MemoryLimit: memoryLimit(t, hostMemory()),
		PidsLimit: cmp.Or(max(options.PidsLimit, 0), container.DefaultPidsLimit()), OOMScoreAdj: oomScoreAdj,
		Stdout: outputIn(c.memoryDir, "stdout"), Stderr: outputIn(c.memoryDir, "stderr"),
		Box: &container.Spec{Root: c.root.dir, Capabilities: capabilities, ShmSize: max(c.request.ShmSize, 0), Offline: network == buildjob.NetworkNone,
			Ulimits: stepUlimits()},
	}
	c.process.Box.AppArmor = c.driver.profiles.Ensure(apparmor.Default, c.driver.config.Logger)
	return c.configureNetwork(network)
}

// stepUlimits raises the soft limit on open files, which is only 1,024 in most shells. The agent has
// inherited its hard limit from the supervisor. Above a million, some programs become very slow.
func stepUlimits() map[string]container.Ulimit {
	var limit unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) != nil {
		return nil
	}
	files := int64(min(limit.Max, 1<<20))
	return map[string]container.Ulimit{"nofile": {Soft: files, Hard: files}}
}

// oomScoreAdj makes the kernel kill a build before a service if the node runs out of memory.
const oomScoreAdj = 500

// memoryLimit returns the memory limit of a step on a host with the given memory, both in bytes.
func memoryLimit(t *buildTask, host int64) int64 {
	limit := int64(max(t.Resources.MemoryMB, t.Resources.MemoryMaxMB, t.limits.MemoryLimitMB)) << 20
	if t.limits.MemoryBurst {
		return max(limit, host/2)
	}
	return limit
}

func hostMemory() int64 {
	var info unix.Sysinfo_t
	unix.Sysinfo(&info) // fails only for an invalid address
	return int64(info.Totalram) * int64(info.Unit)
}

// configureNetwork joins the network, and gives the step its own copies of the DNS files.
func (c *stepContainer) configureNetwork(mode string) error {
	from := driver.Network{Hosts: "/etc/hosts", Resolv: "/etc/resolv.conf"}
	switch {
	case mode == buildjob.NetworkNone:
		from = driver.Network{Hostname: "localhost"}
	case mode == "" && c.task.Network.Namespace != "":
		from = c.task.Network
	}
	hosts, hostsErr := readOptional(from.Hosts)
	resolv, resolvErr := readOptional(from.Resolv)
	hosts = cmp.Or(hosts, driver.PlainHosts)
	if len(c.request.ExtraHosts) > 0 {
		hosts = strings.TrimSuffix(hosts, "\n") + "\n" + strings.Join(c.request.ExtraHosts, "\n") + "\n"
	}
	from.Hosts, from.Resolv = filepath.Join(c.memoryDir, "hosts"), filepath.Join(c.memoryDir, "resolv.conf")
	c.process.Network = from
	return cmp.Or(hostsErr, resolvErr, writeFile(from.Hosts, []byte(hosts), 0o644), writeFile(from.Resolv, []byte(resolv), 0o644))
}

// readOptional returns "" if the name is "" or the file does not exist.
func readOptional(name string) (string, error) {
	text, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return string(text), err
}

// writeFile is os.WriteFile regardless of the umask.
func writeFile(name string, content []byte, mode fs.FileMode) error {
	return cmp.Or(os.WriteFile(name, content, 0o600), os.Chmod(name, mode))
}

// run runs the container and streams its output. When it returns, the container is gone.
func (c *stepContainer) run(ctx context.Context) (err error) {
	steps, id := c.driver.Steps, c.process.ID
	c.task.setProcess(id)
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanUpTimeout)
		defer cancel()
		err = cmp.Or(err, steps.Destroy(ctx, id))
	}()
	if err := c.driver.config.Processes.Start(ctx, c.process); err != nil {
		return err
	}
	var exit driver.Exit
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		exit, err = steps.Wait(ctx, id)
	}()
	c.streamOutput(ctx, exited)
	<-exited
	if err != nil {
		return err
	}
	return exitError(exit, c.process.MemoryLimit)
}

func (t *buildTask) setProcess(id string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.process = id
}

// exitError explains why a command has failed, or returns nil.
func exitError(exit driver.Exit, memoryLimit int64) error {
	switch {
	case exit.Code == 0 && exit.Signal == 0 && !exit.Unknown:
		return nil
	case exit.OOMKilled:
		return fmt.Errorf("the command ran out of memory; its limit is %d MB: raise it with -memory-max, or reserve more with -memory", memoryLimit>>20)
	case exit.Unknown:
		return errors.New("the command's exit status was lost: run the build again")
	case exit.Signal != 0:
		return fmt.Errorf("the command was killed by signal %d", exit.Signal)
	}
	return fmt.Errorf("the command failed with exit code %d", exit.Code)
}
