package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/cluster/cluster/e2e/load"
	"github.com/cluster/cluster/internal/testhost"
)

const clusterPackage, helloPackage = modulePath + "/cmd/cluster", modulePath + "/examples/hello"

// binaries holds the binaries under test, and a directory for further ones. They are built once,
// unless the environment names them.
var binaries struct{ cluster, hello, dir string }

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "load" { // a task of TestRequestsSurviveClusterOperations
		os.Exit(load.Main(os.Args[2:]))
	}
	os.Exit(run(m))
}

func run(m *testing.M) int {
	dir, err := os.MkdirTemp("", "cluster-e2e-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	binaries.dir = dir
	binaries.cluster, err = findOrBuild("CLUSTER_BIN", clusterPackage, filepath.Join(dir, "cluster"))
	if err == nil {
		binaries.hello, err = findOrBuild("HELLO_BIN", helloPackage, filepath.Join(dir, "hello"))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	// This process is the switch of every simulated LAN. On a busy machine, threads that wait for a
	// CPU would hold all of a few scheduler slots, and frames would queue for seconds.
	runtime.GOMAXPROCS(max(16, runtime.GOMAXPROCS(0)))
	return m.Run()
}

// findOrBuild returns the path in the environment variable if it is set. Otherwise it builds pkg
// into path.
func findOrBuild(variable, pkg, path string) (string, error) {
	if given := os.Getenv(variable); given != "" {
		return given, nil
	}
	return path, testhost.Build(pkg, path)
}

// TestScripts runs testdata/*.txt. Every wait has a timeout, and a failed script prints the tail of
// its agents' logs. These commands are available besides testscript's own:
//
//	slow                      leaves the script to `make test-all`; must come first
//	agent NAME [FLAG…]        starts an agent on the data directory NAME and waits until it
//	                          is ready; later commands use it. The optional files NAME.hcl
//	                          and NAME.umask set its configuration and umask
//	crash NAME WHAT           sends SIGKILL to the agent, the supervisor or both
//	halt                      sends SIGKILL to all processes, including tasks
//	terminate NAME            sends SIGTERM to the supervisor, which must exit with 0
//	sighup NAME               upgrades the node to the binary that is now on disk
//	cluster ARG…              runs the CLI, which must succeed, or fail after "!"
//	exits N cluster ARG…      runs the CLI, which must exit with status N
//	eventually RE cluster …   retries a command until its output matches
//	background NAME cluster … starts a command, with its output in NAME.out
//	await NAME                waits for that command, which must succeed
//	set NAME RE               sets $NAME to the first group's match in the last stdout
//	tasks [TEXT] N            waits for N task processes with TEXT in their command line
//	pids FILE [TEXT]          writes their process IDs to a file, sorted for comm
//	lines FILE N              waits until the file has at least N lines
//	sequence FILE             checks that the file's lines are consecutive numbers
//	image [INSTRUCTION]       creates the image $IMAGE with /bin/sh, /bin/cat and $HELLO,
//	                          and an optional Dockerfile instruction
//	build FILE VERSION        writes the binary of a release, or of a variant of this tree
//	program FILE              copies the binary to FILE and uses that from now on
//	example FILE              builds examples/script ($EXAMPLE) and uses it from now on
//	logged NAME RE            waits until the agent's log matches
//	serve NAME DIR            serves a directory on loopback, with its URL in $NAME
func TestScripts(t *testing.T) {
	endToEnd(t)
	testscript.Run(t, testscript.Params{
		Dir: "testdata", RequireExplicitExec: true, RequireUniqueNames: true, Condition: condition, Setup: setup, Cmds: commands(),
	})
}

// TestUnprivileged runs a script as the user nobody.
func TestUnprivileged(t *testing.T) {
	endToEnd(t)
	if os.Geteuid() != 0 {
		t.Skip("needs root to switch users; TestScripts/first_job covers the current user")
	}
	testscript.Run(t, testscript.Params{
		Files: []string{"testdata/first_job.txt"}, RequireExplicitExec: true, Condition: condition, Cmds: commands(),
		Setup: func(env *testscript.Env) error {
			if err := setup(env); err != nil {
				return err
			}
			w := env.Values[testEnvKey{}].(*testEnv)
			env.Setenv("HELLO", filepath.Join(w.dir, filepath.Base(binaries.hello)))
			return w.dropPrivileges(binaries.hello)
		},
	})
}

// condition evaluates [docker] and [mounts] in scripts.
func condition(name string) (bool, error) {
	if name == "mounts" {
		return exec.Command("unshare", "-m", "true").Run() == nil, nil
	}
	if name != "docker" {
		return false, fmt.Errorf("unknown condition %q", name)
	}
	return exec.Command("docker", "version").Run() == nil, nil
}

// bootEnv overrides the kernel's boot ID, so that a script can simulate a reboot.
const bootEnv = "CLUSTER_BOOT_ID"

type testEnvKey struct{}

func testEnvOf(ts *testscript.TestScript) *testEnv { return ts.Value(testEnvKey{}).(*testEnv) }

func setup(env *testscript.Env) error {
	w := newTestEnv(env.WorkDir)
	env.Values[testEnvKey{}] = w
	env.Values[scriptTestKey{}] = env.T()
	env.Setenv(markerEnv, env.WorkDir)
	env.Setenv("HELLO", binaries.hello)
	env.Setenv("CLUSTER", binaries.cluster)
	for _, variable := range []string{"PATH", "DOCKER_HOST"} {
		env.Setenv(variable, os.Getenv(variable))
	}
	env.Setenv("HOME", env.WorkDir)
	env.Setenv("NO_COLOR", "1")
	env.Defer(func() {
		w.close()
		if t, ok := env.T().(interface{ Failed() bool }); ok && t.Failed() {
			env.T().Log(w.logTails())
		}
	})
	return nil
}

func commands() map[string]func(*testscript.TestScript, bool, []string) {
	return map[string]func(*testscript.TestScript, bool, []string){
		"agent": cmdAgent, "crash": cmdCrash, "halt": cmdHalt, "terminate": cmdTerminate,
		"cluster": cmdCluster, "exits": cmdExits, "eventually": cmdEventually, "background": cmdBackground, "await": cmdAwait,
		"set": cmdSet, "tasks": cmdTasks, "pids": cmdPids, "lines": cmdLines, "sequence": cmdSequence, "serve": cmdServe,
		"image": cmdImage, "slow": cmdSlow,
		"build": cmdBuild, "program": cmdProgram, "example": cmdExample, "sighup": cmdSighup, "logged": cmdLogged,
	}
}

// usage fails the script unless the arguments are valid. Only the commands cluster and agent
// support negation with "!".
func usage(ts *testscript.TestScript, right bool, text string) {
	if !right {
		ts.Fatalf("usage: %s", text)
	}
}

func cmdAgent(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, len(args) > 0, "agent NAME [flag…]")
	w, name := testEnvOf(ts), args[0]
	if boot := ts.Getenv(bootEnv); boot != "" {
		w.env = append(w.env, bootEnv+"="+boot)
	}
	ts.Check(w.launch(name, args[1:]...))
	if neg {
		err := w.agents[name].Wait()
		text, _ := os.ReadFile(w.logPath(name))
		fmt.Fprintf(ts.Stderr(), "%s", text)
		if err == nil {
			ts.Fatalf("agent %s exited with status 0, want a failure", name)
		}
		return
	}
	ts.Check(w.awaitReady())
	ts.Setenv("CLUSTER_ADDR", "unix://"+w.socket(name))
}

func cmdServe(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && len(args) == 2, "serve NAME FOLDER")
	server := httptest.NewServer(http.FileServer(http.Dir(ts.MkAbs(args[1]))))
	ts.Defer(server.Close)
	ts.Setenv(args[0], server.URL)
}

func cmdCrash(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && len(args) == 2, "crash NAME agent|supervisor|both")
	w, err := testEnvOf(ts), error(nil)
	late := w.wait("an agent to kill", func() bool { // an agent that was just killed is restarted soon
		err = w.crash(args[0], args[1])
		return !errors.Is(err, errNoAgent)
	})
	ts.Check(errors.Join(err, late))
}

func cmdHalt(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && len(args) == 0, "halt")
	testEnvOf(ts).killAll()
}

func cmdTerminate(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && len(args) == 1, "terminate NAME")
	ts.Check(testEnvOf(ts).terminate(args[0]))
}

// execute runs a CLI command and passes its output to the script.
func execute(ts *testscript.TestScript, args []string) error {
	stdout, stderr, err := testEnvOf(ts).run(args...)
	fmt.Fprint(ts.Stdout(), stdout)
	fmt.Fprint(ts.Stderr(), stderr)
	return err
}

func cmdCluster(ts *testscript.TestScript, neg bool, args []string) {
	err := execute(ts, args)
	exit, output := errors.AsType[*exec.ExitError](err)
	switch {
	case err != nil && !output, output && !exit.Exited(), output && !neg:
		ts.Fatalf("cluster %s: %v", strings.Join(args, " "), err)
	case err == nil && neg:
		ts.Fatalf("cluster %s succeeded", strings.Join(args, " "))
	}
}

func cmdExits(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && len(args) > 2 && args[1] == "cluster", "exits N cluster ARG…")
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	status := 0
	if err := execute(ts, args[2:]); err != nil {
		exit, ok := errors.AsType[*exec.ExitError](err)
		if !ok {
			ts.Check(err)
		}
		status = exit.ExitCode()
	}
	if status != want {
		ts.Fatalf("exit status = %d, want %d", status, want)
	}
}

func cmdEventually(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && len(args) > 2 && args[1] == "cluster", "eventually REGEXP cluster ARG…")
	pattern, err := regexp.Compile("(?m)" + args[0])
	ts.Check(err)
	var stdout, stderr string
	what := fmt.Sprintf("cluster %s to say %q", strings.Join(args[2:], " "), args[0])
	err = testEnvOf(ts).wait(what, func() bool {
		stdout, stderr, _ = testEnvOf(ts).run(args[2:]...) // only the output matters
		return pattern.MatchString(stdout + stderr)
	})
	fmt.Fprint(ts.Stdout(), stdout)
	fmt.Fprint(ts.Stderr(), stderr)
	ts.Check(err)
}

func cmdBackground(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && len(args) > 2 && args[1] == "cluster", "background NAME cluster ARG…")
	ts.Check(testEnvOf(ts).startBackground(args[0], args[2:]...))
}

func cmdAwait(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && len(args) == 1, "await NAME")
	ts.Check(testEnvOf(ts).awaitBackground(args[0]))
}

func cmdSet(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && len(args) == 2, "set NAME REGEXP")
	pattern, err := regexp.Compile("(?m)" + args[1])
	ts.Check(err)
	found := pattern.FindStringSubmatch(ts.ReadFile("stdout"))
	if len(found) < 2 {
		ts.Fatalf("%q matches nothing", args[1])
	}
	ts.Setenv(args[0], found[1])
}

func cmdTasks(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && (len(args) == 1 || len(args) == 2), "tasks [TEXT] N")
	want, err := strconv.Atoi(args[len(args)-1])
	ts.Check(err)
	text := strings.Join(args[:len(args)-1], "")
	var have []process
	err = testEnvOf(ts).wait(fmt.Sprintf("%d processes of tasks %s", want, text), func() bool {
		have = testEnvOf(ts).tasks(text)
		return len(have) == want
	})
	if err != nil {
		ts.Fatalf("%v; the tasks are %+v", err, have)
	}
}

func cmdPids(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && (len(args) == 1 || len(args) == 2), "pids FILE [TEXT]")
	var lines []string
	all := testEnvOf(ts).tasks(strings.Join(args[1:], ""))
	for _, p := range all {
		if !slices.ContainsFunc(all, func(other process) bool { return other.pid == p.parent && other.cmdline == p.cmdline }) { // otherwise it is a shell's child between fork and exec
			lines = append(lines, strconv.Itoa(p.pid)+"\n")
		}
	}
	slices.Sort(lines)
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), []byte(strings.Join(lines, "")), 0o600))
}

func cmdLines(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && len(args) == 2, "lines FILE N")
	want, err := strconv.Atoi(args[1])
	ts.Check(err)
	have := 0
	err = testEnvOf(ts).wait(fmt.Sprintf("%d lines in %s", want, args[0]), func() bool {
		text, _ := os.ReadFile(ts.MkAbs(args[0]))
		have = bytes.Count(text, []byte("\n"))
		return have >= want
	})
	if err != nil {
		ts.Fatalf("%v; found %d lines", err, have)
	}
}

func cmdSequence(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && len(args) == 1, "sequence FILE")
	ts.Check(checkSequence(ts.ReadFile(args[0])))
}

func cmdImage(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && len(args) <= 1, "image [INSTRUCTION]")
	ts.Check(testEnvOf(ts).makeImage(binaries.hello, args...))
	ts.Setenv("IMAGE", testEnvOf(ts).image)
}
