package rawexec

import (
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

// Processes is what runs commands so that they outlive the agent. Its methods may be called concurrently; they block until
// it answered or the context is done. For an ID that it does not know Signal, Kill and Stats return driver.ErrUnknown.
type Processes interface {
	// Start runs a process; if the ID is known already, running or ended, it starts nothing, which is no error. An error says why, and leaves it to
	// the driver to name the task.
	Start(ctx context.Context, p Process) error
	// Signal signals the main process. Signalling what has ended is no error.
	Signal(ctx context.Context, id string, signal syscall.Signal) error
	// Kill ends the process and everything it started and returns when none of it is left; the Exit may come later.
	// Killing what has ended is no error.
	Kill(ctx context.Context, id string) error
	// Forget drops what is known of a process that has an Exit; it is an error while it has none. Forgetting what is
	// unknown is none.
	Forget(ctx context.Context, id string) error
	// List returns all that is not forgotten.
	List(ctx context.Context) ([]Status, error)
	// Stats measures a running process and its descendants; driver.ErrUnknown if it has ended.
	Stats(ctx context.Context, id string) (driver.Stats, error)
}

// Checker is a Processes that can say beforehand what it would fail at.
type Checker interface {
	// Check returns the error that a Start of the process would certainly return. It starts nothing and remembers nothing.
	Check(p Process) error
}

// Executor is a Processes that can run commands in processes that run.
type Executor interface {
	// Run runs p in the process that has its ID, within that one's limits and for as long as it runs. Its output goes to the errand's
	// streams alone. Otherwise it is as driver.Executor has it.
	Run(ctx context.Context, p Process, e driver.Errand) (driver.Exit, error)
}

// Freezer is a Processes that can stop a process and all that it started for a moment, as driver.Freezer has it.
type Freezer interface {
	Freeze(ctx context.Context, id string, frozen bool) error
}

// Attacher is a Processes that can show a process folders of the machine at other places.
type Attacher interface {
	// Attaches is nil if it can do that here. It must not block.
	Attaches() error
}

// Networker is a Processes that can have a process join a network of its allocation.
type Networker interface {
	// Networks is nil if it can do that here. It must not block.
	Networks() error
}

// Boxer is a Processes that can make a container of a process.
type Boxer interface {
	// Boxes is nil if it can do that here, and else says what is missing. It must not block.
	Boxes() error
}

// Process says what to run.
type Process struct {
	ID           string
	Command      string   // an absolute path
	Args         []string // without the command's own name
	Env          []string // "KEY=value", complete
	Dir          string
	User         string // a name or number, with an optional ":group"; "" is the supervisor's own
	CPUShares    int    // weight, in MHz
	CPUHardLimit int    // percent of one core; 0: none
	Cores        []int  // that it is bound to; none: to no special ones
	MemoryLimit  int64  // bytes; 0: none
	MemoryLow    int64  // bytes that are rather taken from others when memory is short; 0: none
	OOMScoreAdj  int
	Stdout       Output
	Stderr       Output
	Volumes      []driver.Volume
	Network      driver.Network
	PidsLimit    int64 // processes and threads; 0: none
	// Box makes a container of it: Command is then a path or name in the box, Dir and User are the box's too, and Mounts are there beside the Volumes. Nil: it runs on
	// its machine. A command that runs in it later needs none.
	Box    *container.Box
	Mounts []container.Mount
}

// Output says where a stream goes: files Dir/Name.0, Dir/Name.1, … of MaxBytes, of which the newest MaxFiles are kept.
// Without a Name it is thrown away.
type Output struct {
	Dir, Name string
	MaxBytes  int64
	MaxFiles  int
}

// Status is what is known of a process.
type Status struct {
	ID   string
	Exit *driver.Exit // nil while it, or anything it started, lives or its output is not in the files
}

// Config is what a driver needs. Processes is required.
type Config struct {
	Processes Processes
	Options   Options
	Name      string // what tasks call the driver; "" is raw_exec
	// Command says what a task runs; nil: its config does, as raw_exec has it. Programs are those without which no task can start.
	Command  func(driver.Task) (driver.Command, error)
	Programs []string
	// CoreMHz is what one core of the node counts in MHz, to make hard limits of shares.
	CoreMHz int
	// Environ is the agent's own environment ("KEY=value"), which tasks get beneath their own; DeniedEnv names the
	// variables that they do not, beside those of the agent itself.
	Environ   []string
	DeniedEnv []string
}

// Driver runs tasks as processes. It implements driver.Driver, driver.Preparer and driver.Executor. Whoever hears of exits must tell it by Ended.
type Driver struct {
	config  Config
	environ map[string]string // what tasks inherit

	mu      sync.Mutex
	waiters map[string]*exitWaiter // by task ID, while somebody waits
}

// exitWaiter is the end of one task.
type exitWaiter struct {
	waiters int
	done    chan struct{} // closed when the task has ended or was forgotten
	exit    *driver.Exit  // set before over is closed; nil if the task was forgotten
}

var (
	_ driver.Driver   = (*Driver)(nil)
	_ driver.Preparer = (*Driver)(nil)
	_ driver.Executor = (*Driver)(nil)
	_ driver.Attacher = (*Driver)(nil)
	_ driver.Freezer  = (*Driver)(nil)

	_ driver.Networker = (*Driver)(nil)
)

// New makes a driver. It does not use Processes yet.
func New(c Config) *Driver {
	if c.Name == "" {
		c.Name = "raw_exec"
	}
	d := &Driver{config: c, environ: map[string]string{}, waiters: map[string]*exitWaiter{}}
	denied := slices.Concat(agentEnv, c.DeniedEnv)
	for _, variable := range c.Environ {
		if name, value, ok := strings.Cut(variable, "="); ok && !matchesAny(denied, name) {
			d.environ[name] = value
		}
	}
	return d
}

// Fingerprint is healthy when the node allows this driver, and not detected otherwise.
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

// Prepare implements driver.Preparer: there is nothing to make ready, but much that may be missing.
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

// Attaches implements driver.Attacher.
func (d *Driver) Attaches() error {
	if a, ok := d.config.Processes.(Attacher); ok {
		return a.Attaches()
	}
	return errors.New("volume mounts are not supported for processes on this node")
}

// Networks implements driver.Networker.
func (d *Driver) Networks() error {
	if n, ok := d.config.Processes.(Networker); ok {
		return n.Networks()
	}
	return errors.New("network namespaces are not supported for processes on this node")
}

// Disband implements driver.Networker.
func (d *Driver) Disband(context.Context, cluster.ID) error { return nil }

// Exec implements driver.Executor.
func (d *Driver) Exec(ctx context.Context, t driver.Task, e driver.Errand) (driver.Exit, error) {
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
	// The wait begins before the look, so that an exit in between is heard of.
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

// Ended tells the driver how a process ended. It must be called for every exit that Processes knows of, when it comes to
// be known; again, too early, and for IDs that are not the driver's do no harm. It does not block.
func (d *Driver) Ended(id string, exit driver.Exit) { d.notifyWaiters(id, &exit) }

// Signal implements driver.Driver; "" is SIGINT.
func (d *Driver) Signal(ctx context.Context, id, name string) error {
	if name == "" {
		name = "SIGINT"
	}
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
	// What is killed has ended when its output is in the files, and can be forgotten then.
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

// notifyWaiters wakes those who wait for the task; exit is nil if it was forgotten.
func (d *Driver) notifyWaiters(id string, exit *driver.Exit) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if e := d.waiters[id]; e != nil {
		e.exit = exit
		close(e.done)
		delete(d.waiters, id)
	}
}
