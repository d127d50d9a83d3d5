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

	"github.com/cluster/cluster/agent/internal/agenttest"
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
)

// The test binary plays the processes of a node, too: with envRole it is a supervisor, or the agent that this starts, whose
// raw_exec driver obeys the test over a socket.
const (
	envRole  = "CLUSTER_TEST_ROLE"
	envHouse = "CLUSTER_TEST_HOUSE" // a house's configuration
	envProbe = "CLUSTER_TEST_PROBE" // the probe's path where it is built already
)

func TestMain(m *testing.M) {
	switch os.Getenv(envRole) {
	case "supervisor":
		os.Exit(superviseHouse())
	case "agent":
		os.Exit(keepHouse())
	}
	// The simulations allocate quickly and keep little, so the default collects far too often.
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
	os.Exit(m.Run())
}

// houseConfig is what the processes of a house are told.
type houseConfig struct {
	Dir     string
	Options rawexec.Options
	CoreMHz int
	Environ []string // that tasks inherit
	// Containers is the folder of the driver that makes containers of its tasks; "": the house has that of raw_exec.
	Containers string
	// Jail is the one of package jail's drivers that the house has; "": none of them.
	Jail string
	// Programs is a folder whose programs the agent finds before the machine's.
	Programs string
}

func (c houseConfig) socket() string { return filepath.Join(c.Dir, "sock") }

func readHouse() (c houseConfig) {
	if err := json.Unmarshal([]byte(os.Getenv(envHouse)), &c); err != nil {
		panic(err)
	}
	return c
}

func superviseHouse() int {
	c := readHouse()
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

// keepHouse is an agent that is nothing but its driver.
func keepHouse() int {
	c := readHouse()
	client, err := supervise.Inherited()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 3
	}
	os.Setenv("PATH", c.Programs+":"+os.Getenv("PATH"))
	raw := rawexec.New(rawexec.Config{Processes: drivers.Processes{Client: client}, Options: c.Options, CoreMHz: c.CoreMHz, Environ: c.Environ})
	var lives livingDriver = raw
	if c.Jail != "" {
		own := jail.New(jail.Config{Name: c.Jail, Options: jail.DefaultOptions(), Processes: drivers.Processes{Client: client}})
		raw, lives = own.Driver, own
	}
	if c.Containers != "" {
		options := docker.DefaultOptions()
		own, err := builtin.New(builtin.Config{Docker: docker.Config{Options: options, Dir: c.Containers, CoreMHz: c.CoreMHz}, Processes: drivers.Processes{Client: client}})
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 3
		}
		raw, lives = own.Driver, own
	}
	service := rpc.NewServer()
	os.Remove(c.socket())
	listener, err := net.Listen("unix", c.socket())
	if err == nil {
		err = service.RegisterName("Driver", &served{lives, client.Mode()})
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

// livingDriver is one whose tasks are the supervisor's.
type livingDriver interface {
	driver.Driver
	driver.Preparer
	driver.Executor
	driver.Freezer
	driver.Networker
}

// served is a driver as net/rpc serves it.
type served struct {
	d    livingDriver
	mode supervise.Mode
}

// Answer is what any verb returns; net/rpc wants its name exported.
type Answer struct {
	State    cluster.DriverState
	Exit     driver.Exit
	Stats    driver.Stats
	PID      int
	Parent   int    // the supervisor's PID
	Limits   bool   // the supervisor enforces those of cpu and memory
	Text     string // of the error, "" if there is none
	Unknown  bool
	Invalid  bool
	Canceled bool
}

func (a *Answer) fail(err error) error {
	if err != nil {
		a.Text, a.Unknown, a.Invalid = err.Error(), errors.Is(err, driver.ErrUnknown), errors.Is(err, driver.ErrInvalid)
	}
	return nil
}

func (a *Answer) err() error {
	cause := errors.New("refused")
	switch {
	case a.Text == "":
		return nil
	case a.Unknown:
		cause = driver.ErrUnknown
	case a.Invalid:
		cause = driver.ErrInvalid
	case a.Canceled:
		cause = context.Canceled
	}
	return &remoteError{a.Text, cause}
}

type remoteError struct {
	text  string
	cause error
}

func (e *remoteError) Error() string { return e.text }
func (e *remoteError) Unwrap() error { return e.cause }

func (s *served) Fingerprint(_ string, a *Answer) error {
	a.Limits = slices.Contains(s.mode.Controllers, "cpu") && slices.Contains(s.mode.Controllers, "memory")
	a.PID, a.Parent, a.State = os.Getpid(), os.Getppid(), s.d.Fingerprint(context.Background())
	return nil
}

func (s *served) Start(t driver.Task, a *Answer) error {
	return a.fail(s.d.Start(context.Background(), t, nil))
}

func (s *served) Prepare(t driver.Task, a *Answer) error {
	return a.fail(s.d.Prepare(context.Background(), t, nil))
}

// ErrandArgs is a command for a task; its streams are connections to a socket, each of which begins with its number.
type ErrandArgs struct {
	Task    driver.Task
	Command []string
	Socket  string
	Streams [5]bool // which there are
}

// waitingStream lasts for as long as somebody waits; sizesStream brings the sizes of a terminal.
const waitingStream, sizesStream = 3, 4

func (s *served) Exec(args ErrandArgs, a *Answer) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	e := driver.Errand{Command: args.Command}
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
		case waitingStream:
			go func() {
				io.Copy(io.Discard, conn)
				cancel()
			}()
		case sizesStream:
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

func (s *served) Networks(_ string, a *Answer) error { return a.fail(s.d.Networks()) }

func (s *served) Wait(id string, a *Answer) (err error) {
	a.Exit, err = s.d.Wait(context.Background(), id)
	return a.fail(err)
}

func (s *served) Signal(args [2]string, a *Answer) error {
	return a.fail(s.d.Signal(context.Background(), args[0], args[1]))
}

// FreezeArgs is what Freeze is called with.
type FreezeArgs struct {
	ID     string
	Frozen bool
}

func (s *served) Freeze(args FreezeArgs, a *Answer) error {
	return a.fail(s.d.Freeze(context.Background(), args.ID, args.Frozen))
}

func (s *served) Destroy(id string, a *Answer) error {
	return a.fail(s.d.Destroy(context.Background(), id))
}

func (s *served) Stats(id string, a *Answer) (err error) {
	a.Stats, err = s.d.Stats(context.Background(), id)
	return a.fail(err)
}

// house is a supervisor and its agent. It is the driver of whatever agent there is: what was asked of one that is killed is
// asked again of the next.
type house struct {
	t      testing.TB
	config houseConfig
	ended  context.Context // done when the supervisor has ended; its cause says how
}

var (
	_ driver.Driver   = (*house)(nil)
	_ driver.Preparer = (*house)(nil)
	_ driver.Executor = (*house)(nil)

	_ driver.Networker = (*house)(nil)
)

// housePatience is how long a supervisor may take to end with all its tasks.
const housePatience = 90 * time.Second

// newHouse starts a supervisor, which ends with the test, and all its tasks with it.
func newHouse(t testing.TB, c houseConfig) *house {
	t.Helper()
	dir, err := os.MkdirTemp("", "house") // short enough for a socket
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
	cmd.Env = append(os.Environ(), envRole+"=supervisor", envHouse+"="+string(text))
	// By default the race detector delays each exit by one second.
	cmd.Env = append(cmd.Env, "GORACE=atexit_sleep_ms=0 "+os.Getenv("GORACE"))
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended, end := context.WithCancelCause(context.Background())
	go func() {
		cmd.Wait()
		end(fmt.Errorf("the supervisor has ended: %v", cmd.ProcessState))
	}()
	h := &house{t: t, config: c, ended: ended}
	t.Cleanup(func() {
		cmd.Process.Signal(syscall.SIGTERM)
		select {
		case <-ended.Done():
		case <-time.After(housePatience):
			t.Errorf("the supervisor has not ended in %v", housePatience)
			cmd.Process.Signal(syscall.SIGABRT) // with all stacks
			<-ended.Done()
		}
		if content, _ := os.ReadFile(log.Name()); t.Failed() {
			t.Logf("the supervisor and its agents wrote:\n%s", content)
		}
		os.RemoveAll(dir)
	})
	h.pid(t.Context())
	return h
}

// call asks the agent, however often it is killed meanwhile. There is none any more when the supervisor has ended.
func (h *house) call(ctx context.Context, verb string, args any) (*Answer, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(h.ended, func() { cancel(context.Cause(h.ended)) })()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		if conn, err := net.Dial("unix", h.config.socket()); err == nil {
			client := jsonrpc.NewClient(conn)
			var a Answer
			call := client.Go("Driver."+verb, args, &a, make(chan *rpc.Call, 1))
			select {
			case <-ctx.Done():
			case <-call.Done:
			}
			client.Close()
			if ctx.Err() == nil && call.Error == nil {
				return &a, a.err()
			}
			if refused := rpc.ServerError(""); ctx.Err() == nil && errors.As(call.Error, &refused) {
				return nil, refused
			}
		}
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-tick.C:
		}
	}
}

func (h *house) Fingerprint(ctx context.Context) cluster.DriverState {
	a, err := h.call(ctx, "Fingerprint", "")
	if err != nil {
		return cluster.DriverState{HealthDescription: err.Error()}
	}
	return a.State
}

func (h *house) Start(ctx context.Context, t driver.Task, _ func(string)) error {
	_, err := h.call(ctx, "Start", t)
	return err
}

func (h *house) Networks() error {
	_, err := h.call(h.t.Context(), "Networks", "")
	return err
}

func (h *house) Network(context.Context, cluster.ID, driver.Network) (string, error) { return "", nil }
func (h *house) Disband(context.Context, cluster.ID) error                           { return nil }

func (h *house) Prepare(ctx context.Context, t driver.Task, _ func(string)) error {
	_, err := h.call(ctx, "Prepare", t)
	return err
}

func (h *house) Exec(ctx context.Context, t driver.Task, e driver.Errand) (driver.Exit, error) {
	dir, err := os.MkdirTemp("", "errand")
	if err != nil {
		return driver.Exit{}, err
	}
	defer os.RemoveAll(dir)
	socket := filepath.Join(dir, "sock")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		return driver.Exit{}, err
	}
	var streams sync.WaitGroup
	streams.Go(func() {
		for {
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
				case sizesStream:
					gone := make(chan struct{})
					go func() {
						io.Copy(io.Discard, conn)
						close(gone)
					}()
					for more := true; more; {
						select {
						case size := <-e.Terminal:
							json.NewEncoder(conn).Encode(size)
						case <-gone:
							more = false
						}
					}
				case waitingStream:
					stop := context.AfterFunc(ctx, func() { conn.Close() })
					io.Copy(io.Discard, conn)
					stop()
				}
				conn.Close()
			})
		}
	})
	a, err := h.call(context.WithoutCancel(ctx), "Exec", ErrandArgs{t, e.Command, socket, [5]bool{e.Stdin != nil, e.Stdout != nil, e.Stderr != nil, true, e.Terminal != nil}})
	listener.Close()
	streams.Wait()
	if err != nil {
		return driver.Exit{}, err
	}
	return a.Exit, nil
}

func (h *house) Wait(ctx context.Context, id string) (driver.Exit, error) {
	a, err := h.call(ctx, "Wait", id)
	if err != nil {
		return driver.Exit{}, err
	}
	return a.Exit, nil
}

func (h *house) Signal(ctx context.Context, id, signal string) error {
	_, err := h.call(ctx, "Signal", [2]string{id, signal})
	return err
}

func (h *house) Freeze(ctx context.Context, id string, frozen bool) error {
	_, err := h.call(ctx, "Freeze", FreezeArgs{id, frozen})
	return err
}

func (h *house) Destroy(ctx context.Context, id string) error {
	_, err := h.call(ctx, "Destroy", id)
	return err
}

func (h *house) Stats(ctx context.Context, id string) (driver.Stats, error) {
	a, err := h.call(ctx, "Stats", id)
	if err != nil {
		return driver.Stats{}, err
	}
	return a.Stats, nil
}

// limits reports whether the supervisor can enforce those of cpu and memory.
func (h *house) limits() bool {
	h.t.Helper()
	a, err := h.call(h.t.Context(), "Fingerprint", "")
	if err != nil {
		h.t.Fatal(err)
	}
	return a.Limits
}

// pid is the agent's.
func (h *house) pid(ctx context.Context) int {
	h.t.Helper()
	ctx, cancel := context.WithTimeout(ctx, housePatience)
	defer cancel()
	a, err := h.call(ctx, "Fingerprint", "")
	if err != nil {
		h.t.Fatalf("the agent does not answer: %v", err)
	}
	return a.PID
}

// crash kills the agent and waits for the next.
func (h *house) crash() {
	h.t.Helper()
	pid := h.pid(h.t.Context())
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		h.t.Fatal(err)
	}
	drivertest.Await(h.t, "there is another agent", func() bool { return h.pid(h.t.Context()) != pid })
}

// restartableDriver is a driver in an agent process that a test can kill.
type restartableDriver interface {
	driver.Driver
	crash()
}

// openOrRestart returns a drivertest.Config.Open that is safe for parallel subtests. The first call
// in a subtest starts a node; each later call kills that node's agent and waits for the next one.
func openOrRestart[D restartableDriver](start func(*testing.T) D) func(*testing.T) driver.Driver {
	var nodes sync.Map // *testing.T to D
	return func(t *testing.T) driver.Driver {
		if node, ok := nodes.Load(t); ok {
			node.(D).crash()
			return node.(D)
		}
		node := start(t)
		nodes.Store(t, node)
		return node
	}
}

// runProbe makes the task run the probe, which it builds unless the environment has it.
func runProbe(t testing.TB) func(task *driver.Task, args ...string) {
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

// TestRawExec is the drivers' suite for raw_exec as it is in a node: below a supervisor, whose agent is killed wherever the
// suite wants another.
func TestRawExec(t *testing.T) {
	t.Parallel()
	drivertest.Test(t, drivertest.Config{
		Parallel: true,
		Open: openOrRestart(func(t *testing.T) *house {
			return newHouse(t, houseConfig{Options: rawexec.Options{Enabled: true}})
		}),
		Command: runProbe(t),
	})
}

// TestHouseFallsDown asks an agent that there is no more: nobody waits for it, however much time there would be.
func TestHouseFallsDown(t *testing.T) {
	t.Parallel()
	h := newHouse(t, houseConfig{Options: rawexec.Options{Enabled: true}})
	a, err := h.call(t.Context(), "Fingerprint", "")
	if err != nil {
		t.Fatal(err)
	}
	if err := syscall.Kill(a.Parent, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	err = h.Destroy(context.Background(), "gone") // the agent may still be there to say so
	if err == nil || !strings.Contains(err.Error(), "the supervisor has ended: signal: killed") && !strings.Contains(err.Error(), supervise.ErrGone.Error()) {
		t.Errorf("asked of a house that is down: %v", err)
	}
}

// TestRawExecHardLimits gives a task a tenth of a core, of which it wants all.
func TestRawExecHardLimits(t *testing.T) {
	t.Parallel()
	agenttest.NeedsRoot(t)
	core := work.CoreMHz(0)
	if got := work.CoreMHz(500 * runtime.NumCPU()); got != 500 {
		t.Errorf("a machine of 500 MHz for each core has cores of %d", got)
	}
	h := newHouse(t, houseConfig{Options: rawexec.Options{Enabled: true, HardLimits: true}, CoreMHz: core})
	if !h.limits() {
		t.Skip("there are no cgroups for cpu and memory here")
	}
	command := runProbe(t)
	task := drivertest.Task(t, "web")
	command(&task, "work")
	task.Resources = cluster.Resources{CPU: core / 10, MemoryMB: 128}
	began := time.Now()
	if err := h.Start(t.Context(), task, nil); err != nil {
		t.Fatal(err)
	}
	var stats driver.Stats
	drivertest.Await(t, "the task is throttled", func() (throttled bool) {
		var err error
		if stats, err = h.Stats(t.Context(), task.ID); err != nil {
			t.Fatal(err)
		}
		return stats.ThrottledPeriods >= 10 && stats.ThrottledTime > 0
	})
	if lived := time.Since(began); stats.CPUTime > lived/5 {
		t.Errorf("with a tenth of a core it used %v in %v", stats.CPUTime, lived)
	}

	greedy := drivertest.Task(t, "web")
	command(&greedy, "eat", "256")
	if err := h.Start(t.Context(), greedy, nil); err != nil {
		t.Fatal(err)
	}
	exit, err := h.Wait(t.Context(), greedy.ID)
	if err != nil || !exit.OOMKilled || exit.Successful() {
		t.Errorf("with 128 MB it ate 256: %+v, %v", exit, err)
	}
}

// TestRawExecUnprivileged is the same for a user without any rights.
func TestRawExecUnprivileged(t *testing.T) {
	t.Parallel()
	agenttest.NeedsRoot(t)
	runAs(t, 65534, "^TestRawExec$")
}

// runAs runs tests of this binary in a process of another user.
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
		writeProgram(t, filepath.Join(dir, program.to), content)
	}
	if err := errors.Join(os.Chmod(dir, 0o755), os.Chown(dir, uid, uid)); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(filepath.Join(dir, "self"), "-test.run", tests, "-test.v")
	if deadline, ok := t.Deadline(); ok { // it says where it stands before we are asked to
		cmd.Args = append(cmd.Args, "-test.timeout", (time.Until(deadline) * 9 / 10).String())
	}
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "TMPDIR="+dir, "HOME="+dir, envProbe+"="+filepath.Join(dir, "probe"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(uid), Gid: uint32(uid)}}
	out, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "\n--- PASS") && !strings.Contains(string(out), "\nPASS") {
		t.Errorf("as user %d: %v\n%s", uid, err, out)
	}
}

// writeProgram writes a file that can be run at once: a child of another test would hold it open for writing, as "text file busy".
func writeProgram(t *testing.T, path string, content []byte) {
	t.Helper()
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	if err := os.WriteFile(path, content, 0o755); err != nil {
		t.Fatal(err)
	}
}
