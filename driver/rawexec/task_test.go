//go:build linux

package rawexec_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/drivertest"
	"github.com/cluster/cluster/driver/rawexec"
)

// recorder remembers what was started and signalled.
type recorder struct {
	rawexec.Processes
	started rawexec.Process
	signal  syscall.Signal
}

func (r *recorder) Start(_ context.Context, p rawexec.Process) error {
	r.started = p
	return nil
}

func (r *recorder) Signal(_ context.Context, _ string, s syscall.Signal) error {
	r.signal = s
	return nil
}

func executable(t *testing.T, path string) string {
	t.Helper()
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestProcess(t *testing.T) {
	task := drivertest.Task(t, "web")
	command := executable(t, filepath.Join(task.LocalDir, "run"))
	task.User = "nobody"
	task.Resources = cluster.Resources{CPU: 1500, MemoryMB: 64}
	task.LogConfig = cluster.LogConfig{MaxFiles: 3, MaxFileSizeMB: 2}
	task.Env = map[string]string{"PATH": "/bin", "MINE": "${HOME}/mine:${OTHER}:${HER_TOKEN}", "OWN": "1", "NOMAD_META_GIVEN": "${HOME}", "MY_TOKEN": "x", "A_B_C": "x"}
	task.Config = map[string]any{
		"command": "run", "args": []any{"a", 1.0}, "oom_score_adj": 5.0, "denied_envvars": []any{"A*B*C"},
	}
	var r recorder
	d := rawexec.New(rawexec.Config{
		Processes: &r, CoreMHz: 3000, DeniedEnv: []string{"HIDDEN"},
		Options: rawexec.Options{Enabled: true, HardLimits: true, DeniedEnv: []string{"*_TOKEN"}},
		Environ: []string{"HOME=/root", "OWN=0", "HIDDEN=1", "HER_TOKEN=x", "CLUSTER_TOKEN=x", "CLUSTER_SUPERVISOR_FD=3", "NOTIFY_SOCKET=/x", "broken"},
	})
	if err := d.Start(t.Context(), task, nil); err != nil {
		t.Fatal(err)
	}
	logs := filepath.Join(task.AllocDir, "logs")
	want := rawexec.Process{
		ID: task.ID, Command: command, Args: []string{"a", "1"}, Env: []string{"HOME=/root", "MINE=/root/mine:${OTHER}:${HER_TOKEN}", "NOMAD_META_GIVEN=${HOME}", "OWN=1", "PATH=/bin"},
		Dir: filepath.Dir(task.LocalDir), User: "nobody", CPUShares: 1500, CPUHardLimit: 50, MemoryLimit: 64 << 20, OOMScoreAdj: 5,
		Stdout: rawexec.Output{Dir: logs, Name: "web.stdout", MaxBytes: 2 << 20, MaxFiles: 3},
		Stderr: rawexec.Output{Dir: logs, Name: "web.stderr", MaxBytes: 2 << 20, MaxFiles: 3},
	}
	if got := r.started; !slices.Equal(got.Env, want.Env) || !slices.Equal(got.Args, want.Args) {
		t.Errorf("args %q, env %q; want %q and %q", got.Args, got.Env, want.Args, want.Env)
	} else if got.Env, got.Args, want.Env, want.Args = nil, nil, nil, nil; !equal(got, want) {
		t.Errorf("\n%+v, want\n%+v", got, want)
	}
}

func TestMemoryMax(t *testing.T) {
	task := drivertest.Task(t, "web")
	task.Config = map[string]any{"command": executable(t, filepath.Join(task.LocalDir, "run"))}
	var r recorder
	d := rawexec.New(rawexec.Config{Processes: &r, Options: rawexec.Options{Enabled: true, HardLimits: true}})
	for maxMB, want := range map[int][2]int64{0: {64, 0}, 128: {128, 64}, -1: {0, 64}} {
		task.Resources = cluster.Resources{CPU: 100, MemoryMB: 64, MemoryMaxMB: maxMB}
		if err := d.Start(t.Context(), task, nil); err != nil {
			t.Fatal(err)
		}
		if got := [2]int64{r.started.MemoryLimit >> 20, r.started.MemoryLow >> 20}; got != want {
			t.Errorf("memory_max = %d: limit %d MB, reservation %d MB; want a limit of %d", maxMB, got[0], got[1], want)
		}
	}
}

// Tasks do not inherit systemd's variables for the agent's unit, but do inherit those about the
// host and user.
func TestSystemdEnvIsNotInherited(t *testing.T) {
	task := drivertest.Task(t, "web")
	task.Config = map[string]any{"command": executable(t, filepath.Join(task.LocalDir, "run"))}
	task.Env = map[string]string{"STATE_DIRECTORY": "own"}
	var r recorder
	d := rawexec.New(rawexec.Config{Processes: &r, Options: rawexec.Options{Enabled: true}, Environ: []string{
		"HOME=/root", "INVOCATION_ID=1", "JOURNAL_STREAM=8:1", "SYSTEMD_EXEC_PID=7", "MEMORY_PRESSURE_WATCH=/sys", "MEMORY_PRESSURE_WRITE=x", "NOTIFY_SOCKET=/run/n",
		"LISTEN_FDS=1", "LISTEN_PIDFDID=1", "WATCHDOG_USEC=1", "STATE_DIRECTORY=/var/lib/cluster", "RUNTIME_DIRECTORY=/run/cluster", "CACHE_DIRECTORY=/c",
		"LOGS_DIRECTORY=/l", "CONFIGURATION_DIRECTORY=/e", "CREDENTIALS_DIRECTORY=/run/credentials/cluster.service", "MAINPID=7", "MANAGERPID=1", "LANG=C.UTF-8",
	}})
	if err := d.Start(t.Context(), task, nil); err != nil {
		t.Fatal(err)
	}
	if want := []string{"HOME=/root", "LANG=C.UTF-8", "STATE_DIRECTORY=own"}; !slices.Equal(r.started.Env, want) {
		t.Errorf("env %q, want %q", r.started.Env, want)
	}
}

func equal(a, b rawexec.Process) bool {
	return a.ID == b.ID && a.Command == b.Command && a.Dir == b.Dir && a.User == b.User && a.CPUShares == b.CPUShares &&
		a.CPUHardLimit == b.CPUHardLimit && a.MemoryLimit == b.MemoryLimit && a.OOMScoreAdj == b.OOMScoreAdj &&
		a.Stdout == b.Stdout && a.Stderr == b.Stderr
}

func TestCommandLookup(t *testing.T) {
	task := drivertest.Task(t, "web")
	bin := t.TempDir()
	inPath := executable(t, filepath.Join(bin, "both"))
	onlyPath := executable(t, filepath.Join(bin, "only"))
	inLocal := executable(t, filepath.Join(task.LocalDir, "both"))
	inTask := executable(t, filepath.Join(filepath.Dir(task.LocalDir), "here"))
	os.WriteFile(filepath.Join(bin, "text"), nil, 0o644)
	task.Env["PATH"] = "relative:" + bin
	for _, test := range []struct{ command, want, problem string }{
		{inPath, inPath, ""},
		{"both", inLocal, ""},
		{"only", onlyPath, ""},
		{"local/both", inLocal, ""},
		{"here", inTask, ""},
		{"text", "", "text is not executable"},
		{"local", "", "local is a directory"},
		{"none", "", `config of task "web": option "command" is "none": not found in the task's local directory or in PATH (relative:` + bin + ")"},
		{"/none", "", `config of task "web": option "command" is "/none": no such file`},
	} {
		r := &recorder{}
		d := rawexec.New(rawexec.Config{Processes: r, Options: rawexec.Options{Enabled: true}})
		task.Config = map[string]any{"command": test.command}
		err := d.Start(t.Context(), task, nil)
		if test.problem == "" && (err != nil || r.started.Command != test.want) {
			t.Errorf("%s: %q, %v, want %q", test.command, r.started.Command, err, test.want)
		}
		if test.problem != "" && (!errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), test.problem)) {
			t.Errorf("%s: %v, want %s", test.command, err, test.problem)
		}
	}
}

func (r *recorder) Run(_ context.Context, p rawexec.Process, _ driver.ExecRequest) (driver.Exit, error) {
	r.started = p
	return driver.Exit{}, nil
}

// TestCommandInVolume starts and execs a command that exists only in a volume. On the host, the
// mount point is empty.
func TestCommandInVolume(t *testing.T) {
	task, volume := drivertest.Task(t, "web"), t.TempDir()
	at := filepath.Join(task.LocalDir, "app")
	for _, dir := range []string{at, filepath.Join(volume, "bin"), filepath.Join(volume, "data")} {
		if err := os.Mkdir(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	executable(t, filepath.Join(volume, "bin/server"))
	task.Volumes = []driver.Volume{{Source: volume, Target: at}}
	task.Env["PATH"] = "/bin:" + at + "/bin"
	var r recorder
	d := rawexec.New(rawexec.Config{Processes: &r, Options: rawexec.Options{Enabled: true}})
	for _, command := range []string{"local/app/bin/server", "app/bin/server", at + "/bin/server", "server"} {
		task.Config = map[string]any{"command": command, "work_dir": at + "/data"}
		if err := errors.Join(d.Prepare(t.Context(), task, nil), d.Start(t.Context(), task, nil)); err != nil || r.started.Command != at+"/bin/server" || r.started.Dir != at+"/data" {
			t.Errorf("%s: runs %q in %q, %v; want paths in the volume", command, r.started.Command, r.started.Dir, err)
		}
	}
	running := task
	running.Volumes = nil // already mounted in the running task
	for _, command := range []string{"local/app/bin/server", at + "/bin/server"} {
		r.started = rawexec.Process{}
		if _, err := d.Exec(t.Context(), running, driver.ExecRequest{Command: []string{command}}); err != nil || r.started.Command != at+"/bin/server" || r.started.Dir != at+"/data" {
			t.Errorf("exec %s: runs %q in %q, %v; want paths in the volume", command, r.started.Command, r.started.Dir, err)
		}
	}
	task.Config = map[string]any{"command": "local/app/none"}
	if err := d.Start(t.Context(), task, nil); !errors.Is(err, driver.ErrInvalid) {
		t.Errorf("command missing from the volume: error = %v, want ErrInvalid", err)
	}
}

// checker is a rawexec.Checker that returns a preset error.
type checker struct {
	recorder
	err     error
	checked rawexec.Process
}

func (c *checker) Check(p rawexec.Process) error {
	c.checked = p
	return c.err
}

func TestPrepare(t *testing.T) {
	task := drivertest.Task(t, "web")
	task.Config = map[string]any{"command": executable(t, filepath.Join(task.LocalDir, "run"))}
	deniedUID := "65534"
	if os.Geteuid() == 65534 { // the test's own user must be allowed
		deniedUID = "1"
	}
	c := &checker{}
	d := rawexec.New(rawexec.Config{Processes: c, Options: rawexec.Options{Enabled: true, DeniedUIDs: deniedUID}})
	if err := d.Prepare(t.Context(), task, nil); err != nil || c.started.ID != "" {
		t.Errorf("Prepare started %q, %v; want no process", c.started.ID, err)
	}
	if err := d.Start(t.Context(), task, nil); err != nil || !equal(c.started, c.checked) || !slices.Equal(c.started.Env, c.checked.Env) {
		t.Errorf("%v: started\n%+v, checked\n%+v\nwant both equal", err, c.started, c.checked)
	}
	c.err = errors.New("no interpreter")
	if err := d.Prepare(t.Context(), task, nil); !errors.Is(err, c.err) || err.Error() != `start task "web": no interpreter` {
		t.Errorf("Prepare = %v, want the supervisor's error", err)
	}
	denied, missing := task, task
	denied.User = deniedUID
	missing.Config = map[string]any{"command": "/none"}
	for name, d := range map[string]*rawexec.Driver{"enabled": d, "disabled": rawexec.New(rawexec.Config{Processes: c})} {
		for _, task := range []driver.Task{denied, missing} {
			before, err := d.Prepare(t.Context(), task, nil), d.Start(t.Context(), task, nil)
			if !errors.Is(before, driver.ErrInvalid) || before.Error() != err.Error() {
				t.Errorf("%s: prepare %v, start %v; want the same ErrInvalid", name, before, err)
			}
		}
	}
}

func TestInvalidConfigIsRejected(t *testing.T) {
	task := drivertest.Task(t, "web")
	d := rawexec.New(rawexec.Config{Processes: &recorder{}, Options: rawexec.Options{Enabled: true}})
	for option, want := range map[string]string{
		"cgroup_v1_override": `option "cgroup_v1_override" is not supported yet`,
		"cgroup_v2_override": `option "cgroup_v2_override" is not supported yet`,
		"work_dir":           `option "work_dir" must be an absolute path, not "x"`,
		"oom_score_adj":      `option "oom_score_adj" must be an integer, not the string "x"`,
		"pid_mode":           `unknown option "pid_mode" (valid options: args, command, denied_envvars, oom_score_adj, work_dir)`,
	} {
		task.Config = map[string]any{"command": "/bin/sh", option: "x"}
		if err := d.Start(t.Context(), task, nil); !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want ErrInvalid with %q", option, err, want)
		}
	}
	task.Config = map[string]any{"command": "/bin/sh", "oom_score_adj": 2000.0}
	if err := d.Start(t.Context(), task, nil); !errors.Is(err, driver.ErrInvalid) {
		t.Errorf("oom_score_adj 2000: %v, want ErrInvalid", err)
	}
}

func TestDisabled(t *testing.T) {
	d := rawexec.New(rawexec.Config{Processes: &recorder{}})
	if state := d.Fingerprint(t.Context()); state.Detected || state.Healthy || state.HealthDescription == "" {
		t.Errorf("got %+v, want an undetected driver with a reason", state)
	}
	err := d.Start(t.Context(), drivertest.Task(t, "web"), nil)
	if !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), "enabled = true") {
		t.Error(err)
	}
}

func TestDefaultSignal(t *testing.T) {
	var r recorder
	d := rawexec.New(rawexec.Config{Processes: &r})
	if err := d.Signal(t.Context(), "x", ""); err != nil || r.signal != syscall.SIGINT {
		t.Errorf("got %v, %v; want SIGINT", r.signal, err)
	}
}

func TestSignalNameFormats(t *testing.T) {
	var r recorder
	d := rawexec.New(rawexec.Config{Processes: &r})
	for name, want := range map[string]syscall.Signal{"15": 15, "SIGTERM ": 15, "SIGRTMIN+3": 37, "hup": 1} {
		if err := d.Signal(t.Context(), "x", name); err != nil || r.signal != want {
			t.Errorf("%q: %v, %v; want %v", name, r.signal, err, want)
		}
	}
	if err := d.Signal(t.Context(), "x", "SIGFOO"); !errors.Is(err, driver.ErrInvalid) {
		t.Error(err)
	}
}

func TestDecodeOptions(t *testing.T) {
	o, unsupported, err := rawexec.DecodeOptions(map[string]any{"enabled": true, "denied_host_uids": "0"})
	if err != nil || !o.Enabled || o.DeniedUIDs != "0" || len(unsupported) != 0 {
		t.Errorf("got %+v, %q, %v; want the configured options", o, unsupported, err)
	}
	if _, _, err := rawexec.DecodeOptions(map[string]any{"enable": true}); err == nil || !strings.Contains(err.Error(), `did you mean "enabled"?`) {
		t.Error(err)
	}
}

// A custom driver supplies the command through Config.Command.
func TestCustomCommandFunc(t *testing.T) {
	task := drivertest.Task(t, "web")
	task.Env = map[string]string{"A": "task", "B": "task"}
	given := driver.Command{Program: executable(t, filepath.Join(task.LocalDir, "run")), Args: []string{"x"}, Env: map[string]string{"B": "driver"}}
	var r recorder
	open := func(programs ...string) *rawexec.Driver {
		return rawexec.New(rawexec.Config{Name: "other", Processes: &r, Options: rawexec.Options{Enabled: true}, Programs: programs,
			Command: func(driver.Task) (driver.Command, error) { return given, nil }})
	}
	d := open("/bin/sh")
	if state := d.Fingerprint(t.Context()); !state.Healthy || state.Attributes["driver.other"] != "1" {
		t.Errorf("got %+v, want a healthy driver named other", state)
	}
	if err := d.Start(t.Context(), task, nil); err != nil {
		t.Fatal(err)
	}
	if p := r.started; p.Command != given.Program || !slices.Equal(p.Args, given.Args) || !slices.Equal(p.Env, []string{"A=task", "B=driver"}) || task.Env["B"] != "task" {
		t.Errorf("got %+v, want the custom command and environment", p)
	}
	for _, c := range []struct {
		command driver.Command
		want    string
	}{
		{driver.Command{Program: "/none"}, `start task "web": the driver's command "/none": no such file`},
		{driver.Command{Program: given.Program, Dir: "/none"}, `start task "web": the driver's working directory "/none" is not a directory on this node`},
	} {
		given = c.command
		if err := d.Start(t.Context(), task, nil); !errors.Is(err, driver.ErrInvalid) || err.Error() != c.want {
			t.Errorf("%v, want %s", err, c.want)
		}
	}
	if state := open("/bin/sh", "no-such-program").Fingerprint(t.Context()); state.Detected || state.HealthDescription != "this node has no no-such-program: install it" {
		t.Errorf("got %+v, want an undetected driver that names the program", state)
	}
}
