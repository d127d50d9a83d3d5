//go:build unix

// This file has the test harness and the helpers for driver tests.

package drivertest

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sort"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/rawexec"
	"github.com/cluster/cluster/internal/testhost"
)

// testTimeout limits every wait in the suite. It is generous because test hosts are busy. Emulated
// hosts raise it with CLUSTER_TEST_PATIENCE.
var testTimeout = func() time.Duration {
	if timeout, err := time.ParseDuration(os.Getenv("CLUSTER_TEST_PATIENCE")); err == nil {
		return timeout
	}
	return 90 * time.Second
}()

// Probe returns the path of the static binary that the suite's tasks run. The binary is built once
// per process; each call gets its own copy, which is removed when the test ends.
func Probe(t testing.TB) string {
	t.Helper()
	binary, err := buildProbe()
	if err != nil {
		t.Fatalf("build the probe: %v", err)
	}
	path := filepath.Join(t.TempDir(), "probe")
	// A child forked during the write would inherit the open file, and executing the probe would
	// fail with ETXTBSY.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	if err := os.WriteFile(path, binary, 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}

// buildProbe returns the contents of the probe binary and leaves no file behind.
var buildProbe = sync.OnceValues(func() ([]byte, error) {
	dir, err := os.MkdirTemp("", "probe")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "probe")
	if err := testhost.Build("github.com/cluster/cluster/driver/drivertest/probe", path); err != nil {
		return nil, err
	}
	return os.ReadFile(path)
})

// Task returns a task in a new allocation, complete except for Config. Its directories are removed
// when the test ends.
func Task(t testing.TB, name string) driver.Task {
	t.Helper()
	var alloc, node cluster.ID
	rand.Read(alloc[:])
	rand.Read(node[:])
	root := t.TempDir()
	dirs := map[string]string{}
	for _, dir := range []string{"alloc", "alloc/logs", "alloc/data", name + "/local", name + "/secrets"} {
		dirs[dir] = filepath.Join(root, dir)
		if err := os.MkdirAll(dirs[dir], 0o777); err != nil {
			t.Fatal(err)
		}
	}
	return driver.Task{
		ID:        fmt.Sprintf("%s/%s/0", alloc, name),
		AllocID:   alloc,
		Namespace: "default",
		JobID:     "suite",
		Group:     "group",
		Name:      name,
		NodeID:    node,
		NodeName:  "node",
		Env:       map[string]string{"PATH": os.Getenv("PATH")},
		Resources: cluster.Resources{CPU: 500, MemoryMB: 128},
		AllocDir:  dirs["alloc"], LocalDir: dirs[name+"/local"], SecretsDir: dirs[name+"/secrets"],
		LogConfig: cluster.LogConfig{MaxFiles: 10, MaxFileSizeMB: 10},
	}
}

// Output returns the retained logs of a task's stream ("stdout" or "stderr"), oldest first.
func Output(t testing.TB, task driver.Task, stream string) string {
	t.Helper()
	var all strings.Builder
	for _, path := range logFiles(t, task, stream) {
		content, err := os.ReadFile(path)
		if err != nil && !os.IsNotExist(err) {
			t.Fatal(err)
		}
		all.Write(content)
	}
	return all.String()
}

// logFiles returns the paths of a stream's log files, oldest first.
func logFiles(t testing.TB, task driver.Task, stream string) []string {
	t.Helper()
	prefix := filepath.Join(task.AllocDir, "logs", task.Name+"."+stream+".")
	paths, err := filepath.Glob(prefix + "*")
	if err != nil {
		t.Fatal(err)
	}
	number := func(path string) int {
		n, err := strconv.Atoi(strings.TrimPrefix(path, prefix))
		if err != nil {
			t.Fatalf("log file %s is not numbered", path)
		}
		return n
	}
	sort.Slice(paths, func(i, j int) bool { return number(paths[i]) < number(paths[j]) })
	return paths
}

// Await polls until cond returns true, and fails the test on timeout.
func Await(t testing.TB, what string, cond func() bool) {
	t.Helper()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	deadline := time.After(testTimeout)
	for !cond() {
		select {
		case <-tick.C:
		case <-deadline:
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// harness holds the driver under test.
type harness struct {
	*testing.T
	config Config
	driver driver.Driver
	ctx    context.Context
}

func newHarness(t *testing.T, c Config) *harness {
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	if c.Open == nil {
		c.Open = pluginOpener(t, c)
	}
	return &harness{T: t, config: c, driver: c.Open(t), ctx: ctx}
}

// pluginOpener returns a function that opens the plugin as successive agents on one node would.
func pluginOpener(t *testing.T, c Config) func(*testing.T) driver.Driver {
	options, err := c.Plugin.DecodeOptions(c.Options)
	if err != nil {
		t.Fatalf("options: %v", err)
	}
	processes := Processes(t)
	host := driver.Host{Options: options, Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}
	rand.Read(host.NodeID[:])
	host.Processes = func(command func(driver.Task) (driver.Command, error), programs ...string) driver.Driver {
		return processes(rawexec.Config{Name: c.Plugin.Name, Command: command, Programs: programs, Options: rawexec.Options{Enabled: true}})
	}
	return func(t *testing.T) driver.Driver {
		t.Helper()
		d, err := c.Plugin.Open(host)
		if err != nil {
			t.Fatalf("open the driver: %v", err)
		}
		return d
	}
}

// newTask returns a task that runs the probe.
func (h *harness) newTask(args ...string) driver.Task {
	h.Helper()
	task := Task(h, "web")
	h.config.Command(&task, args...)
	return task
}

// start starts the task and calls Wait in the background, as an agent does. The task is destroyed
// when the test ends.
func (h *harness) start(task driver.Task) *pendingWait {
	h.Helper()
	h.destroyOnCleanup(task)
	if err := h.driver.Start(h.ctx, task, nil); err != nil {
		h.Fatalf("start: %v", err)
	}
	return h.wait(h.ctx, h.driver, task.ID)
}

// destroyOnCleanup destroys the task when the test ends.
func (h *harness) destroyOnCleanup(task driver.Task) {
	h.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
		defer cancel()
		if err := h.driver.Destroy(ctx, task.ID); err != nil {
			h.Errorf("destroy during cleanup: %v", err)
		}
	})
}

// run starts the probe and waits for it to exit.
func (h *harness) run(args ...string) (driver.Task, driver.Exit) {
	h.Helper()
	task := h.newTask(args...)
	return task, h.start(task).exit()
}

// awaitLine waits until the task has written the line to stdout.
func (h *harness) awaitLine(task driver.Task, line string) {
	h.Helper()
	Await(h, "the task prints "+strconv.Quote(line), func() bool {
		return strings.Contains("\n"+Output(h, task, "stdout"), "\n"+line+"\n")
	})
}

// taskPath returns the path at which the task sees a file in its allocation directory.
func (h *harness) taskPath(task driver.Task, name string) string {
	dir := task.AllocDir
	if m, ok := h.driver.(driver.Mounter); ok {
		dir = m.Mounts().AllocDir
	}
	return filepath.Join(dir, name)
}

// agentContext returns a context whose cancellation simulates killing the agent.
func (h *harness) agentContext() (context.Context, context.CancelFunc) {
	ctx, kill := context.WithCancel(h.ctx)
	h.Cleanup(kill)
	return ctx, kill
}

// pendingWait is a Wait call running in the background.
type pendingWait struct {
	t      *testing.T
	done   chan struct{}
	result driver.Exit
	err    error
}

func (h *harness) wait(ctx context.Context, d driver.Driver, id string) *pendingWait {
	p := &pendingWait{t: h.T, done: make(chan struct{})}
	go func() {
		defer close(p.done)
		p.result, p.err = d.Wait(ctx, id)
	}()
	h.Cleanup(func() { <-p.done })
	return p
}

// checkDestroyed checks the result of a Wait that was concurrent with Destroy.
func (p *pendingWait) checkDestroyed() {
	p.t.Helper()
	<-p.done
	if p.err == nil && p.result.Successful() || p.err != nil && !errors.Is(p.err, driver.ErrUnknown) {
		p.t.Errorf("wait returned %+v, %v; want a failed exit or ErrUnknown", p.result, p.err)
	}
}

func (p *pendingWait) exit() driver.Exit {
	p.t.Helper()
	<-p.done
	if p.err != nil {
		p.t.Fatalf("wait: %v", p.err)
	}
	return p.result
}

func (p *pendingWait) isDone() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}
