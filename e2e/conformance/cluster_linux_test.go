// This file starts the cluster, and runs the scenarios on it.

package conformance

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/e2e/lan"
	"github.com/cluster/cluster/internal/testhost"
)

// scenarios run concurrently. Those that wait longest come first.
var scenarios = []struct {
	namespace string
	run       func(*scenario)
}{
	{"cronjobs", cronJobs}, {"affinity", sessionAffinity}, {"network", podNetwork}, {"jobs", jobs}, {"job-policies", jobPolicies}, {"statefulsets", statefulSets}, {"deployments", deployments},
	{"daemonsets", daemonSets}, {"scheduling", scheduling}, {"services", services}, {"probes", probes},
	{"hooks", hooks}, {"restarts", restarts}, {"replicas", replicaSets}, {"updates", fileUpdates}, {"dns", names},
	{"expressions", subpathExpressions}, {"files", files}, {"containers", containers}, {"admission", admission}, {"deleted", namespaceDeletion},
}

const concurrentScenarios = 10

// testbed is a cluster of the nodes a and b, and a host outside it.
type testbed struct {
	a, b, outside *fleet.Node
	archive       string             // of the image
	entries       map[string][]entry // the applicable ones, by check
	checked       sync.Map           // the names of the checks that have run
}

// TestEntries is described in the package comment.
func TestEntries(t *testing.T) {
	testhost.Slow(t)
	b := newTestbed(t)
	var group errgroup.Group
	group.SetLimit(concurrentScenarios)
	for _, s := range scenarios {
		group.Go(func() error {
			t.Run(s.namespace, func(t *testing.T) { s.run(b.newScenario(t, s.namespace)) })
			return nil
		})
	}
	must(t, group.Wait())
	t.Run("evictions", func(t *testing.T) { evictions(b.newScenario(t, "evictions")) }) // alone, because it drains a node

	if strings.Contains(flag.Lookup("test.run").Value.String()+flag.Lookup("test.skip").Value.String(), "/") {
		return // only some scenarios have run
	}
	for name, entries := range b.entries {
		if _, ran := b.checked.Load(name); !ran {
			t.Errorf("no scenario has run the check %s of %q", name, entries[0].name)
		}
	}
}

// nodeCPUs is the capacity of each node. Only the scenario "scheduling" needs much of it.
const nodeCPUs = 100

const agentConfig = `client {
  cpu_total_compute = %d
  memory_total_mb   = 65536
}
plugin "docker" {
  config { engine = "built-in" }
}
`

func newTestbed(t *testing.T) *testbed {
	testhost.NeedsNamespaces(t)
	if err := lan.Missing(); err != nil {
		t.Skipf("cannot create test hosts: %v", err)
	}
	dir := t.TempDir()
	b := &testbed{archive: buildImage(t, dir), entries: map[string][]entry{}}
	for _, e := range readEntries(t) {
		if e.result != inapplicable {
			b.entries[e.check] = append(b.entries[e.check], e)
		}
	}
	program := filepath.Join(dir, "cluster")
	must(t, testhost.Build("../../cmd/cluster", program))
	f := fleet.New(t, fleet.Config{Program: program})
	node := func(name string) *fleet.Node {
		n, err := f.Node(name)
		must(t, err)
		return n
	}
	b.a, b.b, b.outside = node("a"), node("b"), node("outside")
	for _, n := range []*fleet.Node{b.a, b.b} {
		must(t, os.WriteFile(filepath.Join(n.Dir, "agent.hcl"), fmt.Appendf(nil, agentConfig, nodeCPUs*1000), 0o644))
		must(t, os.WriteFile(filepath.Join(n.Dir, "resolv.conf"), fmt.Appendf(nil, "nameserver %s\n", b.outside.Address()), 0o644))
	}
	must(t, f.Bootstrap(t.Context(), map[string]fleet.Role{"a": fleet.Both, "b": fleet.Client}, "a"))
	must(t, b.a.Ready(t.Context()))
	must(t, b.b.Ready(t.Context()))
	return b
}

// packImage makes box.tar. The probe is setuid root for the check of allowPrivilegeEscalation.
const packImage = `. "$0"
mkdir -p box/etc; mkdir -m 1777 box/tmp
echo root:x:0:0::/:/bin/sh >box/etc/passwd; echo image >box/etc/issue
cp "$(command -v busybox)" box/bin
for name in $(busybox --list); do [ -e "box/bin/$name" ] || ln -s busybox "box/bin/$name"; done
chmod 4755 box/bin/probe
chroot box /bin/true # fails unless busybox is static
pack box '{"Env":["PATH=/bin"],"Entrypoint":["echo","entrypoint"],"Cmd":["cmd"]}'`

// buildImage returns the archive of an image with BusyBox and the probe.
func buildImage(t *testing.T, dir string) string {
	t.Setenv("CGO_ENABLED", "0")
	must(t, testhost.Build("./testdata/probe", filepath.Join(dir, "box/bin/probe")))
	script, err := filepath.Abs("../testdata/pack-image.sh")
	must(t, err)
	pack := exec.Command("sh", "-ec", packImage, script)
	pack.Dir, pack.Env = dir, append(os.Environ(), "GOARCH="+runtime.GOARCH)
	if output, err := pack.CombinedOutput(); err != nil {
		t.Fatalf("pack the image, which needs Debian's busybox-static: %v\n%s", err, output)
	}
	return filepath.Join(dir, "box.tar")
}
