// Package builtin is the built-in container runtime. It runs tasks of the docker driver on hosts
// without Docker Engine, with the same job files, options and images. The containers are created by
// the supervisor that runs all other tasks.
//
// Package docker parses the task's config, package image stores the images, and package container
// provides the isolation. This package combines the three, and rejects options that require Docker
// Engine.
package builtin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/distribution/reference"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/driver/rawexec"
	"github.com/cluster/cluster/internal/container/apparmor"
	"github.com/cluster/cluster/internal/container/attach"
	"github.com/cluster/cluster/internal/lists"
)

// Config configures a [Driver].
type Config struct {
	// Docker is the configuration of the docker driver. Its Dir holds images and volumes, and must
	// be on a file system that supports an overlayfs upper layer.
	Docker    docker.Config
	Processes rawexec.Processes
}

// Driver runs tasks as containers. The caller must report process exits to it with Ended.
type Driver struct {
	*rawexec.Driver // manages tasks after they have started

	config    Config
	processes rawexec.Processes
	images    *image.Store
	locks     image.Locks
	profiles  apparmor.Loader
	log       *slog.Logger

	mu      sync.Mutex
	startOK bool // a test container has started
}

var (
	_ driver.Driver             = (*Driver)(nil)
	_ driver.Mounter            = (*Driver)(nil)
	_ driver.Preparer           = (*Driver)(nil)
	_ driver.Executor           = (*Driver)(nil)
	_ driver.Cleaner            = (*Driver)(nil)
	_ driver.VolumeMounter      = (*Driver)(nil)
	_ driver.Freezer            = (*Driver)(nil)
	_ driver.NetworkJoiner      = (*Driver)(nil)
	_ driver.NetworkIsolator    = (*Driver)(nil)
	_ driver.ScratchDirProvider = (*Driver)(nil)

	_ driver.HealthChecker         = (*Driver)(nil)
	_ driver.StartIntervalProvider = (*Driver)(nil)
	_ driver.BindMounter           = (*Driver)(nil)
	_ driver.StopSignaler          = (*Driver)(nil)
)

// Subdirectories of the driver's directory.
const imagesDir, tasksDir, volumesDir = "images", "tasks", "volumes"

// New returns a driver for the built-in runtime.
func New(c Config) (*Driver, error) {
	c.Docker.Options = c.Docker.Options.WithSELinux(hasSELinux())
	o := c.Docker.Options
	c.Docker.Logger = cmp.Or(c.Docker.Logger, slog.New(slog.DiscardHandler))
	for _, part := range []string{imagesDir, tasksDir, volumesDir} {
		if err := os.MkdirAll(filepath.Join(c.Docker.Dir, part), 0o700); err != nil {
			return nil, fmt.Errorf("open the built-in runtime: %w", err)
		}
	}
	images, err := image.Open(filepath.Join(c.Docker.Dir, imagesDir), image.Settings{Registries: o.Registries(), Idle: o.PullIdleTimeout(),
		Neighbours: c.Docker.Neighbours, Standby: c.Docker.Standby, Logins: c.Docker.Logins, Logger: c.Docker.Logger})
	if err != nil {
		return nil, err
	}
	return &Driver{
		Driver: rawexec.New(rawexec.Config{Processes: c.Processes, Name: "docker", Options: rawexec.Options{Enabled: true}}),
		config: c, processes: c.Processes, images: images, log: c.Docker.Logger,
	}, nil
}

// hasSELinux reports whether SELinux is enabled on this host.
func hasSELinux() bool {
	_, err := os.Stat("/sys/fs/selinux/enforce")
	return err == nil
}

// Images returns the node's image store.
func (d *Driver) Images() *image.Store { return d.images }

// Fingerprint implements driver.Driver.
func (d *Driver) Fingerprint(context.Context) cluster.DriverState {
	runner, ok := d.processes.(rawexec.ContainerRunner)
	err := errors.New("no container runtime is available")
	if ok {
		err = runner.Boxes()
	}
	if err != nil {
		return cluster.DriverState{HealthDescription: err.Error()}
	}
	if err := d.checkStart(); err != nil {
		return cluster.DriverState{Detected: true, HealthDescription: err.Error()}
	}
	state := cluster.DriverState{Attributes: d.config.Docker.Options.Attributes(), Detected: true, Healthy: true, HealthDescription: d.config.Docker.WithRemark("Healthy: using the built-in runtime")}
	state.Attributes["driver.docker.os_type"] = "linux"
	state.Attributes["driver.docker.runtimes"] = "runc"
	if m, ok := d.processes.(rawexec.MountRestricter); ok && m.RestrictsMounts() {
		state.Attributes["driver.docker."+cluster.AttributeMountFlags] = "true"
	}
	if apparmor.Enabled() {
		state.Attributes["driver.docker."+cluster.AttributeAppArmor] = "true"
	}
	if d.canAttach() {
		state.Attributes[attach.Attribute] = "true"
	}
	return state
}

// checkStart starts a test container in the driver's directory. Only success is cached.
func (d *Driver) checkStart() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.startOK {
		return nil
	}
	err := container.CheckOverlay(filepath.Join(d.config.Docker.Dir, tasksDir, "trial"))
	d.startOK = err == nil
	return err
}

// Secludes implements driver.NetworkIsolator. A task gets an allocation network unless it sets another
// network mode.
func (d *Driver) Secludes(name string, config map[string]any) (inside map[string]int, secluded bool) {
	return docker.UsesBridgeNetwork(name, config)
}

// BindSources implements driver.BindMounter.
func (d *Driver) BindSources(name string, config map[string]any) []string {
	return docker.BindSources(name, config)
}

// Mounts implements driver.Mounter.
func (d *Driver) Mounts() driver.Mounts { return docker.Mounts }

// Start implements driver.Driver.
func (d *Driver) Start(ctx context.Context, t driver.Task, notice func(string)) error {
	return d.start(ctx, t, notice, d.processes.Start)
}

// start prepares a task's process and calls launch, unless the task has already started.
func (d *Driver) start(ctx context.Context, t driver.Task, notice func(string), launch func(context.Context, rawexec.Process) error) error {
	release, err := d.locks.Acquire(ctx, taskKey(t))
	if err != nil {
		return fmt.Errorf("start task %q: %w", t.Name, err)
	}
	defer release()
	all, err := d.processes.List(ctx)
	if err != nil {
		return fmt.Errorf("start task %q: %w", t.Name, err)
	}
	if slices.ContainsFunc(all, func(s rawexec.Status) bool { return s.ID == t.ID }) {
		return nil
	}
	err = d.withProcess(ctx, t, t.ID, notice, func(process rawexec.Process) error { return launch(ctx, process) })
	if err != nil && ctx.Err() != nil { // the task may be running and need its image; Destroy releases it
		return err
	}
	if err != nil {
		return errors.Join(err, d.images.Release(t.ID))
	}
	if err := d.images.Release(taskKey(t)); err != nil { // harmless: the image is only kept longer
		d.log.Warn("cannot release the image reservation of a started task", "task", t.ID, "err", err)
	}
	return nil
}

// Prepare implements driver.Preparer. It reserves the pulled image until the task starts with it.
func (d *Driver) Prepare(ctx context.Context, t driver.Task, notice func(string)) error {
	release, err := d.locks.Acquire(ctx, taskKey(t))
	if err != nil {
		return fmt.Errorf("start task %q: %w", t.Name, err)
	}
	defer release()
	return d.withProcess(ctx, t, taskKey(t), notice, func(process rawexec.Process) error {
		if checker, ok := d.processes.(rawexec.Checker); ok {
			return checker.Check(process)
		}
		return nil
	})
}

// withProcess calls use with the result of prepareProcess. If either fails and the image is damaged,
// it tries once more, which fetches the image again.
func (d *Driver) withProcess(ctx context.Context, t driver.Task, holder string, notice func(string), use func(rawexec.Process) error) error {
	for retried := false; ; retried = true {
		process, err := d.prepareProcess(ctx, t, holder, notice)
		if err == nil {
			err = wrapStartError(t, use(process))
		}
		if err == nil || retried || ctx.Err() != nil {
			return err
		}
		held, _ := d.images.Held(holder)
		if d.images.Suspect(held.ID); !d.images.IsDamaged(held.ID) {
			return err
		}
		driver.Warn(notice, fmt.Sprintf("image %.19s is damaged on this node; fetching it again", held.ID))
	}
}

// wrapStartError adds the task's name to err. It returns nil for nil.
func wrapStartError(t driver.Task, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("start task %q: %w", t.Name, err)
}

// taskKey identifies a task within its allocation, across restarts.
func taskKey(t driver.Task) string { return t.AllocID.String() + "/" + t.Name }

// translate reads the task's config. It refuses or warns of what this runtime does not support.
func (d *Driver) translate(t driver.Task, notice func(string)) (docker.Container, error) {
	var notes []string
	c, err := d.config.Docker.Container(t, func(text string) { notes = append(notes, text) })
	if err == nil && !c.Joins {
		err = c.MountDNSFiles(t)
	}
	if err != nil {
		return c, err
	}
	if err := d.checkSupported(t, c); err != nil {
		return c, err
	}
	driver.Warn(notice, strings.Join(notes, "; "))
	return c, nil
}

// prepareProcess fetches the image, holds it for holder, and returns the process to run.
func (d *Driver) prepareProcess(ctx context.Context, t driver.Task, holder string, notice func(string)) (rawexec.Process, error) {
	c, err := d.translate(t, notice) // fail before pulling
	if err != nil {
		return rawexec.Process{}, err
	}
	found, err := d.ensureImage(ctx, t, c, holder, notice)
	if err != nil {
		return rawexec.Process{}, wrapStartError(t, err)
	}
	driver.Warn(notice, found.PlatformWarning())
	c.ForwardLogs(t, found, notice)
	process, err := d.buildProcess(t, c, found)
	if err != nil || t.SetOwner == nil {
		return process, err
	}
	uid, gid, err := docker.ImageUser(process.User, found, found.Open)
	if err != nil {
		return process, nil // the runtime reports an unknown user
	}
	return process, wrapStartError(t, t.SetOwner(uid, gid))
}

// ensureImage makes the task's image available on the node and holds it. An image reserved by
// Prepare is used regardless of the pull policy: the old task may already be stopped, so the start
// must not wait for a registry.
func (d *Driver) ensureImage(ctx context.Context, t driver.Task, c docker.Container, holder string, notice func(string)) (image.Image, error) {
	use := image.Use{By: holder, Slot: strings.Join([]string{t.Namespace, t.JobID, t.Group, t.Name}, "/")}
	archive, err := c.Archive(t)
	if err == nil && archive != "" {
		_, err = d.images.Load(ctx, archive, notice)
	}
	if err != nil {
		return image.Image{}, err
	}
	reserved, hasReserved := d.images.Held(taskKey(t))
	reservedID := ""
	if hasReserved && holder != taskKey(t) {
		reservedID = reserved.ID
	}
	if archive == "" {
		if pushed, ok, err := d.images.Pushed(ctx, t.Namespace, c.Ref, reservedID, use, notice); ok || err != nil {
			return pushed, err
		}
	}
	cached, local, logins := image.Image{}, false, d.config.Docker.Logins
	id, allows := d.images.ID(c.Ref), logins.AllowsCached
	if archive != "" {
		allows = logins.AllowsArchive
	}
	if allows(ctx, t.Namespace, c.Ref, id, c.OwnCredentials()) {
		cached, local, err = d.images.Find(c.Ref, use)
		local = local && (cached.ID == id || allows(ctx, t.Namespace, c.Ref, cached.ID, c.OwnCredentials())) // a pull can move the name
	} else if archive != "" {
		err = image.RestrictedArchiveError(c.Ref)
	}
	if err != nil {
		return cached, err
	}
	if archive != "" && !local {
		return cached, c.NotInArchive()
	}
	fresh, required := c.PullPolicy()
	if local && (!fresh || archive != "" || reservedID == cached.ID) {
		return cached, nil
	}
	var pulled image.Image
	pull := image.TaskPull{Task: t, Ref: c.Ref, Forced: required, Cached: local, Reserved: reservedID, Notice: notice, Pull: func(ctx context.Context) error {
		return logins.Pull(ctx, t.Namespace, c.Ref, c.OwnCredentials(), func(login *image.Credentials, verify bool) (_ string, err error) {
			pulled, err = d.pull(ctx, c, login, verify, use, notice)
			return pulled.ID, err
		})
	}}
	standbyID, err := pull.Run(ctx, d.config.Docker.Standby)
	switch {
	case standbyID != "":
		err = d.images.Hold(use, standbyID)
		pulled, _ = d.images.Held(holder)
		return pulled, err
	case err != nil && local && !required && ctx.Err() == nil:
		// Fall back to the cached "latest" image if the pull fails.
		driver.Warn(notice, fmt.Sprintf("using the cached image %s: %v", reference.FamiliarString(c.Ref), err))
		return cached, nil
	}
	return pulled, image.SuggestPushed(ctx, d.config.Docker.Neighbours, t.Namespace, c.Ref, err)
}

// pull pulls a container's image with its credentials, pull policy and timeout. auth and verify are as in
// image.PullFunc.
func (d *Driver) pull(ctx context.Context, c docker.Container, auth *image.Credentials, verify bool, use image.Use, notice func(string)) (_ image.Image, err error) {
	if auth == nil {
		if auth, err = c.Credentials(ctx, notice); err != nil {
			return image.Image{}, err
		}
	}
	if limit := c.PullTimeout(); limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, limit, fmt.Errorf("exceeded image_pull_timeout of %v", limit))
		defer cancel()
	}
	fresh, required := c.PullPolicy()
	return d.images.Pull(ctx, image.Request{Ref: c.Ref, Auth: auth, Fresh: fresh || verify, Registry: required, Use: use}, notice)
}

// Exec implements driver.Executor.
func (d *Driver) Exec(ctx context.Context, t driver.Task, e driver.ExecRequest) (driver.Exit, error) {
	return d.ExecAs(ctx, t, "", e)
}

// ExecAs implements containerops.Driver.
func (d *Driver) ExecAs(ctx context.Context, t driver.Task, user string, e driver.ExecRequest) (driver.Exit, error) {
	executor, supported := d.processes.(rawexec.Executor)
	if !supported || len(e.Command) == 0 || e.Command[0] == "" {
		return driver.Exit{}, driver.Invalidf("exec in task %q: no command given, or exec is not supported", t.Name)
	}
	found, ok := d.images.Held(t.ID)
	if !ok {
		return driver.Exit{}, fmt.Errorf("exec in task %q: %w", t.Name, driver.ErrUnknown)
	}
	joined := t.Network
	t.Network = driver.Network{} // the command inherits the task's network
	c, err := d.config.Docker.Container(t, func(string) {})
	if err != nil {
		return driver.Exit{}, err
	}
	t.Network = joined
	if user == "" {
		if user, err = c.User(found.Config.User, found, found.Open); err != nil {
			return driver.Exit{}, fmt.Errorf("exec in task %q: %w", t.Name, err)
		}
	}
	c.Config.Env = append(c.Config.Env, lists.KeyValues(e.Env)...)
	env := buildEnv(c, found, containerHostname(t, c, joined.Namespace != "" && c.Host.NetworkMode == ""), e.Terminal != nil)
	exit, err := executor.Run(ctx, rawexec.Process{ID: t.ID, Command: e.Command[0], Args: e.Command[1:], Env: env, Dir: cmp.Or(e.WorkDir, c.Config.WorkingDir, found.Config.WorkingDir, "/"),
		User: user, Cores: cluster.ParseCoreList(c.Host.CpusetCpus), OOMScoreAdj: c.Host.OomScoreAdj}, e)
	if err != nil {
		err = fmt.Errorf("exec in task %q: %w", t.Name, err)
	}
	return dockerExit(exit), err
}

// Wait implements driver.Driver. As in Docker, a fatal signal is reported as exit code 128 plus the
// signal number.
func (d *Driver) Wait(ctx context.Context, id string) (driver.Exit, error) {
	exit, err := d.Driver.Wait(ctx, id)
	exit = dockerExit(exit)
	const terminated, killed = 128 + 15, 128 + 9
	if err == nil && exit.Code != 0 && exit.Code != terminated && exit.Code != killed {
		held, _ := d.images.Held(id)
		d.images.Suspect(held.ID)
	}
	return exit, err
}

func dockerExit(exit driver.Exit) driver.Exit {
	if exit.Signal != 0 {
		exit.Code, exit.Signal = 128+exit.Signal, 0
	}
	return exit
}

// Signal implements driver.Driver; "" is the image's STOPSIGNAL, or SIGTERM.
func (d *Driver) Signal(ctx context.Context, id, signal string) error {
	if signal == "" {
		signal, _ = d.StopSignal(ctx, id)
	}
	return d.Driver.Signal(ctx, id, signal)
}

// StopSignal implements driver.StopSignaler. It never fails.
func (d *Driver) StopSignal(_ context.Context, id string) (string, error) {
	found, _ := d.images.Held(id)
	return cmp.Or(found.Config.StopSignal, "SIGTERM"), nil
}

// Destroy implements driver.Driver.
func (d *Driver) Destroy(ctx context.Context, id string) error {
	if err := d.Driver.Destroy(ctx, id); err != nil {
		return err
	}
	// The supervisor has removed the layer, unless a power loss has erased its record of the task.
	if err := (&container.Spec{Scratch: d.Scratch(id)}).Clear(); err != nil {
		d.log.Warn("cannot remove a container's writable layer; remove it manually", "task", id, "path", d.Scratch(id), "err", err)
	}
	return d.images.Release(id)
}

// Run implements driver.Cleaner. It garbage collects unused images.
func (d *Driver) Run(ctx context.Context, known func(alloc cluster.ID) bool) {
	d.images.Run(ctx, d.config.Docker.Options.ImageGCDelay(), known)
}
