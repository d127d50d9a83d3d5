// This file implements the task driver: the life of a build task, and the CLI's attachment to it.

package builder

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/agent/artifact"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/driver/rawexec"
	"github.com/cluster/cluster/internal/build/buildjob"
	"github.com/cluster/cluster/internal/build/buildsession"
	"github.com/cluster/cluster/internal/container/apparmor"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

// Config configures a [Driver].
type Config struct {
	Dir       string
	Processes rawexec.Processes
	// Options are those of the docker driver. Its registry settings and container limits apply.
	Options docker.Options
	// Disabled returns why the node must not build now, or nil. It must not block.
	Disabled func() error
	Peers    image.Peers             // nil if there are none
	Logins   *image.Logins           // likewise
	Blobs    func() *image.BlobStore // receives the results; it may return nil until the node has started
	Fetcher  *artifact.Fetcher       // for ADD
	Logger   *slog.Logger
	// ReclaimSpace is that of image.SpaceReclaimer. It may call ShrinkCache.
	ReclaimSpace func(ctx context.Context, need int64)
}

// Driver runs build tasks. The caller must report process exits to Steps.
type Driver struct {
	profiles apparmor.Loader
	Steps    *rawexec.Driver // watches the containers of RUN steps

	config Config
	cache  *cache

	mu          sync.Mutex
	tasks       map[cluster.ID]*buildTask // by allocation
	taskStarted chan struct{}             // closed and replaced when a task is added
	images      *image.Store              // nil until needed
	opened      chan struct{}             // closed when images is set
}

var (
	_ driver.Driver             = (*Driver)(nil)
	_ driver.Cleaner            = (*Driver)(nil)
	_ driver.NetworkIsolator    = (*Driver)(nil)
	_ driver.NetworkJoiner      = (*Driver)(nil)
	_ driver.ScratchDirProvider = (*Driver)(nil)
)

// buildTask is a started task.
type buildTask struct {
	driver.Task
	limits buildjob.TaskConfig
	ctx    context.Context
	cancel context.CancelCauseFunc
	done   chan struct{} // closed when the build has ended and its files are removed
	endAt  time.Time     // set before done is closed

	mu      sync.Mutex
	claimed bool   // a session has attached, or none can any more
	process string // the ID of the running step's container
}

// New returns a driver. It touches the disk only when a build starts, or to clean up after one.
func New(c Config) *Driver {
	return &Driver{config: c, cache: &cache{dir: c.Dir, log: c.Logger}, tasks: map[cluster.ID]*buildTask{},
		taskStarted: make(chan struct{}), opened: make(chan struct{}),
		Steps: rawexec.New(rawexec.Config{Processes: c.Processes, Name: buildjob.Driver, Options: rawexec.Options{Enabled: true}})}
}

// available returns why the node cannot build, or nil.
func (d *Driver) available() error {
	runner, ok := d.config.Processes.(rawexec.ContainerRunner)
	if !ok {
		return errors.New("no container runtime is available")
	}
	if err := cmp.Or(d.config.Disabled(), runner.Boxes()); err != nil {
		return err
	}
	return container.CheckStart()
}

// restrictsDevices reports whether the supervisor keeps containers from opening the host's devices,
// with a device filter or else with nodev mounts. All supervisors that support mount flags do.
func (d *Driver) restrictsDevices() bool {
	runner, ok := d.config.Processes.(rawexec.MountRestricter)
	return ok && runner.RestrictsMounts()
}

// Fingerprint implements driver.Driver.
func (d *Driver) Fingerprint(context.Context) cluster.DriverState {
	if err := d.available(); err != nil {
		return cluster.DriverState{HealthDescription: err.Error()}
	}
	return cluster.DriverState{Detected: true, Healthy: true, HealthDescription: "Healthy",
		Attributes: map[string]string{"driver." + buildjob.Driver: "1", buildjob.MemoryLimitAttribute: "1"}}
}

// Secludes implements driver.NetworkIsolator. A build has its own network, as a container has.
func (d *Driver) Secludes(_ string, config map[string]any) (map[string]int, bool) {
	mode, _ := config["network_mode"].(string)
	return nil, mode == ""
}

// Networks implements driver.NetworkJoiner.
func (d *Driver) Networks() error { return d.Steps.Networks() }

// Disband implements driver.NetworkJoiner.
func (d *Driver) Disband(context.Context, cluster.ID) error { return nil }

// Scratch implements driver.ScratchDirProvider.
func (d *Driver) Scratch(id string) string { return d.workDir(allocOf(id)) }

func (d *Driver) workDir(alloc cluster.ID) string {
	return filepath.Join(d.config.Dir, "work", alloc.String())
}

func allocOf(taskID string) cluster.ID {
	text, _, _ := strings.Cut(taskID, "/")
	id, _ := cluster.ParseID(text) // the zero ID has no task
	return id
}

// attachTimeout is how long a task and its session wait for each other.
const attachTimeout = time.Minute

// Start implements driver.Driver.
func (d *Driver) Start(_ context.Context, t driver.Task, _ func(string)) error {
	task := &buildTask{Task: t, done: make(chan struct{})}
	if err := driver.DecodeTask(t, &task.limits); err != nil {
		return err
	}
	if err := d.available(); err != nil {
		return driver.Invalidf("start build: %w", err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if other := d.tasks[t.AllocID]; other != nil && other.ID == t.ID {
		return nil
	} else if other != nil {
		return driver.Invalidf("start build: an allocation can have only one build task")
	}
	task.ctx, task.cancel = context.WithCancelCause(context.Background())
	timer := time.AfterFunc(attachTimeout, func() { task.endIfUnclaimed() })
	context.AfterFunc(task.ctx, func() { timer.Stop(); task.endIfUnclaimed() })
	d.tasks[t.AllocID] = task
	close(d.taskStarted)
	d.taskStarted = make(chan struct{})
	return nil
}

// claim reports whether the caller is the first to claim the task. It must then call end.
func (t *buildTask) claim() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	first := !t.claimed
	t.claimed = true
	return first
}

func (t *buildTask) end() {
	t.cancel(nil)
	t.endAt = time.Now()
	close(t.done)
}

func (t *buildTask) endIfUnclaimed() {
	if t.claim() {
		t.end()
	}
}

func (d *Driver) task(id string) (*buildTask, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if t := d.tasks[allocOf(id)]; t != nil && t.ID == id {
		return t, nil
	}
	return nil, fmt.Errorf("find build %s: %w", id, driver.ErrUnknown)
}

// Wait implements driver.Driver. The task succeeds even if the build fails: the CLI reports that,
// and a mistake in a Dockerfile is not a problem of the cluster.
func (d *Driver) Wait(ctx context.Context, id string) (driver.Exit, error) {
	t, err := d.task(id)
	if err != nil {
		return driver.Exit{}, err
	}
	select {
	case <-t.done:
		return driver.Exit{At: t.endAt}, nil
	case <-ctx.Done():
		return driver.Exit{}, context.Cause(ctx)
	}
}

// stopCause explains why a task is being stopped. The node evicts an allocation that fills its disk
// before the build's own check fails, and drivers are not told the reason.
func (d *Driver) stopCause() error {
	if disk := diskSpaceOf(d.config.Dir); disk.free < min(disk.total/20, 1<<30) { // the node's eviction threshold
		return fmt.Errorf("the build was stopped, and the node's disk is nearly full (%d MB free): free up disk space, or build on another node", disk.free>>20)
	}
	return errors.New("the build's allocation was stopped, for example by a drain or by `cluster job stop`")
}

// Signal implements driver.Driver. Every signal ends the build.
func (d *Driver) Signal(_ context.Context, id, _ string) error {
	t, err := d.task(id)
	if err == nil {
		t.cancel(d.stopCause())
	}
	return err
}

// Destroy implements driver.Driver.
func (d *Driver) Destroy(ctx context.Context, id string) error {
	t, err := d.task(id)
	if err != nil {
		return nil // Run removes what a previous agent left
	}
	t.cancel(d.stopCause())
	if _, err := d.Wait(ctx, id); err != nil && !errors.Is(err, driver.ErrUnknown) {
		return fmt.Errorf("destroy build %s: %w", id, err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.tasks[t.AllocID] == t {
		delete(d.tasks, t.AllocID)
	}
	return nil
}

// Stats implements driver.Driver. It reports the running step.
func (d *Driver) Stats(ctx context.Context, id string) (driver.Stats, error) {
	t, err := d.task(id)
	if err != nil {
		return driver.Stats{}, err
	}
	t.mu.Lock()
	process := t.process
	t.mu.Unlock()
	return d.Steps.Stats(ctx, process)
}

// Register adds the route at which the CLI attaches. The caller is responsible for authorization.
func (d *Driver) Register(mux *http.ServeMux) {
	mux.HandleFunc("GET "+api.ImageBuildAttach.Path, func(w http.ResponseWriter, r *http.Request) {
		alloc, err := cluster.ParseID(r.URL.Query().Get("alloc"))
		if err == nil {
			err = api.ServeImageBuild(w, r, func(ctx context.Context, stream io.ReadWriteCloser) { d.Serve(ctx, alloc, stream) })
		}
		if err != nil {
			web.WriteError(w, err)
		}
	})
}

// Serve runs the build of an allocation for the CLI at the other end of stream, which it closes. It
// waits for the allocation's task to start.
func (d *Driver) Serve(ctx context.Context, alloc cluster.ID, stream io.ReadWriteCloser) {
	var task *buildTask
	defer func() { // after the result, which need not wait for this
		if task != nil {
			d.cleanUp(alloc)
			task.end()
		}
	}()
	buildsession.Serve(ctx, stream, func(ctx context.Context, session *buildsession.Session) (_ *cluster.PushedImage, err error) {
		if task, err = d.claimTask(ctx, alloc); err != nil {
			return nil, err
		}
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		defer context.AfterFunc(task.ctx, func() { cancel(context.Cause(task.ctx)) })()
		return d.build(ctx, task, session)
	})
}

func (d *Driver) claimTask(ctx context.Context, alloc cluster.ID) (*buildTask, error) {
	for timeout := time.After(attachTimeout); ; {
		d.mu.Lock()
		task, started := d.tasks[alloc], d.taskStarted
		d.mu.Unlock()
		if task != nil && task.claim() {
			return task, nil
		}
		if task != nil {
			return nil, errors.New("the build has already run, or was stopped")
		}
		select {
		case <-started:
		case <-timeout:
			return nil, fmt.Errorf("the build's task did not start within %v: see `cluster alloc status %s`", attachTimeout, alloc.Short())
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// cleanUpTimeout limits how long the supervisor may take to remove a step's container.
const cleanUpTimeout = 30 * time.Second

// cleanUp removes the containers, mounts and temporary files of an allocation's build. If it fails,
// Run tries again.
func (d *Driver) cleanUp(alloc cluster.ID) {
	ctx, cancel := context.WithTimeout(context.Background(), cleanUpTimeout)
	defer cancel()
	processes, err := d.config.Processes.List(ctx)
	for _, p := range processes {
		if allocOf(p.ID) == alloc && strings.Contains(p.ID, stepSeparator) {
			err = errors.Join(err, d.Steps.Destroy(ctx, p.ID))
		}
	}
	if err == nil {
		err = removeWorkDir(d.workDir(alloc))
	}
	if err != nil {
		d.config.Logger.Warn("cannot remove the temporary files of a build; retrying later", "alloc", alloc, "err", err)
	}
}

// imageStore returns the store of base images, and opens it if necessary. It is not the runtime's
// store, which removes an image minutes after its last container.
func (d *Driver) imageStore() (store *image.Store, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.images != nil {
		return d.images, nil
	}
	if err := os.MkdirAll(d.config.Dir, 0o700); err != nil {
		return nil, err
	}
	o := d.config.Options
	d.images, err = image.Open(filepath.Join(d.config.Dir, "images"), image.Settings{Registries: o.Registries(), Idle: o.PullIdleTimeout(),
		Neighbours: d.config.Peers, Logger: d.config.Logger})
	if err == nil {
		close(d.opened)
	}
	return d.images, err
}

// Run implements driver.Cleaner. It removes what interrupted builds left, and garbage collects the
// cache. When ctx is done, it ends all builds.
func (d *Driver) Run(ctx context.Context, known func(alloc cluster.ID) bool) {
	defer d.endAll()
	if _, err := os.Stat(d.config.Dir); err == nil {
		if _, err := d.imageStore(); err != nil {
			d.config.Logger.Warn("cannot garbage collect the build cache", "err", err)
		}
	}
	select {
	case <-d.opened:
	case <-ctx.Done():
		return
	}
	var loops sync.WaitGroup
	defer loops.Wait()
	loops.Go(func() { d.images.Run(ctx, maxUnusedAge, known) })
	for tick := time.Tick(time.Minute); ctx.Err() == nil; {
		d.removeAbandoned()
		d.cache.maintain(ctx, time.Now())
		select {
		case <-tick:
		case <-ctx.Done():
		}
	}
}

// removeAbandoned cleans up after the builds that have a work directory but no task.
func (d *Driver) removeAbandoned() {
	entries, _ := os.ReadDir(filepath.Join(d.config.Dir, "work")) // missing before the first build
	for _, entry := range entries {
		alloc := allocOf(entry.Name())
		d.mu.Lock()
		_, active := d.tasks[alloc]
		d.mu.Unlock()
		if !active {
			d.cleanUp(alloc)
		}
	}
}

func (d *Driver) endAll() {
	d.mu.Lock()
	var all []*buildTask
	for _, t := range d.tasks {
		t.cancel(errors.New("the node's agent is stopping or restarting: run the build again"))
		all = append(all, t)
	}
	d.mu.Unlock()
	for _, t := range all {
		<-t.done
	}
}
