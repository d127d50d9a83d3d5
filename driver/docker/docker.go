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
)

// Config is what a driver needs. Dir is required.
type Config struct {
	// Options are what the node's plugin config says: DefaultOptions or DecodeOptions.
	Options Options
	// Dir is the driver's own directory on disk; it is made if it is missing. It must be the same after a restart.
	Dir string
	// NodeID is in the labels of this node's containers, so that those whose allocations are lost can be told from
	// those of other nodes on the same engine. Zero: none are removed.
	NodeID cluster.ID
	// CoreMHz is what one core of the node counts in MHz, for cpu_hard_limit; 0 refuses that option.
	CoreMHz int
	// CallTimeout is how long the engine may take to answer; 0: 30 s. Creating, starting and ending a container may
	// take four times as long.
	CallTimeout time.Duration
	// Resolvers gives the addresses of this node at which containers are answered on port 53, names of the cluster and all
	// others; tasks that say no resolvers get them. The gateways are the node's own addresses in the engine's default
	// network, as the engine has it. An error says why there are none: then the engine decides. It is called for every
	// start and every fingerprint, concurrently, and must not block. Nil: nobody answers.
	Resolvers func(gateways []netip.Addr) ([]netip.Addr, error)
	// Remark is what people are to know of who runs containers here; "" is nothing.
	Remark string
	// Neighbours have images that no registry has, and layers of those that registries have; nil: nobody does.
	Neighbours image.Neighbours
	Logger     *slog.Logger // nil logs nothing
}

// Remarked is how the driver is, with the remark.
func (c Config) Remarked(health string) string {
	if c.Remark == "" {
		return health
	}
	return health + "; " + c.Remark
}

// Driver runs tasks as containers. It implements driver.Driver, driver.Mounter, driver.Preparer, driver.Executor and driver.Cleaner. New makes one.
type Driver struct {
	config      Config
	engine      *engine
	pulls       *image.Pulls
	pulled      *pulledImages
	usedVolumes *volumeNames
	log         *slog.Logger
	locks       image.Locks
	// peerPuller has layers come from other nodes; nil: there are none.
	peerPuller  *image.Carrier
	exports     *image.Exports // likewise
	unreachable sync.Map       // registries that the engine alone seems to reach, by domain: missed
	engineSeen  atomic.Bool    // the engine has answered this driver before
	// userns says that the engine keeps its containers away from the machine's networks.
	userns atomic.Bool
	// lastDNSError is what was last said about why containers resolve no names of the cluster, "" if they do.
	lastDNSError atomic.Pointer[string]
	// logFileSize is the size of the files in which the engine keeps output.
	logFileSize int
	// pollInterval is how often a waiter looks for itself, where the engine should have told it.
	pollInterval time.Duration
}

var (
	_ driver.Driver   = (*Driver)(nil)
	_ driver.Mounter  = (*Driver)(nil)
	_ driver.Preparer = (*Driver)(nil)
	_ driver.Executor = (*Driver)(nil)
	_ driver.Cleaner  = (*Driver)(nil)
	_ driver.Attacher = (*Driver)(nil)

	_ driver.Networker = (*Driver)(nil)
)

// New makes a driver. It does not call the engine yet, which may come later. An error is one of the Config.
func New(c Config) (*Driver, error) {
	if c.CallTimeout == 0 {
		c.CallTimeout = 30 * time.Second
	}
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
	if idleTimeout == 0 {
		idleTimeout = 2 * time.Minute
	}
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
	if c.Neighbours != nil && isLocalEngine(e.api().DaemonHost()) { // another machine's engine may want images of another kind
		if d.peerPuller, err = image.OpenCarrier(filepath.Join(c.Dir, "carried"), c.Neighbours); err != nil {
			c.Logger.Warn("cannot remove leftover image downloads", "err", err)
		}
		if d.exports, err = image.OpenExports(filepath.Join(c.Dir, "exports"), imageSaver{d}); err != nil {
			c.Logger.Warn("cannot read the list of shared images; fewer images are shared with other nodes", "err", err)
		}
	}
	return d, nil
}

// Attaches implements driver.Attacher: every engine mounts folders.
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
		// Where nobody ever answered nor left a socket there is no Docker, which is no fault.
		state.Detected = d.engineSeen.Load() || !errors.Is(err, errNoSocket)
		state.HealthDescription = d.config.Remarked(err.Error())
		if !state.Detected {
			state.Attributes = nil
		}
		if !state.Detected && d.config.Remark == "" {
			state.HealthDescription += ` An agent that runs as root does not need Docker: set engine = "built-in" in the docker plugin config`
		}
		return state
	}
	d.engineSeen.Store(true)
	d.userns.Store(slices.ContainsFunc(info.Info.SecurityOptions, func(o string) bool {
		return strings.HasPrefix(o, "name=userns") || strings.HasPrefix(o, "name=rootless")
	}))
	state.Detected, state.Healthy, state.HealthDescription = true, true, d.config.Remarked(d.fingerprintDNS(ctx, state.Attributes))
	if d.userns.Load() {
		state.Attributes["driver.docker.userns"] = "true"
	}
	state.Attributes["driver.docker.version"] = info.Info.ServerVersion
	state.Attributes["driver.docker.os_type"] = info.Info.OSType
	state.Attributes["driver.docker.runtimes"] = strings.Join(slices.Sorted(maps.Keys(info.Info.Runtimes)), ",")
	return state
}

// Start implements driver.Driver.
func (d *Driver) Start(ctx context.Context, t driver.Task, notice func(string)) error {
	c, ref, err := d.config.Options.parseTask(t)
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
	}
	if err := d.createAndStart(ctx, t, create); err != nil {
		return err
	}
	if err := d.pulled.reserve(taskKey(t), ""); err != nil { // its image only stays longer then
		d.log.Warn("cannot release the image reservation of a started task", "task", t.ID, "err", err)
	}
	return nil
}

// parseTask is a task's config with the image that it names.
func (o Options) parseTask(t driver.Task) (taskConfig, reference.Named, error) {
	c, err := o.decodeTask(t)
	if err != nil {
		return c, nil, err
	}
	ref, err := parseImage(t.Name, c.Image)
	return c, ref, err
}

// taskKey names a task in its allocation, whatever the attempt.
func taskKey(t driver.Task) string { return t.AllocID.String() + "/" + t.Name }

// prepareCreate says what the engine is to create for the task, and sees to it that the image is on the node. reserved is the image that was
// made ready for it before, "" if none was.
func (d *Driver) prepareCreate(ctx context.Context, t driver.Task, c taskConfig, ref reference.Named, reserved string, notice func(string)) (client.ContainerCreateOptions, error) {
	var notes []string
	create, err := d.createOptions(t, c, reference.FamiliarString(ref), func(text string) { notes = append(notes, text) })
	if err != nil {
		return create, err
	}
	if c.CpusetCpus != "" {
		notes = append(notes, "option \"cpuset_cpus\" is ignored: the task's resources block assigns cores")
	}
	if len(notes) > 0 && notice != nil {
		notice(strings.Join(notes, "; "))
	}
	localRef, err := d.ensureImage(ctx, t, c, ref, reserved, notice)
	if err != nil {
		return create, err
	}
	create.Config.Image = reference.FamiliarString(localRef)
	if !joinsAllocNetwork(t, c) {
		d.setResolvers(ctx, c, &create)
	}
	return create, nil
}

// isStarted reports whether the task runs already, or has. What a start that was broken off left is removed.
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

// ensureImage sees to it that the image is on the node, and returns what the engine calls it. The one that was reserved for the task is new enough, however it is
// to be pulled: nothing of the task may run any more, and it must not wait for a registry.
func (d *Driver) ensureImage(ctx context.Context, t driver.Task, c taskConfig, ref reference.Named, reserved string, notice func(string)) (reference.Named, error) {
	if c.Load != "" {
		return ref, wrap(d.loadImage(ctx, t, c, ref), "start task %q", t.Name)
	}
	localRef, id, err := d.findImage(ctx, ref)
	if err != nil {
		return nil, cause.Image(fmt.Errorf("start task %q: pull image %q: inspect local image: %w", t.Name, reference.FamiliarString(ref), err))
	}
	local := id != ""
	if local && (id == reserved || !c.ForcePull && !image.Latest(ref)) {
		return localRef, nil
	}
	found, err := d.config.Options.credentials(ctx, c, ref, notice)
	if err != nil {
		return nil, fmt.Errorf("start task %q: %w", t.Name, err)
	}
	auth, err := encodeAuth(found)
	if err != nil {
		return nil, err
	}
	limit, _ := parseDuration(c.ImagePullTimeout)
	if limit == 0 {
		limit, _ = parseDuration(d.config.Options.ImagePullTimeout)
	}
	if limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, limit, fmt.Errorf("exceeded image_pull_timeout of %v", limit))
		defer cancel()
	}
	err = d.pull(ctx, ref, auth, local || c.ForcePull, notice)
	if err != nil && local && !c.ForcePull && ctx.Err() == nil {
		// "latest" without a registry that answers: what is here is better than nothing.
		if notice != nil {
			notice("using the cached image: " + err.Error())
		}
		return localRef, nil
	}
	if err = image.Mistaken(ctx, d.config.Neighbours, t.Namespace, ref, err); err != nil {
		return nil, fmt.Errorf("start task %q: %w", t.Name, err)
	}
	localRef, now, err := d.findImage(ctx, ref)
	if err != nil {
		return nil, cause.Image(fmt.Errorf("start task %q: pull image %q: inspect local image: %w", t.Name, reference.FamiliarString(ref), err))
	}
	if now != id && now != "" {
		if err := d.pulled.set(now, localRef.String(), time.Now()); err != nil { // it is only not removed then
			d.log.Warn("cannot record a pulled image", "err", err)
		}
	}
	return localRef, nil
}

// createAndStart creates and starts the container. When it fails it leaves none, as far as the engine answers.
func (d *Driver) createAndStart(ctx context.Context, t driver.Task, create client.ContainerCreateOptions) error {
	if differsUnderRoot(engineRoot(d.engine.api().DaemonHost()), t.SecretsDir) {
		return fmt.Errorf("start task %q: Docker Engine cannot see the agent's mounts, so the task would have no secrets: one of them runs in "+
			"a private mount namespace. Run `mount --make-rshared /` on the node, then restart Docker and the agent", t.Name)
	}
	id, err := d.create(ctx, t, create)
	if err != nil {
		return startError(t, err)
	}
	d.chownNewVolumes(ctx, id, t)
	if err = d.setOwner(ctx, id, t); err == nil {
		err = d.initCursor(id, create.Config.Labels)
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

// startError is why the engine would not have the task's container.
func startError(t driver.Task, err error) error {
	if isInvalid(err) || strings.Contains(err.Error(), "executable file not found") {
		return driver.Invalidf("start task %q: %w", t.Name, err)
	}
	return fmt.Errorf("start task %q: %w", t.Name, err)
}

// create makes the container, in the place of one that an earlier attempt of the task left.
func (d *Driver) create(ctx context.Context, t driver.Task, options client.ContainerCreateOptions) (string, error) {
	for attempt := 1; ; attempt++ {
		var created client.ContainerCreateResult
		err := d.engine.callWithTimeout(ctx, 4*d.engine.timeout, func(ctx context.Context) (err error) {
			created, err = d.engine.api().ContainerCreate(ctx, options)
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

// Signal implements driver.Driver; "" is the image's STOPSIGNAL, or SIGTERM.
func (d *Driver) Signal(ctx context.Context, id, signal string) error {
	found, err := d.findContainer(ctx, id)
	if err != nil {
		return wrap(err, "signal task %s", id)
	}
	if signal == "" {
		details, err := d.inspect(ctx, found.ID)
		if err != nil {
			return wrap(err, "signal task %s", id)
		}
		if signal = details.Config.StopSignal; signal == "" {
			signal = "SIGTERM"
		}
	}
	number, err := cluster.SignalNumber(signal)
	if err != nil {
		return driver.Invalidf("signal task %s: %w", id, err)
	}
	if number == 0 { // which engines do not take
		return nil
	}
	err = d.kill(ctx, found.ID, strconv.Itoa(number))
	return wrap(err, "signal task %s", id)
}

// freezeRetryTimeout is how long an engine may be wrong about whether a container is paused.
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
		details, inspectErr := d.inspect(ctx, found.ID) // engines refuse what is so already
		if inspectErr == nil && details.State != nil && (!details.State.Running || details.State.Paused == frozen) {
			return nil
		}
		if time.Since(start) > freezeRetryTimeout { // what got a signal goes on, and engines hear of that later than whoever runs it
			return wrap(err, "freeze task %s", id)
		}
		if sleepJitter(ctx, 20*time.Millisecond) != nil {
			return wrap(err, "freeze task %s", id)
		}
	}
}

// kill signals a container; if that has ended it does nothing.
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
	// One at a time: a second one would find the container on its way out, and miss output that the first has saved.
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
	return wrap(err, "destroy task %s", id)
}

// drainLogs gives a killed container's last output some time to get into the log files.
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
		case !isConflict(err): // somebody else is at it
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
	if usage.Network == nil && strings.HasPrefix(found.HostConfig.NetworkMode, "container:") { // which the engine does not measure
		if details, err := d.inspect(ctx, found.ID); err == nil && details.State.Running {
			in, out := own.Traffic(details.State.Pid)
			usage.Network = &cluster.Traffic{In: uint64(in), Out: uint64(out)}
		}
	}
	return usage, nil
}

// oomKills is how many processes of a container the kernel has killed for want of memory. Engines do not say that, but control groups do, where those of
// an engine on this machine are.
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

// Examine implements driver.Examiner by the health check of the image.
func (d *Driver) Examine(ctx context.Context, id string) (driver.Condition, error) {
	found, err := d.findContainer(ctx, id)
	if err != nil {
		return driver.Condition{}, wrap(err, "inspect task %s", id)
	}
	c, err := d.inspect(ctx, found.ID)
	if err != nil {
		return driver.Condition{}, wrap(err, "inspect task %s", id)
	}
	return convertHealth(c.State.Health), nil
}

func convertHealth(h *container.Health) (c driver.Condition) {
	if h == nil {
		return c
	}
	c.Status = map[container.HealthStatus]string{container.Starting: cluster.CheckPending, container.Healthy: cluster.CheckSuccess,
		container.Unhealthy: cluster.CheckFailure}[h.Status]
	if len(h.Log) > 0 {
		last := h.Log[len(h.Log)-1]
		if c.Output = strings.TrimSpace(last.Output); c.Output == "" {
			c.Output = fmt.Sprintf("exited with status %d", last.ExitCode)
		}
	}
	return c
}

// convertStats takes what we want from what the engine says; cgroups of version 1 and 2 name resident memory differently.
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
	for _, one := range s.Networks { // none where it shares the machine's
		network = cmp.Or(network, &cluster.Traffic{})
		network.In, network.Out = network.In+one.RxBytes, network.Out+one.TxBytes
	}
	return driver.Stats{
		Disk: disk, Network: network,
		CPUTime: time.Duration(s.CPUStats.CPUUsage.TotalUsage), MemoryBytes: memory, Pids: int(s.PidsStats.Current),
		ThrottledPeriods: throttled.ThrottledPeriods, ThrottledTime: time.Duration(throttled.ThrottledTime),
	}
}

// findContainer looks up a task's container; driver.ErrUnknown if there is none.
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

// inspect returns all that the engine knows of a container, by ID or name.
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

// cursorPath is where the way of a container's output is kept.
func (d *Driver) cursorPath(containerID string) string {
	return filepath.Join(d.config.Dir, containerID+".json")
}

// initCursor notes where the output of a container that has not begun will begin.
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

// wrap adds what was being done to an error; nil stays nil.
func wrap(err error, format string, args ...any) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf(format+": %w", append(args, err)...)
}

// sleepJitter waits, about so long.
func sleepJitter(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d/2 + rand.N(d))
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
