package agent

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/drivertest"
	"github.com/cluster/cluster/driver/jail"
	"github.com/cluster/cluster/internal/testhost"
)

// TestJails runs the driver conformance suite for exec, exec2 and java. The probe stands in for the
// JVM.
func TestJails(t *testing.T) {
	t.Parallel()
	testhost.NeedsNamespaces(t)
	content, err := os.ReadFile(drivertest.Probe(t))
	if err != nil {
		t.Fatal(err)
	}
	programs := filepath.Join(t.TempDir(), "bin")
	if err := os.Mkdir(programs, 0o755); err != nil {
		t.Fatal(err)
	}
	writeExecutable(t, filepath.Join(programs, "java"), content)
	for _, name := range jail.Names {
		if name == jail.Qemu { // its tasks are virtual machines; package e2e tests it
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			drivertest.Test(t, drivertest.Config{
				Parallel: true,
				Open: openOrRestart(func(t *testing.T) containerNode {
					return containerNode{newTestNode(t, testNodeConfig{Jail: name, Programs: programs})}
				}),
				Command: func(task *driver.Task, args ...string) {
					// Tasks run as nobody, and need the write access that an agent would grant.
					if err := os.Chmod(filepath.Join(task.AllocDir, "data"), 0o777); err != nil {
						t.Fatal(err)
					}
					own := filepath.Join(task.LocalDir, "probe")
					if _, err := os.Stat(own); err != nil {
						writeExecutable(t, own, content)
					}
					list := make([]any, len(args))
					for i := range args {
						list[i] = args[i]
					}
					option := "command"
					if name == jail.Java {
						option = "jar_path"
					}
					task.Config = map[string]any{option: "/local/probe", "args": list}
				},
				Program: "/local/probe",
			})
		})
	}
}

// The host's real JVM must see the task's memory limit.
func TestJavaSeesMemoryLimit(t *testing.T) {
	testhost.NeedsNamespaces(t)
	if _, err := exec.LookPath("java"); err != nil {
		t.Skip("Java is not installed")
	}
	t.Parallel()
	node := newTestNode(t, testNodeConfig{Jail: jail.Java})
	testhost.NeedsCgroups(t, "cpu", "memory")
	if !node.enforcesLimits() {
		t.Fatal("the supervisor does not enforce CPU and memory limits")
	}
	task := drivertest.Task(t, "web")
	task.Config = map[string]any{"class": "None", "jvm_options": []any{"-XshowSettings:system", "-version"}}
	if err := node.Start(t.Context(), task, nil); err != nil {
		t.Fatal(err)
	}
	exit, err := node.Wait(t.Context(), task.ID)
	output := drivertest.Output(t, task, "stdout") + drivertest.Output(t, task, "stderr")
	if err != nil || !exit.Successful() || !strings.Contains(output, "Memory Limit: 128.00M") {
		t.Errorf("exit = %+v, %v; want success and a memory limit of 128 MB in:\n%s", exit, err, output)
	}
}
