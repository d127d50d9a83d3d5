// This file manages the loop device below a resource.

package drbd

import (
	"fmt"
	"os"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
)

// loopBase plus the minor is the number of a resource's loop device. With a fixed number, a file cannot
// be attached again while writes from its previous attachment still hang.
const loopBase = 7000

func (r Resource) loopName() string { return "loop" + strconv.Itoa(loopBase+r.Minor) }
func (r Resource) hasLoop() bool    { return exists("/sys/block/" + r.loopName() + "/loop") }

func (r Resource) controlLoop(request uint) error {
	control, err := os.Open("/dev/loop-control")
	if err != nil {
		return err
	}
	defer control.Close()
	return unix.IoctlSetInt(int(control.Fd()), request, loopBase+r.Minor)
}

// removeLoop does nothing while the device is in use.
func (r Resource) removeLoop() { _ = r.controlLoop(unix.LOOP_CTL_REMOVE) }

// openLoop maps the first size bytes of a file. The mapping ends when its last user closes the device.
func (r Resource) openLoop(path string, size int64) (*os.File, error) {
	backing, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	defer backing.Close()
	if err := r.controlLoop(unix.LOOP_CTL_ADD); err != nil && err != unix.EEXIST {
		return nil, fmt.Errorf("create /dev/%s: %w", r.loopName(), err)
	}
	loop, err := os.OpenFile("/dev/"+r.loopName(), os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	err = unix.IoctlLoopConfigure(int(loop.Fd()), &unix.LoopConfig{Fd: uint32(backing.Fd()), Size: blockSize,
		Info: unix.LoopInfo64{Sizelimit: uint64(size), Flags: unix.LO_FLAGS_AUTOCLEAR}})
	if err == nil && unix.IoctlSetInt(int(loop.Fd()), unix.LOOP_SET_DIRECT_IO, 1) != nil {
		err = cluster.Errorf(cluster.CodeRejected, "the file system of %s does not support direct I/O: use ext4 or XFS, or a block device", path)
	}
	if err == nil {
		err = r.disableDiscards()
	}
	if err != nil {
		loop.Close()
		return nil, fmt.Errorf("set up %s: %w", loop.Name(), err)
	}
	return loop, nil
}

func (r Resource) resizeLoop(size int64) error {
	loop, err := os.OpenFile("/dev/"+r.loopName(), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer loop.Close()
	info, err := unix.IoctlLoopGetStatus64(int(loop.Fd()))
	if err == nil && info.Sizelimit < uint64(size) {
		info.Sizelimit = uint64(size)
		err = unix.IoctlLoopSetStatus64(int(loop.Fd()), info)
	}
	if err != nil {
		return fmt.Errorf("resize %s: %w", loop.Name(), err)
	}
	return r.disableDiscards() // some kernels have just enabled them again
}

// disableDiscards keeps the loop device from punching holes in its file.
func (r Resource) disableDiscards() error {
	return os.WriteFile("/sys/block/"+r.loopName()+"/queue/discard_max_bytes", []byte("0"), 0)
}
