// This file implements the driver and defines its interface to the supervisor.

package rawexec

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/container"
)

// Processes runs commands so that they outlive the agent. Its methods may be called concurrently,
// and block until the supervisor responds or the context is done. Signal, Kill and Stats return
// driver.ErrUnknown for an unknown ID.
type Processes interface {
	// Start starts a process. If the ID is already known, whether running or exited, it does
	// nothing and succeeds. Errors need not name the task; the driver adds that.
	Start(ctx context.Context, p Process) error
	// Signal signals the main process. It is not an error if the process has exited.
	Signal(ctx context.Context, id string, signal syscall.Signal) error
	// Kill kills the process and all its descendants, and returns when they are gone. The Exit may
	// be reported later. It is not an error if the process has exited.
	Kill(ctx context.Context, id string) error
	// Forget discards the record of a process. It returns an error if the process has no Exit yet.
	// An unknown ID is not an error.
	Forget(ctx context.Context, id string) error
	// List returns all processes that have not been forgotten.
	List(ctx context.Context) ([]Status, error)
	// Stats returns the resource usage of a running process and its descendants, or
	// driver.ErrUnknown if it has exited.
	Stats(ctx context.Context, id string) (driver.Stats, error)
}

// Checker is a [Processes] that can validate a process without starting it.
type Checker interface {
	// Check returns the error that Start would certainly return. It has no side effects.
	Check(p Process) error
}

// Executor is a [Processes] that can run commands in running tasks.
type Executor interface {
	// Run runs p in the task with the same ID, within that task's limits and lifetime. Output goes
	// only to the streams of e. It otherwise behaves like driver.Executor.
	Run(ctx context.Context, p Process, e driver.ExecRequest) (driver.Exit, error)
}

// Freezer is a [Processes] that can pause a process and its descendants, like driver.Freezer.
type Freezer interface {
	Freeze(ctx context.Context, id string, frozen bool) error
}

// VolumeMounter is a [Processes] that can mount volumes for a process.
type VolumeMounter interface {
	// Attaches returns nil if volumes are supported on this host. It must not block.
	Attaches() error
}

// NetworkJoiner is a [Processes] that can start a process in its allocation's network.
type NetworkJoiner interface {
	// Networks returns nil if allocation networks are supported on this host. It must not block.
	Networks() error
}

// ContainerRunner is a [Processes] that can run a process in a container.
type ContainerRunner interface {
	// Boxes returns nil if containers are supported on this host, and otherwise what is missing. It
	// must not block.
	Boxes() error
}

// ContainerChecker is a [ContainerRunner] that can test whether containers really start.
type ContainerChecker interface {
	// CheckContainerStart starts a container that exits at once. Success may be cached.
	CheckContainerStart() error
}

// MountRestricter is a [ContainerRunner] that may support the NoExec, NoSuid and NoDev of mounts.
type MountRestricter interface {
	// RestrictsMounts reports whether it does. It must not block.
	RestrictsMounts() bool
}

// Process describes a process to run.
type Process struct {
	ID           string
	Command      string   // an absolute path
	Args         []string // excluding the command name
	Env          []string // "KEY=value", complete
	Dir          string
	User         string // name or UID, with an optional ":group"; "" means the supervisor's user
	CPUShares    int    // weight, in MHz
	CPUHardLimit int    // percent of one core; 0 means no limit
	Cores        []int  // cores to pin the process to; empty means no pinning
	MemoryLimit  int64  // in bytes; 0 means no limit
	MemoryLow    int64  // bytes protected from reclaim under memory pressure; 0 means none
	OOMScoreAdj  int
	Stdout       Output
	Stderr       Output
	Volumes      []driver.Volume
	Network      driver.Network
	PidsLimit    int64 // processes and threads; 0 means no limit
	// Box, if not nil, runs the process in a container. Command, Dir and User are then resolved in
	// the container, and Mounts are mounted in addition to Volumes. Exec commands in a running
	// container do not need it.
	Box    *container.Spec
	Mounts []container.Mount
	// CPUQuota is the CPU time that the process may use per CPUPeriod, both in microseconds. If set,
	// they are the exact limit, and CPUHardLimit is its approximation for a runner that ignores them.
	CPUQuota, CPUPeriod int64
}

// Output is the log destination of a stream: the files Dir/Name.0, Dir/Name.1 and so on, each of at
// most MaxBytes. The newest MaxFiles files are kept. If Name is empty, the stream is discarded.
type Output struct {
	Dir, Name string
	MaxBytes  int64
	MaxFiles  int
}

// Status is the state of a process.
type Status struct {
	ID   string
	Exit *driver.Exit // nil until all its processes have exited and its output is in the log files
}

// Config configures a [Driver]. Processes is required.
type Config struct {
	Processes Processes
	Options   Options
	Name      string // driver name used in jobs; "" means raw_exec
	// Command returns the command for a task. If nil, the task's config is read as for raw_exec.
	// Programs lists the binaries that all tasks require.
	Command  func(driver.Task) (driver.Command, error)
	Programs []string
	// CoreMHz is the frequency of one core, used to convert CPU shares to hard limits.
	CoreMHz int
	// Environ is the agent's environment ("KEY=value"), which tasks inherit and can override.
	// DeniedEnv lists variables that are not inherited, in addition to the agent's own.
	Environ   []string
	DeniedEnv []string
}

// Driver runs tasks as processes. It implements driver.Driver, driver.Preparer and driver.Executor.
// The caller must report process exits to it with Ended.
type Driver struct {
	config  Config
	environ map[string]string // inherited by tasks

	mu      sync.Mutex
	waiters map[string]*exitWaiter // by task ID, while a Wait is pending
}

// exitWaiter delivers a task's exit to pending Wait calls.
type exitWaiter struct {
	waiters int
	done    chan struct{} // closed when the task exits or is forgotten
	exit    *driver.Exit  // set before done is closed; nil if the task was forgotten
}

var (
	_ driver.Driver        = (*Driver)(nil)
	_ driver.Preparer      = (*Driver)(nil)
	_ driver.Executor      = (*Driver)(nil)
	_ driver.VolumeMounter = (*Driver)(nil)
	_ driver.Freezer       = (*Driver)(nil)

	_ driver.NetworkJoiner = (*Driver)(nil)
)

// New returns a driver. It does not call Processes yet.
func New(c Config) *Driver {
	c.Name = cmp.Or(c.Name, "raw_exec")
	d := &Driver{config: c, environ: map[string]string{}, waiters: map[string]*exitWaiter{}}
	denied := slices.Concat(agentEnv, c.DeniedEnv)
	for _, variable := range c.Environ {
		if name, value, ok := strings.Cut(variable, "="); ok && !matchesAny(denied, name) {
			d.environ[name] = value
		}
	}
	return d
}

// Fingerprint implements driver.Driver. The driver is detected and healthy if it is enabled and its
// required binaries exist.
func (d *Driver) Fingerprint(context.Context) cluster.DriverState {
	if !d.config.Options.Enabled {
		return cluster.DriverState{HealthDescription: disabledMsg}
	}
	for _, program := range d.config.Programs {
		if _, err := exec.LookPath(program); err != nil {
			return cluster.DriverState{HealthDescription: fmt.Sprintf("this node has no %s: install it", program)}
		}
	}
	return cluster.DriverState{
		Attributes: map[string]string{"driver." + d.config.Name: "1"}, Detected: true, Healthy: true, HealthDescription: "Healthy",
	}
}

const disabledMsg = `disabled: set enabled = true in the node's plugin "raw_exec" config`

// Start implements driver.Driver.
func (d *Driver) Start(ctx context.Context, t driver.Task, _ func(string)) error {
	process, err := d.buildProcess(t)
	if err != nil {
		return err
	}
	if err := d.config.Processes.Start(ctx, process); err != nil {
		return fmt.Errorf("start task %q: %w", t.Name, err)
	}
	return nil
}

// Prepare implements driver.Preparer. It only validates the task, because there is nothing to
// fetch.
func (d *Driver) Prepare(_ context.Context, t driver.Task, _ func(string)) error {
	process, err := d.buildProcess(t)
	if err != nil {
		return err
	}
	if c, ok := d.config.Processes.(Checker); ok {
		if err := c.Check(process); err != nil {
			return fmt.Errorf("start task %q: %w", t.Name, err)
		}
	}
	return nil
}

// Attaches implements driver.VolumeMounter.
func (d *Driver) Attaches() error {
	if a, ok := d.config.Processes.(VolumeMounter); ok {
		return a.Attaches()
	}
	return errors.New("volume mounts are not supported for processes on this node")
}

// Networks implements driver.NetworkJoiner.
func (d *Driver) Networks() error {
	if n, ok := d.config.Processes.(NetworkJoiner); ok {
		return n.Networks()
	}
	return errors.New("network namespaces are not supported for processes on this node")
}

// Disband implements driver.NetworkJoiner.
func (d *Driver) Disband(context.Context, cluster.ID) error { return nil }

// Exec implements driver.Executor.
func (d *Driver) Exec(ctx context.Context, t driver.Task, e driver.ExecRequest) (driver.Exit, error) {
	executor, ok := d.config.Processes.(Executor)
	if !ok {
		return driver.Exit{}, driver.Invalidf("exec in task %q: exec is not supported on this node", t.Name)
	}
	process, err := d.buildExecProcess(t, e.Command, e.Terminal != nil)
	if err != nil {
		return driver.Exit{}, err
	}
	exit, err := executor.Run(ctx, process, e)
	if err != nil {
		err = fmt.Errorf("exec in task %q: %w", t.Name, err)
	}
	return exit, err
}

// Wait implements driver.Driver.
func (d *Driver) Wait(ctx context.Context, id string) (driver.Exit, error) {
	// Register before listing, so that an exit in between is not missed.
	e := d.addWaiter(id)
	defer d.removeWaiter(id, e)
	all, err := d.config.Processes.List(ctx)
	if err != nil {
		return driver.Exit{}, fmt.Errorf("wait for task %s: %w", id, err)
	}
	at := slices.IndexFunc(all, func(s Status) bool { return s.ID == id })
	switch {
	case at < 0:
		return driver.Exit{}, fmt.Errorf("wait for task %s: %w", id, driver.ErrUnknown)
	case all[at].Exit != nil:
		return *all[at].Exit, nil
	}
	select {
	case <-e.done:
	case <-ctx.Done():
		return driver.Exit{}, fmt.Errorf("wait for task %s: %w", id, context.Cause(ctx))
	}
	if e.exit == nil {
		return driver.Exit{}, fmt.Errorf("wait for task %s: %w", id, driver.ErrUnknown)
	}
	return *e.exit, nil
}

// Ended reports a process exit to the driver. It must be called for every exit as soon as Processes
// knows of it. Duplicate and early calls, and calls for other drivers' IDs, are harmless. It does
// not block.
func (d *Driver) Ended(id string, exit driver.Exit) { d.notifyWaiters(id, &exit) }

// stopSignal stops a task that sets no kill_signal.
const stopSignal = "SIGINT"

// StopSignal implements driver.StopSignaler.
func (d *Driver) StopSignal(context.Context, string) (string, error) { return stopSignal, nil }

// Signal implements driver.Driver; "" is SIGINT.
func (d *Driver) Signal(ctx context.Context, id, name string) error {
	name = cmp.Or(name, stopSignal)
	signal, err := cluster.SignalNumber(name)
	if err != nil {
		return driver.Invalidf("signal task %s: %w", id, err)
	}
	if err := d.config.Processes.Signal(ctx, id, syscall.Signal(signal)); err != nil {
		return fmt.Errorf("signal task %s: %w", id, err)
	}
	return nil
}

// Freeze implements driver.Freezer.
func (d *Driver) Freeze(ctx context.Context, id string, frozen bool) error {
	f, ok := d.config.Processes.(Freezer)
	if !ok {
		return driver.Invalidf("freeze task %s: its supervisor does not support freezing", id)
	}
	if err := f.Freeze(ctx, id, frozen); err != nil {
		return fmt.Errorf("freeze task %s: %w", id, err)
	}
	return nil
}

// Destroy implements driver.Driver.
func (d *Driver) Destroy(ctx context.Context, id string) error {
	if err := d.config.Processes.Kill(ctx, id); err != nil && !errors.Is(err, driver.ErrUnknown) {
		return fmt.Errorf("destroy task %s: %w", id, err)
	}
	// A killed process can be forgotten only after its output is in the log files.
	if _, err := d.Wait(ctx, id); err != nil && !errors.Is(err, driver.ErrUnknown) {
		return fmt.Errorf("destroy: %w", err)
	}
	if err := d.config.Processes.Forget(ctx, id); err != nil {
		return fmt.Errorf("destroy task %s: %w", id, err)
	}
	d.notifyWaiters(id, nil)
	return nil
}

// Stats implements driver.Driver.
func (d *Driver) Stats(ctx context.Context, id string) (driver.Stats, error) {
	stats, err := d.config.Processes.Stats(ctx, id)
	if err != nil {
		return driver.Stats{}, fmt.Errorf("get stats of task %s: %w", id, err)
	}
	return stats, nil
}

func (d *Driver) addWaiter(id string) *exitWaiter {
	d.mu.Lock()
	defer d.mu.Unlock()
	e := d.waiters[id]
	if e == nil {
		e = &exitWaiter{done: make(chan struct{})}
		d.waiters[id] = e
	}
	e.waiters++
	return e
}

func (d *Driver) removeWaiter(id string, e *exitWaiter) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if e.waiters--; e.waiters == 0 && d.waiters[id] == e {
		delete(d.waiters, id)
	}
}

// notifyWaiters wakes the task's pending Wait calls. exit is nil if the task was forgotten.
func (d *Driver) notifyWaiters(id string, exit *driver.Exit) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if e := d.waiters[id]; e != nil {
		e.exit = exit
		close(e.done)
		delete(d.waiters, id)
	}
}
