// Package jail runs programs of the machine that see little of it: tasks of the drivers exec, exec2 and java, and the emulators of qemu's. No image is needed, as
// the machine's own programs and libraries are there, where nobody can change them.
//
// A task has its own folder as the root of its files, and in it what the machine has in /usr, /etc and their like; one of exec2 also what it unveils. It has its own
// processes, as containers do: package container says what that is.
package jail

import (
	"cmp"
	"context"
	"fmt"
	"runtime"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/rawexec"
)

// The names by which tasks ask for these drivers.
const (
	Exec  = "exec"
	Java  = "java"
	Exec2 = "exec2"
	Qemu  = "qemu"
)

// Names are all of them.
var Names = []string{Exec, Exec2, Java, Qemu}

// Config is what a driver needs.
type Config struct {
	Name      string // one of Names
	Options   Options
	Processes rawexec.Processes
}

// Driver runs tasks. Whoever hears of exits must tell it by Ended.
type Driver struct {
	*rawexec.Driver // what goes on after a start is as for all processes

	config Config
	binary *hostBinary // that its tasks run; nil: they say themselves
}

var (
	_ driver.Driver    = (*Driver)(nil)
	_ driver.Mounter   = (*Driver)(nil)
	_ driver.Preparer  = (*Driver)(nil)
	_ driver.Executor  = (*Driver)(nil)
	_ driver.Attacher  = (*Driver)(nil)
	_ driver.Freezer   = (*Driver)(nil)
	_ driver.Networker = (*Driver)(nil)
	_ driver.Resident  = (*Driver)(nil)
	_ driver.Scratcher = (*Driver)(nil)
)

// New makes a driver, which does nothing yet.
func New(c Config) *Driver {
	return &Driver{Driver: rawexec.New(rawexec.Config{Name: c.Name, Processes: c.Processes, Options: rawexec.Options{Enabled: true}}), config: c, binary: requiredBinary(c.Name)}
}

// Mounts implements driver.Mounter.
func (d *Driver) Mounts() driver.Mounts { return taskMounts }

var taskMounts = driver.Mounts{AllocDir: "/alloc", LocalDir: "/local", SecretsDir: "/secrets"}

// User implements driver.Resident.
func (d *Driver) User() string { return "nobody" }

// Fingerprint implements driver.Driver.
func (d *Driver) Fingerprint(ctx context.Context) cluster.DriverState {
	if err := d.checkSupport(); err != nil {
		return cluster.DriverState{HealthDescription: err.Error()}
	}
	name := "driver." + d.config.Name
	state := cluster.DriverState{Attributes: map[string]string{name: "1"}, Detected: true, Healthy: true, HealthDescription: "Healthy"}
	if d.binary == nil {
		return state
	}
	found, err := d.binary.find(ctx)
	if err != nil {
		return cluster.DriverState{HealthDescription: err.Error()}
	}
	for key, value := range map[string]string{".version": found.version, ".runtime": found.runtime, ".vm": found.vm} {
		if value != "" {
			state.Attributes[name+key] = value
		}
	}
	return state
}

func (d *Driver) checkSupport() error {
	runner, ok := d.config.Processes.(rawexec.Boxer)
	if !ok {
		return fmt.Errorf("task isolation is not available on this host (%s)", runtime.GOOS)
	}
	return runner.Boxes()
}

// Start implements driver.Driver.
func (d *Driver) Start(ctx context.Context, t driver.Task, _ func(string)) error {
	p, err := d.buildProcess(ctx, t)
	if err != nil {
		return err
	}
	return wrapTaskError("start", t, d.config.Processes.Start(ctx, p))
}

// wrapTaskError says of which task an error of Processes is.
func wrapTaskError(verb string, t driver.Task, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s task %q: %w", verb, t.Name, err)
}

// Prepare implements driver.Preparer.
func (d *Driver) Prepare(ctx context.Context, t driver.Task, _ func(string)) error {
	p, err := d.buildProcess(ctx, t)
	if err != nil {
		return err
	}
	if c, ok := d.config.Processes.(rawexec.Checker); ok {
		return wrapTaskError("start", t, c.Check(p))
	}
	return nil
}

// Exec implements driver.Executor.
func (d *Driver) Exec(ctx context.Context, t driver.Task, e driver.Errand) (driver.Exit, error) {
	executor, ok := d.config.Processes.(rawexec.Executor)
	if !ok || len(e.Command) == 0 || e.Command[0] == "" {
		return driver.Exit{}, driver.Invalidf("exec in task %q: no command given, or exec is not supported", t.Name)
	}
	c, err := d.parseTask(t)
	if err != nil {
		return driver.Exit{}, err
	}
	env := buildEnv(t)
	if e.Terminal != nil && env["TERM"] == "" {
		env["TERM"] = "xterm"
	}
	ids, _, err := rawexec.Numbers(d.user(t))
	if err != nil {
		return driver.Exit{}, driver.Invalidf("exec in task %q: %w", t.Name, err)
	}
	p := rawexec.Process{ID: t.ID, Command: resolveCommand(t, e.Command[0]), Args: e.Command[1:], Env: envList(env), Dir: cmp.Or(c.WorkDir, "/"), User: ids, Cores: t.Cores, OOMScoreAdj: c.OOMScoreAdj}
	exit, err := executor.Run(ctx, p, e)
	return exit, wrapTaskError("exec in", t, err)
}

func (d *Driver) user(t driver.Task) string { return cmp.Or(t.User, d.User()) }

// Scratch implements driver.Scratcher: a task's root is its directory.
func (d *Driver) Scratch(string) string { return "" }
