//go:build linux

// This file runs the tools that build a guest's binaries and disks.

package vm

import (
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// RunTool runs a command in the repository's root, and returns its trimmed standard output.
func RunTool(t testing.TB, name string, args ...string) string {
	t.Helper()
	cmd := exec.Command(name, args...)
	cmd.Dir = filepath.Dir(output(t, exec.Command("go", "env", "GOMOD")))
	return output(t, cmd)
}

func output(t testing.TB, cmd *exec.Cmd) string {
	t.Helper()
	var stderr strings.Builder
	cmd.Stderr = &stderr
	stdout, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", cmd, err, stdout, &stderr)
	}
	return strings.TrimSpace(string(stdout))
}

func requireTool(t testing.TB, name, debianPackage string) {
	t.Helper()
	if _, err := exec.LookPath(name); err != nil {
		t.Fatalf("%s not found: apt-get install %s", name, debianPackage)
	}
}

// Compile builds a static binary from a package of this module, such as "cmd/cluster". goCommand
// is "build", or "test" and "-c".
func Compile(t testing.TB, arch, pkg, binary string, goCommand ...string) {
	t.Helper()
	RunTool(t, "env", slices.Concat(
		[]string{"CGO_ENABLED=0", "GOOS=linux", "GOARCH=" + arch, "go"}, goCommand,
		[]string{"-ldflags", "-s -w -funcalign=16", "-o", binary, "./" + pkg})...)
}

// NewDisk returns the path of a disk image with the contents of dir.
func NewDisk(t testing.TB, dir string) string {
	t.Helper()
	requireTool(t, "mkfs.ext4", "e2fsprogs")
	disk := filepath.Join(t.TempDir(), "disk.img")
	RunTool(t, "mkfs.ext4", "-q", "-E", "root_owner=0:0", "-d", dir, disk, "2G")
	return disk
}
