//go:build linux

package emulated

import (
	"bytes"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/e2e/internal/testreport"
	"github.com/cluster/cluster/e2e/internal/vm"
)

var all = flag.Bool("all", false, "run whole suites, which is slow without -kvm")

// guestPrograms are built into the guest's /programs. Tests build some of them themselves: see
// goStub.
var guestPrograms = map[string][]string{
	"agent":                            {"test", "-c"},
	"agent/supervise":                  {"test", "-c"},
	"agent/supervise/internal/cgroup":  {"test", "-c"},
	"agent/supervise/internal/logpump": {"test", "-c"},
	"agent/tunnel":                     {"test", "-c"},
	"driver/container":                 {"test", "-c"},
	"driver/container/testprobe":       {"build"},
	"driver/drivertest/probe":          {"build"},
	"cmd/cluster":                      {"build"},
	"examples/hello":                   {"build"},
}

// shortSuitePrograms are those that the short suite needs.
var shortSuitePrograms = []string{"agent", "driver/drivertest/probe"}

// goStub stands in for `go build FLAG... -o FILE PACKAGE` in the guest. Its `go list` prints
// nothing, because the guest has no sources for testhost.Build to track.
const goStub = `#!/bin/sh
[ "$1" != list ] || exit 0
shift $(($# - 2))
exec cp "/programs/${2##*/}" "$1"
`

// containerScript starts a node, runs a container, and requests its page from inside it.
const containerScript = `#!/bin/sh
export PATH=$PATH:/programs
cluster agent -dev &
until cluster node status; do sleep 1; done
cluster job run -var program=/programs/hello /container.hcl && address=$(cluster service info container | grep -o '[0-9.]*:[0-9][0-9]*' | head -n 1) &&
	cluster alloc exec -job -task hello container /hello -get "http://$address/"
`

// buildDiskDir creates the contents of the guest's disk: the programs, and the files that tests
// expect on a host.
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
		vm.Compile(t, runtime.GOARCH, path, filepath.Join(dir, "programs", name), args...)
	}
	copyWithLibraries(t, dir, strings.Fields(`sh awk cat cp cut dd env grep head id kill ln ls mkdir mount mv readlink rm sed setsid sha256sum sleep sort tail tar timeout touch tr true umount uname unshare`)...)
	if *all {
		copyWithLibraries(t, dir, "ip", "nsenter") // for creating nested hosts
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

// unitCgroup is the cgroup of a systemd unit.
const unitCgroup = "system.slice/cluster.service"

// unsupportedTests cannot run in the guest. Any other skip is a failure, unless
// .ci/expected-skips lists it.
const unsupportedTests = "^TestFreezerKillsForkBomb$" // needs cgroup v1

// testStep returns a step that runs the matching tests of a package.
func testStep(name, program, names string) vm.Step {
	return vm.Step{
		Name: name, Group: unitCgroup, Env: []string{"CLUSTER_TEST_PATIENCE=5m"},
		Command: []string{"/programs/" + program + ".test", "-test.v", "-test.run", names, "-test.timeout", stepTimeout.String(), "-test.skip", unsupportedTests},
	}
}

// cgroupsOnly skips the step's subtests for process groups, which do not depend on the kernel's
// cgroup version.
func cgroupsOnly(s vm.Step) vm.Step {
	s.Command = append(slices.Clone(s.Command), "-test.skip", unsupportedTests+"|/process group")
	return s
}

// inContainer runs the step in a cgroup namespace. Its cgroup then looks like the root, but the
// kernel's "no internal processes" rule still applies to it.
func inContainer(s vm.Step) vm.Step {
	const within = `umount /sys/fs/cgroup && mount -t cgroup2 cgroup2 /sys/fs/cgroup && exec "$@"`
	s.Name, s.Group = s.Name+" in a container", "containers/one"
	s.Command = append([]string{"/bin/unshare", "--cgroup", "--mount", "/bin/sh", "-c", within, "sh"}, s.Command...)
	return s
}

// withWireGuard loads the WireGuard module, and forbids the userspace fallback.
func withWireGuard(s vm.Step) vm.Step {
	s.Env = append(slices.Clone(s.Env), "CLUSTER_TEST_KERNEL_ENCRYPTS=1")
	s.Modules = []string{"tun", "wireguard"}
	return s
}

// stepTimeout limits each step. Tests that exceed it print their stacks.
const stepTimeout = 40 * time.Minute

// shortSuite is the default; -all selects fullSuite.
var (
	shortSuite = []vm.Step{testStep("some containers", "agent", "^TestContainersWithoutAnEngine$/^(ExitCodes|Freeze|Exec|Stats)$")}
	fullSuite  = []vm.Step{
		inContainer(cgroupsOnly(testStep("supervisor", "supervise", "^Test(Exits|KillLeaves.*|Descendants.*|ForkBomb|AgentHas.*|Limits|Containers.*|ContainerL.*|ContainerStart.*|SupervisorCrash|UpgradeUnderChurn|StandaloneSupervisor)$"))),
		inContainer(testStep("cgroup", "cgroup", "^TestProcessesAreMovedToLeaf$")),
		testStep("supervisor", "supervise", "."),
		testStep("cgroup", "cgroup", "."),
		testStep("logpump", "logpump", "."),
		testStep("exec", "agent", "^TestJails$"),
		testStep("raw_exec", "agent", "^TestRawExec"),
		testStep("containers", "agent", "^TestContainersWithoutAnEngine$"),
		inContainer(testStep("limits", "agent", "^TestRawExecHardLimits$")),
		{Name: "a node", Group: unitCgroup, Command: []string{"/bin/timeout", "15m", "/bin/sh", "/container.sh"}},
		testStep("boxes", "container", "."),
		withWireGuard(testStep("tunnel", "tunnel", "^Test(AllocationsConnect.*|TrafficBetweenNodes.*|TunnelSurvives.*|PortChange.*|LowMTUPath.*|MTUFollows.*|PeerRecovers.*|HostNetworkTakes.*)$")),
	}
)

// TestCgroupV2 runs the task isolation tests on a kernel with only cgroup v2, both in a systemd
// unit's cgroup and in a container. Each step boots its own guest.
func TestCgroupV2(t *testing.T) {
	if testing.Short() {
		t.Skip("needs root and QEMU")
	}
	kernel := vm.NewKernel(t, runtime.GOARCH)
	steps := shortSuite
	if *all {
		steps = fullSuite
	}
	disk := vm.NewDisk(t, buildDiskDir(t))
	for _, s := range steps {
		t.Run(s.Name, func(t *testing.T) {
			t.Parallel()
			live := io.Discard
			if *all { // show progress during the long suite
				live = &prefixWriter{name: s.Name}
			}
			s.SMP = true
			out := s.Run(t, kernel, disk, stepTimeout+5*time.Minute, live)
			if slices.Contains(s.Command, "-test.v") {
				checkTests(t, s, out)
			}
		})
	}
}

// checkTests fails unless every test in the verbose output passed or was expected to be skipped.
func checkTests(t *testing.T, s vm.Step, output string) {
	t.Helper()
	expected, err := testreport.ReadList("../../.ci/expected-skips")
	if err != nil {
		t.Fatal(err)
	}
	convert := exec.Command("go", "tool", "test2json", "-p", packageOf(s))
	convert.Stdin = strings.NewReader(output)
	events, err := convert.Output()
	if err != nil {
		t.Fatalf("go tool test2json: %v", err)
	}
	report := testreport.New(t.Output())
	if err := report.Read(bytes.NewReader(events)); err != nil {
		t.Fatal(err)
	}
	if !report.WriteSummary(t.Output(), testreport.Summary{Strict: true, ExpectedSkips: expected, Run: testreport.RunPattern(s.Command)}) {
		t.Fail()
	}
}

// packageOf returns the package whose tests the step runs.
func packageOf(s vm.Step) string {
	for path := range guestPrograms {
		if slices.Contains(s.Command, "/programs/"+filepath.Base(path)+".test") {
			return path
		}
	}
	return s.Name
}

// prefixWriter prints whole lines, each prefixed with a name.
type prefixWriter struct {
	name string
	rest []byte
}

func (w *prefixWriter) Write(p []byte) (int, error) {
	w.rest = append(w.rest, p...)
	for {
		line, rest, whole := bytes.Cut(w.rest, []byte("\n"))
		if !whole {
			return len(p), nil
		}
		fmt.Printf("%s: %s\n", w.name, bytes.TrimSuffix(line, []byte("\r")))
		w.rest = rest
	}
}
