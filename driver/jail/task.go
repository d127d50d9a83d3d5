// This file decodes plugin options and task configs, and translates tasks into processes.

package jail

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/driver/rawexec"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/lists"
)

// Options is the node's `plugin "exec" { config { … } }` block, or that of exec2, java or qemu. The
// reference manual is generated from the field comments.
type Options struct {
	// The default PID namespace of tasks: `private` shows a task only its own processes, `host`
	// shows all processes of the host.
	PidMode string `config:"default_pid_mode"`
	// The default IPC namespace (shared memory) of tasks: `private` or `host`.
	IpcMode string `config:"default_ipc_mode"`
	// The Linux capabilities that tasks may request with `cap_add`.
	AllowCaps []string `config:"allow_caps"`
	// Allows jobs of any user to run as root, and to use the host's PID and IPC namespaces.
	// Otherwise, only operators may submit such jobs.
	AllowPrivileged bool `config:"allow_privileged"`
	// User IDs that tasks may not run as, given as numbers and ranges: `0,10-20`.
	DeniedUIDs string `config:"denied_host_uids"`
	// Group IDs that tasks may not run as.
	DeniedGIDs string `config:"denied_host_gids"`
	// Has no effect. Accepted for compatibility.
	NoPivotRoot bool `config:"no_pivot_root"`
	// exec2: makes the host's binaries and libraries visible to tasks by default.
	UnveilDefaults bool `config:"unveil_defaults"`
	// exec2: additional paths that are visible to all tasks, such as `r:/srv/models`.
	UnveilPaths []string `config:"unveil_paths"`
	// exec2: allows jobs to unveil host paths themselves. Anyone allowed to submit jobs can then read
	// whatever the task's user can.
	UnveilByTask bool `config:"unveil_by_task"`
	// qemu: host directories with disk images that tasks may use and modify.
	ImagePaths []string `config:"image_paths"`
	// qemu: the emulator options that tasks may pass in `args`, such as `-smp`. An empty list
	// allows all.
	ArgsAllowlist []string `config:"args_allowlist"`
	// qemu: the emulators that tasks may select. An empty list allows all. If set, only the host's
	// binaries are run, and they do not receive the task's environment.
	EmulatorsAllowlist []string `config:"emulators_allowlist"`
}

// DefaultOptions returns the default plugin options.
func DefaultOptions() Options {
	return Options{PidMode: modePrivate, IpcMode: modePrivate, AllowCaps: container.DefaultCapabilities(), UnveilDefaults: true}
}

const modePrivate, modeHost = "private", "host"

// DecodeOptions decodes the plugin options over the defaults.
func DecodeOptions(from map[string]any) (o Options, err error) {
	o = DefaultOptions()
	if _, err := driver.Decode(from, &o); err != nil {
		return o, err
	}
	for _, mode := range []struct{ option, value string }{{"default_pid_mode", o.PidMode}, {"default_ipc_mode", o.IpcMode}} {
		if mode.value != modePrivate && mode.value != modeHost {
			return o, fmt.Errorf(`option %q must be "private" or "host", not %q`, mode.option, mode.value)
		}
	}
	for _, text := range o.UnveilPaths {
		if _, err := parseUnveil(text); err != nil {
			return o, err
		}
	}
	_, _, err = rawexec.DecodeOptions(map[string]any{"denied_host_uids": o.DeniedUIDs, "denied_host_gids": o.DeniedGIDs})
	return o, err
}

// execConfig is the `config` block of an exec task.
type execConfig struct {
	Command string   `config:"command,required"`
	Args    []string `config:"args"`
	WorkDir string   `config:"work_dir"`
	PidMode string   `config:"pid_mode"`
	IpcMode string   `config:"ipc_mode"`
	CapAdd  []string `config:"cap_add"`
	CapDrop []string `config:"cap_drop"`
}

// javaConfig is the `config` block of a java task, which runs a JAR or a class.
type javaConfig struct {
	JarPath    string   `config:"jar_path"`
	Class      string   `config:"class"`
	ClassPath  string   `config:"class_path"`
	JVMOptions []string `config:"jvm_options"`
	Args       []string `config:"args"`
	WorkDir    string   `config:"work_dir"`
	PidMode    string   `config:"pid_mode"`
	IpcMode    string   `config:"ipc_mode"`
	CapAdd     []string `config:"cap_add"`
	CapDrop    []string `config:"cap_drop"`
}

// exec2Config is the `config` block of an exec2 task.
type exec2Config struct {
	Command     string   `config:"command,required"`
	Args        []string `config:"args"`
	Unveil      []string `config:"unveil"` // host paths, such as "r:/srv/models"
	OOMScoreAdj int      `config:"oom_score_adj"`
}

// taskSpec is a task's config in a form common to all four drivers.
type taskSpec struct {
	execConfig
	Unveil      []string
	OOMScoreAdj int
	Machine     *qemuConfig // set for qemu tasks
}

// parseConfig builds the taskSpec for the named driver, using decode to read its config.
func parseConfig(name string, decode func(into any) error) (p taskSpec, err error) {
	switch name {
	case Java:
		var c javaConfig
		err = decode(&c)
		p.execConfig = execConfig{"java", c.arguments(), c.WorkDir, c.PidMode, c.IpcMode, c.CapAdd, c.CapDrop}
		if err == nil && (c.JarPath == "") == (c.Class == "") {
			err = driver.Invalidf(`a Java task runs either one JAR or one class: set option "jar_path", or "class" with "class_path"`)
		}
	case Exec2:
		var c exec2Config
		err = decode(&c)
		p = taskSpec{execConfig: execConfig{Command: c.Command, Args: c.Args}, Unveil: c.Unveil, OOMScoreAdj: c.OOMScoreAdj}
	case Qemu:
		c := defaultQemu()
		err = decode(&c)
		p.Command, p.Machine = c.Emulator, &c
	default:
		err = decode(&p.execConfig)
	}
	return p, err
}

func (c javaConfig) arguments() []string {
	all := slices.Clone(c.JVMOptions)
	if c.ClassPath != "" {
		all = append(all, "-cp", c.ClassPath)
	}
	if c.JarPath != "" {
		all = append(all, "-jar", c.JarPath)
	} else {
		all = append(all, c.Class)
	}
	return append(all, c.Args...)
}

// validate returns the spec's invalid options.
func (s taskSpec) validate() []driver.ConfigError {
	var all []driver.ConfigError
	report := func(option, format string, args ...any) {
		all = append(all, driver.ConfigError{Option: option, Text: fmt.Sprintf("option %q "+format, append([]any{option}, args...)...)})
	}
	for _, mode := range []struct{ option, value string }{{"pid_mode", s.PidMode}, {"ipc_mode", s.IpcMode}} {
		if mode.value != "" && mode.value != modePrivate && mode.value != modeHost && !strings.Contains(mode.value, "${") {
			report(mode.option, `must be "private" or "host", not %q`, mode.value)
		}
	}
	if s.WorkDir != "" && !path.IsAbs(s.WorkDir) && !strings.Contains(s.WorkDir, "${") {
		report("work_dir", "must be an absolute path, not %q", s.WorkDir)
	}
	for option, names := range map[string][]string{"cap_add": s.CapAdd, "cap_drop": s.CapDrop} {
		if _, err := container.Capabilities(names, nil); err != nil && !strings.Contains(strings.Join(names, ""), "${") {
			report(option, "is invalid: %v", err)
		}
	}
	for _, text := range s.Unveil {
		if _, err := parseUnveil(text); err != nil && !strings.Contains(text, "${") {
			all = append(all, driver.ConfigError{Option: "unveil", Text: err.Error()})
		}
	}
	if s.Machine != nil {
		s.Machine.validate(report)
	}
	if s.OOMScoreAdj < -1000 || s.OOMScoreAdj > 1000 {
		report("oom_score_adj", "must be from -1000 to 1000, not %d", s.OOMScoreAdj)
	}
	lists.Sort(all, func(a, b driver.ConfigError) int { return strings.Compare(a.Text, b.Text) })
	return all
}

// CheckTask validates a task as written in a job, independently of any node.
func CheckTask(_ *cluster.TaskGroup, t *cluster.Task) []driver.ConfigError {
	var errs []driver.ConfigError
	p, err := parseConfig(t.Driver, func(into any) error {
		errs = driver.CheckConfig(t.Config, into)
		return nil
	})
	if err != nil && len(errs) == 0 {
		errs = append(errs, driver.ConfigError{Text: err.Error()})
	}
	for _, text := range p.Unveil {
		if m, err := parseUnveil(text); err == nil && strings.HasPrefix(m.Target, "/tmp/") {
			errs = append(errs, driver.ConfigError{Option: "unveil", Weight: driver.SeverityWarning,
				Text: fmt.Sprintf(`option "unveil": %q has no effect, because the task has its own /tmp: use another directory`, text)})
		}
	}
	return append(errs, p.validate()...)
}

// parseTask decodes a task's config and checks it against what the node allows.
func (d *Driver) parseTask(t driver.Task) (taskSpec, error) {
	p, err := parseConfig(d.config.Name, func(into any) error { return driver.DecodeTask(t, into) })
	if err != nil {
		return p, driver.Invalidf("config of task %q: %w", t.Name, err)
	}
	for _, fault := range p.validate() {
		return p, driver.Invalidf("config of task %q: %s", t.Name, fault.Text)
	}
	if len(p.Unveil) > 0 && !d.config.Options.UnveilByTask {
		return p, driver.Invalidf(`config of task %q: option "unveil" is not allowed on this node: set unveil_by_task in its exec2 plugin config`, t.Name)
	}
	if p.Machine != nil {
		if err := d.config.Options.checkQemuAllowlists(p.Machine); err != nil {
			return p, driver.Invalidf("config of task %q: %w", t.Name, err)
		}
	}
	allowed, _ := container.Capabilities(d.config.Options.AllowCaps, []string{"ALL"})
	for _, name := range p.CapAdd {
		requested, _ := container.Capabilities([]string{name}, []string{"ALL"})
		for _, one := range requested {
			if !slices.Contains(allowed, one) {
				return p, driver.Invalidf(`config of task %q: option "cap_add": %s is not allowed on this node: its %s plugin config allows %s`, t.Name, name, d.config.Name, strings.ToLower(strings.Join(allowed, " ")))
			}
		}
	}
	t.User = d.user(t)
	rules := rawexec.Options{DeniedUIDs: d.config.Options.DeniedUIDs, DeniedGIDs: d.config.Options.DeniedGIDs}
	return p, rules.Allow(t, d.config.Name)
}

// buildProcess translates a task into a process for the supervisor.
func (d *Driver) buildProcess(ctx context.Context, t driver.Task) (rawexec.Process, error) {
	if err := d.checkSupport(); err != nil {
		return rawexec.Process{}, driver.Invalidf("start task %q: %w", t.Name, err)
	}
	c, err := d.parseTask(t)
	if err != nil {
		return rawexec.Process{}, err
	}
	p := rawexec.Process{
		ID: t.ID, Command: resolveCommand(t, c.Command), Args: c.Args, Env: lists.KeyValues(buildEnv(t)), Dir: cmp.Or(c.WorkDir, "/"), User: d.user(t),
		CPUShares: t.Resources.CPU, Cores: t.Cores, MemoryLimit: int64(t.Resources.MemoryMB) << 20, OOMScoreAdj: c.OOMScoreAdj, PidsLimit: container.DefaultPidsLimit(),
		Stdout: rawexec.OutputOf(t, "stdout"), Stderr: rawexec.OutputOf(t, "stderr"), Volumes: t.Volumes, Network: t.Network,
	}
	if maxMB := t.Resources.MemoryMaxMB; maxMB != 0 {
		p.MemoryLow, p.MemoryLimit = p.MemoryLimit, max(0, int64(maxMB)<<20)
	}
	ids, groups, err := rawexec.LookupIDs(p.User) // names are resolved on the host
	if err != nil {
		return p, driver.Invalidf("start task %q: %w", t.Name, err)
	}
	p.User = ids
	caps, err := container.Capabilities(c.CapAdd, c.CapDrop)
	if err != nil {
		return p, driver.Invalidf("config of task %q: %w", t.Name, err)
	}
	o := d.config.Options
	p.Box = &container.Spec{Groups: groups, Capabilities: caps, MachinePIDs: cmp.Or(c.PidMode, o.PidMode) == modeHost, MachineIPC: cmp.Or(c.IpcMode, o.IpcMode) == modeHost}
	p.Box.Ambient, _ = container.Capabilities(c.CapAdd, []string{"ALL"}) // the names are valid
	for _, file := range t.Devices {
		p.Box.Devices = append(p.Box.Devices, container.Device{Source: file})
	}
	p.Box.Locked = t.NoNewPrivileges
	p.Box.Root = filepath.Dir(t.LocalDir)
	p.Mounts, err = o.hostMounts(d.config.Name, c.Unveil)
	if err != nil {
		return p, driver.Invalidf("config of task %q: %w", t.Name, err)
	}
	if t.Network.Resolv != "" { // the host's resolver does not know the names in the task's network
		p.Mounts = slices.DeleteFunc(p.Mounts, func(m container.Mount) bool { return fstree.IsWithin(m.Target, "/run") })
	}
	if d.config.Name == Java {
		found, err := d.binary.find(ctx)
		if err != nil {
			return p, driver.Invalidf("start task %q: %w", t.Name, err)
		}
		p.Command = found.path
		p.Mounts = append(p.Mounts, found.mounts()...)
	}
	p.Mounts = append(p.Mounts, container.Mount{Source: t.AllocDir, Target: taskMounts.AllocDir}, container.Mount{Source: t.LocalDir, Target: taskMounts.LocalDir},
		container.Mount{Source: t.SecretsDir, Target: taskMounts.SecretsDir})
	// As a mount point, logs/ cannot be replaced by a link that root would follow when it writes logs.
	logs := filepath.Join(t.AllocDir, "logs")
	if info, err := os.Lstat(logs); err == nil && info.IsDir() {
		p.Mounts = append(p.Mounts, container.Mount{Source: logs, Target: path.Join(taskMounts.AllocDir, "logs")})
	}
	if c.Machine != nil {
		err := c.Machine.configureProcess(t, &p, o.ImagePaths)
		if err == nil && len(o.EmulatorsAllowlist) > 0 {
			err = c.Machine.pinEmulator(t, &p)
		}
		if err != nil {
			return p, driver.Invalidf("config of task %q: %w", t.Name, err)
		}
	}
	if err := checkCommandVisible(t, p); err != nil {
		return p, err
	}
	if c.Machine != nil && c.Machine.GracefulShutdown {
		p.Command, p.Args = "/bin/sh", slices.Concat([]string{"-c", gracefulShutdownScript, p.Command}, p.Args)
	}
	return p, nil
}

// identityCapabilities let a process act as other users.
var identityCapabilities = []string{"CHOWN", "DAC_OVERRIDE", "DAC_READ_SEARCH", "FOWNER", "FSETID", "KILL", "SETFCAP", "SETGID", "SETUID"}

// withholdAmbient removes and returns the ambient capabilities with which a task could act as a user
// or group that the node denies.
func (o Options) withholdAmbient(b *container.Spec) (withheld []string) {
	if o.DeniedUIDs == "" && o.DeniedGIDs == "" {
		return nil
	}
	b.Ambient = slices.DeleteFunc(b.Ambient, func(name string) bool {
		denied := slices.Contains(identityCapabilities, name)
		if denied {
			withheld = append(withheld, name)
		}
		return denied
	})
	return withheld
}

// checkCommandVisible rejects a command that is outside the task's mounts, because "not found"
// would confuse a user who sees it on the host. It also rejects a missing command, before the task
// being replaced is stopped.
func checkCommandVisible(t driver.Task, p rawexec.Process) error {
	if path.IsAbs(p.Command) {
		if isVisible(t, p, p.Command, false) {
			return nil
		}
		return driver.Invalidf("config of task %q: %s is not visible to the task, which sees only the host's /usr, /bin, /lib and /etc, plus /local, /alloc and its volumes: fetch the binary with an artifact block, or mount its directory as a volume", t.Name, p.Command)
	}
	searchPath := buildEnv(t)["PATH"]
	if strings.Contains(p.Command, "/") || slices.ContainsFunc(filepath.SplitList(searchPath), func(dir string) bool { return isVisible(t, p, path.Join(dir, p.Command), true) }) {
		return nil
	}
	return driver.Invalidf("config of task %q: %s not found in the task's PATH (%s): install it on the node, or fetch it with an artifact block", t.Name, p.Command, searchPath)
}

// isVisible reports whether a path is visible to the task. If mustExist is true, a path in a mount
// must also exist. Paths in volumes are assumed to exist.
func isVisible(t driver.Task, p rawexec.Process, target string, mustExist bool) bool {
	target = path.Clean(target)
	if slices.ContainsFunc(t.Volumes, func(v driver.Volume) bool { return fstree.IsWithin(target, v.Target) }) {
		return true
	}
	for _, m := range p.Mounts {
		if !fstree.IsWithin(target, m.Target) {
			continue
		}
		if _, err := os.Lstat(m.Source + strings.TrimPrefix(target, m.Target)); err == nil || !mustExist {
			return true
		}
	}
	_, err := os.Lstat(filepath.Join(p.Box.Root, target))
	return err == nil
}

// resolveCommand looks for a command in the task's local directory and then its task directory.
// Other names are returned unchanged, for lookup in PATH.
func resolveCommand(t driver.Task, command string) string {
	if !filepath.IsLocal(command) {
		return command
	}
	taskDir := filepath.Dir(t.LocalDir)
	for _, target := range []string{filepath.Join("local", command), command} {
		if info, err := os.Stat(filepath.Join(taskDir, target)); err == nil && !info.IsDir() {
			return "/" + target
		}
	}
	return command
}

// defaultPath is the PATH of tasks that do not set one.
const defaultPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// buildEnv returns the task's environment. It inherits nothing from the agent, whose environment
// must not be exposed to job submitters.
func buildEnv(t driver.Task) map[string]string {
	env := map[string]string{"PATH": defaultPath}
	for name, value := range t.Env {
		if name == "PATH" {
			value = t.ExpandEnv(name, map[string]string{"PATH": defaultPath})
		}
		env[name] = value
	}
	return env
}
