package container

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/testhost"
)

// chroot confines this thread to a minimal chroot with shared mounts and the host's /proc, /sys,
// /dev and temporary directory. A directory named "disk" is itself a mount point. The returned
// function checks that the mounts outside the chroot are unchanged.
func chroot(dir string) (unchanged func() error, err error) {
	if err := unshareMounts(); err != nil {
		return nil, err
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil { // ignore concurrent mounts by other processes
		return nil, err
	}
	if err := detachForeignMounts(); err != nil {
		return nil, err
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_SHARED, ""); err != nil {
		return nil, err
	}
	if filepath.Base(dir) == "disk" {
		if err := errors.Join(os.MkdirAll(dir, 0o755), unix.Mount(dir, dir, "", unix.MS_BIND, "")); err != nil {
			return nil, err
		}
	}
	for _, name := range []string{"/proc", "/sys", "/dev", os.TempDir()} {
		err := os.MkdirAll(filepath.Join(dir, name), 0o755)
		if err == nil {
			err = unix.Mount(name, filepath.Join(dir, name), "", unix.MS_BIND|unix.MS_REC, "")
		}
		if err != nil {
			return nil, err
		}
	}
	mounts, err := os.Open("/proc/thread-self/mountinfo") // keeps describing this namespace after the thread leaves it
	if err != nil {
		return nil, err
	}
	before, err := io.ReadAll(mounts)
	unchanged = func() error {
		defer mounts.Close()
		_, err := mounts.Seek(0, io.SeekStart)
		now, err2 := io.ReadAll(mounts)
		if err := errors.Join(err, err2); err != nil || !bytes.Equal(before, now) {
			return fmt.Errorf("the host's mounts were\n%s\nand are\n%s\n%w", before, now, err)
		}
		return nil
	}
	return unchanged, errors.Join(err, unix.Chroot(dir), unix.Chdir("/"))
}

// detachForeignMounts leaves this thread only the mounts that chroot needs. The kernel removes a mount
// from all namespaces when its directory is deleted, which a test of another package can do at any time.
func detachForeignMounts() error {
	table, err := os.ReadFile("/proc/thread-self/mountinfo")
	temp, tempErr := filepath.EvalSymlinks(os.TempDir())
	for line := range strings.Lines(string(table)) {
		point := strings.Fields(line)[4]
		top, _, _ := strings.Cut(point[1:], "/")
		isSystem := slices.Contains([]string{"", "proc", "sys", "dev"}, top) && !strings.HasPrefix(point, "/dev/shm/")
		if !isSystem && !strings.HasPrefix(temp+"/", point+"/") {
			_ = unix.Unmount(point, unix.MNT_DETACH) // it may be gone with its parent, or locked in a user namespace
		}
	}
	return errors.Join(err, tempErr)
}

// TestContainerCannotEscapeChroot runs the agent in a chroot. Neither a privileged task nor a
// command that joins it, which starts at the root of its mount namespace, can get out.
func TestContainerCannotEscapeChroot(t *testing.T) {
	for _, kind := range []string{"folder", "disk"} {
		t.Run(kind, func(t *testing.T) { testChrootConfinement(t, filepath.Join(t.TempDir(), kind)) })
	}
}

func testChrootConfinement(t *testing.T, root string) {
	v := newContainer(t, nil)
	all, err := Capabilities([]string{"ALL"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	b := v.Box
	b.Capabilities, b.AllDevices, b.Unmasked, b.Seccomp = all, true, true, Unconfined
	pid, out, err := startContainer(t, root, func(attr *syscall.ProcAttr) (*Launcher, error) {
		return v.CreateContainer(Program{Command: "testprobe", Args: strings.Fields("list / , top , wait")}, attr)
	})
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	text := ""
	for lines := bufio.NewReader(out); !strings.HasSuffix(text, "ready\n"); {
		line, err := lines.ReadString('\n')
		if text += line; err != nil {
			t.Fatalf("the container printed %q, %v", text, err)
		}
	}
	joined, output, err := startContainer(t, root, func(attr *syscall.ProcAttr) (*Launcher, error) {
		return v.Enter(pid, Program{Command: "testprobe", Args: strings.Fields("list / , top")}, attr)
	})
	defer output.Close()
	inside, err2 := io.ReadAll(output)
	waitProcess(joined)
	syscall.Kill(pid, syscall.SIGTERM)
	waitProcess(pid)
	const want = "list /: bin dev proc sys\ntop: bin dev proc sys\n"
	if err := errors.Join(err, err2); err != nil || text != want+"ready\n" || string(inside) != want {
		t.Errorf("%v: the container printed\n%s\nand a command in it\n%s\nwant both to print\n%s", err, text, inside, want)
	}
}

// TestTaskWithVolumesCannotEscapeChroot checks the same for a task outside a container.
func TestTaskWithVolumesCannotEscapeChroot(t *testing.T) {
	testhost.NeedsNamespaces(t)
	for _, kind := range []string{"folder", "disk"} {
		t.Run(kind, func(t *testing.T) { testChrootConfinementWithVolumes(t, filepath.Join(t.TempDir(), kind)) })
	}
}

func testChrootConfinementWithVolumes(t *testing.T, root string) {
	list := func() string {
		text := ""
		entries, err := os.ReadDir("/")
		for _, e := range entries {
			text += " " + e.Name()
		}
		if err != nil {
			text += err.Error()
		}
		return text
	}
	volume := t.TempDir()
	OnLockedThread(func() {
		unchanged, err := chroot(root)
		if err != nil {
			t.Error(err)
			return
		}
		own := list()
		err = Isolate(Isolation{Mounts: []Mount{{Source: volume, Target: "/sys"}}}, false)
		task, entries := list(), filepath.Join("/sys", "there")
		err2 := errors.Join(os.WriteFile(entries, nil, 0o600), Join(unix.Gettid(), false))
		_, err3 := os.Stat(entries)
		if err := errors.Join(err, err2, err3, unchanged()); err != nil {
			t.Error(err)
		}
		if command := list(); task != own || command != own || !strings.Contains(own, " dev proc sys") {
			t.Errorf("root directory of the chroot:%s; of a task:%s; of an exec command:%s; want all equal", own, task, command)
		}
	})
}
