// Package jail implements the exec, exec2, java and qemu drivers, which run host binaries in
// isolation. They need no image, because the host's binaries and libraries are mounted read-only.
//
// A task's root is its task directory, with the host's /usr, /etc and similar directories mounted
// in it. An exec2 task also gets the paths that it unveils. Each task has its own PID namespace,
// like a container; see package container.
package jail

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/rawexec"
	"github.com/cluster/cluster/internal/lists"
)

// The driver names used in jobs.
const (
	Exec  = "exec"
	Java  = "java"
	Exec2 = "exec2"
	Qemu  = "qemu"
)

// Names lists the drivers that this package implements.
var Names = []string{Exec, Exec2, Java, Qemu}

// Config configures a [Driver].
type Config struct {
	Name      string // one of Names
	Options   Options
	Processes rawexec.Processes
}

// Driver runs isolated tasks. The caller must report process exits to it with Ended.
type Driver struct {
	*rawexec.Driver // manages tasks after they have started

	config Config
	binary *hostBinary // the binary that all tasks run; nil if each task sets its command
}

var (
	_ driver.Driver              = (*Driver)(nil)
	_ driver.Mounter             = (*Driver)(nil)
	_ driver.Preparer            = (*Driver)(nil)
	_ driver.Executor            = (*Driver)(nil)
	_ driver.VolumeMounter       = (*Driver)(nil)
	_ driver.Freezer             = (*Driver)(nil)
	_ driver.NetworkJoiner       = (*Driver)(nil)
	_ driver.DefaultUserProvider = (*Driver)(nil)
	_ driver.ScratchDirProvider  = (*Driver)(nil)
)

// New returns a driver. It does not access the host yet.
func New(c Config) *Driver {
	return &Driver{Driver: rawexec.New(rawexec.Config{Name: c.Name, Processes: c.Processes, Options: rawexec.Options{Enabled: true}}), config: c, binary: requiredBinary(c.Name)}
}

// Mounts implements driver.Mounter.
func (d *Driver) Mounts() driver.Mounts { return taskMounts }

var taskMounts = driver.Mounts{AllocDir: "/alloc", LocalDir: "/local", SecretsDir: "/secrets"}

// User implements driver.DefaultUserProvider.
func (d *Driver) User() string { return "nobody" }

// Fingerprint implements driver.Driver.
func (d *Driver) Fingerprint(ctx context.Context) cluster.DriverState {
	if err := d.checkSupport(); err != nil {
		return cluster.DriverState{HealthDescription: err.Error()}
	}
	name := "driver." + d.config.Name
	state := cluster.DriverState{Attributes: map[string]string{name: "1"}, Detected: true, Healthy: true, HealthDescription: "Healthy"}
	var found binaryInfo
	if d.binary != nil {
		var err error
		if found, err = d.binary.find(ctx); err != nil {
			return cluster.DriverState{HealthDescription: err.Error()}
		}
	}
	if checker, ok := d.config.Processes.(rawexec.ContainerChecker); ok {
		if err := checker.CheckContainerStart(); err != nil {
			return cluster.DriverState{Detected: true, HealthDescription: err.Error()}
		}
	}
	for key, value := range d.config.Options.attributes(d.config.Name) {
		state.Attributes[name+"."+key] = value
	}
	o := d.config.Options
	for key, value := range map[string]string{
		".version": found.version, ".runtime": found.runtime, ".vm": found.vm,
		".default_pid_mode": o.PidMode, ".default_ipc_mode": o.IpcMode, "." + cluster.AttributePrivileged: fmt.Sprint(o.AllowPrivileged),
	} {
		if value != "" {
			state.Attributes[name+key] = value
		}
	}
	return state
}

func (d *Driver) checkSupport() error {
	runner, ok := d.config.Processes.(rawexec.ContainerRunner)
	if !ok {
		return fmt.Errorf("task isolation is not available on this host (%s)", runtime.GOOS)
	}
	return runner.Boxes()
}

// Start implements driver.Driver.
func (d *Driver) Start(ctx context.Context, t driver.Task, notice func(string)) error {
	p, err := d.buildProcess(ctx, t)
	if err != nil {
		return err
	}
	if withheld := d.config.Options.withholdAmbient(p.Box); len(withheld) > 0 {
		driver.Warn(notice, fmt.Sprintf(`option "cap_add": %s has no effect, because it would bypass this node's denied_host_uids or denied_host_gids`, strings.Join(withheld, ", ")))
	}
	return wrapTaskError("start", t, d.config.Processes.Start(ctx, p))
}

// wrapTaskError adds the operation and the task's name to err. It returns nil for nil.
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
func (d *Driver) Exec(ctx context.Context, t driver.Task, e driver.ExecRequest) (driver.Exit, error) {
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
	ids, _, err := rawexec.LookupIDs(d.user(t))
	if err != nil {
		return driver.Exit{}, driver.Invalidf("exec in task %q: %w", t.Name, err)
	}
	p := rawexec.Process{ID: t.ID, Command: resolveCommand(t, e.Command[0]), Args: e.Command[1:], Env: lists.KeyValues(env), Dir: cmp.Or(c.WorkDir, "/"), User: ids, Cores: t.Cores, OOMScoreAdj: c.OOMScoreAdj}
	exit, err := executor.Run(ctx, p, e)
	return exit, wrapTaskError("exec in", t, err)
}

func (d *Driver) user(t driver.Task) string { return cmp.Or(t.User, d.User()) }

// Scratch implements driver.ScratchDirProvider. It returns "", because a task's root is its task
// directory.
func (d *Driver) Scratch(string) string { return "" }
