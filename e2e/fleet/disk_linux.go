package fleet

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// The ioctls that freeze, thaw and shut down a file system.
const (
	ioctlFreeze, ioctlThaw = 0xc0045877, 0xc0045878
	ioctlShutdown          = 0x8004587d
	shutdownWithoutFlush   = 2
)

// Disk is a file system on a loop device, which is detached when it is unmounted.
type Disk struct{ dir, image, options string }

// NewDisk creates an ext4 file system in the sparse file image, and mounts it at dir.
func NewDisk(dir, image string, mib int) (*Disk, error) {
	d := &Disk{dir, image, "errors=remount-ro"}
	if err := d.shell(`mkdir -p "$1" && truncate -s "$3"M "$2" && mkfs.ext4 -q -m0 "$2"`, strconv.Itoa(mib)); err != nil {
		return nil, err
	}
	if err := d.mount(); err != nil {
		return nil, err
	}
	return d, os.Remove(filepath.Join(dir, "lost+found"))
}

// NewXFSDisk is like NewDisk for XFS with reflinks, which needs at least 300 MiB. It does not support Abort.
func NewXFSDisk(dir, image string, mib int) (*Disk, error) {
	d := &Disk{dir, image, "defaults"}
	if err := d.shell(`mkdir -p "$1" && truncate -s "$3"M "$2" && mkfs.xfs -q -m reflink=1 "$2"`, strconv.Itoa(mib)); err != nil {
		return nil, err
	}
	return d, d.mount()
}

// mount uses a new loop device, because the kernel may not yet have released the previous one.
func (d *Disk) mount() error {
	return d.shell(`device=$(losetup --find --show "$2") && trap 'losetup --detach "$device"' EXIT &&
		mount -o "$3" "$device" "$1"`, d.options)
}

// shell runs a script whose first arguments are the mount point and the image.
func (d *Disk) shell(script string, args ...string) error {
	cmd := exec.Command("sh", append([]string{"-c", script, "sh", d.dir, d.image}, args...)...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("set up the disk at %s: %w: %s", d.dir, err, out)
	}
	return nil
}

// withRoot calls f with the root of the file system. It fails if the disk is not mounted, because a
// fault would then hit the disk of the host that runs the tests.
func (d *Disk) withRoot(f func(fd int) error) error {
	root, err := os.Open(d.dir)
	if err != nil {
		return err
	}
	defer root.Close()
	var own, parent unix.Stat_t
	if unix.Fstat(int(root.Fd()), &own) != nil || unix.Stat(filepath.Dir(d.dir), &parent) != nil || own.Dev == parent.Dev {
		return errors.New("no disk is mounted at " + d.dir)
	}
	return f(int(root.Fd()))
}

// Hang blocks all writes until Resume.
func (d *Disk) Hang() error {
	return d.withRoot(func(fd int) error { return unix.IoctlSetInt(fd, ioctlFreeze, 0) })
}

// Resume ends a Hang.
func (d *Disk) Resume() error {
	return d.withRoot(func(fd int) error { return unix.IoctlSetInt(fd, ioctlThaw, 0) })
}

// Abort makes the file system read-only, as after an error.
func (d *Disk) Abort() error {
	return d.withRoot(func(int) error { return unix.Mount("", d.dir, "", unix.MS_REMOUNT, "abort") })
}

// Fail discards the writes that were not flushed, and makes all further access fail.
func (d *Disk) Fail() error {
	return d.withRoot(func(fd int) error { return unix.IoctlSetPointerInt(fd, ioctlShutdown, shutdownWithoutFlush) })
}

// CutPower is like PowerOff for a host whose data directory is on the disk. The writes that were not
// flushed are lost too, and so are the mounts on the disk.
func (n *Node) CutPower(d *Disk) error {
	// The disk fails first, because the exit of a container would flush it. No process may notice.
	n.CutOff()
	defer n.Heal()
	tasks := n.taskProcesses()
	for _, pid := range append(n.Processes(), tasks...) {
		stopThreads(pid)
	}
	if err := d.Fail(); err != nil {
		return err
	}
	thawCgroups(filepath.Join(n.Data(), "supervisor"))
	for _, pid := range tasks {
		_ = unix.Kill(pid, unix.SIGKILL) // it may have exited
	}
	if err := n.PowerOff(); err != nil {
		return err
	}
	Unmount(d.dir)
	for unix.Unmount(d.dir, unix.MNT_DETACH) == nil { // an agent can have mounted the directory on itself
	}
	return d.mount()
}

// taskProcesses returns the processes in the cgroups of the host's tasks. Processes misses a container
// whose supervisor was killed.
func (n *Node) taskProcesses() (pids []int) {
	for _, task := range TaskCgroups(filepath.Join(n.Data(), "supervisor")) {
		text, _ := os.ReadFile(filepath.Join(task, "cgroup.procs")) // the task may have ended
		for field := range strings.FieldsSeq(string(text)) {
			if pid, err := strconv.Atoi(field); err == nil && pid > 0 {
				pids = append(pids, pid)
			}
		}
	}
	return pids
}

// stopThreads sends SIGSTOP to each thread of a process, so that none returns from its system call.
// After a signal to the process, its threads would run until the kernel has scheduled the receiver.
func stopThreads(pid int) {
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid)) // the process may have exited meanwhile
	for _, thread := range threads {
		if tid, err := strconv.Atoi(thread.Name()); err == nil {
			_ = unix.Tgkill(pid, tid, unix.SIGSTOP)
		}
	}
}
