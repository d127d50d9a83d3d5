package fmtcmd

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
)

// A full disk must not destroy the file, and hard links must stay intact.
func TestFmtKeepsFileWhenDiskIsFull(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("needs root")
	}
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=4k"); err != nil {
		t.Skip("needs a tmpfs mount:", err)
	}
	t.Cleanup(func() { syscall.Unmount(disk, syscall.MNT_DETACH) })
	path, other, s := filepath.Join(disk, "a.hcl"), filepath.Join(disk, "b.hcl"), clitest.NewSession(t, Command)
	full := strings.Repeat("a{}\n", 1024) // fills the disk, and formatting makes it longer
	if err := os.WriteFile(path, []byte(full), 0o640); err != nil {
		t.Fatal(err)
	}
	if err := os.Link(path, other); err != nil {
		t.Fatal(err)
	}
	if out, status := s.Run("fmt", path); status != exitcode.Error || !strings.Contains(out, "no space left on device") {
		t.Errorf("status %d, %s; want \"no space left on device\"", status, out)
	}
	if text, err := os.ReadFile(path); err != nil || string(text) != full {
		t.Errorf("the file has %d bytes, %v; want it unchanged", len(text), err)
	}
	if err := os.WriteFile(path, []byte("a=1\nb   =     2\n"), 0o640); err != nil {
		t.Fatal(err)
	}
	if out, status := s.Run("fmt", path); status != exitcode.OK {
		t.Errorf("status %d, %s; want status 0", status, out)
	}
	if text, err := os.ReadFile(other); err != nil || string(text) != "a = 1\nb = 2\n" {
		t.Errorf("content under the other name = %q, %v; want it formatted", text, err)
	}
}
