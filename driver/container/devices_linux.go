// This file sets up a container's /dev, and lists the devices that its cgroup must allow.

package container

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// DeviceRule allows access to devices.
type DeviceRule struct {
	Type         byte   // 'b' for block devices, 'c' for character devices
	Major, Minor int    // or AnyDevice
	Access       string // any of r (read), w (write) and m (mknod)
}

// AnyDevice matches every major or minor number in a [DeviceRule].
const AnyDevice = -1

// defaultDevices are the devices that every container gets.
var defaultDevices = []string{"null", "zero", "full", "random", "urandom", "tty"}

// defaultDeviceRules are those of Docker.
var defaultDeviceRules = []DeviceRule{
	{'b', AnyDevice, AnyDevice, "m"}, {'c', AnyDevice, AnyDevice, "m"},
	{'c', 1, 3, "rwm"}, {'c', 1, 5, "rwm"}, {'c', 1, 7, "rwm"}, {'c', 1, 8, "rwm"}, {'c', 1, 9, "rwm"}, {'c', 5, 0, "rwm"}, // defaultDevices
	{'c', 5, 2, "rwm"}, {'c', 136, AnyDevice, "rwm"}, // /dev/ptmx and /dev/pts/*
	{'c', 10, 200, "rwm"}, // /dev/net/tun, which VPN images create; using it needs NET_ADMIN
}

// hotplugMajors lists the host directories that hold all devices of one major number. Such a
// directory is mounted, so that a container also gets the devices that are plugged in later.
var hotplugMajors = map[string]int{"/dev/bus/usb": 189, "/dev/input": 13, "/dev/snd": 116}

// DeviceRules returns the devices that the container may use, unless it has AllDevices.
func (b *Spec) DeviceRules() ([]DeviceRule, error) {
	rules := slices.Clone(defaultDeviceRules)
	for _, d := range b.Devices {
		access := cmp.Or(d.Access, "rwm")
		source, err := d.resolve()
		if err != nil {
			return nil, err
		}
		if major, ok := hotplugMajors[source]; ok {
			rules = append(rules, DeviceRule{'c', major, AnyDevice, access})
			continue
		}
		err = walkDevices(source, func(_ string, st *unix.Stat_t) error {
			if kind := deviceType(st); kind != 0 {
				rules = append(rules, DeviceRule{kind, int(unix.Major(uint64(st.Rdev))), int(unix.Minor(uint64(st.Rdev))), access})
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return rules, nil
}

// resolve returns the device's host path without symbolic links.
func (d Device) resolve() (string, error) {
	source, err := filepath.EvalSymlinks(d.Source)
	if errors.Is(err, fs.ErrNotExist) {
		return "", &unrunnableError{fmt.Errorf("add device %s to the container: it does not exist on this host", d.Source)}
	}
	if err != nil {
		return "", fmt.Errorf("add device %s to the container: %w", d.Source, err)
	}
	return source, nil
}

// deviceType returns the Type of a DeviceRule for a file, or 0 if it is not a device.
func deviceType(st *unix.Stat_t) byte {
	switch st.Mode & unix.S_IFMT {
	case unix.S_IFBLK:
		return 'b'
	case unix.S_IFCHR:
		return 'c'
	}
	return 0
}

// walkDevices visits a host file, or all files in a directory. It skips the file systems that every
// container has for itself.
func walkDevices(source string, visit func(name string, st *unix.Stat_t) error) error {
	return filepath.WalkDir(source, func(name string, _ fs.DirEntry, err error) error {
		if err != nil || slices.Contains([]string{"/dev/pts", "/dev/shm", "/dev/mqueue"}, name) {
			return fs.SkipDir
		}
		var st unix.Stat_t
		if err := unix.Lstat(name, &st); err != nil {
			return nil // unplugged
		}
		return visit(name, &st)
	})
}

// noDevAttr returns the attribute that the container's mounts need to disable device nodes, or 0.
func (r rootFS) noDevAttr() uint64 {
	if r.noDev {
		return unix.MOUNT_ATTR_NODEV
	}
	return 0
}

func (b *Spec) setupDev(r rootFS) error {
	flags := uintptr(unix.MS_NOSUID)
	if r.noDev {
		flags |= unix.MS_NODEV
	}
	if err := r.mount("tmpfs", "/dev", "tmpfs", flags, "mode=755,size=64m", true); err != nil {
		return err
	}
	if err := b.addDevices(r); err != nil {
		return err
	}
	dev, err := r.open("/dev", unix.O_PATH)
	if err != nil {
		return err
	}
	defer unix.Close(dev)
	for name, target := range map[string]string{"ptmx": "pts/ptmx", "fd": "/proc/self/fd", "stdin": "/proc/self/fd/0", "stdout": "/proc/self/fd/1", "stderr": "/proc/self/fd/2"} {
		if err := unix.Symlinkat(target, dev, name); err != nil && err != unix.EEXIST {
			return fmt.Errorf("create /dev/%s in the container: %w", name, err)
		}
	}
	if err := r.mount("devpts", "/dev/pts", "devpts", unix.MS_NOSUID|unix.MS_NOEXEC, "newinstance,ptmxmode=0666,mode=0620,gid=5", true); err != nil {
		return err
	}
	shm := "/dev/shm"
	_, err = os.Stat(shm)
	if b.MachineIPC && err == nil {
		if err = r.mount(shm, shm, "", unix.MS_BIND, "", true); err == nil {
			err = r.setMountAttr(shm, r.noDevAttr(), false)
		}
	} else {
		err = r.mount("tmpfs", shm, "tmpfs", noSuidDevExec, "mode=1777,size="+strconv.FormatInt(cmp.Or(b.ShmSize, 64<<20), 10), true)
	}
	if err != nil {
		return err
	}
	err = r.mount("mqueue", "/dev/mqueue", "mqueue", noSuidDevExec, "", true)
	if errors.Is(err, unix.ENODEV) { // the kernel has no mqueue support
		return nil
	}
	return err
}

// addDevices adds the default devices, or all of the host's, and then the container's Devices.
func (b *Spec) addDevices(r rootFS) error {
	var devices []Device
	if b.AllDevices {
		err := walkDevices("/dev", func(name string, st *unix.Stat_t) error {
			if deviceType(st) == 0 || name == "/dev/ptmx" { // that one must belong to the container's devpts
				return nil
			}
			return r.copyDevice(name, name, st)
		})
		if err != nil {
			return err
		}
	} else {
		for _, name := range defaultDevices {
			devices = append(devices, Device{Source: "/dev/" + name})
		}
	}
	for _, d := range append(devices, b.Devices...) {
		if err := b.addDevice(r, d); err != nil {
			return err
		}
	}
	return nil
}

// addDevice adds a device, or a directory of devices. If possible, the container gets its own nodes,
// whose owner and mode it can change.
func (b *Spec) addDevice(r rootFS, d Device) error {
	source, err := d.resolve()
	if err != nil {
		return err
	}
	var top unix.Stat_t
	if err := unix.Stat(source, &top); err != nil {
		return fmt.Errorf("add device %s to the container: %w", d.Source, err)
	}
	target, isDir := path.Join("/", cmp.Or(d.Target, d.Source)), top.Mode&unix.S_IFMT == unix.S_IFDIR
	_, hotplug := hotplugMajors[source]
	persistent := b.Root != "" && !strings.HasPrefix(target, "/dev/")
	if r.noDev || hotplug || persistent || !isDir && deviceType(&top) == 0 {
		return r.bindDevice(source, target, &top)
	}
	return walkDevices(source, func(name string, st *unix.Stat_t) error {
		inside := target + strings.TrimPrefix(name, source)
		if deviceType(st) != 0 {
			return r.copyDevice(name, inside, st)
		}
		if link, err := os.Readlink(name); err == nil { // such as those in /dev/dri/by-path
			return r.replaceWithLink(inside, link)
		}
		return nil
	})
}

// copyDevice creates a node like the host's. In a user namespace, where that is not permitted, it
// mounts the host's.
func (r rootFS) copyDevice(source, target string, st *unix.Stat_t) error {
	dir, err := r.ensurePath(path.Dir(target), true)
	if err != nil {
		return err
	}
	defer unix.Close(dir)
	name := path.Base(target)
	unix.Unlinkat(dir, name, 0) // it may replace a default device
	err = unix.Mknodat(dir, name, st.Mode, int(st.Rdev))
	if err == unix.EPERM || err == unix.EEXIST {
		return r.bindDevice(source, target, st)
	}
	if err == nil {
		err = unix.Fchownat(dir, name, int(st.Uid), int(st.Gid), unix.AT_SYMLINK_NOFOLLOW)
	}
	if err == nil {
		err = unix.Fchmodat(dir, name, st.Mode&0o777, 0) // regardless of the umask
	}
	if err != nil {
		return fmt.Errorf("create %s in the container: %w", target, err)
	}
	return nil
}

// bindDevice bind-mounts a host device into the container. The mount is read-only, so that changes
// such as chmod do not affect the host's file.
func (r rootFS) bindDevice(source, target string, st *unix.Stat_t) error {
	if deviceType(st) != 0 {
		// Directory listings show the type of the mount point, and recursive searches would read an
		// entry that is listed as a regular file.
		dir, err := r.ensurePath(path.Dir(target), true)
		if err != nil {
			return err
		}
		defer unix.Close(dir)
		err = unix.Mknodat(dir, path.Base(target), st.Mode, int(st.Rdev))
		if err == unix.EPERM { // the only node that a user namespace may create
			err = unix.Mknodat(dir, path.Base(target), unix.S_IFCHR, 0)
		}
		if err != nil && err != unix.EEXIST && err != unix.EPERM {
			return fmt.Errorf("create %s in the container: %w", target, err)
		}
	}
	if err := r.mount(source, target, "", unix.MS_BIND, "", st.Mode&unix.S_IFMT == unix.S_IFDIR); err != nil {
		return err
	}
	return r.setMountAttr(target, unix.MOUNT_ATTR_RDONLY|unix.MOUNT_ATTR_NOSUID, false) // not noexec: programs map /dev/zero for generated code
}
