//go:build unix

// This file has the conformance tests.

package drivertest

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// Config describes the driver to test. Set either Plugin or Open.
type Config struct {
	// Plugin is opened as an agent would open it, with these Options, on a simulated node.
	Plugin  driver.Plugin
	Options map[string]any
	// Open returns the driver. A second call in the same test simulates an agent restart: it must
	// return a new driver that finds the tasks of the first.
	Open func(t *testing.T) driver.Driver
	// Command sets the task's config to run the [Probe] binary with these arguments.
	Command func(task *driver.Task, args ...string)
	// Program is the path of that binary as seen by tasks. It defaults to the task's "command"
	// option. If neither is set, the exec tests are skipped.
	Program string
	// Terminal configures a task set up by Command to run with a TTY. It is nil if the driver does
	// not support that.
	Terminal func(task *driver.Task)
	// Parallel runs the suite's subtests in parallel. The callbacks above must then be safe for
	// concurrent use. The subtests start after the calling test function returns, so release shared
	// resources with t.Cleanup, not with defer.
	Parallel bool
}

// Test runs the suite.
func Test(t *testing.T, c Config) {
	if c.Open == nil {
		if err := driver.CheckPlugins([]driver.Plugin{c.Plugin}); err != nil {
			t.Fatal(err)
		}
	}
	for _, test := range []struct {
		name string
		run  func(*harness)
	}{
		{"Fingerprint", testFingerprint},
		{"ExitCodes", testExitCodes},
		{"Exact", testArgsAndEnv},
		{"Output", testOutput},
		{"NoOutput", testNoOutput},
		{"Rotation", testRotation},
		{"StartTwice", testStartTwice},
		{"WaitAgain", testWaitAgain},
		{"Restart", testRestart},
		{"RestartAfterEnd", testRestartAfterEnd},
		{"Signal", testSignal},
		{"Freeze", testFreeze},
		{"Destroy", testDestroy},
		{"DestroyEnded", testDestroyEnded},
		{"Descendants", testDescendants},
		{"Attempts", testAttempts},
		{"Unknown", testUnknown},
		{"Invalid", testInvalid},
		{"Prepare", testPrepare},
		{"Exec", testExec},
		{"ExecEnds", testExecCleanup},
		{"Terminal", testTerminal},
		{"OwnTerminal", testTaskTerminal},
		{"Network", testNetwork},
		{"Secrets", testSecrets},
		{"Stats", testStats},
		{"Concurrent", testConcurrent},
	} {
		t.Run(test.name, func(t *testing.T) {
			if c.Parallel {
				t.Parallel()
			}
			test.run(newHarness(t, c))
		})
	}
}

func testFingerprint(h *harness) {
	state := h.driver.Fingerprint(h.ctx)
	if !state.Detected || !state.Healthy {
		h.Errorf("fingerprint = %+v, want detected and healthy", state)
	}
	for name := range state.Attributes {
		if !strings.HasPrefix(name, "driver.") {
			h.Errorf("attribute %q does not start with driver.", name)
		}
	}
}

func testExitCodes(h *harness) {
	for _, code := range []int{0, 1, 3, 255} {
		before := time.Now().Add(-time.Second)
		task, exit := h.run("exit", fmt.Sprint(code), "bye")
		if exit.Code != code || exit.Signal != 0 || exit.Unknown || exit.OOMKilled || exit.Successful() != (code == 0) {
			h.Errorf("exit code %d was reported as %+v", code, exit)
		}
		if exit.At.Before(before) || exit.At.After(time.Now().Add(time.Second)) {
			h.Errorf("exit time = %v, want between %v and now", exit.At, before)
		}
		if out := Output(h, task, "stdout"); out != "bye\n" {
			h.Errorf("stdout = %q, want the line \"bye\"", out)
		}
		if out := Output(h, task, "stderr"); out != "err:bye\n" {
			h.Errorf("stderr = %q, want the line \"err:bye\"", out)
		}
	}
}

func testArgsAndEnv(h *harness) {
	args := []string{"show", "a b", `"quoted"`, "'single'", "", "line\nbreak", "größe ☃", "$HOME `id` \\", "--flag=x", "*"}
	task := h.newTask(args...)
	want := map[string]string{
		"PLAIN": "1", "EMPTY": "", "SPACES": " a  b ", "QUOTES": `"x" 'y'`, "LINES": "one\ntwo\n", "UNICODE": "größe ☃",
		"EQUALS": "a=b=c", "DOLLAR": "$HOME ${NOMAD_TASK_DIR}", "lower.case-name": "yes",
	}
	maps.Copy(task.Env, want)
	if exit := h.start(task).exit(); !exit.Successful() {
		h.Fatalf("task exited with %+v, want success: %s", exit, Output(h, task, "stderr"))
	}
	var got struct {
		Args []string
		Env  []string
	}
	if err := json.Unmarshal([]byte(Output(h, task, "stdout")), &got); err != nil {
		h.Fatal(err)
	}
	if !slices.Equal(got.Args, args[1:]) {
		h.Errorf("arguments\n%q, want\n%q", got.Args, args[1:])
	}
	for name, value := range want {
		if !slices.Contains(got.Env, name+"="+value) {
			h.Errorf("environment lacks %q", name+"="+value)
		}
	}
	seen := map[string]bool{}
	for _, variable := range got.Env {
		name, _, _ := strings.Cut(variable, "=")
		if seen[name] {
			h.Errorf("variable %q is set twice", name)
		}
		seen[name] = true
	}
}

// numberedLines returns the probe's numbered lines in the range [from, to).
func numberedLines(word string, from, to int) string {
	var b strings.Builder
	for i := from; i < to; i++ {
		fmt.Fprintf(&b, "%s %08d\n", word, i)
	}
	return b.String()
}

func testOutput(h *harness) {
	const n = 20000
	task, exit := h.run("lines", fmt.Sprint(n))
	if !exit.Successful() {
		h.Errorf("task exited with %+v, want success", exit)
	}
	for stream, word := range map[string]string{"stdout": "out", "stderr": "err"} {
		if got, want := Output(h, task, stream), numberedLines(word, 0, n); got != want {
			h.Errorf("%s has %d bytes, want %d: lines are missing or duplicated", stream, len(got), len(want))
		}
	}
}

func testNoOutput(h *harness) {
	task := h.newTask("exit", "4", "unheard")
	task.LogConfig.Disabled = true
	if exit := h.start(task).exit(); exit.Code != 4 {
		h.Errorf("task exited with %+v, want code 4", exit)
	}
	if files := logFiles(h, task, "stdout"); len(files) != 0 {
		h.Errorf("log files = %q, want none", files)
	}
}

func testRotation(h *harness) {
	const n, size = 200000, 1 << 20 // 13 bytes per line
	task := h.newTask("lines", fmt.Sprint(n))
	task.LogConfig = cluster.LogConfig{MaxFiles: 2, MaxFileSizeMB: 1}
	if exit := h.start(task).exit(); !exit.Successful() {
		h.Errorf("task exited with %+v, want success", exit)
	}
	for stream, word := range map[string]string{"stdout": "out", "stderr": "err"} {
		files := logFiles(h, task, stream)
		if len(files) != 2 {
			h.Errorf("%d files of %s are kept, want 2: %q", len(files), stream, files)
		}
		for _, path := range files {
			if info, err := os.Stat(path); err != nil {
				h.Errorf("stat log file: %v", err)
			} else if info.Size() > size {
				h.Errorf("%s has %d bytes, want at most %d", path, info.Size(), size)
			}
		}
		got, want := Output(h, task, stream), numberedLines(word, 0, n)
		if len(got) < size || !strings.HasSuffix(want, got) {
			h.Errorf("%s keeps %d bytes that are not the tail of the output", stream, len(got))
		}
	}
}

func testStartTwice(h *harness) {
	task := h.newTask("serve")
	h.config.Command(&task, "once", h.taskPath(task, "data/starts"))
	waiting := h.start(task)
	h.awaitLine(task, "ready")
	again := h.config.Open(h.T)
	for _, d := range []driver.Driver{h.driver, again} {
		if err := d.Start(h.ctx, task, nil); err != nil {
			h.Errorf("start while running: %v", err)
		}
	}
	if err := h.driver.Signal(h.ctx, task.ID, "SIGTERM"); err != nil {
		h.Fatal(err)
	}
	first := waiting.exit()
	for _, d := range []driver.Driver{h.driver, again} {
		if err := d.Start(h.ctx, task, nil); err != nil {
			h.Errorf("start after exit: %v", err)
		}
		if exit, err := d.Wait(h.ctx, task.ID); err != nil || exit.Code != first.Code {
			h.Errorf("wait after the second start: %+v, %v, want %+v", exit, err, first)
		}
	}
	if starts, err := os.ReadFile(filepath.Join(task.AllocDir, "data/starts")); string(starts) != "x" {
		h.Errorf("task was started %d times: %v, want once", len(starts), err)
	}
}

func testWaitAgain(h *harness) {
	task := h.newTask("serve")
	first := h.start(task)
	second := h.wait(h.ctx, h.driver, task.ID)
	canceledCtx, cancel := context.WithCancel(h.ctx)
	third := h.wait(canceledCtx, h.driver, task.ID)
	h.awaitLine(task, "ready")
	cancel()
	<-third.done
	if !errors.Is(third.err, context.Canceled) {
		h.Errorf("a canceled wait returned %+v, %v; want context.Canceled", third.result, third.err)
	}
	if first.isDone() || second.isDone() {
		h.Error("wait returned while the task is running")
	}
	if err := h.driver.Signal(h.ctx, task.ID, "SIGTERM"); err != nil {
		h.Fatal(err)
	}
	for _, p := range []*pendingWait{first, second, h.wait(h.ctx, h.driver, task.ID)} {
		if exit := p.exit(); exit.Code != 7 {
			h.Errorf("task exited with %+v, want code 7", exit)
		}
	}
}

// testRestart kills the agent several times while a task writes.
func testRestart(h *harness) {
	const n = 400
	task := h.newTask("serve")
	file := filepath.Join(task.AllocDir, "data/ticks")
	clock, err := os.OpenFile(file, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o666)
	if err != nil {
		h.Fatal(err)
	}
	defer clock.Close()
	h.config.Command(&task, "ticks", fmt.Sprint(n), h.taskPath(task, "data/ticks"))
	agent, kill := h.agentContext()
	h.destroyOnCleanup(task)
	if err := h.driver.Start(agent, task, nil); err != nil {
		h.Fatal(err)
	}
	waiting := h.wait(agent, h.driver, task.ID)
	for i := range n {
		if _, err := clock.WriteString("."); err != nil {
			h.Fatal(err)
		}
		if i%50 == 49 && i < n-50 {
			h.awaitLine(task, fmt.Sprintf("tick %08d", i-20))
			kill()
			<-waiting.done
			agent, kill = h.agentContext()
			h.driver = h.config.Open(h.T)
			waiting = h.wait(agent, h.driver, task.ID)
		}
	}
	if exit := waiting.exit(); exit.Code != 9 {
		h.Errorf("task exited with %+v, want code 9", exit)
	}
	if got, want := Output(h, task, "stdout"), numberedLines("tick", 0, n); got != want {
		h.Errorf("%d bytes of output, want %d: lines are missing or duplicated\n%s", len(got), len(want), got)
	}
}

func testRestartAfterEnd(h *harness) {
	task := h.newTask("exit", "7", "bye")
	h.destroyOnCleanup(task)
	if err := h.driver.Start(h.ctx, task, nil); err != nil {
		h.Fatal(err)
	}
	h.driver = h.config.Open(h.T)
	exit, err := h.driver.Wait(h.ctx, task.ID)
	if err != nil || exit.Code != 7 {
		h.Errorf("after the restart, the task exited with %+v, %v; want code 7", exit, err)
	}
	if got, want := Output(h, task, "stdout"), "bye\n"; got != want {
		h.Errorf("output %q, want %q", got, want)
	}
}

func testSignal(h *harness) {
	task := h.newTask("serve")
	waiting := h.start(task)
	h.awaitLine(task, "ready")
	for _, signal := range []struct{ name, text string }{{"1", "hangup"}, {"SIGUSR1 ", "user defined signal 1"}} {
		if err := h.driver.Signal(h.ctx, task.ID, signal.name); err != nil {
			h.Fatal(err)
		}
		h.awaitLine(task, "got "+signal.text)
	}
	if err := h.driver.Signal(h.ctx, task.ID, "SIGNOTHING"); !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), "SIGNOTHING") {
		h.Errorf("unknown signal: %v, want ErrInvalid with its name", err)
	}
	if err := h.driver.Signal(h.ctx, task.ID, ""); err != nil {
		h.Fatal(err)
	}
	if exit := waiting.exit(); exit.Code != 7 || exit.Signal != 0 {
		h.Errorf("after the stop signal, the task exited with %+v; want code 7", exit)
	}
	for _, name := range []string{"", "SIGTERM"} {
		if err := h.driver.Signal(h.ctx, task.ID, name); err != nil {
			h.Errorf("signal %q after exit: %v", name, err)
		}
	}
}

// testFreeze checks that a frozen task does nothing until it is resumed, and can be destroyed.
func testFreeze(h *harness) {
	f, ok := h.driver.(driver.Freezer)
	if !ok {
		h.Skip("the driver does not support freezing tasks")
	}
	task := h.newTask("serve")
	if err := f.Freeze(h.ctx, task.ID, true); errors.Is(err, driver.ErrInvalid) {
		h.Skip(err)
	} else if !errors.Is(err, driver.ErrUnknown) {
		h.Errorf("freeze a task that never started: %v, want ErrUnknown", err)
	}
	waiting := h.start(task)
	h.awaitLine(task, "ready")
	for _, frozen := range []bool{true, true, false, false, true} {
		if err := f.Freeze(h.ctx, task.ID, frozen); err != nil {
			h.Fatalf("frozen %v: %v", frozen, err)
		}
	}
	if err := h.driver.Signal(h.ctx, task.ID, "SIGUSR1"); err != nil {
		h.Fatal(err)
	}
	_, contained := h.driver.(driver.Mounter) // Docker resumes a container that receives a signal
	if got := Output(h, task, "stdout"); strings.Contains(got, "user defined") && !contained {
		h.Errorf("a frozen task printed %q", got)
	}
	if err := f.Freeze(h.ctx, task.ID, false); err != nil {
		h.Fatal(err)
	}
	h.awaitLine(task, "got user defined signal 1")
	if err := f.Freeze(h.ctx, task.ID, true); err != nil {
		h.Fatal(err)
	}
	if err := h.driver.Destroy(h.ctx, task.ID); err != nil {
		h.Fatal(err)
	}
	waiting.checkDestroyed()
}

// checkUnlocked fails the test unless the file's being unlocked matches want.
func (h *harness) checkUnlocked(file string, want bool) {
	h.Helper()
	f, err := os.OpenFile(file, os.O_RDWR, 0)
	if err != nil {
		h.Fatal(err)
	}
	defer f.Close()
	err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if free := err == nil; free != want {
		h.Errorf("all processes of the task are gone: %v, want %v (%v)", free, want, err)
	}
}

func testDestroy(h *harness) {
	task := h.newTask("serve")
	file := filepath.Join(task.AllocDir, "data/lock")
	h.config.Command(&task, "stubborn", h.taskPath(task, "data/lock"))
	waiting := h.start(task)
	h.awaitLine(task, "ready")
	if err := h.driver.Signal(h.ctx, task.ID, "SIGTERM"); err != nil {
		h.Fatal(err)
	}
	h.checkUnlocked(file, false)
	if err := h.driver.Destroy(h.ctx, task.ID); err != nil {
		h.Fatal(err)
	}
	h.checkUnlocked(file, true)
	waiting.checkDestroyed()
	if _, err := h.driver.Wait(h.ctx, task.ID); !errors.Is(err, driver.ErrUnknown) {
		h.Errorf("wait for a destroyed task: %v, want ErrUnknown", err)
	}
	if got := Output(h, task, "stdout"); got != "ready\n" {
		h.Errorf("output = %q, want the line \"ready\"", got)
	}
}

func testDestroyEnded(h *harness) {
	task, _ := h.run("exit", "0", "left")
	for range 2 {
		if err := h.driver.Destroy(h.ctx, task.ID); err != nil {
			h.Error(err)
		}
	}
	if _, err := h.driver.Wait(h.ctx, task.ID); !errors.Is(err, driver.ErrUnknown) {
		h.Errorf("wait for a destroyed task: %v, want ErrUnknown", err)
	}
	if got := Output(h, task, "stdout"); got != "left\n" {
		h.Errorf("output = %q, want the line \"left\"", got)
	}
}

func testDescendants(h *harness) {
	task := h.newTask("serve")
	h.config.Command(&task, "orphan", h.taskPath(task, "data/lock"))
	if exit := h.start(task).exit(); exit.Code != 5 {
		h.Errorf("task exited with %+v, want code 5", exit)
	}
	h.checkUnlocked(filepath.Join(task.AllocDir, "data/lock"), true)
}

// testAttempts restarts a task, as a restart policy does.
func testAttempts(h *harness) {
	task := h.newTask("exit", "1", "attempt")
	base := strings.TrimSuffix(task.ID, "0")
	for attempt := range 3 {
		task.ID = fmt.Sprint(base, attempt)
		if exit := h.start(task).exit(); exit.Code != 1 {
			h.Errorf("attempt %d exited with %+v, want code 1", attempt, exit)
		}
		if err := h.driver.Destroy(h.ctx, task.ID); err != nil {
			h.Fatal(err)
		}
	}
	if got, want := Output(h, task, "stdout"), strings.Repeat("attempt\n", 3); got != want {
		h.Errorf("output %q, want %q", got, want)
	}
}

func testUnknown(h *harness) {
	const id = "0b5f1e0e-0000-4000-8000-000000000000/web/0"
	if _, err := h.driver.Wait(h.ctx, id); !errors.Is(err, driver.ErrUnknown) {
		h.Errorf("wait: %v, want ErrUnknown", err)
	}
	if err := h.driver.Signal(h.ctx, id, "SIGHUP"); !errors.Is(err, driver.ErrUnknown) {
		h.Errorf("signal: %v, want ErrUnknown", err)
	}
	if err := h.driver.Signal(h.ctx, id, ""); !errors.Is(err, driver.ErrUnknown) {
		h.Errorf("stop: %v, want ErrUnknown", err)
	}
	if _, err := h.driver.Stats(h.ctx, id); !errors.Is(err, driver.ErrUnknown) {
		h.Errorf("stats: %v, want ErrUnknown", err)
	}
	if err := h.driver.Destroy(h.ctx, id); err != nil {
		h.Errorf("destroy: %v", err)
	}
}

func testInvalid(h *harness) {
	for name, value := range map[string]any{"cammand": "x", "args": 7.0, "work_dir": []any{"x"}} {
		task := h.newTask("exit", "0")
		task.Config = maps.Clone(task.Config)
		task.Config[name] = value
		err := h.driver.Start(h.ctx, task, nil)
		if !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), `"`+name+`"`) || !strings.Contains(err.Error(), `"web"`) {
			h.Errorf("option %q = %v: %v, want ErrInvalid that names the option and task", name, value, err)
		}
		if _, err := h.driver.Wait(h.ctx, task.ID); !errors.Is(err, driver.ErrUnknown) {
			h.Errorf("wait after a failed start returned %v, want ErrUnknown", err)
		}
	}
	task := h.newTask("exit", "0")
	task.Config = nil
	if err := h.driver.Start(h.ctx, task, nil); !errors.Is(err, driver.ErrInvalid) {
		h.Errorf("no config: %v, want ErrInvalid", err)
	}
}

// testPrepare prepares a task that replaces a running one. Drivers without Prepare pass.
func testPrepare(h *harness) {
	p, ok := h.driver.(driver.Preparer)
	if !ok {
		return
	}
	older := h.newTask("serve")
	running := h.start(older)
	h.awaitLine(older, "ready")

	task := h.newTask("serve")
	h.config.Command(&task, "once", h.taskPath(task, "data/starts"))
	starts := filepath.Join(task.AllocDir, "data/starts")
	for range 2 { // the agent may be killed after the first call
		if err := p.Prepare(h.ctx, task, nil); err != nil {
			h.Fatalf("prepare: %v", err)
		}
	}
	if _, err := h.driver.Wait(h.ctx, task.ID); !errors.Is(err, driver.ErrUnknown) {
		h.Errorf("wait for a task that was only prepared: %v, want ErrUnknown", err)
	}
	if err := h.driver.Destroy(h.ctx, task.ID); err != nil {
		h.Errorf("destroy a task that was only prepared: %v", err)
	}

	for _, change := range []struct {
		option string
		value  any
	}{{"command", "/none"}, {"command", "no-such-program"}, {"cammand", "x"}, {"args", 7.0}} {
		broken := h.newTask("serve")
		if change.option == "command" && broken.Config["command"] == nil {
			continue // this driver has no command option
		}
		broken.Config = maps.Clone(broken.Config)
		broken.Config[change.option] = change.value
		names := fmt.Sprint(change.value)
		if change.option != "command" {
			names = `"` + change.option + `"`
		}
		for verb, begin := range map[string]func(context.Context, driver.Task, func(string)) error{"prepare": p.Prepare, "start": h.driver.Start} {
			if err := begin(h.ctx, broken, nil); !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), names) || !strings.Contains(err.Error(), `"web"`) {
				h.Errorf("%s with %s = %v: %v, want ErrInvalid that names %s and the task", verb, change.option, change.value, err, names)
			}
		}
	}

	if err := h.driver.Signal(h.ctx, older.ID, "SIGHUP"); err != nil {
		h.Errorf("signal the old task: %v", err)
	}
	h.awaitLine(older, "got hangup")
	if _, err := os.Stat(starts); !errors.Is(err, os.ErrNotExist) || running.isDone() {
		h.Errorf("Stat of the start marker = %v, old task exited = %v; want ErrNotExist, false", err, running.isDone())
	}
	if err := h.driver.Signal(h.ctx, older.ID, "SIGTERM"); err != nil {
		h.Fatal(err)
	}
	if exit := running.exit(); exit.Code != 7 {
		h.Errorf("the old task exited with %+v, want code 7", exit)
	}
	task.ID = strings.TrimSuffix(task.ID, "0") + "1"
	h.start(task)
	h.awaitLine(task, "ready")
	if got, err := os.ReadFile(starts); string(got) != "x" {
		h.Errorf("task was started %d times: %v, want once", len(got), err)
	}
}

// executor returns the driver as a driver.Executor, and a function that builds exec requests for
// the probe. It returns nil if the driver does not support exec or the probe's path is unknown.
func (h *harness) executor(task driver.Task) (driver.Executor, func(args ...string) driver.ExecRequest) {
	x, ok := h.driver.(driver.Executor)
	program, _ := task.Config["command"].(string)
	program = cmp.Or(h.config.Program, program)
	if !ok || program == "" {
		return nil, nil
	}
	return x, func(args ...string) driver.ExecRequest {
		return driver.ExecRequest{Command: append([]string{program}, args...)}
	}
}

// testExec runs commands in a task.
func testExec(h *harness) {
	task := h.newTask("serve")
	task.Env["GREETING"] = " a=b "
	x, probe := h.executor(task)
	if x == nil {
		return
	}
	if exit, err := x.Exec(h.ctx, task, probe("exit", "0")); !errors.Is(err, driver.ErrUnknown) {
		h.Errorf("exec in a task that never started: %+v, %v; want ErrUnknown", exit, err)
	}
	running := h.start(task)
	h.awaitLine(task, "ready")

	var out, errs strings.Builder
	e := probe("exit", "3", "bye")
	e.Stdout, e.Stderr = &out, &errs
	if exit, err := x.Exec(h.ctx, task, e); err != nil || exit.Code != 3 || out.String() != "bye\n" || errs.String() != "err:bye\n" {
		h.Errorf("exit 3: %+v, %v, %q, %q; want code 3, \"bye\" and \"err:bye\"", exit, err, &out, &errs)
	}
	if exit, err := x.Exec(h.ctx, task, probe("exit", "0", "unheard")); err != nil || !exit.Successful() {
		h.Errorf("without streams: %+v, %v; want success", exit, err)
	}

	var shown struct{ Args, Env []string }
	out.Reset()
	e = probe("show", "a b", "", "$HOME")
	e.Stdout = &out
	if _, err := x.Exec(h.ctx, task, e); err != nil || json.Unmarshal([]byte(out.String()), &shown) != nil ||
		!slices.Equal(shown.Args, []string{"a b", "", "$HOME"}) || !slices.Contains(shown.Env, "GREETING= a=b ") {
		h.Errorf("the command received %+v, %v; want its arguments and environment unchanged", shown, err)
	}

	text := numberedLines("word", 0, 100000)
	out.Reset()
	e = probe("echo")
	e.Stdin, e.Stdout = io.NopCloser(strings.NewReader(text)), &out
	if exit, err := x.Exec(h.ctx, task, e); err != nil || !exit.Successful() || out.String() != text {
		h.Errorf("echo: %+v, %v, %d bytes of %d; want success and the input", exit, err, out.Len(), len(text))
	}
	// An open stdin must not keep Exec from returning.
	typing, keys := io.Pipe()
	defer keys.Close()
	e = probe("exit", "0")
	e.Stdin = typing
	if exit, err := x.Exec(h.ctx, task, e); err != nil || !exit.Successful() {
		h.Errorf("with stdin left open: %+v, %v; want success", exit, err)
	}

	out.Reset()
	if exit, err := x.Exec(h.ctx, task, driver.ExecRequest{Command: []string{"no-such-program"}, Stdout: &out}); !errors.Is(err, driver.ErrInvalid) ||
		!strings.Contains(err.Error(), "no-such-program") || !strings.Contains(err.Error(), `"web"`) || out.Len() > 0 {
		h.Errorf("exec of a missing command: %+v, %v, %q; want ErrInvalid that names the command and task", exit, err, &out)
	}
	if got := Output(h, task, "stdout"); got != "ready\n" || running.isDone() {
		h.Errorf("task output = %q, exited = %v; want only \"ready\", false", got, running.isDone())
	}
}

// testExecCleanup checks that no processes remain after a command exits, is canceled, or its task
// exits.
func testExecCleanup(h *harness) {
	task := h.newTask("serve")
	x, probe := h.executor(task)
	if x == nil {
		return
	}
	running := h.start(task)
	h.awaitLine(task, "ready")
	file := func(name string) (hostPath, taskPath string) {
		return filepath.Join(task.AllocDir, "data", name), h.taskPath(task, "data/"+name)
	}

	hostPath, taskPath := file("orphan")
	if exit, err := x.Exec(h.ctx, task, probe("orphan", taskPath)); err != nil || exit.Code != 5 {
		h.Errorf("command exited with %+v, %v; want code 5", exit, err)
	}
	h.checkUnlocked(hostPath, true)

	begin := func(ctx context.Context, name string) (chan error, string) {
		hostPath, taskPath := file(name)
		outReader, outWriter := io.Pipe()
		e := probe("stubborn", taskPath)
		e.Stdout = outWriter
		done := make(chan error, 1)
		go func() {
			_, err := x.Exec(ctx, task, e)
			outWriter.Close()
			done <- err
		}()
		if line, err := bufio.NewReader(outReader).ReadString('\n'); line != "ready\n" {
			h.Fatalf("command printed %q: %v, %v; want \"ready\"", line, err, <-done)
		}
		go io.Copy(io.Discard, outReader)
		h.checkUnlocked(hostPath, false)
		return done, hostPath
	}
	ctx, cancel := context.WithCancel(h.ctx)
	done, hostPath := begin(ctx, "left")
	other, otherHostPath := begin(h.ctx, "stays")
	cancel()
	if err := <-done; !errors.Is(err, context.Canceled) {
		h.Errorf("after its context was canceled, exec returned %v; want context.Canceled", err)
	}
	h.checkUnlocked(hostPath, true)
	h.checkUnlocked(otherHostPath, false)
	if err := h.driver.Signal(h.ctx, task.ID, "SIGHUP"); err != nil {
		h.Error(err)
	}
	h.awaitLine(task, "got hangup")

	if err := h.driver.Signal(h.ctx, task.ID, "SIGTERM"); err != nil {
		h.Fatal(err)
	}
	if exit := running.exit(); exit.Code != 7 {
		h.Errorf("task exited with %+v, want code 7", exit)
	}
	<-other
	h.checkUnlocked(otherHostPath, true)
	if exit, err := x.Exec(h.ctx, task, probe("exit", "0")); !errors.Is(err, driver.ErrUnknown) {
		h.Errorf("exec in a task that has exited: %+v, %v; want ErrUnknown", exit, err)
	}
}

// testTerminal runs an interactive command with a TTY.
func testTerminal(h *harness) {
	task := h.newTask("serve")
	x, probe := h.executor(task)
	if x == nil {
		return
	}
	h.start(task)
	h.awaitLine(task, "ready")
	sizes := make(chan cluster.TerminalSize, 1)
	sizes <- cluster.TerminalSize{Height: 24, Width: 80}
	in, keyboard := io.Pipe()
	screenReader, screen := io.Pipe()
	e := probe("terminal")
	e.Stdin, e.Stdout, e.Terminal = in, screen, sizes
	var exit driver.Exit
	done := make(chan error, 1)
	go func() {
		var err error
		exit, err = x.Exec(h.ctx, task, e)
		screen.CloseWithError(err)
		done <- err
	}()
	lines := bufio.NewScanner(screenReader)
	expect := func(want string) bool {
		h.Helper()
		var seen []string
		for lines.Scan() {
			if line := strings.TrimSpace(lines.Text()); strings.Contains(line, want) {
				return true
			}
			seen = append(seen, lines.Text())
		}
		if !errors.Is(lines.Err(), errNoTerminal) {
			h.Errorf("terminal shows %q, want %q: %v", seen, want, lines.Err())
		}
		return false
	}
	if !expect("24x80 xterm") {
		return
	}
	sizes <- cluster.TerminalSize{Height: 50, Width: 10000}
	expect("50x10000 xterm")
	io.WriteString(keyboard, "\x03")
	expect("got interrupt")
	keyboard.Close()
	for lines.Scan() {
	}
	if err := <-done; err != nil || exit.Code != 4 {
		h.Errorf("command exited with %+v, %v; want code 4", exit, err)
	}
}

// testTaskTerminal runs tasks with a TTY. All output goes to stdout with CRLF line endings, and
// continues across agent restarts.
func testTaskTerminal(h *harness) {
	if h.config.Terminal == nil {
		h.Skip("the driver does not support task terminals")
	}
	short := h.newTask("exit", "7", "bye")
	h.config.Terminal(&short)
	if exit := h.start(short).exit(); exit.Code != 7 {
		h.Errorf("task exited with %+v, want code 7", exit)
	}
	if out, errs := Output(h, short, "stdout"), Output(h, short, "stderr"); out != "bye\r\nerr:bye\r\n" || errs != "" {
		h.Errorf("stdout = %q, stderr = %q; want both lines on stdout with CRLF", out, errs)
	}
	task := h.newTask("terminal")
	h.config.Terminal(&task)
	h.destroyOnCleanup(task)
	if err := h.driver.Start(h.ctx, task, nil); err != nil {
		h.Fatal(err)
	}
	first, kill := h.agentContext()
	watching := h.wait(first, h.driver, task.ID)
	h.awaitLine(task, "0x0 xterm\r")
	kill()
	<-watching.done
	h.driver = h.config.Open(h.T)
	waiting := h.wait(h.ctx, h.driver, task.ID)
	if err := h.driver.Signal(h.ctx, task.ID, "SIGINT"); err != nil {
		h.Error(err)
	}
	h.awaitLine(task, "got interrupt\r")
	if waiting.isDone() {
		h.Error("task exited early")
	}
	if err := h.driver.Signal(h.ctx, task.ID, "SIGKILL"); err != nil {
		h.Error(err)
	}
	waiting.exit()
	if out := Output(h, task, "stdout"); out != "0x0 xterm\r\ngot interrupt\r\n" {
		h.Errorf("output = %q, want \"0x0 xterm\" and \"got interrupt\"", out)
	}
}

func testSecrets(h *harness) {
	const secret = "s3cr3t-e9a1c7"
	task := h.newTask("serve")
	task.Env["DB_PASSWORD"] = secret
	h.start(task)
	h.awaitLine(task, "ready")
	lines, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		h.Fatal(err)
	}
	for _, path := range lines {
		if content, err := os.ReadFile(path); err == nil && strings.Contains(string(content), secret) {
			h.Errorf("%s contains the secret", path)
		}
	}
}

func testStats(h *harness) {
	task := h.newTask("work")
	waiting := h.start(task)
	h.awaitLine(task, "ready")
	Await(h, "the stats show usage", func() bool {
		stats, err := h.driver.Stats(h.ctx, task.ID)
		if err != nil {
			h.Fatal(err)
		}
		return stats.CPUTime > 50*time.Millisecond && stats.MemoryBytes > 16<<20 && stats.Pids >= 1
	})
	if err := h.driver.Signal(h.ctx, task.ID, "SIGTERM"); err != nil {
		h.Fatal(err)
	}
	waiting.exit()
	if stats, err := h.driver.Stats(h.ctx, task.ID); !errors.Is(err, driver.ErrUnknown) {
		h.Errorf("stats after exit: %+v, %v; want ErrUnknown", stats, err)
	}
}

func testConcurrent(h *harness) {
	var group sync.WaitGroup
	for i := range 6 {
		task := h.newTask("lines", fmt.Sprint(100+i))
		for range 3 { // concurrent starts of the same task
			group.Go(func() {
				if err := h.driver.Start(h.ctx, task, nil); err != nil {
					h.Errorf("task %d: start: %v", i, err)
					return
				}
				exit, err := h.driver.Wait(h.ctx, task.ID)
				if err != nil || !exit.Successful() {
					h.Errorf("task %d: %+v, %v; want success", i, exit, err)
				}
				if got, want := Output(h, task, "stdout"), numberedLines("out", 0, 100+i); got != want {
					h.Errorf("task %d: %d bytes of output, want %d", i, len(got), len(want))
				}
			})
		}
		h.destroyOnCleanup(task)
	}
	group.Wait()
}
