package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/e2e/lan"
)

var machinesCut = flag.Duration("machines.cut", 50*time.Second, "how long partition.txt keeps its partition")

// TestMachines runs testdata/machines/*.txt, each on several machines (network namespaces on a network of their own, see
// e2e/lan) with a real agent on each. NODE is a machine's name. A PROBE is one of
//
//	on NODE cluster ARG…          the command line on the machine, talking to the machine's agent
//	on NODE PROGRAM ARG…          any program on the machine
//	dig NODE NAME [TYPE]          what the machine's agent answers by DNS: the code, then a line per record (TYPE: A)
//	browse NODE URL [ADDRESS]     what a browser there is answered, which trusts the cluster's authority for names inside: the status and the page. The name
//	                              in the URL is asked for at the machine's agent, unless the address is given
//
// and is a command by itself, which must succeed, or fail with ! before it. Besides what testscript knows there are
//
//	machines [-6] NODE…           makes the machines, -6: without IPv4. First of all
//	router [-symmetric] NODE…     puts each machine behind a router of its own, which gives what it sends the router's address
//	start NODE node|server|client [flag…]   starts an agent; the first one bootstraps the cluster, or with -alone another
//	join NODE node|server|client VIA        starts an agent with a token made on the machine VIA
//	again NODE… [-- flag…]        starts agents, and machines that are off, as they were before
//	ready NODE…                   waits until the agents are
//	off NODE…                     the machines lose their power
//	crash NODE agent|supervisor|both        kills with SIGKILL
//	end NODE…                     sends SIGTERM to the supervisors, all at once, and waits for their ends
//	suspend NODE, resume NODE     as a virtual machine
//	readdress NODE…               gives the machines, on or off, other addresses
//	inherit A B                   gives A the addresses of B, and B others
//	cut NODE…                     cuts the machines off from everybody
//	cut A from B, cut A to B      cuts the way between two machines, or only what A sends to B
//	loss PART [NODE…], delay TIME [NODE…], narrow BYTES [NODE…], block NODE PORT[/udp]…   conditions of machines' traffic, see e2e/lan
//	heal [NODE…]                  takes the machines' conditions away, or all
//	pause TIME                    lets time pass
//	eventually [TIME] REGEXP PROBE          repeats until the output, errors too, matches; TIME replaces the default timeout
//	holds TIME REGEXP PROBE       repeats for this long, and every output must match
//	runs JOB N [not NODE…]        waits until so many instances run, none of them on those machines
//	where VARIABLE JOB[I]         the machine on which the instance runs, JOB's only group having its name
//	leader VARIABLE, other VARIABLE NODE…   the machine that leads; the first running one that is none of these
//	leads [not NODE…]             waits until a machine leads, none of these
//	tasks NODE TEXT N, slay NODE TEXT       waits for so many processes with TEXT in their command line; kills them
//	behind NAME PROBE, finish NAME          runs a probe (not dig) in the background, its output in NAME.out; waits for its end
//	engine NODE, image NODE       starts a Docker engine on the machine; makes $IMAGE in it, see TestScripts
//	old NODE                      gives the machine a kernel without nftables, for agents that start later
//	upstream NODE NAME OTHER      answers names outside the cluster there, for agents that start later: NAME is OTHER's address
//	token VARIABLE NODE server|client       makes a token to join with
//	disk NODE SIZE                gives the machine's agent, before its start, a disk of its own, of so many MiB
//	fill NODE…, free NODE…        fills those disks to the last byte; gives it back
//	freeze NODE…, thaw NODE…      makes those disks read-only while the machines are off; lets them be written again
//	flood A NODE…                 A sends garbage to all ports of the nodes' agents, until the script ends
//	crowd NAME A URL NODE…        many browsers on A ask those nodes for the page, and for the endless one at URL + "download", until
//	disperse NAME                 ends it, and fails if anything that somebody asked for did not come
//	hangup NODE                   sends SIGHUP to the supervisor: an upgrade to the program that is there now
//	unseal BACKUP PASSPHRASE FILE writes the state that is in a backup into a file; the passphrase is in a file, too
//	set, lines, sequence, build   as in TestScripts
//
// The program of all machines is the file cluster in the script's directory. The files testdata/machines/*.hcl are in
// the script's directory, $EXAMPLES is the folder of that name, $HELLO the program of examples/hello; "$LOAD load serve PORT" has endless pages, too.
func TestMachines(t *testing.T) {
	endToEnd(t)
	files, err := filepath.Glob("testdata/machines/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("there are no scripts: %v", err)
	}
	runMachines(t, slices.DeleteFunc(files, func(file string) bool { return file == agentCrashScript }))
}

// agentCrashScript is a script in which an agent that takes long to start is one that is lost.
const agentCrashScript = "testdata/machines/agent_crashes.txt"

// TestMachinesSerial runs a script with no other test beside it.
func TestMachinesSerial(t *testing.T) {
	skipIfShort(t)
	runMachines(t, []string{agentCrashScript})
}

func runMachines(t *testing.T, files []string) {
	t.Helper()
	if err := lan.Missing(); err != nil && os.Getenv("CLUSTER_FORBID_SKIP") == "" {
		t.Skipf("machines cannot be made: %v", err)
	}
	testscript.Run(t, testscript.Params{
		Files: files, RequireExplicitExec: true, RequireUniqueNames: true,
		Condition: machineCondition, Setup: setupMachines, Cmds: machineCommands(),
	})
}

// builtinCommands are the commands that testscript brings along, as far as these scripts need them.
var builtinCommands = []string{"cd", "cmp", "cp", "env", "exec", "exists", "grep", "mkdir", "mv", "rm", "skip", "stderr", "stdout", "stop"}

// TestScriptsUseKnownCommands reads also the scripts that cannot run on this machine.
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
				break // the script's files begin
			}
			line, _, _ = strings.Cut(line, "#")
			words := slices.DeleteFunc(strings.Fields(line), func(w string) bool { return w == "!" || w[0] == '[' })
			if len(words) > 0 && known[words[0]] == nil && !slices.Contains(builtinCommands, words[0]) {
				t.Errorf("%s: there is no command %q", file, words[0])
			}
		}
	}
}

// firstReleaseCommit is the commit of the version that a cluster may be upgraded from.
const firstReleaseCommit = "8048afd"

func machineCondition(name string) (bool, error) {
	var missing error
	switch name {
	case "all":
		return testAll, nil
	case "docker":
		missing = fleet.MissingEngine()
	case "history":
		missing = exec.Command("git", "cat-file", "-e", firstReleaseCommit).Run()
	case "dnsmasq":
		_, missing = exec.LookPath("dnsmasq")
	default:
		return false, fmt.Errorf("unknown condition %q", name)
	}
	return os.Getenv("CLUSTER_FORBID_SKIP") != "" || missing == nil, nil
}

// multiHostEnv is what a script of several machines has: the machines, and what runs in the background.
type multiHostEnv struct {
	*fleet.Fleet
	ts           *testscript.TestScript
	t            fleetT
	dir          string
	program      string // the program under test
	bootstrapped bool   // a first agent has been started
	backgrounds  map[string]*backgroundCmd
	loads        map[string]*browserLoad
}

type multiHostKey struct{}

func multiHostOf(ts *testscript.TestScript) *multiHostEnv {
	s := ts.Value(multiHostKey{}).(*multiHostEnv)
	s.ts = ts
	return s
}

func setupMachines(env *testscript.Env) error {
	s := &multiHostEnv{dir: env.WorkDir, t: fleetT{env}, backgrounds: map[string]*backgroundCmd{}, loads: map[string]*browserLoad{}}
	s.program = filepath.Join(env.WorkDir, "cluster") // a copy, so that scripts can replace it
	if out, err := copyFile(binaries.cluster, s.program); err != nil {
		return fmt.Errorf("copy program: %w: %s", err, out)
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
	// what scripts share with those of one machine looks for its world; this one starts nothing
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
	env.Setenv("LOAD", self)
	env.Setenv("HELLO", binaries.hello)
	env.Setenv("CLUSTER", binaries.cluster)
	env.Setenv("CUT", machinesCut.String())
	env.Setenv("PATH", os.Getenv("PATH"))
	env.Setenv("HOME", env.WorkDir)
	env.Defer(func() { // after the machines are gone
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

// fleetT is the script's test as a fleet knows one.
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

// node is the machine of that name.
func (e *multiHostEnv) node(name string) *fleet.Node {
	if e.Fleet == nil {
		e.ts.Fatalf("there are no machines")
	}
	n := e.Named(name)
	if n == nil {
		e.ts.Fatalf("there is no machine %s", name)
	}
	return n
}

// forEachNode does something to every machine that is named, at once.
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

// probe runs a probe and returns what it prints.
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

// commandOn is the program that NODE PROGRAM ARG… names, not yet started.
func (e *multiHostEnv) commandOn(ctx context.Context, args []string) *exec.Cmd {
	n := e.node(args[0])
	if args[1] == "cluster" {
		return n.Program(ctx, args[2:]...)
	}
	return n.Any(ctx, args[1], args[2:]...)
}

// printOutput gives what was printed to the script, for stdout and stderr to match.
func (e *multiHostEnv) printOutput(stdout, stderr string) {
	fmt.Fprint(e.ts.Stdout(), stdout)
	fmt.Fprint(e.ts.Stderr(), stderr)
}
