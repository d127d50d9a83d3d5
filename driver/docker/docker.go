// This file implements the task lifecycle of the docker driver.

package docker

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	own "github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/driver/internal/cause"
	"github.com/cluster/cluster/internal/container/attach"
	"github.com/cluster/cluster/internal/timeutil"
)

// Config configures a [Driver]. Dir is required.
type Config struct {
	// Options is the node's plugin config, from DefaultOptions or DecodeOptions.
	Options Options
	// Dir is the driver's state directory, created if missing. It must not change across restarts.
	Dir string
	// NodeID labels this node's containers, to distinguish its dangling containers from those of
	// other nodes on the same engine. If zero, dangling containers are not removed.
	NodeID cluster.ID
	// CoreMHz is the frequency of one core, used for cpu_hard_limit. If 0, that option is rejected.
	CoreMHz int
	// CallTimeout is the timeout for engine calls; 0 means 30 s. Creating, starting and removing a
	// container may take four times as long.
	CallTimeout time.Duration
	// Resolvers returns the node addresses that serve DNS to containers on port 53, for cluster
	// names and all others. Tasks without dns_servers use them. gateways are the node's addresses
	// in the engine's default network. An error explains why there are none, and the engine's
	// defaults then apply. It is called concurrently for every start and fingerprint, and must not
	// block. If nil, the node serves no DNS to containers.
	Resolvers func(gateways []netip.Addr) ([]netip.Addr, error)
	// ShareDNSPort makes the node serve those addresses without holding their port 53. It is called
	// concurrently, before each start of a container on the host network. It may be nil.
	ShareDNSPort func() error
	// Remark is an optional note about the choice of runtime, appended to the health description.
	Remark string
	// Neighbours provides pushed images and registry layers from other nodes. It may be nil.
	Neighbours image.Peers
	// Standby provides the images that are kept for jobs. It may be nil.
	Standby image.Standby
	// Logins provides the registry logins of namespaces. It may be nil.
	Logins *image.Logins
	Logger *slog.Logger // nil disables logging
}

// WithRemark appends Remark, if set, to a health description.
func (c Config) WithRemark(health string) string {
	if c.Remark == "" {
		return health
	}
	return health + "; " + c.Remark
}

// Driver runs tasks as Docker containers. It implements driver.Driver, driver.Mounter,
// driver.Preparer, driver.Executor and driver.Cleaner. Create one with [New].
type Driver struct {
	config      Config
	engine      *engine
	pulls       *image.Pulls
	pulled      *pulledImages
	usedVolumes *volumeNames
	log         *slog.Logger
	locks       image.Locks
	// peerPuller fetches layers from other nodes. It is nil if there are no peers.
	peerPuller  *image.PeerPuller
	exports     *image.Exports // nil if there are no peers
	unreachable sync.Map       // registryMiss by domain, for registries that only the engine seems to reach
	engineSeen  atomic.Bool    // the engine has responded at least once
	// userns is true if the engine is rootless or uses userns-remap, so that its containers cannot
	// join the host's networks.
	userns atomic.Bool
	// features is what the engine supports. It is nil until the engine has responded.
	features atomic.Pointer[engineFeatures]
	// lastDNSError is the latest reason why containers cannot resolve cluster names, or "" if they
	// can.
	lastDNSError atomic.Pointer[string]
	// logFileSize is the size of the engine's log files, in bytes.
	logFileSize int
	// pollInterval is how often Wait polls a container, in case the engine fails to report its
	// exit.
	pollInterval time.Duration
}

var (
	_ driver.Driver        = (*Driver)(nil)
	_ driver.Mounter       = (*Driver)(nil)
	_ driver.Preparer      = (*Driver)(nil)
	_ driver.Executor      = (*Driver)(nil)
	_ driver.Cleaner       = (*Driver)(nil)
	_ driver.VolumeMounter = (*Driver)(nil)

	_ driver.NetworkJoiner = (*Driver)(nil)
)

// New returns a driver. It does not contact the engine, which may start later, so errors concern
// only the Config.
func New(c Config) (*Driver, error) {
	c.CallTimeout = cmp.Or(c.CallTimeout, 30*time.Second)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if err := os.MkdirAll(c.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("open docker driver: %w", err)
	}
	idleTimeout, err := parseDuration(c.Options.PullActivityTimeout)
	if err != nil {
		return nil, fmt.Errorf("open docker driver: %w", err)
	}
	idleTimeout = cmp.Or(idleTimeout, 2*time.Minute)
	pulled, err := openPulledImages(c.Dir, time.Now())
	if err != nil {
		c.Logger.Warn("cannot read the list of pulled images; they will not be garbage collected", "err", err)
	}
	named, err := openVolumeNames(volumeNamesPath(c.Dir))
	if err != nil {
		c.Logger.Warn("cannot read the list of volumes used by tasks", "err", err)
	}
	e, err := newEngine(c.Options, c.CallTimeout)
	if err != nil {
		return nil, err
	}
	d := &Driver{
		config: c, engine: e, log: c.Logger, pulled: pulled, usedVolumes: named,
		pulls:       &image.Pulls{Idle: idleTimeout, NoticeEvery: 5 * time.Second},
		logFileSize: engineLogFileSize, pollInterval: 15 * time.Second,
	}
	if c.Neighbours != nil && isLocalEngine(e.api().DaemonHost()) { // a remote engine may need images for another platform
		if d.peerPuller, err = image.OpenPeerPuller(filepath.Join(c.Dir, "carried"), c.Neighbours); err != nil {
			c.Logger.Warn("cannot remove leftover image downloads", "err", err)
		}
		if d.exports, err = image.OpenExports(filepath.Join(c.Dir, "exports"), imageSaver{d}); err != nil {
			c.Logger.Warn("cannot read the list of shared images; fewer images are shared with other nodes", "err", err)
		}
	}
	return d, nil
}

// Attaches implements driver.VolumeMounter. Every engine supports bind mounts.
func (d *Driver) Attaches() error { return nil }

// Mounts implements driver.Mounter.
func (d *Driver) Mounts() driver.Mounts { return taskMounts }

// Fingerprint implements driver.Driver. It takes at most 5 s.
func (d *Driver) Fingerprint(ctx context.Context) cluster.DriverState {
	var info client.SystemInfoResult
	err := d.engine.callWithTimeout(ctx, min(d.engine.timeout, 5*time.Second), func(ctx context.Context) (err error) {
		info, err = d.engine.api().Info(ctx, client.InfoOptions{})
		return err
	})
	state := cluster.DriverState{Attributes: d.config.Options.Attributes()}
	if err != nil {
		// If the engine never responded and has no socket, Docker is not installed, which is not a
		// failure.
		state.Detected = d.engineSeen.Load() || !errors.Is(err, errNoSocket)
		state.HealthDescription = d.config.WithRemark(err.Error())
		if !state.Detected {
			state.Attributes = nil
		}
		if !state.Detected && d.config.Remark == "" {
			state.HealthDescription += ` An agent that runs as root does not need Docker: set engine = "built-in" in the docker plugin config`
		}
		return state
	}
	d.engineSeen.Store(true)
	state.Attributes = d.config.Options.WithSELinux(d.storeFeatures(info).selinux).Attributes()
	d.userns.Store(slices.ContainsFunc(info.Info.SecurityOptions, func(o string) bool {
		return strings.HasPrefix(o, "name=userns") || strings.HasPrefix(o, "name=rootless")
	}))
	state.Detected, state.Healthy, state.HealthDescription = true, true, d.config.WithRemark(d.fingerprintDNS(ctx, state.Attributes))
	if d.userns.Load() {
		state.Attributes["driver.docker.userns"] = "true"
	}
	state.Attributes[attach.Attribute] = "true"
	state.Attributes["driver.docker.version"] = info.Info.ServerVersion
	state.Attributes["driver.docker.os_type"] = info.Info.OSType
	state.Attributes["driver.docker.runtimes"] = strings.Join(slices.Sorted(maps.Keys(info.Info.Runtimes)), ",")
	return state
}

// Start implements driver.Driver.
func (d *Driver) Start(ctx context.Context, t driver.Task, notice func(string)) error {
	return d.start(ctx, t, notice, nil)
}

// start starts a task. attachTo, if not nil, gets the container's ID before that runs.
func (d *Driver) start(ctx context.Context, t driver.Task, notice func(string), attachTo func(id string) error) error {
	c, ref, err := d.parseTask(ctx, t)
	if err != nil {
		return err
	}
	release, err := d.locks.Acquire(ctx, "start "+containerName(t))
	if err != nil {
		return fmt.Errorf("start task %q: %w", t.Name, err)
	}
	defer release()
	done, err := d.isStarted(ctx, t.ID)
	if err != nil || done {
		return wrap(err, "start task %q", t.Name)
	}
	if ref, err = d.resolvePushed(ctx, t, &c, ref, notice); err != nil {
		return err
	}
	create, err := d.prepareCreate(ctx, t, c, ref, d.pulled.reserved(taskKey(t)), notice)
	if err != nil {
		return err
	}
	if joinsAllocNetwork(t, c) {
		if err := d.ensurePauseContainer(ctx, t); err != nil {
			return fmt.Errorf("start task %q: %w", t.Name, err)
		}
		if t.IPCNamespace != "" {
			create.HostConfig.IpcMode = container.IpcMode(create.HostConfig.NetworkMode) // the pause container's
		}
	}
	if err := d.forwardDefaultLogs(ctx, t, c, create.Config, notice); err != nil {
		return err
	}
	if err := d.createAndStart(ctx, t, create, attachTo, notice); err != nil {
		return err
	}
	if err := d.pulled.reserve(taskKey(t), ""); err != nil { // harmless: the image is only kept longer
		d.log.Warn("cannot release the image reservation of a started task", "task", t.ID, "err", err)
	}
	return nil
}

// parseTask returns a task's decoded config and its image reference.
func (o Options) parseTask(t driver.Task) (taskConfig, reference.Named, error) {
	c, err := o.decodeTask(t)
	if err != nil {
		return c, nil, err
	}
	ref, err := parseImage(t.Name, c.Image)
	return c, ref, err
}

// taskKey identifies a task within its allocation, across restarts.
func taskKey(t driver.Task) string { return t.AllocID.String() + "/" + t.Name }

// prepareCreate returns the task's create options and makes sure that its image is present.
// reserved is the ID of the image that Prepare reserved, or "".
func (d *Driver) prepareCreate(ctx context.Context, t driver.Task, c taskConfig, ref reference.Named, reserved string, notice func(string)) (client.ContainerCreateOptions, error) {
	var notes []string
	create, err := d.createOptions(t, c, reference.FamiliarString(ref), func(text string) { notes = append(notes, text) })
	if err != nil {
		return create, err
	}
	if err := rejectMountFlags(t, create.HostConfig); err != nil {
		return create, err
	}
	if note := d.setLogDriver(c.Logging, create.HostConfig); note != "" {
		notes = append(notes, note)
	}
	driver.Warn(notice, strings.Join(notes, "; "))
	localRef, err := d.ensureImage(ctx, t, c, ref, reserved, notice)
	if err != nil {
		return create, err
	}
	create.Config.Image = reference.FamiliarString(localRef)
	if err := d.applyRunAs(ctx, t, c, &create); err != nil {
		return create, fmt.Errorf("start task %q: %w", t.Name, err)
	}
	restateTmpfs(create.HostConfig)
	if !joinsAllocNetwork(t, c) {
		d.setResolvers(ctx, c, &create)
		setMACAddress(c, &create)
	}
	return create, nil
}

// isStarted reports whether the task is running or has run. It removes a container left by an
// interrupted start.
func (d *Driver) isStarted(ctx context.Context, id string) (bool, error) {
	found, err := d.findContainer(ctx, id)
	switch {
	case errors.Is(err, driver.ErrUnknown):
		return false, nil
	case err != nil:
		return false, err
	case found.State != container.StateCreated:
		return true, nil
	}
	return false, d.remove(ctx, found.ID)
}

// ensureImage makes sure that the image is present, and returns its name in the engine. The
// reserved image is used regardless of the pull policy: the old task may already be stopped, so the
// start must not wait for a registry.
func (d *Driver) ensureImage(ctx context.Context, t driver.Task, c taskConfig, ref reference.Named, reserved string, notice func(string)) (reference.Named, error) {
	localRef, id, err := d.findImage(ctx, ref)
	if err != nil {
		return nil, cause.Image(fmt.Errorf("start task %q: pull image %q: inspect local image: %w", t.Name, reference.FamiliarString(ref), err))
	}
	if c.Load != "" {
		if !d.config.Logins.AllowsArchive(ctx, t.Namespace, ref, id, c.ownCredentials()) {
			return nil, wrap(image.RestrictedArchiveError(ref), "start task %q", t.Name)
		}
		return ref, wrap(d.loadImage(ctx, t, c, ref), "start task %q", t.Name)
	}
	local := d.config.Logins.AllowsCached(ctx, t.Namespace, ref, id, c.ownCredentials())
	if local && (id == reserved || !c.ForcePull && !image.IsLatest(ref)) {
		return localRef, nil
	}
	pull := image.TaskPull{Task: t, Ref: ref, Forced: c.ForcePull, Cached: local, Reserved: reserved, Notice: notice,
		Pull: func(ctx context.Context) error {
			return d.config.Logins.Pull(ctx, t.Namespace, ref, c.ownCredentials(), func(login *image.Credentials, verify bool) (string, error) {
				err := d.pullForTask(ctx, c, ref, login, id != "" || c.ForcePull, notice) // the engine always asks the registry
				if err != nil || login == nil && !verify {
					return "", err
				}
				return d.CachedImageID(ctx, ref)
			})
		}}
	standbyID, err := pull.Run(ctx, d.config.Standby)
	if standbyID != "" {
		if standbyID != id {
			localRef, err = d.nameStandby(ctx, ref, standbyID)
		}
		return localRef, wrap(err, "start task %q", t.Name)
	}
	if err != nil && local && !c.ForcePull && ctx.Err() == nil {
		// Fall back to the cached "latest" image if the pull fails.
		driver.Warn(notice, "using the cached image: "+err.Error())
		return localRef, nil
	}
	if err = image.SuggestPushed(ctx, d.config.Neighbours, t.Namespace, ref, err); err != nil {
		return nil, fmt.Errorf("start task %q: %w", t.Name, err)
	}
	localRef, now, err := d.findImage(ctx, ref)
	if err != nil {
		return nil, cause.Image(fmt.Errorf("start task %q: pull image %q: inspect local image: %w", t.Name, reference.FamiliarString(ref), err))
	}
	if now != id && now != "" {
		if err := d.pulled.set(now, localRef.String(), time.Now()); err != nil { // harmless: the image is only never garbage collected
			d.log.Warn("cannot record a pulled image", "err", err)
		}
	}
	return localRef, nil
}

// createAndStart creates and starts the container. On failure it removes the container, provided
// that the engine responds.
func (d *Driver) createAndStart(ctx context.Context, t driver.Task, create client.ContainerCreateOptions, attachTo func(id string) error, notice func(string)) error {
	root := engineRoot(d.engine.api().DaemonHost())
	if differsUnderRoot(root, t.SecretsDir) || slices.ContainsFunc(t.Volumes, func(v driver.Volume) bool { return differsUnderRoot(root, v.Source) }) {
		return fmt.Errorf("start task %q: Docker Engine cannot see the agent's mounts, so the task would lack its secrets or volumes: one of them runs in "+
			"a private mount namespace. Run `mount --make-rshared /` on the node, then restart Docker and the agent", t.Name)
	}
	var err error
	if t.Volumes, err = d.populateVolumes(ctx, t, create); err != nil {
		return startError(t, err)
	}
	id, err := d.create(ctx, t, create)
	if err != nil {
		return startError(t, err)
	}
	driver.Warn(notice, d.claimName(ctx, id, create.Config.Labels[labelName]))
	d.chownNewVolumes(ctx, id, t)
	if err = d.setOwner(ctx, id, t); err == nil {
		err = d.initCursor(id, create.Config.Labels)
	}
	if err == nil && attachTo != nil {
		err = attachTo(id)
	}
	if err == nil {
		err = d.engine.callWithTimeout(ctx, 4*d.engine.timeout, func(ctx context.Context) error {
			_, err := d.engine.api().ContainerStart(ctx, id, client.ContainerStartOptions{})
			return err
		})
	}
	if err == nil {
		return nil
	}
	cleanupCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), d.engine.timeout)
	defer cancel()
	if removeErr := d.remove(cleanupCtx, id); removeErr != nil {
		err = fmt.Errorf("%w; its container may be left behind: %v", err, removeErr)
	}
	return startError(t, err)
}

// startError wraps an engine error for a task, and marks permanent failures as driver.ErrInvalid.
func startError(t driver.Task, err error) error {
	if isInvalid(err) || strings.Contains(err.Error(), "executable file not found") {
		return driver.Invalidf("start task %q: %w", t.Name, err)
	}
	return fmt.Errorf("start task %q: %w", t.Name, err)
}

// create creates the container, replacing one left by an earlier attempt of the task.
func (d *Driver) create(ctx context.Context, t driver.Task, options client.ContainerCreateOptions) (string, error) {
	for attempt := 1; ; attempt++ {
		var created client.ContainerCreateResult
		err := d.engine.callWithTimeout(ctx, 4*d.engine.timeout, func(ctx context.Context) (err error) {
			created, err = d.engine.createContainer(ctx, options)
			return err
		})
		if err == nil {
			for _, warning := range created.Warnings {
				d.log.Warn("container created with a warning", "task", t.ID, "warning", warning)
			}
			return created.ID, nil
		}
		if !isConflict(err) || attempt >= max(1, d.config.Options.ContainerExistsAttempts) {
			return "", err
		}
		old, err := d.inspect(ctx, options.Name)
		switch {
		case isNotFound(err):
		case err != nil:
			return "", err
		case old.Config.Labels[labelAlloc] != t.AllocID.String():
			return "", fmt.Errorf("a container named %q already exists and does not belong to this allocation: remove it with docker rm", options.Name)
		default:
			if err := d.remove(ctx, old.ID); err != nil {
				return "", err
			}
		}
	}
}

// StopSignal implements driver.StopSignaler.
func (d *Driver) StopSignal(ctx context.Context, id string) (string, error) {
	found, err := d.findContainer(ctx, id)
	if err != nil {
		return "", wrap(err, "signal task %s", id)
	}
	return d.stopSignal(ctx, id, found.ID)
}

func (d *Driver) stopSignal(ctx context.Context, id, containerID string) (string, error) {
	details, err := d.inspect(ctx, containerID)
	if err != nil {
		return "", wrap(err, "signal task %s", id)
	}
	return cmp.Or(details.Config.StopSignal, "SIGTERM"), nil
}

// Signal implements driver.Driver; "" is the image's STOPSIGNAL, or SIGTERM.
func (d *Driver) Signal(ctx context.Context, id, signal string) error {
	found, err := d.findContainer(ctx, id)
	if err != nil {
		return wrap(err, "signal task %s", id)
	}
	if signal == "" {
		if signal, err = d.stopSignal(ctx, id, found.ID); err != nil {
			return err
		}
	}
	number, err := cluster.SignalNumber(signal)
	if err != nil {
		return driver.Invalidf("signal task %s: %w", id, err)
	}
	if number == 0 { // the engine rejects signal 0
		return nil
	}
	err = d.kill(ctx, found.ID, strconv.Itoa(number))
	return wrap(err, "signal task %s", id)
}

// freezeRetryTimeout is how long the engine may report a stale paused state.
const freezeRetryTimeout = 2 * time.Second

// Freeze implements driver.Freezer.
func (d *Driver) Freeze(ctx context.Context, id string, frozen bool) error {
	found, err := d.findContainer(ctx, id)
	if err != nil {
		return wrap(err, "freeze task %s", id)
	}
	for start := time.Now(); ; {
		err = d.engine.call(ctx, func(ctx context.Context) (err error) {
			if frozen {
				_, err = d.engine.api().ContainerPause(ctx, found.ID, client.ContainerPauseOptions{})
			} else {
				_, err = d.engine.api().ContainerUnpause(ctx, found.ID, client.ContainerUnpauseOptions{})
			}
			return err
		})
		if err == nil {
			return nil
		}
		details, inspectErr := d.inspect(ctx, found.ID) // the engine returns an error if the container is already in that state
		if inspectErr == nil && details.State != nil && (!details.State.Running || details.State.Paused == frozen) {
			return nil
		}
		if time.Since(start) > freezeRetryTimeout { // a signal resumes a container, and the engine learns of that later than its runtime
			return wrap(err, "freeze task %s", id)
		}
		if sleepJitter(ctx, 20*time.Millisecond) != nil {
			return wrap(err, "freeze task %s", id)
		}
	}
}

// kill signals a container. It does nothing if the container has exited.
func (d *Driver) kill(ctx context.Context, containerID, signal string) error {
	err := d.engine.call(ctx, func(ctx context.Context) error {
		_, err := d.engine.api().ContainerKill(ctx, containerID, client.ContainerKillOptions{Signal: signal})
		return err
	})
	if err != nil && (isConflict(err) || isNotFound(err)) {
		return nil
	}
	return err
}

// Destroy implements driver.Driver.
func (d *Driver) Destroy(ctx context.Context, id string) error {
	// Serialize: a second call would find the container being removed, and report output as lost
	// that the first has saved.
	release, err := d.locks.Acquire(ctx, "destroy "+id)
	if err != nil {
		return fmt.Errorf("destroy task %s: %w", id, err)
	}
	defer release()
	found, err := d.findContainer(ctx, id)
	if errors.Is(err, driver.ErrUnknown) {
		return nil
	}
	if err == nil && found.State != container.StateCreated {
		err = d.kill(ctx, found.ID, "SIGKILL")
	}
	if err == nil && found.State != container.StateCreated {
		err = d.drainLogs(ctx, found)
	}
	if err == nil {
		err = d.remove(ctx, found.ID)
	}
	if err == nil {
		d.passNameOn(ctx, found)
	}
	return wrap(err, "destroy task %s", id)
}

// drainLogs copies the remaining output of a killed container to the log files, with a timeout.
func (d *Driver) drainLogs(ctx context.Context, found container.Summary) error {
	short, cancel := context.WithTimeout(ctx, d.engine.timeout)
	defer cancel()
	if _, err := d.watch(short, found); err != nil && ctx.Err() == nil {
		d.log.Warn("lost the last output of a task", "task", found.Labels[labelTask], "err", err)
	}
	return ctx.Err()
}

// remove kills and removes a container, and returns when it is gone.
func (d *Driver) remove(ctx context.Context, containerID string) error {
	for {
		err := d.engine.callWithTimeout(ctx, 4*d.engine.timeout, func(ctx context.Context) error {
			_, err := d.engine.api().ContainerRemove(ctx, containerID, client.ContainerRemoveOptions{RemoveVolumes: true, Force: true})
			return err
		})
		switch {
		case err == nil, isNotFound(err):
			return d.removeCursor(containerID)
		case !isConflict(err): // a conflict means that removal is already in progress
			return err
		}
		if err := sleepJitter(ctx, 100*time.Millisecond); err != nil {
			return err
		}
	}
}

// Stats implements driver.Driver.
func (d *Driver) Stats(ctx context.Context, id string) (driver.Stats, error) {
	found, err := d.findContainer(ctx, id)
	if err != nil {
		return driver.Stats{}, wrap(err, "get stats of task %s", id)
	}
	if found.State != container.StateRunning && found.State != container.StatePaused {
		return driver.Stats{}, fmt.Errorf("get stats of task %s: it has exited: %w", id, driver.ErrUnknown)
	}
	var s container.StatsResponse
	err = d.engine.call(ctx, func(ctx context.Context) error {
		result, err := d.engine.api().ContainerStats(ctx, found.ID, client.ContainerStatsOptions{})
		if err != nil {
			return err
		}
		defer result.Body.Close()
		return json.NewDecoder(result.Body).Decode(&s)
	})
	if err != nil {
		return driver.Stats{}, wrap(err, "get stats of task %s", id)
	}
	usage := convertStats(s)
	usage.OOMKills = oomKills(found.ID)
	if usage.Network == nil && strings.HasPrefix(found.HostConfig.NetworkMode, "container:") { // the engine does not measure shared networks
		if details, err := d.inspect(ctx, found.ID); err == nil && details.State.Running {
			in, out := own.Traffic(details.State.Pid)
			usage.Network = &cluster.Traffic{In: uint64(in), Out: uint64(out)}
		}
	}
	return usage, nil
}

// oomKills returns how many of a container's processes were OOM-killed. The engine does not report
// this, so it is read from the cgroup paths that a local engine uses.
func oomKills(id string) int {
	for _, file := range []string{"system.slice/docker-%s.scope/memory.events", "docker/%s/memory.events", "memory/docker/%s/memory.oom_control"} {
		text, err := os.ReadFile("/sys/fs/cgroup/" + fmt.Sprintf(file, id))
		if err != nil {
			continue
		}
		for line := range strings.Lines(string(text)) {
			if count, found := strings.CutPrefix(line, "oom_kill "); found {
				n, _ := strconv.Atoi(strings.TrimSpace(count))
				return n
			}
		}
	}
	return 0
}

// Examine implements driver.HealthReporter with the image's health check.
func (d *Driver) Examine(ctx context.Context, id string) (driver.Health, error) {
	found, err := d.findContainer(ctx, id)
	if err != nil {
		return driver.Health{}, wrap(err, "inspect task %s", id)
	}
	c, err := d.inspect(ctx, found.ID)
	if err != nil {
		return driver.Health{}, wrap(err, "inspect task %s", id)
	}
	return convertHealth(c.State.Health), nil
}

func convertHealth(h *container.Health) (c driver.Health) {
	if h == nil {
		return c
	}
	c.Status = map[container.HealthStatus]string{container.Starting: cluster.CheckPending, container.Healthy: cluster.CheckSuccess,
		container.Unhealthy: cluster.CheckFailure}[h.Status]
	if h.Status == container.Unhealthy && h.FailingStreak == 0 { // a pause leaves this until the next probe
		c.Status = cluster.CheckPending
	}
	if len(h.Log) > 0 {
		last := h.Log[len(h.Log)-1]
		if c.Output = strings.TrimSpace(last.Output); c.Output == "" {
			c.Output = fmt.Sprintf("exited with status %d", last.ExitCode)
		}
	}
	return c
}

// convertStats converts the engine's statistics. Cgroup v1 and v2 use different names for resident
// memory.
func convertStats(s container.StatsResponse) driver.Stats {
	memory := s.MemoryStats.Usage
	for _, name := range []string{"total_rss", "rss", "anon"} {
		if resident, ok := s.MemoryStats.Stats[name]; ok {
			memory = resident
			break
		}
	}
	throttled := s.CPUStats.ThrottlingData
	disk, network := &cluster.Traffic{}, (*cluster.Traffic)(nil)
	for _, entry := range s.BlkioStats.IoServiceBytesRecursive {
		switch strings.ToLower(entry.Op) {
		case "read":
			disk.In += entry.Value
		case "write":
			disk.Out += entry.Value
		}
	}
	for _, one := range s.Networks { // empty on the host network
		network = cmp.Or(network, &cluster.Traffic{})
		network.In, network.Out = network.In+one.RxBytes, network.Out+one.TxBytes
	}
	return driver.Stats{
		Disk: disk, Network: network,
		CPUTime: time.Duration(s.CPUStats.CPUUsage.TotalUsage), MemoryBytes: memory, Pids: int(s.PidsStats.Current),
		CacheBytes:       cmp.Or(s.MemoryStats.Stats["total_cache"], s.MemoryStats.Stats["file"]),
		ThrottledPeriods: throttled.ThrottledPeriods, ThrottledTime: time.Duration(throttled.ThrottledTime),
	}
}

// findContainer returns a task's container, or driver.ErrUnknown if there is none.
func (d *Driver) findContainer(ctx context.Context, id string) (container.Summary, error) {
	var all client.ContainerListResult
	err := d.engine.call(ctx, func(ctx context.Context) (err error) {
		filters := client.Filters{}.Add("label", labelTask+"="+id)
		all, err = d.engine.api().ContainerList(ctx, client.ContainerListOptions{All: true, Filters: filters})
		return err
	})
	if err != nil {
		return container.Summary{}, err
	}
	if len(all.Items) == 0 {
		return container.Summary{}, driver.ErrUnknown
	}
	return all.Items[0], nil
}

// inspect returns the details of a container, by ID or name.
func (d *Driver) inspect(ctx context.Context, name string) (container.InspectResponse, error) {
	var found client.ContainerInspectResult
	err := d.engine.call(ctx, func(ctx context.Context) (err error) {
		found, err = d.engine.api().ContainerInspect(ctx, name, client.ContainerInspectOptions{})
		return err
	})
	if err == nil && (found.Container.State == nil || found.Container.Config == nil) {
		err = errors.New("inspect container: incomplete response from Docker Engine")
	}
	return found.Container, err
}

// cursorPath returns the path of a container's log cursor file.
func (d *Driver) cursorPath(containerID string) string {
	return filepath.Join(d.config.Dir, containerID+".json")
}

// initCursor saves the initial log cursor of a container that has not started yet.
func (d *Driver) initCursor(containerID string, labels map[string]string) error {
	o, err := d.openLogCopier(containerID, labels)
	if err != nil {
		return err
	}
	return o.closeLogs()
}

func (d *Driver) openLogCopier(containerID string, labels map[string]string) (*logCopier, error) {
	var label outputLabel
	if err := json.Unmarshal([]byte(labels[labelOutput]), &label); err != nil || label.Dir == "" || label.Name == "" {
		return nil, fmt.Errorf("open output: container label %s has the invalid value %q: %v", labelOutput, labels[labelOutput], err)
	}
	return newLogCopier(d.cursorPath(containerID), label, d.logFileSize)
}

func (d *Driver) removeCursor(containerID string) error {
	if err := os.Remove(d.cursorPath(containerID)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove log cursor: %w", err)
	}
	return nil
}

// wrap adds context to err. It returns nil for nil.
func wrap(err error, format string, args ...any) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf(format+": %w", append(args, err)...)
}

// sleepJitter sleeps for d ± 50%, or until ctx is canceled.
func sleepJitter(ctx context.Context, d time.Duration) error {
	if !timeutil.Sleep(ctx, d/2+rand.N(d)) {
		return context.Cause(ctx)
	}
	return nil
}
