// This file provides file systems and mapped files.

package testhost

import (
	"os"
	"os/exec"
	"testing"

	"golang.org/x/sys/unix"
)

// MemoryDir returns a temporary directory on tmpfs. It needs no root.
func MemoryDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "cluster-test-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// Mount returns the mount point of a new file system of a type, such as "ext4" or "overlay". size is
// an argument of truncate, such as "16M".
func Mount(t testing.TB, kind, size string) string {
	t.Helper()
	script := `truncate -s "$1" disk; "mkfs.$0" -q disk; mount -o loop disk "$2"`
	if NeedsNamespaces(t); kind == "overlay" {
		NeedsOverlay(t)
		script = `mkdir lower upper work; mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work overlay "$2"`
	}
	dir := t.TempDir()
	cmd := exec.Command("sh", "-ec", script, kind, size, dir)
	cmd.Dir = t.TempDir()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("mount %s: %v: %s", kind, err, out)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	return dir
}

// MapFile returns a shared, writable mapping of the start of a file. Its pages have been read, after
// which not even the first write changes a timestamp on tmpfs.
func MapFile(t testing.TB, name string, length int) []byte {
	t.Helper()
	file, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	mapped, err := unix.Mmap(int(file.Fd()), 0, length, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED|unix.MAP_POPULATE)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Munmap(mapped) })
	return mapped
}
