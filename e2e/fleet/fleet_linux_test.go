package fleet

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cluster/cluster/server/api"
)

// program builds the binary under test, unless the environment names it.
func program(t *testing.T) string {
	t.Helper()
	if testing.Short() {
		t.Skip("needs root")
	}
	if given := os.Getenv("CLUSTER_BIN"); given != "" {
		return given
	}
	path := filepath.Join(t.TempDir(), "cluster")
	build := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s -w", "-o", path, "./cmd/cluster")
	build.Dir, build.Env = "../..", append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build: %v: %s", err, out)
	}
	return path
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

const job = `
job "sleep" {
  group "sleep" {
    count = 2
    update {
      min_healthy_time = "0s"
    }
    task "sleep" {
      driver = "raw_exec"
      config {
        command = "sleep"
        args    = ["4831"]
      }
      resources {
        cpu    = 10
        memory = 10
      }
    }
  }
}
`

// TestNodeLifecycle exercises the methods of Node on a real agent.
func TestNodeLifecycle(t *testing.T) {
	f := New(t, Config{Program: program(t)})
	ctx := t.Context()
	n, err := f.Node("a")
	check(t, err)
	check(t, n.Start(Both, "-bootstrap"))
	check(t, n.Ready(ctx))
	file := filepath.Join(n.Dir, "sleep.hcl")
	check(t, os.WriteFile(file, []byte(job), 0o644))
	_, err = n.CLI(ctx, "job", "run", file)
	check(t, err)
	check(t, f.AwaitPlaced(ctx, "sleep", 2, time.Minute))
	leader, err := f.Leader(ctx)
	if err != nil || leader != n {
		t.Errorf("the leader is %v, %v; want the only node", leader, err)
	}
	if _, err := n.CLI(ctx, "job", "status", "nothing"); err == nil {
		t.Error("a failing command returned no error")
	}
	if n.Tasks("sleep 4831") != 2 {
		t.Errorf("got %d tasks run, want 2", n.Tasks("sleep 4831"))
	}
	before := fmt.Sprint(n.Processes())
	check(t, n.Crash("agent"))
	check(t, n.Ready(ctx))
	check(t, n.Crash("both"))
	if n.Running() || n.Tasks("sleep 4831") != 2 {
		t.Errorf("processes after a crash = %v, want the tasks of %s without the agent", n.Processes(), before)
	}
	check(t, n.Start(""))
	check(t, n.Ready(ctx))
	check(t, n.Terminate(ctx))
	check(t, n.Start(""))
	check(t, n.Ready(ctx))

	check(t, n.PowerOff())
	if n.Running() || n.On() {
		t.Error("the agent runs although the host is off")
	}
	check(t, n.Start(""))
	check(t, n.Ready(ctx))
	check(t, Wait(ctx, time.Minute, "the tasks", func(context.Context) error {
		if count := n.Tasks("sleep 4831"); count != 2 {
			return fmt.Errorf("%d run", count)
		}
		return nil
	}))
	text, err := n.Get(ctx, "http://127.0.0.1:4646/v1/status/leader")
	if err != nil || !strings.Contains(text, n.Address().String()) {
		t.Errorf("HTTP response = %q, %v; want the node's address", text, err)
	}
	check(t, Wait(ctx, time.Minute, "the job's end", func(ctx context.Context) error {
		return f.TryNodes(ctx, func(ctx context.Context, client *api.Client) error {
			_, err := client.DeregisterJob(ctx, "sleep", true, api.Query{})
			return err
		})
	}))
}

// TestIsAgentIgnoresUpgradeCheck polls during upgrades. Before each one, the supervisor runs
// another child named "agent" to check the configuration.
func TestIsAgentIgnoresUpgradeCheck(t *testing.T) {
	f := New(t, Config{Program: program(t)})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	n, err := f.Node("a")
	check(t, err)
	check(t, n.Start(Both, "-bootstrap"))
	check(t, n.Ready(ctx))
	taken := map[int]bool{}
	supervisor, _, _ := n.current()
	for range 3 {
		before := n.Agent()
		check(t, n.Signal(syscall.SIGHUP))
		for now := before; now == before || now == 0; now = n.Agent() {
			check(t, ctx.Err())
			for _, pid := range n.Processes() { // check all, because PIDs wrap and their order varies
				if isAgent(pid, supervisor) {
					taken[pid] = true
				}
			}
		}
		check(t, n.Ready(ctx))
	}
	log, err := os.ReadFile(n.Log())
	check(t, err)
	for pid := range taken {
		if !strings.Contains(string(log), fmt.Sprintf("\"agent started\" pid=%d\n", pid)) {
			t.Errorf("process %d was taken for an agent, but the supervisor did not start it", pid)
		}
	}
}

func TestWaitReturnsLastError(t *testing.T) {
	never := errors.New("it is not there")
	err := Wait(t.Context(), 30*time.Millisecond, "it", func(context.Context) error { return never })
	if !errors.Is(err, never) {
		t.Error(err)
	}
}

func TestPowerOffRemovesNamespacesAndKeepsDisks(t *testing.T) {
	n, err := New(t, Config{Program: program(t)}).Node("a")
	check(t, err)
	disk, namespace := filepath.Join(n.Data(), "disk"), filepath.Join(n.Data(), "namespace")
	check(t, errors.Join(os.MkdirAll(disk, 0o700), os.WriteFile(namespace, nil, 0o600),
		syscall.Mount("tmpfs", disk, "tmpfs", 0, ""), syscall.Mount("/proc/self/ns/net", namespace, "", syscall.MS_BIND, "")))
	check(t, n.PowerOff())
	if left := Mounts(n.Data()); len(left) != 1 || left[0] != disk {
		t.Errorf("mounts = %q, want only the disk", left)
	}
}
