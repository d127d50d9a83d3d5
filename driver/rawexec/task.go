// This file translates a task into a process: config, environment and command lookup.

package rawexec

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/internal/lists"
)

// agentEnv lists the agent's variables that tasks never inherit, as patterns with "*".
var agentEnv = []string{
	"CLUSTER_*", "NOMAD_TOKEN", "CONSUL_TOKEN", "CONSUL_HTTP_TOKEN", "CONSUL_HTTP_TOKEN_FILE", "VAULT_TOKEN",
	"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "GOOGLE_APPLICATION_CREDENTIALS",
	// Variables that systemd sets for the agent's unit alone (systemd.exec(5)). With them, a task
	// would store data in the agent's directories, notify systemd in its name, or use its journal
	// stream or memory pressure settings.
	"NOTIFY_SOCKET", "WATCHDOG_*", "LISTEN_*", "FDSTORE", "INVOCATION_ID", "JOURNAL_STREAM", "LOG_NAMESPACE", "SYSTEMD_*", "MAINPID", "MANAGERPID*", "PIDFILE",
	"RUNTIME_DIRECTORY", "STATE_DIRECTORY", "CACHE_DIRECTORY", "LOGS_DIRECTORY", "CONFIGURATION_DIRECTORY", "CREDENTIALS_DIRECTORY", "ENCRYPTED_CREDENTIALS_DIRECTORY",
	"MEMORY_PRESSURE_*", "SERVICE_RESULT", "EXIT_CODE", "EXIT_STATUS", "MONITOR_*", "TRIGGER_*", "REMOTE_ADDR", "REMOTE_PORT", "DEBUG_INVOCATION",
}

// Options is the node's `plugin "raw_exec" { config { … } }` block. The reference manual is
// generated from the field comments.
type Options struct {
	// Allows tasks to run directly on the host, without isolation. Anyone allowed to submit jobs can
	// then run any command as the agent's user.
	Enabled bool `config:"enabled"`
	// Environment variables that are never passed to tasks, as patterns such as `AWS_*`.
	DeniedEnv []string `config:"denied_envvars"`
	// Enforces a task's `cpu` and `memory` as hard limits. Otherwise they are reservations, and the
	// task can use more.
	HardLimits bool `config:"hard_limits"`
	// Has no effect. Accepted for compatibility.
	NoCgroups bool `config:"no_cgroups"`
	// User IDs that tasks may not run as, given as numbers and ranges: `0,10-20`.
	DeniedUIDs string `config:"denied_host_uids"`
	// Group IDs that tasks may not run as.
	DeniedGIDs string `config:"denied_host_gids"`
}

// DecodeOptions decodes the plugin options. It also returns the options that were set but are not
// supported yet. Multiple problems are reported in one error.
func DecodeOptions(from map[string]any) (o Options, unsupported []string, err error) {
	if unsupported, err = driver.Decode(from, &o); err != nil {
		return Options{}, nil, err
	}
	_, uids := parseIDs("denied_host_uids", o.DeniedUIDs)
	_, gids := parseIDs("denied_host_gids", o.DeniedGIDs)
	return o, unsupported, errors.Join(uids, gids)
}

// taskConfig is a task's `config` block.
type taskConfig struct {
	Command     string   `config:"command,required"`
	Args        []string `config:"args"`
	WorkDir     string   `config:"work_dir"`
	OOMScoreAdj int      `config:"oom_score_adj"`
	DeniedEnv   []string `config:"denied_envvars"`
}

// unsupportedTaskOptions are options of Nomad's raw_exec driver that this driver does not support
// yet.
var unsupportedTaskOptions = []string{"cgroup_v1_override", "cgroup_v2_override"}

// CheckConfig checks the option names and types of a task's config as written in a job.
func CheckConfig(config map[string]any) []driver.ConfigError {
	return driver.CheckConfig(config, new(taskConfig), unsupportedTaskOptions...)
}

// CheckTask validates a task as written in a job. It skips checks that depend on a node.
func CheckTask(_ *cluster.TaskGroup, t *cluster.Task) []driver.ConfigError {
	var c taskConfig
	errs := driver.CheckConfig(t.Config, &c, unsupportedTaskOptions...)
	if slices.ContainsFunc(t.VolumeMounts, func(m cluster.VolumeMount) bool { return m.PropagationMode == "bidirectional" }) {
		errs = append(errs, driver.ConfigError{Text: `mounts that a task creates in a volume are visible only to that task: use propagation_mode = "host-to-task"`})
	}
	if text := c.check(); text != "" {
		errs = append(errs, driver.ConfigError{Option: "oom_score_adj", Text: text})
	}
	return errs
}

func (c taskConfig) check() string {
	if c.OOMScoreAdj < -1000 || c.OOMScoreAdj > 1000 {
		return fmt.Sprintf(`option "oom_score_adj" must be from -1000 to 1000, not %d`, c.OOMScoreAdj)
	}
	return ""
}

// parseTask returns the task's config. With Config.Command, it also merges the command's
// environment into t.
func (d *Driver) parseTask(t *driver.Task) (c taskConfig, err error) {
	if d.config.Command != nil {
		command, err := d.config.Command(*t)
		env := map[string]string{}
		maps.Copy(env, t.Env)
		maps.Copy(env, command.Env)
		t.Env = env
		return taskConfig{Command: command.Program, Args: command.Args, WorkDir: command.Dir}, err
	}
	if err := driver.DecodeTask(*t, &c, unsupportedTaskOptions...); err != nil {
		return c, err
	}
	if text := c.check(); text != "" {
		return c, driver.Invalidf("config of task %q: %s", t.Name, text)
	}
	return c, nil
}

// buildProcess translates a task, after checking that the node allows it and its command exists.
func (d *Driver) buildProcess(t driver.Task) (Process, error) {
	if !d.config.Options.Enabled {
		return Process{}, driver.Invalidf("start task %q: driver raw_exec is %s", t.Name, disabledMsg)
	}
	c, err := d.parseTask(&t)
	if err != nil {
		return Process{}, err
	}
	if err := d.config.Options.Allow(t, "raw_exec"); err != nil {
		return Process{}, err
	}
	env := d.buildEnv(t, c.DeniedEnv)
	dir, err := workDir(t, c.WorkDir)
	if err != nil && d.config.Command != nil {
		return Process{}, driver.Invalidf("start task %q: the driver's working directory %q is not a directory on this node", t.Name, c.WorkDir)
	}
	if err != nil {
		return Process{}, err
	}
	command, reason := resolveCommand(t, c.Command, env["PATH"])
	if reason != "" && d.config.Command != nil {
		return Process{}, driver.Invalidf("start task %q: the driver's command %q: %s", t.Name, c.Command, reason)
	}
	if reason != "" {
		return Process{}, driver.Invalidf(`config of task %q: option "command" is %q: %s`, t.Name, c.Command, reason)
	}
	p := Process{
		ID: t.ID, Command: command, Args: c.Args, Dir: dir, User: t.User,
		CPUShares: t.Resources.CPU, Cores: t.Cores, OOMScoreAdj: c.OOMScoreAdj,
		Stdout: OutputOf(t, "stdout"), Stderr: OutputOf(t, "stderr"), Env: lists.KeyValues(env), Volumes: t.Volumes, Network: t.Network,
	}
	if d.config.Options.HardLimits {
		p.MemoryLimit = int64(t.Resources.MemoryMB) << 20
		if maxMB := t.Resources.MemoryMaxMB; maxMB != 0 {
			p.MemoryLow, p.MemoryLimit = p.MemoryLimit, max(0, int64(maxMB)<<20)
		}
		if d.config.CoreMHz > 0 {
			p.CPUHardLimit = max(1, t.Resources.CPU*100/d.config.CoreMHz)
		}
	}
	return p, nil
}

// buildExecProcess translates a command to run in a task.
func (d *Driver) buildExecProcess(t driver.Task, command []string, terminal bool) (Process, error) {
	if len(command) == 0 || command[0] == "" {
		return Process{}, driver.Invalidf("exec in task %q: no command given", t.Name)
	}
	c, err := d.parseTask(&t)
	if err != nil {
		return Process{}, err
	}
	env := d.buildEnv(t, c.DeniedEnv)
	if terminal && env["TERM"] == "" {
		env["TERM"] = "xterm"
	}
	program, reason := resolveCommand(t, command[0], env["PATH"])
	taskDir := filepath.Dir(t.LocalDir)
	if reason != "" && strings.Contains(command[0], "/") { // the command runs with the task's mounts, where the path may exist
		program, reason = command[0], ""
		if !filepath.IsAbs(program) {
			program = filepath.Join(taskDir, program)
		}
	}
	if reason != "" {
		return Process{}, driver.Invalidf("exec %q in task %q: %s", command[0], t.Name, reason)
	}
	return Process{ID: t.ID, Command: program, Args: command[1:], Env: lists.KeyValues(env), Dir: cmp.Or(c.WorkDir, taskDir), User: t.User, Cores: t.Cores, OOMScoreAdj: c.OOMScoreAdj}, nil
}

// buildEnv merges the task's environment over the inherited one, which it can reference, as in PATH
// = "/opt/bin:${PATH}". Denied variables are removed from both, and cannot be referenced. Job
// metadata is never expanded, because it is data from whoever dispatches the job.
func (d *Driver) buildEnv(t driver.Task, denied []string) map[string]string {
	denied = slices.Concat(d.config.Options.DeniedEnv, denied)
	isDenied := func(name, _ string) bool { return matchesAny(denied, name) }
	inherited := maps.Clone(d.environ)
	maps.DeleteFunc(inherited, isDenied)
	all := maps.Clone(inherited)
	for name, value := range t.Env {
		if strings.HasPrefix(name, "NOMAD_META_") || strings.HasPrefix(name, "CLUSTER_META_") {
			all[name] = value
			continue
		}
		all[name] = t.ExpandEnv(name, inherited)
	}
	maps.DeleteFunc(all, isDenied)
	return all
}

// OutputOf returns the log destination of a task's stream ("stdout" or "stderr").
func OutputOf(t driver.Task, stream string) Output {
	if t.LogConfig.Disabled {
		return Output{}
	}
	return Output{
		Dir: filepath.Join(t.AllocDir, "logs"), Name: t.Name + "." + stream,
		MaxBytes: int64(t.LogConfig.MaxFileSizeMB) << 20, MaxFiles: t.LogConfig.MaxFiles,
	}
}

// hostPath maps a path as seen by the task, possibly in a volume, to the host path.
func hostPath(t driver.Task, path string) string {
	var view container.Isolation
	for _, v := range t.Volumes {
		view.Mounts = append(view.Mounts, container.Mount{Source: v.Source, Target: v.Target})
	}
	return view.HostPath(path)
}

// workDir returns the task's working directory, which defaults to its task directory.
func workDir(t driver.Task, dir string) (string, error) {
	if dir == "" {
		return filepath.Dir(t.LocalDir), nil
	}
	if !filepath.IsAbs(dir) {
		return "", driver.Invalidf(`config of task %q: option "work_dir" must be an absolute path, not %q`, t.Name, dir)
	}
	if info, err := os.Stat(hostPath(t, dir)); err != nil || !info.IsDir() {
		return "", driver.Invalidf(`config of task %q: option "work_dir" is %q, which is not a directory on this node`, t.Name, dir)
	}
	return dir, nil
}

// resolveCommand finds a command by absolute path, in the task's local directory, in its task
// directory, or in PATH. On failure, reason explains why; otherwise it is "".
func resolveCommand(t driver.Task, command, path string) (found, reason string) {
	var candidates []string
	switch {
	case filepath.IsAbs(command):
		candidates = []string{command}
	default:
		candidates = []string{filepath.Join(t.LocalDir, command), filepath.Join(filepath.Dir(t.LocalDir), command)}
		if !strings.Contains(command, "/") {
			for _, dir := range filepath.SplitList(path) {
				if filepath.IsAbs(dir) {
					candidates = append(candidates, filepath.Join(dir, command))
				}
			}
		}
	}
	for _, path := range candidates {
		info, err := os.Stat(hostPath(t, path))
		switch {
		case err != nil:
		case info.IsDir():
			reason = path + " is a directory"
		case info.Mode()&0o111 == 0:
			reason = path + " is not executable"
		default:
			return path, ""
		}
	}
	if !filepath.IsAbs(command) && reason == "" {
		reason = fmt.Sprintf("not found in the task's local directory or in PATH (%s)", path)
	}
	return "", cmp.Or(reason, "no such file")
}

// matchesAny reports whether name matches one of the patterns, in which "*" matches any characters.
func matchesAny(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool { return matchGlob(p, name) })
}

func matchGlob(pattern, name string) bool {
	parts := strings.Split(pattern, "*")
	if len(parts) == 1 {
		return pattern == name
	}
	rest, ok := strings.CutPrefix(name, parts[0])
	if !ok {
		return false
	}
	last := len(parts) - 1
	for _, part := range parts[1:last] {
		if _, rest, ok = strings.Cut(rest, part); !ok {
			return false
		}
	}
	return strings.HasSuffix(rest, parts[last])
}
