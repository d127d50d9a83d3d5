package fleet

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/lan"
	"github.com/cluster/cluster/internal/testhost/netlinktest"
	"github.com/cluster/cluster/server/api"
)

const (
	// commandTimeout limits every CLI command. One that hangs gets SIGQUIT, to print its stacks.
	commandTimeout = 5 * time.Minute
	// waitTimeout limits the waits that have no other timeout.
	waitTimeout = 90 * time.Second
)

// bootEnv overrides the kernel's boot ID.
const bootEnv = "CLUSTER_BOOT_ID"

// baseConfig is every agent's configuration. The API uses plain HTTP, so it listens only on
// loopback. All hosts share one disk, whose usage is ignored.
const baseConfig = `addresses {
  http = "127.0.0.1"
}
client {
  disk_total_mb           = 1000000
  gc_disk_usage_threshold = 100
}
plugin "raw_exec" {
  config { enabled = true }
}
`

// Node is a host that can run an agent.
type Node struct {
	*lan.Machine
	Dir  string // the host's directory
	Role Role   // role of the latest start
	// Binary is the binary under test, initially Config.Program. Set it before the host runs anything.
	Binary string

	fleet      *Fleet
	mu         sync.Mutex
	supervisor *exec.Cmd
	exited     map[int]chan struct{} // by supervisor PID; closed once it has exited and err is set
	err        error
	bootCount  int            // how often the host was powered off
	watched    sync.WaitGroup // goroutines that wait for processes
	noNftables bool           // simulate a kernel without nftables
	docker     string         // address of the host's Docker engine, or ""
	client     *api.Client
}

// Data returns the agent's data directory.
func (n *Node) Data() string { return filepath.Join(n.Dir, "data") }

// Log returns the path of the log that all of this host's agents append to.
func (n *Node) Log() string { return filepath.Join(n.Dir, "log") }

// Start starts an agent without waiting for it, and powers on the host if needed. An empty role
// keeps the previous one. If the host's directory has agent.hcl, it is added to the configuration.
// If it has resolv.conf, only the agent sees that as /etc/resolv.conf. Its bin is first in the agent's PATH.
func (n *Node) Start(role Role, flags ...string) error { return n.start(role, nil, flags) }

// Join starts an agent with a join token in its environment.
func (n *Node) Join(role Role, token string) error {
	return n.start(role, []string{"CLUSTER_JOIN=" + token}, nil)
}

func (n *Node) start(role Role, env, flags []string) error {
	if n.Running() {
		return fmt.Errorf("start agent on %s: already running", n.Name)
	}
	if err := n.Boot(); err != nil {
		return err
	}
	role = cmp.Or(role, n.Role)
	file := filepath.Join(n.Dir, "base.hcl")
	if err := os.WriteFile(file, []byte(baseConfig), 0o644); err != nil {
		return err
	}
	argv := []string{"agent", "-data-dir", n.Data(), "-bind", n.Address().String(), "-name", n.Name, "-config", file}
	if own := filepath.Join(n.Dir, "agent.hcl"); exists(own) {
		argv = append(argv, "-config", own)
	}
	if role == Server {
		argv = append(argv, "-no-client") // a client's role comes from its token
	}
	log, err := os.OpenFile(n.Log(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	program, argv := n.Binary, append(argv, flags...)
	if own := filepath.Join(n.Dir, "resolv.conf"); exists(own) {
		argv = append([]string{"--mount", "--", "sh", "-c", `mount --bind "$0" /etc/resolv.conf && exec "$@"`, own, program}, argv...)
		program = "unshare"
	}
	cmd := n.Any(context.Background(), program, argv...)
	cmd.Env = append(append(cmd.Env, "PATH="+filepath.Join(n.Dir, "bin")+":"+os.Getenv("PATH")), env...)
	cmd.Stdout, cmd.Stderr = log, log
	start := cmd.Start
	if n.noNftables {
		start = func() error { return netlinktest.Deny(netlinktest.Netfilter, syscall.EPROTONOSUPPORT, cmd.Start) }
	}
	if err := start(); err != nil {
		return fmt.Errorf("start agent on %s: %w", n.Name, err)
	}
	n.watchSupervisor(cmd, role)
	return nil
}

// watchSupervisor records a started supervisor, and waits for its exit in the background.
func (n *Node) watchSupervisor(cmd *exec.Cmd, role Role) {
	n.mu.Lock()
	defer n.mu.Unlock()
	end := make(chan struct{})
	n.supervisor, n.Role, n.exited[cmd.Process.Pid] = cmd, role, end
	n.watched.Go(func() {
		defer close(end)
		err := cmd.Wait()
		n.mu.Lock()
		defer n.mu.Unlock()
		n.err = err
	})
}

// Program returns a CLI command that runs on this host, against its agent.
func (n *Node) Program(ctx context.Context, args ...string) *exec.Cmd {
	return n.Any(ctx, n.Binary, args...)
}

// Any returns a command that runs any program on this host, in the fleet's environment.
func (n *Node) Any(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := n.Command(ctx, program, args...)
	cmd.Dir = n.fleet.config.Dir
	n.mu.Lock()
	defer n.mu.Unlock()
	engine := n.docker
	if engine == "" {
		engine = "unix://" + filepath.Join(n.Dir, "no-engine.sock") // never use the test host's engine
	}
	cmd.Env = append(slices.Clone(n.fleet.config.Env), "PATH="+os.Getenv("PATH"), "HOME="+n.Dir, "NO_COLOR=1",
		"CLUSTER_ADDR=unix://"+n.socket(), "DOCKER_HOST="+engine, fmt.Sprintf("%s=%s-%d", bootEnv, n.Name, n.bootCount))
	return cmd
}

func (n *Node) socket() string { return filepath.Join(n.Data(), "api.sock") }

// Run runs a command from Program or Any. A non-zero exit status is returned as an *exec.ExitError.
func (n *Node) Run(ctx context.Context, cmd *exec.Cmd) (stdout, stderr string, err error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &out, &errs, 5*time.Second
	if err := cmd.Start(); err != nil {
		return "", "", err
	}
	watchdog := context.AfterFunc(ctx, func() { _ = cmd.Process.Signal(syscall.SIGQUIT) }) // prints the stacks
	defer watchdog()
	err = cmd.Wait()
	if ctx.Err() != nil {
		err = fmt.Errorf("did not exit in time: %w", ctx.Err())
	}
	return out.String(), errs.String(), err
}

// CLI runs a CLI command and returns its standard output. The error includes its standard error.
func (n *Node) CLI(ctx context.Context, args ...string) (string, error) {
	stdout, stderr, err := n.Run(ctx, n.Program(ctx, args...))
	if err != nil {
		return stdout, fmt.Errorf("cluster %s on %s: %w: %s", strings.Join(args, " "), n.Name, err, strings.TrimSpace(stderr))
	}
	return stdout, nil
}

// API returns a client for the host's agent, which works even during a partition.
func (n *Node) API() *api.Client {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.client == nil {
		n.client, _ = api.New(api.Config{Address: "unix://" + n.socket()}) // the address is well-formed
	}
	return n.client
}

// HTTP returns a client that connects from this host. It accepts only IP addresses.
func (n *Node) HTTP() *http.Client {
	return &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DialContext: n.DialContext, DisableKeepAlives: true}}
}

// Token creates a join token, retrying until the agent can.
func (n *Node) Token(ctx context.Context, role Role) (token string, err error) {
	kind := string(role)
	if role == Both {
		kind = string(Server)
	}
	err = Wait(ctx, waitTimeout, "a token of "+n.Name, func(ctx context.Context) error {
		output, err := n.CLI(ctx, "join-token", kind)
		token = strings.TrimSpace(output)
		if err == nil && token == "" {
			err = errors.New("it is empty")
		}
		return err
	})
	return token, err
}

// Running reports whether the supervisor runs.
func (n *Node) Running() bool {
	_, _, ok := n.current()
	return ok
}

// current returns the running supervisor's PID, and a channel that is closed when it exits.
func (n *Node) current() (pid int, end <-chan struct{}, ok bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.supervisor == nil {
		return 0, nil, false
	}
	pid = n.supervisor.Process.Pid
	select {
	case <-n.exited[pid]:
		return 0, nil, false
	default:
		return pid, n.exited[pid], true
	}
}

// Ready waits until the agent reports that its node is ready and has fingerprinted the docker and
// raw_exec drivers. For a server-only node it waits until there is a leader.
func (n *Node) Ready(ctx context.Context) error {
	return Wait(ctx, waitTimeout, "agent of "+n.Name, func(ctx context.Context) error {
		if !n.Running() {
			return errNotRunning
		}
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		if n.Role == Server {
			leader, err := n.API().Leader(ctx)
			if err == nil && leader == "" {
				err = errors.New("there is no leader")
			}
			return err
		}
		nodes, _, err := n.API().Nodes(ctx, api.Query{})
		if err != nil {
			return err
		}
		for _, stub := range nodes {
			if stub.Name != n.Name || stub.Status != cluster.NodeStatusReady {
				continue
			}
			return Fingerprinted(stub.Drivers, "docker", "raw_exec")
		}
		return fmt.Errorf("not among the %d ready nodes", len(nodes))
	})
}

// Fingerprinted returns an error unless a node's drivers include all the named ones. A node
// registers without waiting for slow drivers, in any order, and until a driver is listed the
// scheduler places its tasks on other nodes.
func Fingerprinted(drivers map[string]cluster.DriverState, names ...string) error {
	for _, name := range names {
		if _, listed := drivers[name]; !listed {
			return fmt.Errorf("driver %s has not been fingerprinted yet", name)
		}
	}
	return nil
}

// crashTimeout is how long Crash waits for an agent process to exist.
const crashTimeout = 10 * time.Second

// Crash kills the agent, the supervisor or both. Tasks keep running.
func (n *Node) Crash(what string) error {
	supervisor, end, ok := n.current()
	if !ok {
		return fmt.Errorf("crash %s of %s: not running", what, n.Name)
	}
	agent := n.agent(supervisor)
	for since := time.Now(); agent == 0 && what != "supervisor"; agent = n.agent(supervisor) { // it is starting
		if time.Since(since) > crashTimeout {
			return fmt.Errorf("crash agent of %s: no agent process", n.Name)
		}
		<-time.After(10 * time.Millisecond)
	}
	switch what {
	case "agent":
		return syscall.Kill(agent, syscall.SIGKILL)
	case "supervisor", "both":
		var err error
		if what == "both" { // neither may react to the other's death
			err = errors.Join(syscall.Kill(supervisor, syscall.SIGSTOP), syscall.Kill(agent, syscall.SIGKILL))
		}
		err = errors.Join(err, syscall.Kill(supervisor, syscall.SIGKILL))
		<-end
		return err
	}
	return fmt.Errorf("crash %q: want agent, supervisor or both", what)
}

// Agent returns the agent's PID, or 0 if there is currently none.
func (n *Node) Agent() int {
	supervisor, _, ok := n.current()
	if !ok {
		return 0
	}
	return n.agent(supervisor)
}

// agent returns the PID of a supervisor's agent, or 0.
func (n *Node) agent(supervisor int) int {
	for _, pid := range n.Processes() {
		if isAgent(pid, supervisor) {
			return pid
		}
	}
	return 0
}

// isAgent recognizes the agent by its connection to the supervisor. The command line is ambiguous:
// the pre-upgrade check has the same one, and so has every child between fork and exec.
func isAgent(pid, supervisor int) bool {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	_, rest, _ := strings.Cut(string(stat), ") ")
	fields := strings.Fields(rest)
	if len(fields) < 2 || fields[0] == "Z" || fields[1] != strconv.Itoa(supervisor) {
		return false
	}
	environ, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
	return bytes.Contains(environ, []byte("\x00CLUSTER_SUPERVISOR_FD="))
}

func commandLine(pid int) string {
	line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	return strings.TrimSpace(strings.ReplaceAll(string(line), "\x00", " "))
}

// TaskIDs returns the host's processes whose command line contains text.
func (n *Node) TaskIDs(text string) []int {
	return slices.DeleteFunc(n.Processes(), func(pid int) bool { return !strings.Contains(commandLine(pid), text) })
}

// Tasks returns the number of TaskIDs.
func (n *Node) Tasks(text string) int { return len(n.TaskIDs(text)) }

// Signal sends a signal to the supervisor.
func (n *Node) Signal(signal syscall.Signal) error {
	supervisor, _, ok := n.current()
	if !ok {
		return fmt.Errorf("send %v to %s: not running", signal, n.Name)
	}
	return syscall.Kill(supervisor, signal)
}

// Terminate sends SIGTERM to the supervisor, and waits for it to exit with status 0.
func (n *Node) Terminate(ctx context.Context) error {
	pid, end, ok := n.current()
	if !ok {
		return fmt.Errorf("stop agent of %s: not running", n.Name)
	}
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
		return err
	}
	select {
	case <-end:
	case <-ctx.Done():
		_ = syscall.Kill(pid, syscall.SIGQUIT)
		return fmt.Errorf("stop agent of %s: %w", n.Name, ctx.Err())
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.err
}

// reap waits for killed supervisors and removes their cgroups, once the host is off.
func (n *Node) reap() {
	if n.On() {
		return
	}
	n.watched.Wait()
	RemoveCgroups(filepath.Join(n.Data(), "supervisor"))
	n.removeContainerCgroups()
}

// PowerOff powers the host off; see lan.Machine.Kill. Start powers it on again.
func (n *Node) PowerOff() error {
	err := n.Kill()
	n.mu.Lock()
	n.bootCount++
	n.mu.Unlock()
	n.reap()
	unmountNamespaces(n.Data())
	return err
}

// Get requests a URL with an IP address from this host, and returns the body.
func (n *Node) Get(ctx context.Context, url string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	resp, err := n.HTTP().Do(request)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	var body bytes.Buffer
	_, err = body.ReadFrom(http.MaxBytesReader(nil, resp.Body, 1<<20))
	return body.String(), err
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
