package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/e2e/lan"
	"github.com/cluster/cluster/internal/testhost"
)

var machinesCut = flag.Duration("machines.cut", 50*time.Second, "how long partition.txt keeps its partition")

// TestMachines runs testdata/machines/*.txt. Each script has several hosts (network namespaces on a
// private network, see e2e/lan), each with a real agent. NODE is a host's name. A PROBE is one of:
//
//	on NODE cluster ARG…        runs the CLI on the host, against its agent
//	on NODE PROGRAM ARG…        runs any program on the host
//	dig NODE NAME [TYPE]        queries the agent's DNS (default type A); prints the
//	                            response code, then one line per record
//	browse NODE URL [ADDRESS]   prints the status and the page, trusting the cluster's CA;
//	                            resolves the name through the agent unless ADDRESS is given
//
// A probe is also a command. It must succeed, or fail if it is preceded by "!". These commands are
// available besides testscript's own:
//
//	machines [-6] NODE…         creates the hosts, with -6 without IPv4; must come first
//	nat [-symmetric] NODE…      puts each host behind its own NAT router
//	start NODE ROLE [FLAG…]     starts an agent as node, server or client; the first one
//	                            bootstraps the cluster, and -alone bootstraps another
//	join NODE ROLE VIA          starts an agent with a join token from the host VIA
//	restart NODE… [-- FLAG…]    starts agents again, and powers on their hosts
//	ready NODE…                 waits until the agents are ready
//	poweroff NODE…              simulates a power loss
//	crash NODE WHAT             sends SIGKILL to the agent, the supervisor or both
//	terminate NODE…             sends SIGTERM to the supervisors and waits for them
//	sighup NODE                 upgrades the node to the binary that is now on disk
//	suspend NODE, resume NODE   pauses and resumes a host like a virtual machine
//	limit NODE PERCENT MB       limits a running node to a part of one core, and to that much memory
//	readdress NODE…             gives the hosts new addresses, whether on or off
//	inherit A B                 gives A the addresses of B, and B new ones
//	cut NODE…                   partitions the hosts from all others
//	cut A from B, cut A to B    cuts the link between two hosts, or only one direction
//	loss FRACTION [NODE…]       drops packets at random
//	delay TIME [NODE…]          delays packets
//	mtu BYTES [NODE…]           silently drops larger UDP packets
//	block NODE PORT[/udp]…      drops packets to these ports
//	heal [NODE…]                removes the hosts' network conditions, or all
//	pause TIME                  waits
//	eventually [TIME] RE PROBE  retries until stdout or stderr matches, for at most TIME
//	holds TIME RE PROBE         repeats the probe for TIME; every output must match
//	runs JOB N [not NODE…]      waits until N allocations run, none on those nodes
//	where VAR JOB[I]            sets VAR to the allocation's node; the group is named JOB
//	leader VAR                  sets VAR to the leader
//	other VAR NODE…             sets VAR to the first running node that is not listed
//	leads [not NODE…]           waits for a leader that is not listed
//	tasks NODE TEXT N           waits for N processes with TEXT in their command line
//	killtask NODE TEXT          kills those processes
//	background NAME PROBE       starts an "on" probe, with its output in NAME.out
//	await NAME                  waits for that probe to exit
//	engine NODE, image NODE     starts a Docker engine on the host; creates $IMAGE in it
//	nonftables NODE             hides nftables from agents that start later
//	upstream NODE NAME OTHER    runs a resolver for agents that start later, in which
//	                            NAME has the address of the host OTHER
//	token VAR NODE ROLE         sets VAR to a new join token
//	disk NODE MIB               gives the agent its own small disk, before it starts
//	fill NODE…, free NODE…      fills those disks; frees the space again
//	freeze NODE…, thaw NODE…    makes them read-only while the host is off; undoes that
//	ext4 DIR MIB                mounts a new disk, such as NODE/data before its agent starts
//	xfs DIR MIB                 likewise, with XFS
//	faildisk DIR FAULT          makes that disk hung, read-only or dead while it is in use
//	resumedisk DIR              ends a hang; poweroff cannot end processes before that
//	damage NODE HOW RE PROBE    for each kind of state file: powers off; applies empty, truncate
//	                            or delete; starts with -bootstrap; waits for the probe to match
//	flood A NODE…               A sends garbage to the nodes' ports until the script ends
//	startload NAME A URL NODE…  clients on A request URL and URL + "download" from the nodes
//	stopload NAME               stops them, and fails if any request failed
//	unseal BACKUP PASSFILE FILE decrypts the state in a backup into FILE
//	set, lines, sequence, build as in TestScripts
//	slow                        likewise
//
// All hosts run the file "cluster" in the script's directory, which also has copies of
// testdata/machines/*.hcl. $EXAMPLES and $TESTDATA are those directories, $HELLO is the
// examples/hello binary, and "$LOAD load serve PORT" is a web server with an endless download.
func TestMachines(t *testing.T) {
	endToEnd(t)
	files, err := filepath.Glob("testdata/machines/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("there are no scripts: %v", err)
	}
	runMachines(t, slices.DeleteFunc(files, func(file string) bool { return file == agentCrashScript }))
}

// agentCrashScript needs an idle host: in it, an agent that restarts slowly would be marked down.
const agentCrashScript = "testdata/machines/agent_crashes.txt"

// TestMachinesSerial runs a script that must not run in parallel with other tests.
func TestMachinesSerial(t *testing.T) {
	testhost.Slow(t)
	skipIfShort(t)
	runMachines(t, []string{agentCrashScript})
}

func runMachines(t *testing.T, files []string) {
	t.Helper()
	if err := lan.Missing(); err != nil {
		t.Skipf("cannot create test hosts: %v", err)
	}
	testscript.Run(t, testscript.Params{
		Files: files, RequireExplicitExec: true, RequireUniqueNames: true,
		Condition: machineCondition, Setup: setupMachines, Cmds: machineCommands(),
	})
}

// builtinCommands are the testscript commands that these scripts use.
var builtinCommands = []string{"cd", "cmp", "cp", "env", "exec", "exists", "grep", "mkdir", "mv", "rm", "skip", "stderr", "stdout", "stop"}

// literalBar matches a call of the system's grep that has alternatives but no -E.
var literalBar = regexp.MustCompile(`\b(on \S+|exec) grep( -[^E\s]+)* '[^']*[^\\']\|`)

// TestScriptsUseKnownCommands also checks the scripts that cannot run on this host.
func TestScriptsUseKnownCommands(t *testing.T) {
	files, err := filepath.Glob("testdata/machines/*.txt")
	if err != nil {
		t.Fatal(err)
	}
	known := machineCommands()
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(text)) {
			if strings.HasPrefix(line, "-- ") {
				break // the embedded files start here
			}
			line, _, _ = strings.Cut(line, "#")
			words := slices.DeleteFunc(strings.Fields(line), func(w string) bool { return w == "!" || w[0] == '[' })
			if len(words) > 0 && known[words[0]] == nil && !slices.Contains(builtinCommands, words[0]) {
				t.Errorf("%s: unknown command %q", file, words[0])
			}
			if literalBar.MatchString(line) {
				t.Errorf("%s: the system's grep takes | literally: use -E, or the script command grep: %s", file, line)
			}
		}
	}
}

func machineCondition(name string) (bool, error) {
	var missing error
	switch name {
	case "docker":
		missing = fleet.MissingEngine()
	case "aiosmtpd":
		missing = exec.Command("/usr/bin/python3", "-c", "import aiosmtpd").Run()
	case "age", "dnsmasq", "openssl", "busybox", "chromium", "nginx", "docker-registry", "docker-compose", "helm", "kustomize", "nomad", "ntfy", "restic", "weed":
		_, missing = exec.LookPath(name)
	default:
		return false, fmt.Errorf("unknown condition %q", name)
	}
	return missing == nil, nil
}

// multiHostEnv is the state of a multi-host script: its hosts and background commands.
type multiHostEnv struct {
	*fleet.Fleet
	ts           *testscript.TestScript
	t            fleetT
	dir          string
	program      string // the binary under test
	bootstrapped bool   // a first agent has been started
	backgrounds  map[string]*backgroundCmd
	loads        map[string]*browserLoad
	loopDisks    map[string]*fleet.Disk // by mount point
}

type multiHostKey struct{}

func multiHostOf(ts *testscript.TestScript) *multiHostEnv {
	s := ts.Value(multiHostKey{}).(*multiHostEnv)
	s.ts = ts
	return s
}

// sharedBinary returns a copy of the binary on the scripts' file system. Each script gets a hard
// link to it, which it can replace but must not write to.
var sharedBinary = sync.OnceValues(func() (string, error) {
	path := filepath.Join(binaries.dir, "shared")
	if out, err := copyFile(binaries.cluster, path); err != nil {
		return "", fmt.Errorf("copy the binary: %w: %s", err, out)
	}
	return path, nil
})

func setupMachines(env *testscript.Env) error {
	s := &multiHostEnv{dir: env.WorkDir, t: fleetT{env}, backgrounds: map[string]*backgroundCmd{}, loads: map[string]*browserLoad{}}
	s.program, s.loopDisks = filepath.Join(env.WorkDir, "cluster"), map[string]*fleet.Disk{}
	shared, err := sharedBinary()
	if err != nil {
		return err
	}
	if err := os.Link(shared, s.program); err != nil {
		return err
	}
	jobs, err := filepath.Glob("testdata/machines/*.hcl")
	if err != nil {
		return err
	}
	for _, job := range jobs {
		text, err := os.ReadFile(job)
		if err == nil {
			err = os.WriteFile(filepath.Join(env.WorkDir, filepath.Base(job)), text, 0o644)
		}
		if err != nil {
			return err
		}
	}
	env.Values[multiHostKey{}] = s
	env.Values[scriptTestKey{}] = env.T()
	// The commands shared with single-host scripts need a testEnv. This one starts nothing.
	env.Values[testEnvKey{}] = newTestEnv(env.WorkDir)
	examples, err := filepath.Abs("../examples")
	if err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	env.Setenv("EXAMPLES", examples)
	env.Setenv("TESTDATA", filepath.Join(examples, "../e2e/testdata"))
	env.Setenv("GOARCH", runtime.GOARCH)
	env.Setenv("LOAD", self)
	env.Setenv("HELLO", binaries.hello)
	env.Setenv("CLUSTER", binaries.cluster)
	env.Setenv("CUT", machinesCut.String())
	env.Setenv("PATH", os.Getenv("PATH"))
	env.Setenv("HOME", env.WorkDir)
	env.Defer(func() { // runs after the hosts are gone
		for _, c := range s.loads {
			c.stop()
			c.browsers.Wait()
		}
		for name, b := range s.backgrounds {
			<-b.done
			if s.t.Failed() {
				env.T().Log(name, "ended with", b.err, "and said:", b.cmd.Stderr)
			}
		}
		fleet.Unmount(s.dir)
	})
	return nil
}

// fleetT adapts a script's test to fleet.T.
type fleetT struct{ env *testscript.Env }

func (t fleetT) Helper()                           {}
func (t fleetT) Skipf(format string, args ...any)  { t.env.T().Skip(fmt.Sprintf(format, args...)) }
func (t fleetT) Fatalf(format string, args ...any) { t.env.T().Fatal(fmt.Sprintf(format, args...)) }
func (t fleetT) Errorf(format string, args ...any) { t.env.T().Fatal(fmt.Sprintf(format, args...)) }
func (t fleetT) Log(args ...any)                   { t.env.T().Log(args...) }
func (t fleetT) Cleanup(f func())                  { t.env.Defer(f) }
func (t fleetT) Failed() bool {
	failed, ok := t.env.T().(interface{ Failed() bool })
	return ok && failed.Failed()
}

// node returns the named node, or fails the script.
func (e *multiHostEnv) node(name string) *fleet.Node {
	if e.Fleet == nil {
		e.ts.Fatalf("no hosts were started")
	}
	n := e.Named(name)
	if n == nil {
		e.ts.Fatalf("unknown host %s", name)
	}
	return n
}

// forEachNode calls do for all named nodes concurrently.
func (e *multiHostEnv) forEachNode(names []string, do func(*fleet.Node) error) {
	failed := make(chan error, len(names))
	for _, name := range names {
		n := e.node(name)
		go func() { failed <- do(n) }()
	}
	var errs []error
	for range names {
		errs = append(errs, <-failed)
	}
	e.ts.Check(errors.Join(errs...))
}

// probe runs a probe and returns its output.
func (e *multiHostEnv) probe(ctx context.Context, args []string) (stdout, stderr string, err error) {
	if len(args) < 3 || !slices.Contains([]string{"on", "dig", "browse"}, args[0]) {
		e.ts.Fatalf("usage: on NODE PROGRAM ARG…, dig NODE NAME [TYPE] or browse NODE URL [ADDRESS]")
	}
	n := e.node(args[1])
	if args[0] == "browse" {
		stdout, err = browseFrom(ctx, n, args[2], strings.Join(args[3:], ""))
		if err != nil {
			stderr = err.Error()
		}
		return stdout, stderr, err
	}
	if args[0] == "on" {
		return n.Run(ctx, e.commandOn(ctx, args[1:]))
	}
	kind := "A"
	if len(args) > 3 {
		kind = args[3]
	}
	response, err := n.Query(ctx, "udp", args[2], kind)
	if err != nil {
		return "", err.Error(), err
	}
	return response.String(), "", nil
}

// commandOn returns the unstarted command for the arguments NODE PROGRAM ARG….
func (e *multiHostEnv) commandOn(ctx context.Context, args []string) *exec.Cmd {
	n := e.node(args[0])
	if args[1] == "cluster" {
		return n.Program(ctx, args[2:]...)
	}
	return n.Any(ctx, args[1], args[2:]...)
}

// printOutput passes output to the script, for its stdout and stderr commands.
func (e *multiHostEnv) printOutput(stdout, stderr string) {
	fmt.Fprint(e.ts.Stdout(), stdout)
	fmt.Fprint(e.ts.Stderr(), stderr)
}
