//go:build linux

package hosts

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cluster/cluster/e2e/internal/vm"
)

// TestARM64Host executes the architecture-specific code of the container runtime: the init stub's
// assembly and the seccomp filter.
func TestARM64Host(t *testing.T) {
	if testing.Short() {
		t.Skip("needs root and QEMU")
	}
	kernel := vm.NewKernel(t, "arm64")
	root := t.TempDir()
	if err := os.CopyFS(filepath.Join(root, "app"), os.DirFS("testdata/arm64")); err != nil {
		t.Fatal(err)
	}
	vm.Compile(t, "arm64", "cmd/cluster", filepath.Join(root, "bin/cluster"), "build")
	vm.RunTool(t, "cp", kernel.BusyBox(), filepath.Join(root, "app"))
	step := vm.Step{
		Name:    "containers",
		Group:   "system.slice/cluster.service",
		Command: []string{"/app/busybox", "sh", "/app/test.sh"},
	}
	step.Run(t, kernel, vm.NewDisk(t, root), 15*time.Minute, t.Output())
}
