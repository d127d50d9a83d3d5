//go:build linux

package volume

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/testhost"
)

// writeSpecialFiles fills dir with the sample tree and special files: devices, one of them
// hard-linked, a named pipe and a stale socket.
func writeSpecialFiles(t *testing.T, dir string) {
	t.Helper()
	testhost.NeedsRoot(t)
	writeSampleTree(t, dir)
	at := func(name string) string { return filepath.Join(dir, name) }
	if err := unix.Mknod(at("null"), unix.S_IFCHR|0o600, int(unix.Mkdev(1, 3))); err != nil {
		t.Skip("cannot create device files: ", err)
	}
	long := time.Unix(77, 88)
	for _, err := range []error{
		unix.Mknod(at("disk"), unix.S_IFBLK|0o640, int(unix.Mkdev(300, 70_000))), os.Link(at("null"), at("void")),
		os.Chmod(at("null"), 0o624), os.Lchown(at("null"), 12, 34), os.Chtimes(at("null"), long, long),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	socket, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err == nil {
		here, failed := os.Getwd()
		if failed != nil {
			t.Fatal(failed)
		}
		t.Chdir(dir) // the absolute path may be too long for a socket
		err = unix.Bind(socket, &unix.SockaddrUnix{Name: "socket"})
		t.Chdir(here)
		unix.Close(socket)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// deviceNumbers describes the device files in dir.
func deviceNumbers(t *testing.T, dir string) (all string) {
	t.Helper()
	for _, name := range []string{"null", "void", "disk"} {
		var s syscall.Stat_t
		if err := syscall.Lstat(filepath.Join(dir, name), &s); err != nil {
			t.Error(err)
		}
		all += fmt.Sprintf("%s %d:%d %d\n", name, unix.Major(uint64(s.Rdev)), unix.Minor(uint64(s.Rdev)), s.Nlink)
	}
	return all
}

// withoutFiles removes the named files from the output of describeTree.
func withoutFiles(described string, names ...string) string {
	var left []string
	for line := range strings.SplitSeq(described, "\n") {
		gone := false
		for _, name := range names {
			gone = gone || strings.HasPrefix(line, fmt.Sprintf("%q ", name))
		}
		if !gone {
			left = append(left, line)
		}
	}
	return strings.Join(left, "\n")
}

// Device files are copied between disks of one host.
func TestCopyTreeKeepsDevices(t *testing.T) {
	from, to := tempDir(t), tempDir(t)
	writeSpecialFiles(t, from)
	if left, err := CopyTree(t.Context(), from, to); err != nil || len(left) > 0 {
		t.Fatal(left, err)
	}
	if have, want := describeTree(t, to), withoutFiles(describeTree(t, from), "socket"); have != want {
		t.Errorf("carried was\n%s\nwant\n%s", have, want)
	}
	if have, want := deviceNumbers(t, to), deviceNumbers(t, from); have != want || !strings.Contains(want, "disk 300:70000 1") || !strings.Contains(want, "void 1:3 2") {
		t.Errorf("the devices are\n%s\nwant\n%s", have, want)
	}
}

// Only the device files are skipped, and they are reported.
func TestCopyTreeSkipsDevicesWithoutCapMknod(t *testing.T) {
	from, to := tempDir(t), tempDir(t)
	writeSpecialFiles(t, from)
	described := make(chan error)
	var left []string
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread exits with its reduced capabilities
		err := dropCapability(unix.CAP_MKNOD)
		if err == nil {
			left, err = CopyTree(t.Context(), from, to)
		}
		described <- err
	}()
	if err := <-described; err != nil || strings.Join(left, " ") != "disk null void" {
		t.Fatal(left, err)
	}
	if have, want := describeTree(t, to), withoutFiles(describeTree(t, from), "socket", "null", "void", "disk"); have != want {
		t.Errorf("carried was\n%s\nwant\n%s", have, want)
	}
}

// dropCapability removes a capability from the current thread.
func dropCapability(capability uint) error {
	head := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var sets [2]unix.CapUserData
	if err := unix.Capget(&head, &sets[0]); err != nil {
		return err
	}
	sets[capability/32].Effective &^= 1 << (capability % 32)
	return unix.Capset(&head, &sets[0])
}
