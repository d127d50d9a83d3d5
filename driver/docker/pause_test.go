//go:build linux

package docker

import (
	"bytes"
	"debug/elf"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/cluster/cluster/driver/drivertest"
	"github.com/cluster/cluster/internal/testhost"
)

// The pause binary joins the network and waits until it gets a stop signal.
func TestPauseBinary(t *testing.T) {
	testhost.NeedsRoot(t)
	network := drivertest.Namespace(t)
	root := filepath.Dir(network)
	if filepath.Base(network) != filepath.Base(pauseNetnsPath) {
		t.Fatalf("namespace file %s has the wrong base name", network)
	}
	for arch := range pauseCode {
		program, err := pauseBinary(arch)
		if err != nil {
			t.Fatal(err)
		}
		info, err := elf.NewFile(bytes.NewReader(program))
		if err != nil || len(info.Progs) != 1 || info.Progs[0].Filesz != uint64(len(program)) || len(program) > 300 {
			t.Errorf("%s: %+v, %v, %d bytes; want one segment and at most 300 bytes", arch, info, err, len(program))
		}
		if err := os.WriteFile(filepath.Join(root, arch), program, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.Command("/" + runtime.GOARCH)
	cmd.Dir, cmd.SysProcAttr = "/", &syscall.SysProcAttr{Chroot: root}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	process := filepath.Join("/proc", strconv.Itoa(cmd.Process.Pid))
	drivertest.Await(t, "the pause process has joined the network", func() bool { return sameFile(filepath.Join(process, "ns/net"), network) })
	drivertest.Await(t, "the pause process waits", func() bool {
		content, _ := os.ReadFile(filepath.Join(process, "status"))
		return strings.Contains(string(content), "State:\tS")
	})
	for _, signal := range []syscall.Signal{syscall.SIGSTOP, syscall.SIGCONT, syscall.SIGTERM} { // it keeps waiting after the first two
		if err := cmd.Process.Signal(signal); err != nil {
			t.Errorf("%v: %v", signal, err)
		}
	}
	if err := cmd.Wait(); err != nil {
		t.Errorf("the pause process exited with %v, want status 0", err)
	}
	lost := exec.Command(filepath.Join(root, runtime.GOARCH)) // run without /network
	if lost.Run(); 256-lost.ProcessState.ExitCode() != int(syscall.EBADF) {
		t.Errorf("without a network: exit = %v, want EBADF", lost.ProcessState)
	}
	if _, err := pauseBinary("mips"); err == nil {
		t.Error("pauseBinary succeeded for mips, want an error")
	}
}
