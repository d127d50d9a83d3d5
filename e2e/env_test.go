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
	// waitTimeout bounds every wait. Nothing that works takes nearly as long.
	waitTimeout = 90 * time.Second
	// commandTimeout bounds every command line. One that hangs is asked for its stacks.
	commandTimeout = 5 * time.Minute
	// markerEnv is in the environment of everything that a world starts, tasks included (who get no CLUSTER_… variable), with the world's directory as its value.
	markerEnv = "E2E_WORLD"
)

// testEnv is one script's or test's own: a directory, agents on folders of it, and what they run.
type testEnv struct {
	dir          string
	cluster      string                    // the program
	env          []string                  // of all that it starts
	user         *syscall.Credential       // of all that it starts, nil for the test's own
	agents       map[string]*exec.Cmd      // by name, the supervisors
	currentAgent string                    // name of the agent that commands talk to
	ports        map[string]*portRange     // that an agent gives to tasks, by name
	backgrounds  map[string]*backgroundCmd // by name
	image        string                    // of containers, "" while there is none
}

// backgroundCmd is a command line that goes on while others run.
type backgroundCmd struct {
	cmd  *exec.Cmd
	done chan struct{} // closed after cmd.Wait
	err  error         // of cmd.Wait, when done is closed
}

func newTestEnv(dir string) *testEnv {
	w := &testEnv{dir: dir, cluster: binaries.cluster, agents: map[string]*exec.Cmd{}, ports: map[string]*portRange{}, backgrounds: map[string]*backgroundCmd{}}
	for _, variable := range os.Environ() {
		if !strings.HasPrefix(variable, "CLUSTER_") {
			w.env = append(w.env, variable)
		}
	}
	w.env = append(w.env, markerEnv+"="+dir, "HOME="+dir, "NO_COLOR=1")
	return w
}

// tempEnv is a world of a test that is no script.
func tempEnv(t *testing.T) *testEnv {
	t.Helper()
	dir, err := os.MkdirTemp("", "e2e") // short: a socket's path may have 107 bytes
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

// dropPrivileges makes everything from now on run as a user without any rights, with copies of the program and of others that such
// a user can reach.
func (e *testEnv) dropPrivileges(others ...string) error {
	const nobody = 65534
	// cp, as a file that this process has open for writing could not be executed while it starts something else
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

// socket is where the API of an agent answers.
func (e *testEnv) socket(name string) string { return filepath.Join(e.dir, name, "api.sock") }

// command is a command line of the program, not yet started.
func (e *testEnv) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, e.cluster, args...)
	cmd.Dir, cmd.Env = e.dir, slices.Clone(e.env)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: e.user}
	return cmd
}

// run runs a command line of the program. err is an *exec.ExitError when it ended with another status than 0.
func (e *testEnv) run(args ...string) (stdout, stderr string, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	cmd := e.command(ctx, args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGQUIT) } // so that it says where it hangs
	cmd.WaitDelay = 5 * time.Second
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	err = cmd.Run()
	if ctx.Err() != nil {
		err = fmt.Errorf("did not end within %s", commandTimeout)
	}
	return out.String(), errs.String(), err
}

// startBackground starts a command line whose standard output goes to the file NAME.out.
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

// awaitBackground waits for the end of what follow started, which must be 0.
func (e *testEnv) awaitBackground(name string) error {
	b := e.backgrounds[name]
	if b == nil {
		return fmt.Errorf("nothing named %s was started", name)
	}
	return b.await(name)
}

// await waits for its end, which must be 0.
func (b *backgroundCmd) await(name string) error {
	select {
	case <-b.done:
	case <-time.After(waitTimeout):
		_ = b.cmd.Process.Signal(syscall.SIGQUIT)
		<-b.done
		return fmt.Errorf("%s did not end; it says:\n%s", name, b.cmd.Stderr)
	}
	if b.err != nil {
		return fmt.Errorf("%s: %w; it says:\n%s", name, b.err, b.cmd.Stderr)
	}
	return nil
}

// portsPerAgent is how many ports an agent has for its tasks: it does not know what tasks of other worlds have.
const portsPerAgent = 200

// agentConfig lets the machine choose ports, so that worlds live side by side, and has its disk as full as it likes.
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

// launch starts an agent on the directory NAME, with NAME.hcl as configuration if there is such a file. Its output goes
// to NAME.log. Commands talk to it from now on.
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

// awaitReady waits until the newest agent's node is ready and has fingerprinted the drivers that the
// tests use. An agent whose supervisor was killed can respond for a moment; it does not count.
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

// httpAddress is where an agent answers over TCP.
func (e *testEnv) httpAddress(name string) (string, error) {
	text, err := os.ReadFile(e.logPath(name))
	if err != nil {
		return "", err
	}
	all := httpAddressPattern.FindAllStringSubmatch(string(text), -1)
	if len(all) == 0 {
		return "", fmt.Errorf("agent %s does not say where its API is", name)
	}
	return all[len(all)-1][1], nil // the newest start's
}

// errNoAgent says that a supervisor has no agent at the moment.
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
		_ = supervisor.Wait() // says that it was killed
	}
	return errors.Join(errs...)
}

// agentPID is the agent process of a supervisor, 0 if there is none. Beside a supervisor that is a service of its own, the
// process that was started is the agent.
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

// terminate asks an agent to end, and waits until it has, with status 0.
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

// tasks are the living processes of the world's tasks whose command line has the text.
func (e *testEnv) tasks(text string) []process {
	return slices.DeleteFunc(processes(), func(p process) bool {
		return p.envDir != e.dir || p.task == "" || p.state == "Z" || !strings.Contains(p.cmdline, text)
	})
}

// wait polls, quickly at first, until done.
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

// kill ends all that has the world's mark and is chosen.
func (e *testEnv) kill(chosen func(process) bool) {
	for range 1000 { // what is killed may just have started something
		left := slices.DeleteFunc(processes(), func(p process) bool { return p.envDir != e.dir || p.state == "Z" || !chosen(p) })
		if len(left) == 0 {
			return
		}
		for _, p := range left {
			_ = syscall.Kill(p.pid, syscall.SIGKILL) // it may have ended meanwhile
		}
	}
}

// killAll kills everything, as a machine does that loses its power.
func (e *testEnv) killAll() {
	e.kill(func(process) bool { return true })
	for name, cmd := range e.agents {
		_ = cmd.Wait() // reaps it, if nobody has
		delete(e.agents, name)
	}
}

// close ends everything that the world has started.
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

// removeLeftovers removes the cgroups and mounts that supervisors and agents who were killed could not.
func (e *testEnv) removeLeftovers() {
	fleet.Unmount(e.dir)
	dirs, _ := filepath.Glob(filepath.Join(e.dir, "*", "supervisor"))
	for _, dir := range dirs {
		fleet.RemoveCgroups(dir)
	}
}

// makeImage makes an image of a shell, cat and a program from what the machine has, so that nothing need be downloaded.
func (e *testEnv) makeImage(program string, instructions ...string) error {
	// The scripts of one test share the folder above theirs, and each removes its own image. Of "latest" a registry is asked.
	test, own := filepath.Base(filepath.Dir(e.dir)), filepath.Base(e.dir)
	e.image = "cluster.test/" + strings.ToLower(test+"/"+own) + ":1"
	script := `tar -ch $(ldd /bin/sh /bin/cat | grep -o '/[^ :]*' | sort -u) "$0" 2>/dev/null | docker import --change "$2" - "$1"`
	change := strings.Join(append(instructions, "LABEL made-by=e2e"), "\n")
	if out, err := exec.Command("sh", "-c", script, program, e.image, change).CombinedOutput(); err != nil {
		return fmt.Errorf("make image: %w: %s", err, out)
	}
	return nil
}

// logTails is the end of what each agent logged.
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

// checkSequence checks that lines of numbers count up by one.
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
