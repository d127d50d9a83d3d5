package emulated

import (
	"bytes"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/e2e/internal/testreport"
)

var (
	all = flag.Bool("all", false, "run whole suites, which takes long without the processor's help")
	// Nobody guesses this: in a machine that is virtual itself /dev/kvm may open, and start no kernel.
	kvm = flag.Bool("kvm", false, "have the processor help, by /dev/kvm")
)

const module = "github.com/cluster/cluster/"

// guestPrograms are the programs that the machine has in /programs. Tests build some of them for themselves: see goStub.
var guestPrograms = map[string][]string{
	"agent":                   {"test", "-c"},
	"agent/supervise":         {"test", "-c"},
	"agent/tunnel":            {"test", "-c"},
	"driver/container":        {"test", "-c"},
	"driver/container/inmate": {"build"},
	"driver/drivertest/probe": {"build"},
	"cmd/cluster":             {"build"},
	"examples/hello":          {"build"},
	"e2e/emulated/init":       {"build"},
}

// shortSuitePrograms are those that the short suite needs.
var shortSuitePrograms = []string{"agent", "driver/drivertest/probe", "e2e/emulated/init"}

// goStub is what the machine has for the `go build -o FILE PACKAGE` of tests.
const goStub = `#!/bin/sh
exec cp "/programs/${4##*/}" "$3"
`

// containerScript starts a node, has it run a container, and asks that from within for its page.
const containerScript = `#!/bin/sh
export PATH=$PATH:/programs
cluster agent -dev &
until cluster node status; do sleep 1; done
cluster job run -var program=/programs/hello /container.hcl && address=$(cluster service info container | grep -o '[0-9.]*:[0-9][0-9]*' | head -n 1) &&
	cluster alloc exec -job -task hello container /hello -get "http://$address/"
`

// buildDiskDir makes the folder that the machine has as its disk: the programs, and what tests expect of a machine.
func buildDiskDir(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	for path, args := range guestPrograms {
		if !*all && !slices.Contains(shortSuitePrograms, path) {
			continue
		}
		name := filepath.Base(path)
		if args[0] == "test" {
			name += ".test"
		}
		build := exec.Command("go", append(args, "-ldflags", "-s -w", "-o", filepath.Join(dir, "programs", name), module+path)...)
		build.Env = append(os.Environ(), "CGO_ENABLED=0")
		if out, err := build.CombinedOutput(); err != nil {
			t.Fatalf("build %s: %v\n%s", path, err, out)
		}
	}
	copyWithLibraries(t, dir, strings.Fields(`sh awk cat cp cut dd env grep head id kill ln ls mkdir mount mv readlink rm sed setsid sha256sum sleep sort tail tar timeout touch tr true umount uname unshare`)...)
	if *all {
		copyWithLibraries(t, dir, "ip", "nsenter") // of which machines within it are made
	}
	example, err := os.ReadFile("../../examples/container.hcl")
	if err != nil {
		t.Fatal(err)
	}
	for name, content := range map[string]string{
		"bin/go": goStub, "container.sh": containerScript, "container.hcl": string(example),
		"etc/passwd": "root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\n", "etc/group": "root:x:0:\nnogroup:x:65534:\n",
		"etc/hosts": "127.0.0.1 localhost\n", "etc/resolv.conf": "",
	} {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		mode := os.FileMode(0o755)
		if strings.HasPrefix(name, "etc/") {
			mode = 0o644
		}
		if err := os.WriteFile(path, []byte(content), mode); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.MkdirAll(filepath.Join(dir, "usr"), 0o755); err != nil {
		t.Fatal(err)
	}
	return dir
}

// unitCgroup is the group of a unit of systemd.
const unitCgroup = "system.slice/cluster.service"

// unsupportedTests are tests of what this machine cannot have. Whatever else is skipped in it fails, unless that is optional.
const unsupportedTests = "^TestFreezerKillsABomb$" // of the old hierarchies

// testStep is a step that runs those tests of a package whose names match.
func testStep(name, program, names string) step {
	return step{
		Name: name, Group: unitCgroup, Env: []string{"CLUSTER_TEST_PATIENCE=5m"},
		Command: []string{"/programs/" + program + ".test", "-test.v", "-test.run", names, "-test.timeout", stepTimeout.String(), "-test.skip", unsupportedTests},
	}
}

// cgroupsOnly is the step without what is done where there may be no groups, which is the same everywhere.
func cgroupsOnly(s step) step {
	s.Command = append(slices.Clone(s.Command), "-test.skip", unsupportedTests+"|/process group")
	return s
}

// inContainer is the step as it is in a container: the group that it is in is the top of all that it sees. That is no top to the kernel, which wants no processes
// beside groups there.
func inContainer(s step) step {
	const within = `umount /sys/fs/cgroup && mount -t cgroup2 cgroup2 /sys/fs/cgroup && exec "$@"`
	s.Name, s.Group = s.Name+" in a container", "containers/one"
	s.Command = append([]string{"/bin/unshare", "--cgroup", "--mount", "/bin/sh", "-c", within, "sh"}, s.Command...)
	return s
}

// withWireGuard is the step on a kernel that has WireGuard, for which no process may stand in.
func withWireGuard(s step) step {
	s.Env = append(slices.Clone(s.Env), "CLUSTER_TEST_KERNEL_ENCRYPTS=1")
	s.modules = strings.Fields(`tun udp_tunnel ip6_udp_tunnel libchacha chacha-x86_64 poly1305-x86_64 libchacha20poly1305 libcurve25519-generic curve25519-x86_64 wireguard`)
	return s
}

// stepTimeout is how long a step may take. Tests that are not over by then say where they are.
const stepTimeout = 40 * time.Minute

// short runs by itself; -all has long.
var (
	shortSuite = []step{testStep("some containers", "agent", "^TestContainersWithoutAnEngine$/^(ExitCodes|Freeze|Exec|Stats)$")}
	fullSuite  = []step{
		inContainer(cgroupsOnly(testStep("supervisor", "supervise", "^Test(Exits|KillLeaves.*|Descendants.*|ForkBomb|AgentHas.*|Limits|Containers.*|SupervisorCrash|UpgradeUnderChurn|Standing.*|Processes.*)$"))),
		testStep("supervisor", "supervise", "."),
		testStep("exec", "agent", "^TestJails$"),
		testStep("raw_exec", "agent", "^TestRawExec"),
		testStep("containers", "agent", "^TestContainersWithoutAnEngine$"),
		inContainer(testStep("limits", "agent", "^TestRawExecHardLimits$")),
		{Name: "a node", Group: unitCgroup, Command: []string{"/bin/timeout", "15m", "/bin/sh", "/container.sh"}},
		testStep("boxes", "container", "."),
		withWireGuard(testStep("tunnel", "tunnel", "^Test(AllocationsOfDifferentMachines.*|NothingReadable.*|TheTunnelSurvives.*|AnotherPort|ANarrowPath.*|APathThatChanges|AClockThatIsSetBack|ANetworkOfTheMachine.*)$")),
	}
)

// TestCgroupV2 runs tests of what the kernel does for tasks where it has the unified hierarchy alone, in the group of a unit of systemd and in a
// container. Each step has a machine of its own.
func TestCgroupV2(t *testing.T) {
	if !*all && os.Getenv("CLUSTER_TEST_ALL") == "" {
		t.Skip("test-all: boots an emulated kernel")
	}
	k := findKernel(t)
	steps := shortSuite
	if *all {
		steps = fullSuite
	}
	dir := buildDiskDir(t)
	m := newMachine(t, k, filepath.Join(dir, "programs/init"), dir)
	for _, s := range steps {
		t.Run(s.Name, func(t *testing.T) {
			t.Parallel()
			live := io.Discard
			if *all { // who asks for that wants to see that it goes on
				live = &prefixWriter{name: s.Name}
			}
			out := m.run(t, s, stepTimeout+5*time.Minute, live)
			if !strings.Contains(out, "\nok  \t"+s.Name+"\t") {
				t.Errorf("the step failed; its output ends with:\n%s", out[max(0, len(out)-8000):])
			}
			if slices.Contains(s.Command, "-test.v") {
				checkTests(t, s.Name, out)
			}
		})
	}
}

// checkTests fails unless every test in the verbose output passed or was skipped as optional.
func checkTests(t *testing.T, name, output string) {
	t.Helper()
	convert := exec.Command("go", "tool", "test2json", "-p", name)
	convert.Stdin = strings.NewReader(output)
	events, err := convert.Output()
	if err != nil {
		t.Fatalf("go tool test2json: %v", err)
	}
	report := testreport.New(t.Output())
	if err := report.Read(bytes.NewReader(events)); err != nil {
		t.Fatal(err)
	}
	if !report.WriteSummary(t.Output(), testreport.Summary{Strict: true, AllowedSkips: []string{"optional:"}}) {
		t.Fail()
	}
}

// prefixWriter writes whole lines to the terminal, with a name before each.
type prefixWriter struct {
	name string
	rest []byte
}

func (l *prefixWriter) Write(p []byte) (int, error) {
	l.rest = append(l.rest, p...)
	for {
		line, rest, whole := bytes.Cut(l.rest, []byte("\n"))
		if !whole {
			return len(p), nil
		}
		fmt.Printf("%s: %s\n", l.name, bytes.TrimSuffix(line, []byte("\r")))
		l.rest = rest
	}
}
