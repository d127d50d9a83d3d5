// Package builtin runs tasks of the docker driver on machines that have no engine: the same job files, options and images, with containers made by the
// supervisor that runs all other tasks.
//
// What a task asks for is read by package docker, as for an engine; package image has the images; package container says what a container is.
// container.go brings the three together, and refuses by name what only an engine can do. volumes.go has the volumes that stay.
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
	"time"

	"github.com/distribution/reference"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/driver/rawexec"
)

// Config is what the driver needs.
type Config struct {
	// Docker is what a driver for an engine would get. Its Dir has images and volumes here, and is on a file system to which overlayfs can write.
	Docker    docker.Config
	Processes rawexec.Processes
}

// Driver runs tasks as containers. Whoever hears of exits must tell it by Ended.
type Driver struct {
	*rawexec.Driver // what goes on after a start is as for all processes

	config    Config
	processes rawexec.Processes
	images    *image.Store
	locks     image.Locks
	log       *slog.Logger

	mu        sync.Mutex
	overlayOK bool // containers are known to have room in its folder
}

var (
	_ driver.Driver    = (*Driver)(nil)
	_ driver.Mounter   = (*Driver)(nil)
	_ driver.Preparer  = (*Driver)(nil)
	_ driver.Executor  = (*Driver)(nil)
	_ driver.Cleaner   = (*Driver)(nil)
	_ driver.Attacher  = (*Driver)(nil)
	_ driver.Freezer   = (*Driver)(nil)
	_ driver.Networker = (*Driver)(nil)
	_ driver.Secluder  = (*Driver)(nil)
	_ driver.Scratcher = (*Driver)(nil)

	_ driver.HealthChecker = (*Driver)(nil)
)

// The parts of the driver's folder.
const imagesDir, tasksDir, volumesDir = "images", "tasks", "volumes"

// New makes a driver.
func New(c Config) (*Driver, error) {
	o := c.Docker.Options
	c.Docker.Logger = cmp.Or(c.Docker.Logger, slog.New(slog.DiscardHandler))
	for _, part := range []string{imagesDir, tasksDir, volumesDir} {
		if err := os.MkdirAll(filepath.Join(c.Docker.Dir, part), 0o700); err != nil {
			return nil, fmt.Errorf("open the built-in runtime: %w", err)
		}
	}
	images, err := image.Open(filepath.Join(c.Docker.Dir, imagesDir), image.Settings{Registries: o.Registries(), Idle: o.PullIdle(), Neighbours: c.Docker.Neighbours, Logger: c.Docker.Logger})
	if err != nil {
		return nil, err
	}
	return &Driver{
		Driver: rawexec.New(rawexec.Config{Processes: c.Processes, Name: "docker", Options: rawexec.Options{Enabled: true}}),
		config: c, processes: c.Processes, images: images, log: c.Docker.Logger,
	}, nil
}

// Images are those on the node.
func (d *Driver) Images() *image.Store { return d.images }

// Fingerprint implements driver.Driver.
func (d *Driver) Fingerprint(context.Context) cluster.DriverState {
	runner, ok := d.processes.(rawexec.Boxer)
	err := errors.New("no container runtime is available")
	if ok {
		err = runner.Boxes()
	}
	if err == nil {
		err = d.checkOverlay()
	}
	if err != nil {
		return cluster.DriverState{HealthDescription: err.Error()}
	}
	state := cluster.DriverState{Attributes: d.config.Docker.Options.Attributes(), Detected: true, Healthy: true, HealthDescription: d.config.Docker.Remarked("Healthy: using the built-in runtime")}
	state.Attributes["driver.docker.os_type"] = "linux"
	state.Attributes["driver.docker.runtimes"] = "runc"
	return state
}

// checkOverlay is nil if the file system of the driver's folder does for containers, which is asked until it does.
func (d *Driver) checkOverlay() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.overlayOK {
		return nil
	}
	err := container.Stacks(filepath.Join(d.config.Docker.Dir, tasksDir, "trial"))
	d.overlayOK = err == nil
	return err
}

// Secludes implements driver.Secluder: whoever names no other network is in one of the allocation's own.
func (d *Driver) Secludes(name string, config map[string]any) (inside map[string]int, secluded bool) {
	return docker.Secludes(name, config)
}

// Mounts implements driver.Mounter.
func (d *Driver) Mounts() driver.Mounts { return docker.Mounts }

// Start implements driver.Driver.
func (d *Driver) Start(ctx context.Context, t driver.Task, notice func(string)) error {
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
	process, err := d.prepareProcess(ctx, t, t.ID, notice)
	if err == nil {
		err = wrapStartError(t, d.processes.Start(ctx, process))
	}
	if err != nil && ctx.Err() != nil { // it may run all the same, and needs its image then. Destroy releases that
		return err
	}
	if err != nil {
		return errors.Join(err, d.images.Release(t.ID))
	}
	if err := d.images.Release(taskKey(t)); err != nil { // its image only stays longer then
		d.log.Warn("cannot release the image reservation of a started task", "task", t.ID, "err", err)
	}
	return nil
}

// Prepare implements driver.Preparer. The image that it had pulled is the one that the task starts with, and stays until then.
func (d *Driver) Prepare(ctx context.Context, t driver.Task, notice func(string)) error {
	release, err := d.locks.Acquire(ctx, taskKey(t))
	if err != nil {
		return fmt.Errorf("start task %q: %w", t.Name, err)
	}
	defer release()
	process, err := d.prepareProcess(ctx, t, taskKey(t), notice)
	if checker, ok := d.processes.(rawexec.Checker); ok && err == nil {
		err = wrapStartError(t, checker.Check(process))
	}
	return err
}

// wrapStartError says of which task an error of images or processes is.
func wrapStartError(t driver.Task, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("start task %q: %w", t.Name, err)
}

// taskKey names a task in its allocation, whatever the attempt.
func taskKey(t driver.Task) string { return t.AllocID.String() + "/" + t.Name }

// prepareProcess has the image here, held by somebody, and says what is to run.
func (d *Driver) prepareProcess(ctx context.Context, t driver.Task, holder string, notice func(string)) (rawexec.Process, error) {
	var notes []string
	c, err := d.config.Docker.Container(t, func(text string) { notes = append(notes, text) })
	if err == nil && !c.Joins {
		err = c.Names(t)
	}
	if err != nil {
		return rawexec.Process{}, err
	}
	if err := d.checkSupported(t, c); err != nil { // before anything is pulled
		return rawexec.Process{}, err
	}
	if len(notes) > 0 && notice != nil {
		notice(strings.Join(notes, "; "))
	}
	found, err := d.ensureImage(ctx, t, c, holder, notice)
	if err != nil {
		return rawexec.Process{}, wrapStartError(t, err)
	}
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

// ensureImage has the task's image on the node, and held. The one that was made ready for the task is new enough, however it is to be pulled: nothing of the task may
// run any more, and it must not wait for a registry.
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
	if archive == "" {
		reservedID := ""
		if hasReserved && holder != taskKey(t) {
			reservedID = reserved.ID
		}
		if pushed, ok, err := d.images.Pushed(ctx, t.Namespace, c.Ref, reservedID, use, notice); ok || err != nil {
			return pushed, err
		}
	}
	cached, local, err := d.images.Find(c.Ref, use)
	if err != nil {
		return cached, err
	}
	if archive != "" && !local {
		return cached, c.NotInArchive()
	}
	fresh, required := c.Fresh()
	if local && (!fresh || archive != "" || hasReserved && holder != taskKey(t) && reserved.ID == cached.ID) {
		return cached, nil
	}
	auth, err := c.Credentials(ctx, notice)
	if err != nil {
		return cached, err
	}
	if limit := c.PullTimeout(); limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, limit, fmt.Errorf("exceeded image_pull_timeout of %v", limit))
		defer cancel()
	}
	pulled, err := d.images.Pull(ctx, image.Request{Ref: c.Ref, Auth: auth, Fresh: fresh, Registry: required, Use: use}, notice)
	if err != nil && local && !required && ctx.Err() == nil {
		// "latest" without a registry that answers: what is here is better than nothing.
		if notice != nil {
			notice(fmt.Sprintf("using the cached image %s: %v", reference.FamiliarString(c.Ref), err))
		}
		return cached, nil
	}
	return pulled, image.Mistaken(ctx, d.config.Docker.Neighbours, t.Namespace, c.Ref, err)
}

// Exec implements driver.Executor.
func (d *Driver) Exec(ctx context.Context, t driver.Task, e driver.Errand) (driver.Exit, error) {
	executor, supported := d.processes.(rawexec.Executor)
	if !supported || len(e.Command) == 0 || e.Command[0] == "" {
		return driver.Exit{}, driver.Invalidf("exec in task %q: no command given, or exec is not supported", t.Name)
	}
	found, ok := d.images.Held(t.ID)
	if !ok {
		return driver.Exit{}, fmt.Errorf("exec in task %q: %w", t.Name, driver.ErrUnknown)
	}
	joined := t.Network
	t.Network = driver.Network{} // it is in the task's
	c, err := d.config.Docker.Container(t, func(string) {})
	if err != nil {
		return driver.Exit{}, err
	}
	t.Network = joined
	env := buildEnv(c, found, containerHostname(t, c, joined.Namespace != "" && c.Host.NetworkMode == ""), e.Terminal != nil)
	exit, err := executor.Run(ctx, rawexec.Process{ID: t.ID, Command: e.Command[0], Args: e.Command[1:], Env: env, Dir: cmp.Or(c.Config.WorkingDir, found.Config.WorkingDir, "/"),
		User: cmp.Or(c.Config.User, found.Config.User), Cores: t.Cores, OOMScoreAdj: c.Host.OomScoreAdj}, e)
	if err != nil {
		err = fmt.Errorf("exec in task %q: %w", t.Name, err)
	}
	return dockerExit(exit), err
}

// HealthCheck implements driver.HealthChecker by the health check of the image, with an engine's defaults. Engines ask for the first time an interval after the start.
func (d *Driver) HealthCheck(id, name string, config map[string]any) (*cluster.Check, time.Duration) {
	found, _ := d.images.Held(id)
	h := found.Config.Healthcheck
	if h == nil || len(h.Test) < 2 || docker.Unasked(name, config) {
		return nil, 0
	}
	command := h.Test[1:]
	switch h.Test[0] {
	case "CMD":
	case "CMD-SHELL":
		shell := found.Config.Shell
		if len(shell) == 0 {
			shell = []string{"/bin/sh", "-c"}
		}
		command = slices.Concat(shell, command)
	default:
		return nil, 0
	}
	interval := cmp.Or(h.Interval, 30*time.Second)
	return &cluster.Check{Type: cluster.CheckScript, Command: command[0], Args: command[1:], Interval: interval,
		Timeout: cmp.Or(h.Timeout, 30*time.Second), FailuresBeforeCritical: cmp.Or(h.Retries, 3)}, max(h.StartPeriod, interval)
}

// Wait implements driver.Driver. A signal that ended a task shows in its exit code, as it does where an engine runs it.
func (d *Driver) Wait(ctx context.Context, id string) (driver.Exit, error) {
	exit, err := d.Driver.Wait(ctx, id)
	return dockerExit(exit), err
}

func dockerExit(exit driver.Exit) driver.Exit {
	if exit.Signal != 0 {
		exit.Code, exit.Signal = 128+exit.Signal, 0
	}
	return exit
}

// Signal implements driver.Driver; "" is the image's STOPSIGNAL, or SIGTERM.
func (d *Driver) Signal(ctx context.Context, id, signal string) error {
	if found, _ := d.images.Held(id); signal == "" {
		signal = cmp.Or(found.Config.StopSignal, "SIGTERM")
	}
	return d.Driver.Signal(ctx, id, signal)
}

// Destroy implements driver.Driver.
func (d *Driver) Destroy(ctx context.Context, id string) error {
	if err := d.Driver.Destroy(ctx, id); err != nil {
		return err
	}
	return d.images.Release(id)
}

// Run implements driver.Cleaner. It removes images that nobody uses.
func (d *Driver) Run(ctx context.Context, known func(alloc cluster.ID) bool) {
	d.images.Run(ctx, d.config.Docker.Options.KeepImages(), known)
}
