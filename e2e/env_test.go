package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/fleet"
)

const (
	// waitTimeout limits every wait. Nothing that works takes nearly as long.
	waitTimeout = 90 * time.Second
	// commandTimeout limits every CLI or background command. One that hangs gets SIGQUIT, to print its stacks.
	commandTimeout = 5 * time.Minute
	// markerEnv marks every process that a testEnv starts, with its directory as the value. Tasks
	// inherit it, which they would not if it started with CLUSTER_.
	markerEnv = "E2E_WORLD"
)

// testEnv is the environment of one single-host script or test: a directory, agents with data
// directories in it, and their tasks.
type testEnv struct {
	dir          string
	cluster      string                    // the binary
	env          []string                  // for all processes that it starts
	user         *syscall.Credential       // for all processes that it starts; nil for the test's user
	agents       map[string]*exec.Cmd      // supervisors by agent name
	currentAgent string                    // the agent that commands use
	ports        map[string]*portRange     // dynamic port range by agent name
	backgrounds  map[string]*backgroundCmd // by name
	image        string                    // container image, or "" before makeImage
}

// backgroundCmd is a command that runs while the script continues.
type backgroundCmd struct {
	cmd  *exec.Cmd
	done chan struct{} // closed after cmd.Wait
	err  error         // result of cmd.Wait; valid once done is closed
}

func newTestEnv(dir string) *testEnv {
	w := &testEnv{dir: dir, cluster: binaries.cluster, agents: map[string]*exec.Cmd{}, ports: map[string]*portRange{}, backgrounds: map[string]*backgroundCmd{}}
	for _, variable := range os.Environ() {
		if !strings.HasPrefix(variable, "CLUSTER_") && !strings.HasPrefix(variable, "XDG_") {
			w.env = append(w.env, variable)
		}
	}
	w.env = append(w.env, markerEnv+"="+dir, "HOME="+dir, "NO_COLOR=1")
	return w
}

// tempEnv returns an environment for a test that is not a script.
func tempEnv(t *testing.T) *testEnv {
	t.Helper()
	dir, err := os.MkdirTemp("", "e2e") // short, because a socket path is limited to 107 bytes
	if err != nil {
		t.Fatal(err)
	}
	w := newTestEnv(dir)
	t.Cleanup(func() {
		w.close()
		if t.Failed() {
			t.Log(w.logTails())
		}
		os.RemoveAll(dir)
	})
	return w
}

// dropPrivileges runs all later processes as the user nobody. It copies the binary and the other
// given files to where that user can read them.
func (e *testEnv) dropPrivileges(others ...string) error {
	const nobody = 65534
	// Use cp: if this process had the file open for writing during a fork, executing it could fail
	// with ETXTBSY.
	copied := exec.Command("cp", append(append([]string{e.cluster}, others...), e.dir)...)
	if out, err := copied.CombinedOutput(); err != nil {
		return fmt.Errorf("copy programs: %w: %s", err, out)
	}
	if err := os.Chmod(filepath.Dir(e.dir), 0o711); err != nil {
		return err
	}
	e.cluster, e.user = filepath.Join(e.dir, filepath.Base(e.cluster)), &syscall.Credential{Uid: nobody, Gid: nobody}
	return filepath.Walk(e.dir, func(path string, _ os.FileInfo, err error) error {
		return errors.Join(err, os.Lchown(path, nobody, nobody))
	})
}

// socket returns the path of an agent's API socket.
func (e *testEnv) socket(name string) string { return filepath.Join(e.dir, name, "api.sock") }

// command returns an unstarted CLI command.
func (e *testEnv) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, e.cluster, args...)
	cmd.Dir, cmd.Env = e.dir, slices.Clone(e.env)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: e.user}
	return cmd
}

// run runs a CLI command. A non-zero exit status is returned as an *exec.ExitError.
func (e *testEnv) run(args ...string) (stdout, stderr string, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	cmd := e.command(ctx, args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGQUIT) } // prints the stacks
	cmd.WaitDelay = 5 * time.Second
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	err = cmd.Run()
	if ctx.Err() != nil {
		err = fmt.Errorf("did not end within %s", commandTimeout)
	}
	return out.String(), errs.String(), err
}

// startBackground starts a CLI command with its standard output in the file NAME.out.
func (e *testEnv) startBackground(name string, args ...string) error {
	out, err := os.Create(filepath.Join(e.dir, name+".out"))
	if err != nil {
		return err
	}
	defer out.Close()
	cmd := e.command(context.Background(), args...)
	cmd.Stdout, cmd.Stderr = out, &bytes.Buffer{}
	if err := cmd.Start(); err != nil {
		return err
	}
	b := &backgroundCmd{cmd: cmd, done: make(chan struct{})}
	e.backgrounds[name] = b
	go func() { b.err = cmd.Wait(); close(b.done) }()
	return nil
}

// awaitBackground waits for a command from startBackground, which must succeed.
func (e *testEnv) awaitBackground(name string) error {
	b := e.backgrounds[name]
	if b == nil {
		return fmt.Errorf("nothing named %s was started", name)
	}
	return b.await(name)
}

// await waits for the command, which must succeed.
func (b *backgroundCmd) await(name string) error {
	select {
	case <-b.done:
	case <-time.After(commandTimeout):
		_ = b.cmd.Process.Signal(syscall.SIGQUIT)
		<-b.done
		return fmt.Errorf("%s did not end; it says:\n%s", name, b.cmd.Stderr)
	}
	if b.err != nil {
		return fmt.Errorf("%s: %w; it says:\n%s", name, b.err, b.cmd.Stderr)
	}
	return nil
}

// portsPerAgent is the size of each agent's dynamic port range. The ranges are disjoint, because an
// agent does not know the tasks of other tests.
const portsPerAgent = 200

// agentConfig lets the kernel choose ports, so that tests can run in parallel, and ignores how full
// the disk is.
const agentConfig = `bind_addr = "127.0.0.1"
ports {
  http = 0
  rpc  = 0
  serf = 0
  dns  = 0
}
client {
  disk_total_mb           = 1000000
  gc_disk_usage_threshold = 100
}
plugin "raw_exec" {
  config { enabled = true }
}
`

// launch starts an agent on the data directory NAME, with NAME.hcl as its configuration if that
// exists and its output in NAME.log. Later commands use this agent.
func (e *testEnv) launch(name string, flags ...string) error {
	config := filepath.Join(e.dir, "."+name+".hcl")
	if e.ports[name] == nil {
		ports, err := reservePorts(20000, 32000, portsPerAgent)
		if err != nil {
			return err
		}
		e.ports[name] = ports
	}
	own := fmt.Sprintf("client {\n  min_dynamic_port = %d\n  max_dynamic_port = %d\n}\n", e.ports[name].first, e.ports[name].last)
	if err := os.WriteFile(config, []byte(agentConfig+own), 0o644); err != nil {
		return err
	}
	argv := []string{"agent", "-data-dir", filepath.Join(e.dir, name), "-config", config}
	if !slices.Contains(flags, "-join") {
		argv = append(argv, "-bootstrap")
	}
	if own := filepath.Join(e.dir, name+".hcl"); exists(own) {
		argv = append(argv, "-config", own)
	}
	log, err := os.OpenFile(e.logPath(name), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := e.command(context.Background(), append(argv, flags...)...)
	if umask, err := os.ReadFile(filepath.Join(e.dir, name+".umask")); err == nil {
		cmd.Path, cmd.Args = "/bin/sh", append([]string{"sh", "-c", `umask $0; exec "$@"`, string(umask), cmd.Path}, cmd.Args[1:]...)
	}
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		return err
	}
	e.agents[name], e.currentAgent = cmd, name
	e.env = append(e.env, "CLUSTER_ADDR=unix://"+e.socket(name))
	return nil
}

// awaitReady waits until the current agent's node is ready and has fingerprinted the drivers that
// the tests use. An agent whose supervisor was killed can respond for a moment; it does not count.
func (e *testEnv) awaitReady() error {
	output := ""
	err := e.wait("a ready node", func() bool {
		out, errs, err := e.run("node", "status", "-self", "-json")
		output = out + errs
		var node struct {
			Status  string
			Drivers map[string]cluster.DriverState
		}
		if err != nil || json.Unmarshal([]byte(out), &node) != nil || node.Status != cluster.NodeStatusReady {
			return false
		}
		return fleet.Fingerprinted(node.Drivers, "docker", "raw_exec", "exec", "qemu", "wait") == nil &&
			e.agentPID(e.agents[e.currentAgent].Process.Pid) != 0
	})
	if err != nil {
		return fmt.Errorf("%w: %s", err, output)
	}
	return nil
}

func (e *testEnv) logPath(name string) string { return filepath.Join(e.dir, name+".log") }

var httpAddressPattern = regexp.MustCompile(`API on (http://\S+)`)

// httpAddress returns an agent's HTTP address, from its log.
func (e *testEnv) httpAddress(name string) (string, error) {
	text, err := os.ReadFile(e.logPath(name))
	if err != nil {
		return "", err
	}
	all := httpAddressPattern.FindAllStringSubmatch(string(text), -1)
	if len(all) == 0 {
		return "", fmt.Errorf("agent %s does not say where its API is", name)
	}
	return all[len(all)-1][1], nil // from the latest start
}

// errNoAgent means that a supervisor currently has no agent process.
var errNoAgent = errors.New("there is no such process")

// crash kills the agent, the supervisor or both.
func (e *testEnv) crash(name, what string) error {
	supervisor := e.agents[name]
	if supervisor == nil {
		return fmt.Errorf("there is no agent %s", name)
	}
	agent := e.agentPID(supervisor.Process.Pid)
	if what != "supervisor" && agent == 0 {
		return fmt.Errorf("kill agent of %s: %w", name, errNoAgent)
	}
	var errs []error
	if what != "agent" {
		errs = append(errs, supervisor.Process.Kill())
	}
	if what != "supervisor" {
		errs = append(errs, syscall.Kill(agent, syscall.SIGKILL))
	}
	if what != "agent" {
		_ = supervisor.Wait() // reports the kill
	}
	return errors.Join(errs...)
}

// agentPID returns the ID of a supervisor's agent process, or 0. If the supervisor is a separate
// service, the started process is itself the agent.
func (e *testEnv) agentPID(supervisor int) int {
	for _, p := range processes() {
		if p.envDir == e.dir && strings.HasPrefix(p.cmdline, e.cluster+" agent -supervisor") {
			return supervisor
		}
		if p.parent == supervisor && p.agent {
			return p.pid
		}
	}
	return 0
}

// terminate sends SIGTERM to an agent and waits for it to exit with status 0.
func (e *testEnv) terminate(name string) error {
	cmd := e.agents[name]
	if cmd == nil {
		return fmt.Errorf("there is no agent %s", name)
	}
	if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	watchdog := time.AfterFunc(waitTimeout, func() { _ = cmd.Process.Signal(syscall.SIGQUIT) })
	defer watchdog.Stop()
	return cmd.Wait()
}

// tasks returns the live task processes whose command line contains text.
func (e *testEnv) tasks(text string) []process {
	return slices.DeleteFunc(processes(), func(p process) bool {
		return p.envDir != e.dir || p.task == "" || p.state == "Z" || !strings.Contains(p.cmdline, text)
	})
}

// wait polls with backoff until done returns true.
func (e *testEnv) wait(what string, done func() bool) error {
	pause := 20 * time.Millisecond
	for deadline := time.Now().Add(waitTimeout); !done(); {
		if time.Now().After(deadline) {
			return fmt.Errorf("gave up waiting for %s", what)
		}
		<-time.After(pause)
		pause = min(pause*5/4, 200*time.Millisecond)
	}
	return nil
}

// kill kills the environment's processes that chosen selects.
func (e *testEnv) kill(chosen func(process) bool) {
	for range 1000 { // a killed process may just have forked
		left := slices.DeleteFunc(processes(), func(p process) bool { return p.envDir != e.dir || p.state == "Z" || !chosen(p) })
		if len(left) == 0 {
			return
		}
		for _, p := range left {
			_ = syscall.Kill(p.pid, syscall.SIGKILL) // it may have exited meanwhile
		}
	}
}

// killAll kills all processes, like a power loss.
func (e *testEnv) killAll() {
	e.kill(func(process) bool { return true })
	for name, cmd := range e.agents {
		_ = cmd.Wait() // reaps it if necessary
		delete(e.agents, name)
	}
}

// close stops and removes everything that the environment has started.
func (e *testEnv) close() {
	e.killAll()
	for _, b := range e.backgrounds {
		<-b.done
	}
	e.removeLeftovers()
	if e.image != "" {
		script := `docker rm -f $(docker ps -aq --filter ancestor="$0"); docker rmi -f "$0"`
		_ = exec.Command("sh", "-c", script, e.image).Run() // there may be no container left
	}
	for _, ports := range e.ports {
		ports.release()
	}
}

// removeLeftovers removes the cgroups and mounts of killed supervisors and agents.
func (e *testEnv) removeLeftovers() {
	fleet.Unmount(e.dir)
	dirs, _ := filepath.Glob(filepath.Join(e.dir, "*", "supervisor"))
	for _, dir := range dirs {
		fleet.RemoveCgroups(dir)
	}
}

// makeImage builds an image from the host's shell and cat and the given binary, so that nothing is
// downloaded.
func (e *testEnv) makeImage(program string, instructions ...string) error {
	// A test's scripts share their parent directory, and each removes its own image. The tag
	// "latest" would contact a registry.
	test, own := filepath.Base(filepath.Dir(e.dir)), filepath.Base(e.dir)
	e.image = "cluster.test/" + strings.ToLower(test+"/"+own) + ":1"
	script := `tar -ch $(ldd /bin/sh /bin/cat | grep -o '/[^ :]*' | sort -u) "$0" 2>/dev/null | docker import --change "$2" - "$1"`
	change := strings.Join(append(instructions, "LABEL made-by=e2e"), "\n")
	if out, err := exec.Command("sh", "-c", script, program, e.image, change).CombinedOutput(); err != nil {
		return fmt.Errorf("make image: %w: %s", err, out)
	}
	return nil
}

// logTails returns the last lines of each agent's log.
func (e *testEnv) logTails() string {
	const lines = 60
	var out strings.Builder
	logs, _ := filepath.Glob(filepath.Join(e.dir, "*.log"))
	for _, log := range logs {
		text, _ := os.ReadFile(log)
		all := strings.SplitAfter(string(text), "\n")
		fmt.Fprintf(&out, "the end of %s:\n%s\n", filepath.Base(log), strings.Join(all[max(0, len(all)-lines):], ""))
	}
	return out.String()
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// checkSequence checks that the lines are consecutive numbers.
func checkSequence(text string) error {
	next, start := 0, false
	for line := range strings.Lines(text) {
		n, err := strconv.Atoi(strings.TrimSpace(line))
		if err != nil {
			return fmt.Errorf("after %d comes %q, which is no number", next-1, line)
		}
		if start && n != next {
			return fmt.Errorf("after %d comes %d", next-1, n)
		}
		next, start = n+1, true
	}
	if !start {
		return errors.New("no lines")
	}
	return nil
}
