package e2e

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/cluster/cluster/e2e/parity"
)

// namespacesEnv is set in a test process that inNamespaces has started.
const namespacesEnv = "E2E_IN_NAMESPACES"

// inNamespaces runs the test again in a process with its own mount and network namespaces and with
// attr, after the shell command setup. It returns true in that process.
func inNamespaces(t *testing.T, attr syscall.SysProcAttr, setup string) bool {
	t.Helper()
	if os.Getenv(namespacesEnv) != "" {
		return true
	}
	endToEnd(t)
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	attr.Cloneflags |= syscall.CLONE_NEWNS | syscall.CLONE_NEWNET
	cmd := exec.Command("sh", "-ec", "mount --make-rprivate /; ip link set lo up; "+setup+`; exec "$@"`, "sh", os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), namespacesEnv+"=1", "CLUSTER_BIN="+binaries.cluster, "HELLO_BIN="+binaries.hello)
	cmd.SysProcAttr = &attr
	out, err := cmd.CombinedOutput()
	switch {
	case cmd.Process == nil:
		t.Skip("cannot create the namespaces: ", err)
	case err == nil && strings.Contains(string(out), "--- SKIP: "):
		t.Skipf("%s", out)
	case err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()+" "):
		t.Errorf("%v:\n%s", err, out)
	}
	return false
}

// TestContainersStartInUserNamespace imitates an unprivileged LXC guest.
func TestContainersStartInUserNamespace(t *testing.T) {
	ids := []syscall.SysProcIDMap{{Size: 65536}} // root keeps its ID, so that it can use the test's files
	if inNamespaces(t, syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWUSER, UidMappings: ids, GidMappings: ids, GidMappingsEnableSetgroups: true}, "true") {
		parity.TestInUserNamespace(t, tempEnv(t).startParityAgent(t, "built-in"))
	}
}

func TestMissingMemoryCgroupIsReported(t *testing.T) {
	if !inNamespaces(t, syscall.SysProcAttr{}, "umount --lazy /sys/fs/cgroup") {
		return
	}
	w := tempEnv(t)
	dir := w.startParityAgent(t, "built-in").Dir
	const remedy = "cgroup_enable=memory"
	if log, err := os.ReadFile(w.logPath("built-in")); !strings.Contains(string(log), remedy) {
		t.Errorf("the log has no remedy: %v\n%s", err, log)
	}
	for _, command := range []string{"status", "node status -self", "agent -check -bootstrap -bind 127.0.0.1 -data-dir " + dir} {
		if out, errs, err := w.run(strings.Fields(command)...); err != nil || !strings.Contains(out+errs, remedy) {
			t.Errorf("%s has no remedy: %v\n%s%s", command, err, out, errs)
		}
	}
}
