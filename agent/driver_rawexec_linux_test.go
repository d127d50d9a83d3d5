package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/rpc"
	"net/rpc/jsonrpc"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/internal/drivers"
	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/builtin"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/driver/drivertest"
	"github.com/cluster/cluster/driver/jail"
	"github.com/cluster/cluster/driver/rawexec"
	"github.com/cluster/cluster/internal/testhost"
)

// The test binary also acts as a node's processes. With envRole set, it is a supervisor or its
// agent, whose driver the test controls over a socket.
const (
	envRole       = "CLUSTER_TEST_ROLE"
	envNodeConfig = "CLUSTER_TEST_HOUSE" // a testNodeConfig as JSON
	envProbe      = "CLUSTER_TEST_PROBE" // path of a prebuilt probe
)

func TestMain(m *testing.M) {
	switch os.Getenv(envRole) {
	case "supervisor":
		os.Exit(runTestSupervisor())
	case "agent":
		os.Exit(runTestAgent())
	}
	// The simulations allocate quickly and keep little, so the default collects far too often.
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
	os.Exit(m.Run())
}

// testNodeConfig configures the processes of a testNode.
type testNodeConfig struct {
	Dir     string
	Options rawexec.Options
	CoreMHz int
	Environ []string // inherited by tasks
	// Containers, if set, selects the built-in runtime instead of raw_exec, and is its directory.
	Containers string
	// Jail, if set, selects the driver of package jail with that name.
	Jail string
	// Programs is a directory that is prepended to the agent's PATH.
	Programs string
}

func (c testNodeConfig) socket() string { return filepath.Join(c.Dir, "sock") }

func readNodeConfig() (c testNodeConfig) {
	if err := json.Unmarshal([]byte(os.Getenv(envNodeConfig)), &c); err != nil {
		panic(err)
	}
	return c
}

func runTestSupervisor() int {
	c := readNodeConfig()
	self, err := os.Executable()
	if err != nil {
		panic(err)
	}
	agentEnv := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, envRole+"=") })
	status, err := supervise.Run(context.Background(), supervise.Config{
		Dir: filepath.Join(c.Dir, "supervisor"), Agent: []string{self}, Env: append(agentEnv, envRole+"=agent"),
		StopTasks: true, Logger: slog.New(slog.NewTextHandler(os.Stderr, nil)),
	})
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	return status
}

// runTestAgent runs an agent that consists only of its driver.
func runTestAgent() int {
	c := readNodeConfig()
	client, err := supervise.Inherited()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 3
	}
	os.Setenv("PATH", c.Programs+":"+os.Getenv("PATH"))
	raw := rawexec.New(rawexec.Config{Processes: drivers.Processes{Client: client}, Options: c.Options, CoreMHz: c.CoreMHz, Environ: c.Environ})
	var drv supervisedDriver = raw
	if c.Jail != "" {
		own := jail.New(jail.Config{Name: c.Jail, Options: jail.DefaultOptions(), Processes: drivers.Processes{Client: client}})
		raw, drv = own.Driver, own
	}
	if c.Containers != "" {
		options := docker.DefaultOptions()
		own, err := builtin.New(builtin.Config{Docker: docker.Config{Options: options, Dir: c.Containers, CoreMHz: c.CoreMHz}, Processes: drivers.Processes{Client: client}})
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 3
		}
		raw, drv = own.Driver, own
	}
	service := rpc.NewServer()
	os.Remove(c.socket())
	listener, err := net.Listen("unix", c.socket())
	if err == nil {
		err = service.RegisterName("Driver", &driverService{drv, client.Mode()})
	}
	if err == nil {
		err = client.Ready(context.Background())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 4
	}
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go service.ServeCodec(jsonrpc.NewServerCodec(conn))
		}
	}()
	if err := drivers.ForwardExits(context.Background(), client, raw); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	return 5
}

// supervisedDriver is a driver whose tasks run under the supervisor.
type supervisedDriver interface {
	driver.Driver
	driver.Preparer
	driver.Executor
	driver.Freezer
	driver.NetworkJoiner
}

// driverService exposes a driver through net/rpc.
type driverService struct {
	d    supervisedDriver
	mode supervise.Mode
}

// DriverReply is the result of every method. net/rpc requires an exported type.
type DriverReply struct {
	State    cluster.DriverState
	Exit     driver.Exit
	Stats    driver.Stats
	PID      int
	Parent   int    // the supervisor's PID
	Limits   bool   // the supervisor enforces CPU and memory limits
	Text     string // the error message; empty on success
	Unknown  bool
	Invalid  bool
	Canceled bool
}

func (r *DriverReply) fail(err error) error {
	if err != nil {
		r.Text, r.Unknown, r.Invalid = err.Error(), errors.Is(err, driver.ErrUnknown), errors.Is(err, driver.ErrInvalid)
	}
	return nil
}

func (r *DriverReply) err() error {
	cause := errors.New("refused")
	switch {
	case r.Text == "":
		return nil
	case r.Unknown:
		cause = driver.ErrUnknown
	case r.Invalid:
		cause = driver.ErrInvalid
	case r.Canceled:
		cause = context.Canceled
	}
	return &remoteError{r.Text, cause}
}

type remoteError struct {
	text  string
	cause error
}

func (e *remoteError) Error() string { return e.text }
func (e *remoteError) Unwrap() error { return e.cause }

func (s *driverService) Fingerprint(_ string, a *DriverReply) error {
	a.Limits = slices.Contains(s.mode.Controllers, "cpu") && slices.Contains(s.mode.Controllers, "memory")
	a.PID, a.Parent, a.State = os.Getpid(), os.Getppid(), s.d.Fingerprint(context.Background())
	return nil
}

func (s *driverService) Start(t driver.Task, a *DriverReply) error {
	return a.fail(s.d.Start(context.Background(), t, nil))
}

func (s *driverService) Prepare(t driver.Task, a *DriverReply) error {
	return a.fail(s.d.Prepare(context.Background(), t, nil))
}

// ExecArgs is a command to run in a task. Each stream is a connection to Socket that starts with
// the stream's number.
type ExecArgs struct {
	Task    driver.Task
	Command []string
	Socket  string
	Streams [5]bool // which streams are used
}

// cancelStream cancels the command when it is closed. resizeStream carries terminal sizes.
const cancelStream, resizeStream = 3, 4

func (s *driverService) Exec(args ExecArgs, a *DriverReply) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	e := driver.ExecRequest{Command: args.Command}
	for i, wanted := range args.Streams {
		if !wanted {
			continue
		}
		conn, err := net.Dial("unix", args.Socket)
		if err != nil {
			return a.fail(err)
		}
		defer conn.Close()
		conn.Write([]byte{byte(i)})
		switch i {
		case 0:
			e.Stdin = conn
		case 1:
			e.Stdout = conn
		case 2:
			e.Stderr = conn
		case cancelStream:
			go func() {
				io.Copy(io.Discard, conn)
				cancel()
			}()
		case resizeStream:
			sizes := make(chan cluster.TerminalSize, 1)
			e.Terminal = sizes
			go func() {
				var size cluster.TerminalSize
				for in := json.NewDecoder(conn); in.Decode(&size) == nil && ctx.Err() == nil; {
					sizes <- size
				}
			}()
		}
	}
	exit, err := s.d.Exec(ctx, args.Task, e)
	a.Exit, a.Canceled = exit, errors.Is(err, context.Canceled)
	return a.fail(err)
}

func (s *driverService) Networks(_ string, a *DriverReply) error { return a.fail(s.d.Networks()) }

func (s *driverService) Wait(id string, a *DriverReply) (err error) {
	a.Exit, err = s.d.Wait(context.Background(), id)
	return a.fail(err)
}

func (s *driverService) Signal(args [2]string, a *DriverReply) error {
	return a.fail(s.d.Signal(context.Background(), args[0], args[1]))
}

// FreezeArgs are the arguments of Freeze.
type FreezeArgs struct {
	ID     string
	Frozen bool
}

func (s *driverService) Freeze(args FreezeArgs, a *DriverReply) error {
	return a.fail(s.d.Freeze(context.Background(), args.ID, args.Frozen))
}

func (s *driverService) Destroy(id string, a *DriverReply) error {
	return a.fail(s.d.Destroy(context.Background(), id))
}

func (s *driverService) Stats(id string, a *DriverReply) (err error) {
	a.Stats, err = s.d.Stats(context.Background(), id)
	return a.fail(err)
}

// testNode is a supervisor and its agent. It implements the driver interfaces by calling the
// current agent, and retries on the next agent if one is killed.
type testNode struct {
	t      testing.TB
	config testNodeConfig
	exited context.Context // done when the supervisor has exited; the cause says how
}

var (
	_ driver.Driver   = (*testNode)(nil)
	_ driver.Preparer = (*testNode)(nil)
	_ driver.Executor = (*testNode)(nil)

	_ driver.NetworkJoiner = (*testNode)(nil)
)

// testNodeTimeout is how long a supervisor may take to stop with all its tasks.
const testNodeTimeout = 90 * time.Second

// newTestNode starts a supervisor, which stops with its tasks when the test ends.
func newTestNode(t testing.TB, c testNodeConfig) *testNode {
	t.Helper()
	dir, err := os.MkdirTemp("", "house") // short enough for a socket path
	if err != nil {
		t.Fatal(err)
	}
	c.Dir = dir
	text, err := json.Marshal(c)
	if err != nil {
		t.Fatal(err)
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command(self)
	cmd.Env = append(os.Environ(), envRole+"=supervisor", envNodeConfig+"="+string(text))
	// By default the race detector delays each exit by one second.
	cmd.Env = append(cmd.Env, "GORACE=atexit_sleep_ms=0 "+os.Getenv("GORACE"))
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	canceled, end := context.WithCancelCause(context.Background())
	go func() {
		cmd.Wait()
		end(fmt.Errorf("the supervisor has ended: %v", cmd.ProcessState))
	}()
	node := &testNode{t: t, config: c, exited: canceled}
	t.Cleanup(func() {
		cmd.Process.Signal(syscall.SIGTERM)
		select {
		case <-canceled.Done():
		case <-time.After(testNodeTimeout):
			t.Errorf("the supervisor did not exit within %v", testNodeTimeout)
			cmd.Process.Signal(syscall.SIGABRT) // dumps all stacks
			<-canceled.Done()
		}
		if content, _ := os.ReadFile(log.Name()); t.Failed() {
			t.Logf("the supervisor and its agents wrote:\n%s", content)
		}
		os.RemoveAll(dir)
	})
	node.pid(t.Context())
	return node
}

// call invokes a method on the agent, retrying across agent restarts. It fails once the supervisor
// has exited.
func (node *testNode) call(ctx context.Context, method string, args any) (*DriverReply, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(node.exited, func() { cancel(context.Cause(node.exited)) })()
	ticker := time.NewTicker(5 * time.Millisecond)
	defer ticker.Stop()
	for {
		if conn, err := net.Dial("unix", node.config.socket()); err == nil {
			client := jsonrpc.NewClient(conn)
			var a DriverReply
			call := client.Go("Driver."+method, args, &a, make(chan *rpc.Call, 1))
			select {
			case <-ctx.Done():
			case <-call.Done:
			}
			client.Close()
			if ctx.Err() == nil && call.Error == nil {
				return &a, a.err()
			}
			if serverErr := rpc.ServerError(""); ctx.Err() == nil && errors.As(call.Error, &serverErr) {
				return nil, serverErr
			}
		}
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-ticker.C:
		}
	}
}

func (node *testNode) Fingerprint(ctx context.Context) cluster.DriverState {
	a, err := node.call(ctx, "Fingerprint", "")
	if err != nil {
		return cluster.DriverState{HealthDescription: err.Error()}
	}
	return a.State
}

func (node *testNode) Start(ctx context.Context, t driver.Task, _ func(string)) error {
	_, err := node.call(ctx, "Start", t)
	return err
}

func (node *testNode) Networks() error {
	_, err := node.call(node.t.Context(), "Networks", "")
	return err
}

func (node *testNode) Network(context.Context, cluster.ID, driver.Network) (string, error) {
	return "", nil
}
func (node *testNode) Disband(context.Context, cluster.ID) error { return nil }

func (node *testNode) Prepare(ctx context.Context, t driver.Task, _ func(string)) error {
	_, err := node.call(ctx, "Prepare", t)
	return err
}

func (node *testNode) Exec(ctx context.Context, t driver.Task, e driver.ExecRequest) (driver.Exit, error) {
	dir, err := os.MkdirTemp("", "exec")
	if err != nil {
		return driver.Exit{}, err
	}
	defer os.RemoveAll(dir)
	socket := filepath.Join(dir, "sock")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		return driver.Exit{}, err
	}
	defer listener.Close()
	args := ExecArgs{t, e.Command, socket, [5]bool{e.Stdin != nil, e.Stdout != nil, e.Stderr != nil, true, e.Terminal != nil}}
	var streams sync.WaitGroup
	streams.Go(func() {
		for _, used := range args.Streams {
			if !used {
				continue
			}
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			which := make([]byte, 1)
			io.ReadFull(conn, which)
			streams.Go(func() {
				switch which[0] {
				case 0:
					go func() {
						io.Copy(conn, e.Stdin)
						conn.(*net.UnixConn).CloseWrite()
					}()
					io.Copy(io.Discard, conn)
					e.Stdin.Close()
				case 1:
					io.Copy(e.Stdout, conn)
				case 2:
					io.Copy(e.Stderr, conn)
				case resizeStream:
					closed := make(chan struct{})
					go func() {
						io.Copy(io.Discard, conn)
						close(closed)
					}()
					for more := true; more; {
						select {
						case size := <-e.Terminal:
							json.NewEncoder(conn).Encode(size)
						case <-closed:
							more = false
						}
					}
				case cancelStream:
					stop := context.AfterFunc(ctx, func() { conn.Close() })
					io.Copy(io.Discard, conn)
					stop()
				}
				conn.Close()
			})
		}
	})
	a, err := node.call(context.WithoutCancel(ctx), "Exec", args)
	if err != nil { // otherwise every stream has connected, but some may not be accepted yet
		listener.Close()
	}
	streams.Wait()
	if err != nil {
		return driver.Exit{}, err
	}
	return a.Exit, nil
}

func (node *testNode) Wait(ctx context.Context, id string) (driver.Exit, error) {
	a, err := node.call(ctx, "Wait", id)
	if err != nil {
		return driver.Exit{}, err
	}
	return a.Exit, nil
}

func (node *testNode) Signal(ctx context.Context, id, signal string) error {
	_, err := node.call(ctx, "Signal", [2]string{id, signal})
	return err
}

func (node *testNode) Freeze(ctx context.Context, id string, frozen bool) error {
	_, err := node.call(ctx, "Freeze", FreezeArgs{id, frozen})
	return err
}

func (node *testNode) Destroy(ctx context.Context, id string) error {
	_, err := node.call(ctx, "Destroy", id)
	return err
}

func (node *testNode) Stats(ctx context.Context, id string) (driver.Stats, error) {
	a, err := node.call(ctx, "Stats", id)
	if err != nil {
		return driver.Stats{}, err
	}
	return a.Stats, nil
}

// enforcesLimits reports whether the supervisor can enforce CPU and memory limits.
func (node *testNode) enforcesLimits() bool {
	node.t.Helper()
	a, err := node.call(node.t.Context(), "Fingerprint", "")
	if err != nil {
		node.t.Fatal(err)
	}
	return a.Limits
}

// pid returns the agent's PID.
func (node *testNode) pid(ctx context.Context) int {
	node.t.Helper()
	ctx, cancel := context.WithTimeout(ctx, testNodeTimeout)
	defer cancel()
	a, err := node.call(ctx, "Fingerprint", "")
	if err != nil {
		node.t.Fatalf("the agent does not respond: %v", err)
	}
	return a.PID
}

// killAgent kills the agent and waits for the next one.
func (node *testNode) killAgent() {
	node.t.Helper()
	pid := node.pid(node.t.Context())
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		node.t.Fatal(err)
	}
	drivertest.Await(node.t, "the agent has restarted", func() bool { return node.pid(node.t.Context()) != pid })
}

// restartableDriver is a driver in an agent process that a test can kill.
type restartableDriver interface {
	driver.Driver
	killAgent()
}

// openOrRestart returns a drivertest.Config.Open that is safe for parallel subtests. The first call
// in a subtest starts a node; each later call kills that node's agent and waits for the next one.
func openOrRestart[D restartableDriver](start func(*testing.T) D) func(*testing.T) driver.Driver {
	var nodes sync.Map // *testing.T to D
	return func(t *testing.T) driver.Driver {
		if node, ok := nodes.Load(t); ok {
			node.(D).killAgent()
			return node.(D)
		}
		node := start(t)
		nodes.Store(t, node)
		return node
	}
}

// probeCommand returns a function that makes a task run the probe. It builds the probe unless
// envProbe is set.
func probeCommand(t testing.TB) func(task *driver.Task, args ...string) {
	t.Helper()
	probe := os.Getenv(envProbe)
	if probe == "" {
		probe = drivertest.Probe(t)
	}
	return func(task *driver.Task, args ...string) {
		list := make([]any, len(args))
		for i := range args {
			list[i] = args[i]
		}
		task.Config = map[string]any{"command": probe, "args": list}
	}
}

// TestRawExec runs the driver conformance suite for raw_exec under a real supervisor. The agent is
// killed whenever the suite reopens the driver.
func TestRawExec(t *testing.T) {
	t.Parallel()
	drivertest.Test(t, drivertest.Config{
		Parallel: true,
		Open: openOrRestart(func(t *testing.T) *testNode {
			return newTestNode(t, testNodeConfig{Options: rawexec.Options{Enabled: true}})
		}),
		Command: probeCommand(t),
	})
}

// A call must fail once the supervisor is gone, even without a deadline.
func TestDriverCallFailsAfterSupervisorExit(t *testing.T) {
	t.Parallel()
	node := newTestNode(t, testNodeConfig{Options: rawexec.Options{Enabled: true}})
	a, err := node.call(t.Context(), "Fingerprint", "")
	if err != nil {
		t.Fatal(err)
	}
	if err := syscall.Kill(a.Parent, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	err = node.Destroy(context.Background(), "gone") // the agent may still be running and return the error itself
	if err == nil || !strings.Contains(err.Error(), "the supervisor has ended: signal: killed") && !strings.Contains(err.Error(), supervise.ErrGone.Error()) {
		t.Errorf("call after the supervisor exited: %v, want an error that reports the exit", err)
	}
}

// TestRawExecHardLimits checks CPU throttling at a tenth of a core, and the OOM kill at the memory
// limit.
func TestRawExecHardLimits(t *testing.T) {
	t.Parallel()
	testhost.NeedsRoot(t)
	core := work.CoreMHz(0)
	if got := work.CoreMHz(500 * runtime.NumCPU()); got != 500 {
		t.Errorf("CoreMHz = %d, want 500", got)
	}
	node := newTestNode(t, testNodeConfig{Options: rawexec.Options{Enabled: true, HardLimits: true}, CoreMHz: core})
	testhost.NeedsCgroups(t, "cpu", "memory")
	if !node.enforcesLimits() {
		t.Fatal("the supervisor does not enforce CPU and memory limits")
	}
	command := probeCommand(t)
	task := drivertest.Task(t, "web")
	command(&task, "work")
	task.Resources = cluster.Resources{CPU: core / 10, MemoryMB: 128}
	start := time.Now()
	if err := node.Start(t.Context(), task, nil); err != nil {
		t.Fatal(err)
	}
	var stats driver.Stats
	drivertest.Await(t, "the task is throttled", func() (throttled bool) {
		var err error
		if stats, err = node.Stats(t.Context(), task.ID); err != nil {
			t.Fatal(err)
		}
		return stats.ThrottledPeriods >= 10 && stats.ThrottledTime > 0
	})
	if elapsed := time.Since(start); stats.CPUTime > elapsed/5 {
		t.Errorf("used %v of CPU in %v, want at most a fifth with a limit of 0.1 cores", stats.CPUTime, elapsed)
	}

	greedy := drivertest.Task(t, "web")
	command(&greedy, "eat", "256")
	if err := node.Start(t.Context(), greedy, nil); err != nil {
		t.Fatal(err)
	}
	exit, err := node.Wait(t.Context(), greedy.ID)
	if err != nil || !exit.OOMKilled || exit.Successful() {
		t.Errorf("task over its memory limit: exit = %+v, %v; want an OOM kill", exit, err)
	}
}

// TestRawExecUnprivileged runs TestRawExec as an unprivileged user.
func TestRawExecUnprivileged(t *testing.T) {
	testhost.Slow(t)
	t.Parallel()
	testhost.NeedsRoot(t)
	runAs(t, 65534, "^TestRawExec$")
}

// runAs runs tests of this binary as another user.
func runAs(t *testing.T, uid int, tests string) {
	t.Helper()
	dir, err := os.MkdirTemp("", "as")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for _, program := range []struct{ from, to string }{{self, "self"}, {drivertest.Probe(t), "probe"}} {
		content, err := os.ReadFile(program.from)
		if err != nil {
			t.Fatal(err)
		}
		writeExecutable(t, filepath.Join(dir, program.to), content)
	}
	if err := errors.Join(os.Chmod(dir, 0o755), os.Chown(dir, uid, uid)); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(filepath.Join(dir, "self"), "-test.run", tests, "-test.v")
	if deadline, ok := t.Deadline(); ok { // time out first, so that the child prints its stacks
		cmd.Args = append(cmd.Args, "-test.timeout", (time.Until(deadline) * 9 / 10).String())
	}
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "TMPDIR="+dir, "HOME="+dir, envProbe+"="+filepath.Join(dir, "probe"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(uid), Gid: uint32(uid)}}
	out, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "\n--- PASS") {
		t.Errorf("as user %d: %v\n%s", uid, err, out)
	}
}

// writeExecutable writes a file that can be executed at once. It blocks forks, because another
// test's child could inherit the open file and cause "text file busy".
func writeExecutable(t *testing.T, path string, content []byte) {
	t.Helper()
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	if err := os.WriteFile(path, content, 0o755); err != nil {
		t.Fatal(err)
	}
}
