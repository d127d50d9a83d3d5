//go:build linux

package hosts

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/cluster/cluster/e2e/internal/vm"
)

func TestDebianHost(t *testing.T) {
	if testing.Short() {
		t.Skip("needs root and QEMU")
	}
	if runtime.GOARCH != "amd64" {
		t.Fatal("cannot build the guest's disk and packages: run this test on an amd64 host")
	}
	kernel := vm.NewKernel(t, "amd64")
	packages := vm.NewDisk(t, buildPackages(t))
	testscript.Run(t, testscript.Params{
		Dir:  "testdata/debian",
		Cmds: scriptCommands,
		Setup: func(env *testscript.Env) error {
			host := vm.NewHost(env.T().(testing.TB), kernel, packages)
			env.Values[hostKey{}] = host
			return upload(host, env.WorkDir)
		},
	})
}

// currentBinary returns CLUSTER_BIN, or else builds this tree's binary.
func currentBinary(t *testing.T) string {
	t.Helper()
	current := os.Getenv("CLUSTER_BIN")
	if current == "" {
		current = filepath.Join(t.TempDir(), "cluster")
		vm.Compile(t, "amd64", "cmd/cluster", current, "build")
	}
	return current
}

// buildPackages returns a directory with current.deb and released.deb.
func buildPackages(t *testing.T) string {
	t.Helper()
	current := currentBinary(t)
	lastRelease, _, _ := strings.Cut(vm.RunTool(t, "grep", "-m1", "^[0-9]", ".ci/releases"), " ")
	released := vm.RunTool(t, ".ci/released-binary", lastRelease)

	dir := t.TempDir()
	vm.RunTool(t, ".ci/package/native", current, filepath.Join(dir, "current.deb"))
	vm.RunTool(t, ".ci/package/native", released, filepath.Join(dir, "released.deb"))
	return dir
}
