package supervise

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/supervise/internal/cgroup"
)

// The test binary acts as a supervisor, an agent or a task, depending on envRole.
const (
	envRole   = "SUPERVISE_TEST_ROLE"
	envConfig = "SUPERVISE_TEST_CONFIG"
	envSock   = "SUPERVISE_TEST_SOCKET"

	envTestTimeout = "CLUSTER_TEST_PATIENCE" // also used by drivertest
)

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "version" {
		os.Exit(0)
	}
	switch os.Getenv(envRole) {
	case "supervisor":
		os.Exit(supervisorRole())
	case "agent":
		os.Exit(agentRole())
	case "lines":
		os.Exit(linesRole())
	case "flood":
		os.Exit(floodRole())
	}
	os.Exit(m.Run())
}

// roleConfig configures a test's supervisor.
type roleConfig struct {
	Dir, Socket, Executable string
	BootID                  string
	StopTasks, Standing     bool
	AgentArgs               []string
	Crash                   crashPlan
}

func supervisorRole() int {
	var rc roleConfig
	if err := json.Unmarshal([]byte(os.Getenv(envConfig)), &rc); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 3
	}
	env := slices.DeleteFunc(os.Environ(), func(e string) bool { return strings.HasPrefix(e, envRole+"=") })
	env = append(env, envRole+"=agent", envSock+"="+rc.Socket)
	status, err := Run(context.Background(), Config{
		Dir:        rc.Dir,
		Agent:      append([]string{rc.Executable}, rc.AgentArgs...),
		Env:        env,
		Executable: rc.Executable,
		StopTasks:  rc.StopTasks,
		Standing:   rc.Standing,
		BootID:     rc.BootID,
		Logger:     slog.New(slog.NewTextHandler(os.Stderr, nil)),
		testHook:   rc.Crash.hook(rc.Dir),
	})
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	return status
}

const (
	verbTestExit verb = "test-exit" // the agent exits, with Signal as its status
	verbTestRun  verb = "test-run"  // the agent runs an exec command, and does not exit before it finishes
)

// agentRole is an agent that the test controls. It speaks the supervisor's protocol on its own
// socket and forwards all requests.
func agentRole() int {
	if len(os.Args) > 1 && os.Args[1] == "broken" {
		fmt.Fprintln(os.Stderr, "the configuration is wrong")
		return 7
	}
	c, err := Inherited()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 5
	}
	path := os.Getenv(envSock)
	os.Remove(path)
	l, err := net.Listen("unix", path)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 6
	}
	if len(os.Args) > 1 && os.Args[1] == "echo" {
		if err := startEchoServer(c, path+".udp"); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 10
		}
	}
	if err := c.Ready(context.Background()); err != nil {
		return 8
	}
	p := &agentProxy{c: c}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go p.exits()
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go p.serve(ctx, conn)
		}
	}()
	term := make(chan os.Signal, 1)
	signal.Notify(term, syscall.SIGTERM, syscall.SIGINT)
	select {
	case <-term:
		cancel()
		p.execs.Wait()
		return 0
	case <-c.Done():
		return 9
	}
}

type agentProxy struct {
	c     *Client
	execs sync.WaitGroup

	mu    sync.Mutex
	seen  []Status
	conns []net.Conn
}

func (p *agentProxy) exits() {
	for {
		select {
		case s := <-p.c.Exits():
			p.mu.Lock()
			p.seen = append(p.seen, s)
			for _, conn := range p.conns {
				p.send(conn, reply{Status: &s})
			}
			p.mu.Unlock()
		case <-p.c.Done():
			return
		}
	}
}

func (p *agentProxy) send(conn net.Conn, r reply) {
	frame, _ := encodeFrame(r)
	conn.Write(frame)
}

func (p *agentProxy) serve(ctx context.Context, conn net.Conn) {
	p.mu.Lock()
	for i := range p.seen {
		p.send(conn, reply{Status: &p.seen[i]})
	}
	p.conns = append(p.conns, conn)
	p.mu.Unlock()
	in := frameReader{from: conn}
	for {
		body, err := in.next()
		if err != nil {
			return
		}
		var q request
		json.Unmarshal(body, &q)
		if q.Verb == verbTestExit {
			os.Exit(q.Signal)
		}
		if q.Verb == verbTestRun {
			p.execs.Go(func() {
				p.c.Exec(ctx, Exec{Spec: *q.Spec})
				os.WriteFile(q.Task, nil, 0o600)
			})
			continue
		}
		go func() {
			r, err := p.c.call(context.Background(), q)
			r.ID, r.Error = q.ID, toWireError(err)
			if q.Verb == verbHello {
				r.Hello = &p.c.hello
			}
			p.mu.Lock()
			p.send(conn, r)
			p.mu.Unlock()
		}()
	}
}

// numberedLine has the format "line %012d\n". Tests write and check millions of lines, and counting
// in place is much cheaper than formatting each of them.
type numberedLine []byte

func firstLine() numberedLine { return fmt.Appendf(nil, "line %012d\n", 0) }

func (l numberedLine) increment() {
	i := len(l) - 2
	for ; l[i] == '9'; i-- {
		l[i] = '0'
	}
	l[i]++
}

// linesRole writes numbered lines until it has written LINES, or until SIGTERM.
func linesRole() int {
	n, _ := strconv.Atoi(os.Getenv("LINES"))
	last := make(chan os.Signal, 1)
	signal.Notify(last, syscall.SIGTERM)
	w := bufio.NewWriterSize(os.Stdout, 4096)
	tick := time.NewTicker(time.Millisecond * slowdown) // without LINES: 256 lines per tick are enough
	defer tick.Stop()
	line := firstLine()
	for i := 0; n == 0 || i < n; i++ {
		select {
		case <-last:
			fmt.Fprintf(w, "end %d\n", i)
			w.Flush()
			return 0
		default:
		}
		w.Write(line)
		line.increment()
		if n == 0 && i%256 == 0 {
			w.Flush()
			<-tick.C
		}
	}
	w.Flush()
	return 0
}

// floodRole writes BYTES as fast as it can.
func floodRole() int {
	n, _ := strconv.ParseInt(os.Getenv("BYTES"), 10, 64)
	block := bytes.Repeat([]byte("0123456789abcde\n"), 4096)
	for ; n > 0; n -= int64(len(block)) {
		if _, err := os.Stdout.Write(block); err != nil {
			return 1
		}
	}
	return 0
}

// harness runs a supervisor in a separate process, with an agent that the test controls.
type harness struct {
	t    testing.TB
	rc   roleConfig
	logs string
	uid  int
	cmd  *exec.Cmd
	done chan struct{} // closed when the supervisor has exited
	c    *Client
}

// testTimeout limits every wait. Emulated machines raise it through the environment.
var testTimeout = func() time.Duration {
	if more, err := time.ParseDuration(os.Getenv(envTestTimeout)); err == nil {
		return more
	}
	return time.Minute
}()

// slowdown is the factor by which testTimeout was raised.
var slowdown = max(testTimeout/time.Minute, 1)

func newHarness(t testing.TB, change ...func(*harness)) *harness {
	t.Helper()
	dir, err := os.MkdirTemp("", "supervise")
	if err != nil {
		t.Fatal(err)
	}
	os.Chmod(dir, 0o755)
	h := &harness{t: t, logs: filepath.Join(dir, "logs")}
	h.rc = roleConfig{Dir: filepath.Join(dir, "sup"), Socket: filepath.Join(dir, "agent.sock"), Executable: testBinary(t, dir)}
	for _, f := range change {
		f(h)
	}
	if err := os.Mkdir(h.logs, 0o777); err != nil {
		t.Fatal(err)
	}
	if h.uid != 0 {
		for _, d := range []string{dir, h.logs} {
			if err := os.Chown(d, h.uid, h.uid); err != nil {
				t.Fatal(err)
			}
		}
	}
	t.Cleanup(func() {
		h.cleanUp()
		os.RemoveAll(dir)
	})
	return h
}

// testBinary copies the test binary to where every user can run it.
func testBinary(t testing.TB, dir string) string {
	t.Helper()
	from, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "program")
	if os.Link(from, path) == nil {
		return path
	}
	b, err := os.ReadFile(from)
	if err == nil {
		err = os.WriteFile(path, b, 0o755)
	}
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// startAndConnect starts the supervisor and waits for its agent.
func (h *harness) startAndConnect() *harness {
	h.t.Helper()
	h.launch()
	h.connect()
	return h
}

func (h *harness) launch() {
	h.t.Helper()
	config, _ := json.Marshal(h.rc)
	h.cmd = exec.Command(h.rc.Executable)
	h.cmd.Env = append(os.Environ(), envRole+"=supervisor", envConfig+"="+string(config), h.raceEnv())
	h.cmd.Stdout, h.cmd.Stderr = os.Stdout, os.Stderr
	if !testing.Verbose() {
		h.cmd.Stdout, h.cmd.Stderr = nil, nil
	}
	h.cmd.SysProcAttr = &syscall.SysProcAttr{}
	if h.uid != 0 {
		h.cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(h.uid), Gid: uint32(h.uid)}
	}
	if err := h.cmd.Start(); err != nil {
		h.t.Fatal(err)
	}
	h.done = make(chan struct{})
	go func(cmd *exec.Cmd, done chan struct{}) {
		cmd.Wait()
		close(done)
	}(h.cmd, h.done)
}

// raceEnv makes the race detector of other processes write to a file next to the logs.
func (h *harness) raceEnv() string {
	return "GORACE=atexit_sleep_ms=0 log_path=" + filepath.Join(filepath.Dir(h.logs), "race")
}

// connect waits for an agent to respond, and uses it from then on.
func (h *harness) connect() {
	h.t.Helper()
	h.eventually("the agent to respond", func() bool {
		conn, err := net.Dial("unix", h.rc.Socket)
		if err != nil {
			return false
		}
		c := newClient(conn)
		ctx, cancel := context.WithTimeout(context.Background(), time.Second*slowdown)
		defer cancel()
		r, err := c.call(ctx, request{Verb: verbHello})
		if err != nil || r.Hello == nil {
			conn.Close()
			return false
		}
		c.hello = *r.Hello
		if h.c != nil {
			h.c.conn.Close()
		}
		h.c = c
		return true
	})
}

// eventually waits for a condition.
func (h *harness) eventually(what string, ok func() bool) {
	h.t.Helper()
	deadline := time.NewTimer(testTimeout)
	defer deadline.Stop()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for !ok() {
		select {
		case <-tick.C:
		case <-deadline.C:
			h.t.Fatalf("timed out waiting for %s", what)
		}
	}
}

func (h *harness) ctx() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	h.t.Cleanup(cancel)
	return ctx
}

// sh is a task that runs a shell script, with its output in the files named after its ID.
//
// Without cgroups, a supervisor finds a task's processes by the task ID in their environment, across
// the whole host. Tests that run in parallel must therefore use different task IDs.
func (h *harness) sh(id, script string) Spec {
	return Spec{
		ID:      id,
		Command: "/bin/sh",
		Args:    []string{"-c", script},
		Env:     []string{"PATH=/usr/local/bin:/usr/bin:/bin", "HOUSE=" + h.logs},
		Stdout:  Output{Dir: h.logs, Name: id + ".stdout"},
		Stderr:  Output{Dir: h.logs, Name: id + ".stderr"},
	}
}

// role returns a task that runs the test binary in a role.
func (h *harness) role(id, role string, env ...string) Spec {
	s := h.sh(id, "")
	s.Command, s.Args = h.rc.Executable, nil
	s.Env = append(env, envRole+"="+role, h.raceEnv(), envTestTimeout+"="+os.Getenv(envTestTimeout))
	return s
}

func (h *harness) start(s Spec) Status {
	h.t.Helper()
	st, err := h.c.Start(h.ctx(), s)
	if err != nil {
		h.t.Fatal(err)
	}
	if st.PID == 0 || st.StartedAt.IsZero() {
		h.t.Fatalf("started task has status %+v, want a PID and a start time", st)
	}
	return st
}

// awaitExit waits for a task's exit to be reported.
func (h *harness) awaitExit(id string) Exit {
	h.t.Helper()
	for {
		select {
		case s := <-h.c.Exits():
			if s.ID == id {
				return *s.Exit
			}
		case <-h.ctx().Done():
			h.t.Fatalf("%s did not exit", id)
		}
	}
}

// pollExit polls for a task's exit, across agents and supervisors.
func (h *harness) pollExit(id string) Exit {
	h.t.Helper()
	var e *Exit
	h.eventually("the exit of "+id, func() bool {
		all, err := h.c.List(h.ctx())
		if err != nil {
			h.connect()
			return false
		}
		for _, s := range all {
			if s.ID == id {
				e = s.Exit
			}
		}
		return e != nil
	})
	return *e
}

func (h *harness) stdout(id string) string { return h.readLogs(id + ".stdout") }

// readLogs returns the concatenated files of a log.
func (h *harness) readLogs(name string) string {
	h.t.Helper()
	var b strings.Builder
	for n := 0; ; n++ {
		part, err := os.ReadFile(filepath.Join(h.logs, name+"."+strconv.Itoa(n)))
		if errors.Is(err, os.ErrNotExist) {
			return b.String()
		}
		if err != nil {
			h.t.Fatal(err)
		}
		b.Write(part)
	}
}

// waitForOutput waits for text in a task's output.
func (h *harness) waitForOutput(id, text string) {
	h.t.Helper()
	h.eventually(fmt.Sprintf("%q from %s", text, id), func() bool { return strings.Contains(h.stdout(id), text) })
}

// crash kills the supervisor and waits until it is gone.
func (h *harness) crash() {
	h.t.Helper()
	h.cmd.Process.Kill()
	<-h.done
}

// cleanUp stops the supervisor and all tasks, and checks that nothing is left.
func (h *harness) cleanUp() {
	if h.cmd == nil {
		return
	}
	h.cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-h.done:
	case <-time.After(testTimeout):
		h.t.Error("the supervisor did not exit")
		h.cmd.Process.Kill()
		<-h.done
	}
	mine := func(s procStat) bool {
		env, _ := os.ReadFile("/proc/" + strconv.Itoa(s.pid) + "/environ")
		return bytes.Contains(env, []byte(h.rc.Dir)) || bytes.Contains(env, []byte(h.logs))
	}
	if h.c != nil {
		h.c.conn.Close()
	}
	races, _ := filepath.Glob(filepath.Join(filepath.Dir(h.logs), "race.*"))
	for _, path := range races {
		report, _ := os.ReadFile(path)
		h.t.Errorf("%s", report)
	}
	h.eventually("all processes to exit", func() bool {
		all, _ := listProcesses()
		found := 0
		for _, s := range all {
			if s.pid != os.Getpid() && s.isAlive() && mine(s) {
				found++
				syscall.Kill(s.pid, syscall.SIGKILL)
			}
		}
		return found == 0
	})
	if h.uid == 0 {
		h.removeCgroups()
	}
}

// removeCgroups removes the cgroups of tasks that outlived their supervisor.
func (h *harness) removeCgroups() {
	c := h.cgroups()
	if c == nil {
		return
	}
	h.eventually("all cgroups to be removed", func() bool {
		return c.Group("").Remove(h.ctx()) == nil // the parents themselves
	})
}

// cgroups returns the supervisor's cgroups, or nil.
func (h *harness) cgroups() *cgroup.Manager {
	sum := sha256.Sum256([]byte(h.rc.Dir))
	c, _ := cgroup.Open("cluster-"+hex.EncodeToString(sum[:6]), false)
	return c
}

// asNobody runs the supervisor unprivileged, if the test runs as root.
func asNobody(h *harness) {
	if os.Geteuid() == 0 {
		h.uid = 65534
	}
}
