// This file tests tasks in allocation networks.

package drivertest

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/container"
)

// Namespace creates a network namespace with only loopback, and returns its path. It is removed
// when the test ends.
func Namespace(t testing.TB) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "network")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	var err error
	container.OnLockedThread(func() {
		if err = unix.Unshare(unix.CLONE_NEWNET); err == nil {
			err = loopbackUp()
		}
		if err == nil {
			err = unix.Mount("/proc/thread-self/ns/net", file, "", unix.MS_BIND, "")
		}
	})
	if err != nil {
		t.Fatalf("create a network namespace: %v", err)
	}
	t.Cleanup(func() { unix.Unmount(file, unix.MNT_DETACH) })
	return file
}

func loopbackUp() error {
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(socket)
	request, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_UP)
	return unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, request)
}

// Networks implements rawexec.NetworkJoiner.
func (s *fakeSupervisor) Networks() error { return container.NetworksSupported() }

// startInNetwork starts a command in the network.
func startInNetwork(n driver.Network, cmd *exec.Cmd) (err error) {
	if n == (driver.Network{}) {
		return cmd.Start()
	}
	container.OnLockedThread(func() {
		if err = container.Isolate(container.Isolation{Network: container.Network(n)}, false); err == nil {
			err = cmd.Start()
		}
	})
	return err
}

// startInTask starts a command in the namespaces of a running process.
func startInTask(p *process, cmd *exec.Cmd) (err error) {
	if p.spec.Network == (driver.Network{}) {
		return cmd.Start()
	}
	container.OnLockedThread(func() {
		if err = container.Join(p.cmd.Process.Pid, false); err == nil {
			err = cmd.Start()
		}
	})
	return err
}

// networkView is the probe's report on its network.
type networkView struct {
	Links                              []string
	Namespace, Hostname, Hosts, Resolv string
}

// testNetwork checks that tasks join their allocation's network.
func testNetwork(h *harness) {
	n, ok := h.driver.(driver.NetworkJoiner)
	if !ok {
		h.Skip("the driver does not support network namespaces")
	}
	if testing.Short() {
		h.Skip("needs root")
	}
	if err := n.Networks(); err != nil {
		h.Skip(err)
	}
	task := h.newTask("network")
	task.Network = driver.Network{Hostname: "web-1", Hosts: filepath.Join(task.AllocDir, "hosts"), Resolv: filepath.Join(task.AllocDir, "resolv")}
	h.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
		defer cancel()
		for range 2 {
			if err := n.Disband(ctx, task.AllocID); err != nil {
				h.Errorf("remove the network: %v", err)
			}
		}
	})
	file := Namespace(h)
	var inode unix.Stat_t
	if err := unix.Stat(file, &inode); err != nil {
		h.Fatal(err)
	}
	want := networkView{[]string{"lo"}, fmt.Sprintf("net:[%d]", inode.Ino), "web-1", "127.0.0.1 localhost\n10.1.2.3 friend\n", "nameserver 10.1.2.4\n"}
	task.Network.Namespace = file
	for path, content := range map[string]string{task.Network.Hosts: want.Hosts, task.Network.Resolv: want.Resolv} {
		if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
			h.Fatal(err)
		}
	}
	check := func(subject, text string) {
		h.Helper()
		var seen networkView
		if err := json.Unmarshal([]byte(text), &seen); err != nil {
			h.Errorf("%s: %v: %s", subject, err, text)
		}
		if !slices.Equal(seen.Links, want.Links) || seen.Namespace != want.Namespace || seen.Hostname != want.Hostname || seen.Hosts != want.Hosts || seen.Resolv != want.Resolv {
			h.Errorf("%s sees\n%+v, want\n%+v", subject, seen, want)
		}
	}
	if exit := h.start(task).exit(); !exit.Successful() {
		h.Errorf("task exited with %+v, want success: %s", exit, Output(h, task, "stderr"))
	}
	check("a task", Output(h, task, "stdout"))

	serving := Task(h, "api")
	h.config.Command(&serving, "serve")
	serving.AllocID, serving.Network = task.AllocID, task.Network
	serving.ID = fmt.Sprintf("%s/api/0", task.AllocID)
	x, probe := h.executor(serving)
	if x == nil {
		return
	}
	h.start(serving)
	h.awaitLine(serving, "ready")
	for _, subject := range []string{"a command", "a command after a restart of the agent"} {
		var out strings.Builder
		e := probe("network")
		e.Stdout = &out
		if exit, err := x.Exec(h.ctx, serving, e); err != nil || !exit.Successful() {
			h.Errorf("%s: %+v, %v; want success", subject, exit, err)
		}
		check(subject, out.String())
		h.driver = h.config.Open(h.T)
		n, x = h.driver.(driver.NetworkJoiner), h.driver.(driver.Executor)
	}
}
