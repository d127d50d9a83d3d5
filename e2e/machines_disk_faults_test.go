package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// The ioctls that freeze, thaw and shut down a file system.
const (
	ioctlFreeze, ioctlThaw = 0xc0045877, 0xc0045878
	ioctlShutdown          = 0x8004587d
	shutdownWithoutFlush   = 2
)

// ext4 mounts a new ext4 file system on a loop device, which is detached when it is unmounted.
func (e *multiHostEnv) ext4(args []string) error {
	dir := e.ts.MkAbs(args[0])
	const script = `mkdir -p "$1" && truncate -s "$2"M "$1.img" && mkfs.ext4 -q -m0 "$1.img" &&
		mount -o loop,errors=remount-ro "$1.img" "$1" && rmdir "$1/lost+found"`
	if out, err := exec.Command("sh", "-c", script, "sh", dir, args[1]).CombinedOutput(); err != nil {
		return fmt.Errorf("create a disk at %s: %w: %s", dir, err, out)
	}
	e.loopDisks = append(e.loopDisks, dir)
	return nil
}

// openLoopDisk opens the root of a file system that ext4 has mounted. It refuses any other directory,
// because a fault would then hit the disk of the host that runs the tests.
func (e *multiHostEnv) openLoopDisk(name string) (*os.File, error) {
	dir := e.ts.MkAbs(name)
	var own, parent unix.Stat_t
	if !slices.Contains(e.loopDisks, dir) || unix.Stat(dir, &own) != nil || unix.Stat(filepath.Dir(dir), &parent) != nil || own.Dev == parent.Dev {
		return nil, fmt.Errorf("%s is not a mounted disk of the ext4 command", name)
	}
	return os.Open(dir)
}

func (e *multiHostEnv) failDisk(args []string) error {
	root, err := e.openLoopDisk(args[0])
	if err != nil {
		return err
	}
	defer root.Close()
	switch args[1] {
	case "hung":
		e.ts.Defer(func() { _ = e.resumeDisk(args) }) // fails if the script has resumed it
		return unix.IoctlSetInt(int(root.Fd()), ioctlFreeze, 0)
	case "read-only":
		return unix.Mount("", root.Name(), "", unix.MS_REMOUNT, "abort")
	case "dead":
		return unix.IoctlSetPointerInt(int(root.Fd()), ioctlShutdown, shutdownWithoutFlush)
	}
	return fmt.Errorf("unknown disk fault %q", args[1])
}

func (e *multiHostEnv) resumeDisk(args []string) error {
	root, err := e.openLoopDisk(args[0])
	if err != nil {
		return err
	}
	defer root.Close()
	return unix.IoctlSetInt(int(root.Fd()), ioctlThaw, 0)
}
