package container

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Boxes is nil if this process may make containers. It is asked once, and is safe for use by many at a time.
func Boxes() error { return checkSupport() }

var checkSupport = sync.OnceValue(func() (err error) {
	if stubCode == nil {
		return errors.New("the built-in runtime is unavailable on this node: it supports only amd64, arm64 and arm")
	}
	Apart(func() {
		if err = unshareMounts(); err == nil {
			err = unix.Unshare(unix.CLONE_NEWPID | unix.CLONE_NEWIPC | unix.CLONE_NEWUTS | unix.CLONE_NEWCGROUP)
		}
	})
	if err != nil {
		return fmt.Errorf("the built-in runtime is unavailable on this node: run the agent as root and not in a container: %w", err)
	}
	return nil
})

// Program is what a task runs in its box. Command, Dir and User are as the box knows them.
type Program struct {
	Command   string
	Args, Env []string
	Dir, User string
	Groups    []Mount // folders of its control groups, and where below /sys/fs/cgroup they are seen

	resolvedPath string // of Command, found in the box
}

// Entry is a way into a box, for one fork.
type Entry struct {
	Path       string // the program to execute
	stubFile   *os.File
	stub       *stubProgram
	errPipe    [2]int // a pipe: what failed
	command    string
	namespaces []*os.File // namespaces of the box, for those who join it

	ptyMaster, ptySlave int // the ends of the task's terminal, -1 where there is none
}

// memDeviceMajor is the number that /dev/null has with others: it is everybody's.
const memDeviceMajor = 1

const defaultPath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// Enclose builds the task's box around this thread, and has attr fork into it: call it Apart, and close the Entry after the fork. What it leaves on disk is the
// box's Scratch.
func (v View) Enclose(p Program, attr *syscall.ProcAttr) (*Entry, error) {
	b := v.Box
	if err := b.Check(); err != nil {
		return nil, &unrunnableError{err}
	}
	if err := v.unshareNamespaces(); err != nil {
		return nil, err
	}
	sources := make([]int, len(v.Mounts))
	defer func() {
		for _, fd := range sources {
			if fd > 0 {
				unix.Close(fd)
			}
		}
	}()
	if err := openSources(v.Mounts, sources, true); err != nil {
		return nil, err
	}
	if err := unshareMounts(); err != nil {
		return nil, fmt.Errorf("create mount namespace: %w", err)
	}
	if err := openSources(v.Mounts, sources, false); err != nil {
		return nil, err
	}
	rootDir, err := b.mountRoot()
	if err != nil {
		return nil, err
	}
	fd, err := unix.Open(rootDir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open the container's root: %w", err)
	}
	defer unix.Close(fd)
	r := rootFS{fd}
	creds, err := r.lookupUser(p.User, b.Groups)
	if err != nil {
		return nil, &unrunnableError{err}
	}
	if err := v.setupMounts(r, p.Groups, creds, sources); err != nil {
		return nil, err
	}
	p.Dir = path.Join("/", p.Dir)
	dir, err := r.ensurePath(p.Dir, true)
	if err != nil {
		return nil, fmt.Errorf("enter the working directory: %w", err)
	}
	unix.Close(dir)
	master, slave := -1, -1
	if b.Terminal {
		if master, slave, err = r.openPTY(); err != nil {
			return nil, err
		}
		setControllingTTY(attr, slave)
	}
	e, err := b.prepareLaunch(r, p, creds, rootDir, attr)
	if err != nil {
		e = &Entry{errPipe: [2]int{-1, -1}}
	}
	if e.ptyMaster, e.ptySlave = master, slave; err != nil {
		e.Close()
		return nil, err
	}
	return e, nil
}

// prepareLaunch has the root as it stays, and makes the way into it.
func (b *Box) prepareLaunch(r rootFS, p Program, creds credentials, dir string, attr *syscall.ProcAttr) (_ *Entry, err error) {
	if b.ReadOnly {
		if err := r.setMountAttr("/", unix.MOUNT_ATTR_RDONLY, false); err != nil {
			return nil, err
		}
	}
	p.Env = withDefaultEnv(p.Env, creds)
	if p.resolvedPath, err = r.lookPath(p.Command, p.Dir, p.Env); err != nil {
		return nil, err
	}
	attr.Sys.Cloneflags |= unix.CLONE_NEWPID
	if b.MachinePIDs {
		attr.Sys.Cloneflags &^= unix.CLONE_NEWPID
	}
	attr.Dir = dir
	var s stubProgram
	s.addPrologue()
	if err := b.addRootSetup(&s); err != nil {
		return nil, err
	}
	return b.newLauncher(&s, p, creds, attr)
}

// withDefaultEnv is a task's with what everybody expects.
func withDefaultEnv(env []string, creds credentials) []string {
	env = slices.Clone(env)
	if getenv(env, "PATH") == "" {
		env = append(env, defaultPath)
	}
	if getenv(env, "HOME") == "" {
		env = append(env, "HOME="+creds.home)
	}
	return env
}

// unshareNamespaces gives this thread all namespaces of the box but for mounts, processes and control groups.
func (v View) unshareNamespaces() error {
	b := v.Box
	if b.Offline {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("create network namespace: %w", err)
		}
		if err := loopbackUp(); err != nil {
			return fmt.Errorf("set up loopback interface: %w", err)
		}
		for name, value := range map[string]string{"ip_unprivileged_port_start": "0", "ping_group_range": "0 2147483647"} { // as in all networks of containers
			if err := os.WriteFile("/proc/sys/net/ipv4/"+name, []byte(value), 0); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("create network namespace: %w", err)
			}
		}
	}
	namespaces := unix.CLONE_NEWUTS | unix.CLONE_NEWIPC
	if b.MachineIPC {
		namespaces = unix.CLONE_NEWUTS
	}
	if err := unix.Unshare(namespaces); err != nil {
		return fmt.Errorf("set the container's host name: %w", err)
	}
	if err := v.Network.join(); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(b.Sysctls)) {
		if err := v.setSysctl(name, b.Sysctls[name]); err != nil {
			return err
		}
	}
	return nil
}

func loopbackUp() error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	ifreq, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	ifreq.SetUint16(unix.IFF_UP | unix.IFF_RUNNING)
	return unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, ifreq)
}

// setSysctl changes a setting of the namespaces that this thread has for the box.
func (v View) setSysctl(name, value string) error {
	file := strings.ReplaceAll(name, ".", "/")
	if strings.Contains(name, "/") {
		file = name
	}
	ipc := strings.HasPrefix(file, "fs/mqueue/") || strings.HasPrefix(file, "kernel/shm") || strings.HasPrefix(file, "kernel/msg") || file == "kernel/sem"
	switch {
	case !filepath.IsLocal(file) || path.Clean(file) != file:
		return &unrunnableError{fmt.Errorf("set sysctl %q: invalid name", name)}
	case ipc && !v.Box.MachineIPC, file == "kernel/domainname":
	case strings.HasPrefix(file, "net/") && (v.Box.Offline || v.Network.Namespace != ""):
	case strings.HasPrefix(file, "net/"):
		return &unrunnableError{fmt.Errorf("set sysctl %q: the task uses the host network: use bridge mode for its group, or set the sysctl on the host", name)}
	default:
		return &unrunnableError{fmt.Errorf("set sysctl %q: it is not namespaced: set it on the host", name)}
	}
	if err := os.WriteFile("/proc/sys/"+file, []byte(value), 0); err != nil {
		return &unrunnableError{fmt.Errorf("set sysctl %q to %q: %w", name, value, errors.Unwrap(err))}
	}
	return nil
}

// openSources opens what is to be mounted: it may lie where something else is going to be. What passes mounts on to the machine is taken out of the machine's own
// tree, before this thread has one, and the rest out of this thread's.
func openSources(mounts []Mount, opened []int, shared bool) error {
	for i, m := range mounts {
		if m.Tmpfs != nil || shared != (m.Propagation == "bidirectional") {
			continue
		}
		var err error
		if shared {
			opened[i], err = unix.OpenTree(unix.AT_FDCWD, m.Source, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_RECURSIVE)
		} else {
			opened[i], err = unix.Open(m.Source, unix.O_PATH|unix.O_CLOEXEC, 0)
		}
		if err != nil {
			return fmt.Errorf("mount %s in the container: %w", m.Source, err)
		}
	}
	return nil
}

// mountRoot mounts the root where this thread, and nobody else, sees it.
func (b *Box) mountRoot() (string, error) {
	if b.Root != "" {
		if err := unix.Mount(b.Root, b.Root, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
			return "", fmt.Errorf("mount the container's root %s: %w", b.Root, err)
		}
		fd, err := unix.Open(b.Root, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
		if err != nil {
			return "", fmt.Errorf("open the container's root: %w", err)
		}
		defer unix.Close(fd)
		return b.Root, rootFS{fd}.setMountAttr("/", b.noDevAttr(), true)
	}
	// The folders are named by their descriptors: their paths may be long, have commas in them, and are nobody's business in the box.
	var lower []string
	for _, layer := range slices.Backward(b.Layers) {
		fd, err := unix.Open(layer, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
		if err != nil {
			return "", fmt.Errorf("open layer %s of the container: %w", layer, err)
		}
		defer unix.Close(fd)
		lower = append(lower, fdPath(fd))
	}
	var top unix.Stat_t
	if err := unix.Stat(b.Layers[len(b.Layers)-1], &top); err != nil {
		return "", fmt.Errorf("open layer %s of the container: %w", b.Layers[len(b.Layers)-1], err)
	}
	if err := b.Clear(); err != nil { // of a start that was interrupted
		return "", &unrunnableError{fmt.Errorf("create the container's writable layer: %w", err)}
	}
	options := "lowerdir=" + strings.Join(lower, ":")
	for i, name := range append([]string{""}, scratchSubdirs...) {
		if err := os.Mkdir(filepath.Join(b.Scratch, name), 0o700); err != nil {
			return "", fmt.Errorf("create the container's writable layer: %w", err)
		}
		if i < 2 {
			continue
		}
		fd, err := unix.Open(filepath.Join(b.Scratch, name), unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
		if err != nil {
			return "", fmt.Errorf("create the container's writable layer: %w", err)
		}
		defer unix.Close(fd)
		options += "," + name + "dir=" + fdPath(fd)
	}
	upper, at := filepath.Join(b.Scratch, "upper"), filepath.Join(b.Scratch, "root")
	err := errors.Join(os.Lchown(upper, int(top.Uid), int(top.Gid)), unix.Chmod(upper, top.Mode&0o7777))
	if err != nil {
		return "", fmt.Errorf("create the container's writable layer: %w", err)
	}
	flags := uintptr(unix.MS_NODEV)
	if b.AllDevices {
		flags = 0
	}
	// Volatile: nobody waits for the disk when the container ends, as nobody reads then what it wrote.
	err = unix.Mount("overlay", at, "overlay", flags, options+",volatile")
	if err == unix.EINVAL { // Linux before 5.10
		err = unix.Mount("overlay", at, "overlay", flags, options)
	}
	switch err {
	case nil:
		return at, nil
	case unix.ENODEV:
		return "", errors.New("this kernel lacks overlayfs, which containers require: load it with modprobe overlay")
	case unix.EINVAL:
		return "", fmt.Errorf("mount the container's root: %w: the file system of %s may not support overlayfs: use ext4, xfs, btrfs or tmpfs", err, b.Scratch)
	}
	return "", fmt.Errorf("mount the container's root: %w", err)
}

// Stacks is nil if layers and what a container writes, in a folder like scratch, can together be its root here. The folder is made for the trial, and removed.
func Stacks(scratch string) error {
	layer := scratch + ".layer"
	b, err := Box{Layers: []string{layer}, Scratch: scratch}, os.MkdirAll(layer, 0o700)
	if err == nil {
		Apart(func() {
			if err = unshareMounts(); err == nil {
				_, err = b.mountRoot()
			}
		})
	}
	return errors.Join(err, b.Clear(), os.RemoveAll(layer))
}

// scratchSubdirs are all that a box has in its Scratch.
var scratchSubdirs = []string{"root", "upper", "work"}

// Clear removes what the box wrote, once nothing of it runs. A Scratch with anything in it that no box makes is somebody else's, and stays.
func (b *Box) Clear() error {
	entries, err := os.ReadDir(b.Scratch)
	if b.Scratch == "" || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if !entry.IsDir() || !slices.Contains(scratchSubdirs, entry.Name()) {
			return fmt.Errorf("found %s in %s, so it is not a container's scratch directory: use a directory that does not exist yet", entry.Name(), b.Scratch)
		}
	}
	return os.RemoveAll(b.Scratch)
}

// noDevAttr keeps files of devices from being any: the root of a box may make such files.
func (b *Box) noDevAttr() uint64 {
	if b.AllDevices {
		return 0
	}
	return unix.MOUNT_ATTR_NODEV
}

// defaultDevices are those that every program expects.
var defaultDevices = []string{"null", "zero", "full", "random", "urandom", "tty"}

const noSuidDevExec = unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC

// setupMounts mounts all in the root but what belongs to the box's processes and groups.
func (v View) setupMounts(r rootFS, groups []Mount, creds credentials, sources []int) error {
	b := v.Box
	for _, name := range b.Places {
		fd, err := r.ensurePath(name, strings.HasSuffix(name, "/"))
		if err != nil {
			return err
		}
		unix.Close(fd)
	}
	if err := v.setupDev(r); err != nil {
		return err
	}
	readOnly := uintptr(unix.MS_RDONLY)
	if b.Unmasked {
		readOnly = 0
	}
	if err := r.mount("sysfs", "/sys", "sysfs", noSuidDevExec|readOnly, "", true); err != nil {
		return err
	}
	if err := b.mountCgroups(r, groups, readOnly); err != nil {
		return err
	}
	if err := v.writeHostname(r); err != nil {
		return err
	}
	order := make([]int, len(v.Mounts)) // the outer ones first
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(i, j int) int { return cmp.Compare(path.Clean(v.Mounts[i].Target), path.Clean(v.Mounts[j].Target)) })
	for _, i := range order {
		if err := b.mountVolume(r, v.Mounts[i], sources[i], creds); err != nil {
			return err
		}
	}
	if err := v.mountDNSFiles(r); err != nil { // whatever else is in /etc
		return err
	}
	fd, err := r.ensurePath("/proc", true)
	if err != nil {
		return err
	}
	unix.Close(fd)
	fd, err = unix.Openat2(r.fd, "proc", &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC | unix.O_DIRECTORY, Resolve: unix.RESOLVE_NO_SYMLINKS})
	if err != nil {
		return &unrunnableError{errors.New("/proc in the image is not a directory, so procfs cannot be mounted")}
	}
	unix.Close(fd)
	return nil
}

func (v View) setupDev(r rootFS) error {
	b := v.Box
	flags := uintptr(unix.MS_NOSUID | unix.MS_NODEV)
	if b.AllDevices {
		flags &^= unix.MS_NODEV
	}
	if err := r.mount("tmpfs", "/dev", "tmpfs", flags, "mode=755,size=64m", true); err != nil {
		return err
	}
	if b.AllDevices {
		if err := r.copyDevices(); err != nil {
			return err
		}
	} else {
		for _, name := range defaultDevices {
			if err := r.bindDevice("/dev/"+name, "/dev/"+name); err != nil {
				return err
			}
		}
	}
	for _, d := range b.Devices {
		if err := r.bindDevice(d.Source, cmp.Or(d.Target, d.Source)); err != nil {
			return err
		}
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
		err = r.mount(shm, shm, "", unix.MS_BIND, "", true)
	} else {
		err = r.mount("tmpfs", shm, "tmpfs", noSuidDevExec, "mode=1777,size="+strconv.FormatInt(cmp.Or(b.ShmSize, 64<<20), 10), true)
	}
	if err != nil {
		return err
	}
	err = r.mount("mqueue", "/dev/mqueue", "mqueue", noSuidDevExec, "", true)
	if errors.Is(err, unix.ENODEV) { // a kernel without it
		return nil
	}
	return err
}

// bindDevice shows a device of the machine in the box. What the box does to the file, such as to change its mode, does not reach the machine's.
func (r rootFS) bindDevice(source, target string) error {
	info, err := os.Stat(source)
	if errors.Is(err, fs.ErrNotExist) {
		return &unrunnableError{fmt.Errorf("add device %s to the container: it does not exist on this host", source)}
	}
	if err != nil {
		return fmt.Errorf("add device %s to the container: %w", source, err)
	}
	if err := r.createDeviceNode(target, info); err != nil {
		return err
	}
	if err := r.mount(source, target, "", unix.MS_BIND, "", info.IsDir()); err != nil {
		return err
	}
	return r.setMountAttr(target, unix.MOUNT_ATTR_RDONLY|unix.MOUNT_ATTR_NOSUID, false) // not "noexec": programs map /dev/zero for code that they make
}

// createDeviceNode makes the file under a device's mount one of its kind: folders are listed by what is under their mounts, and who searches a folder reads what is listed as a
// plain file. Where it is, files of devices are none.
func (r rootFS) createDeviceNode(target string, info fs.FileInfo) error {
	st, is := info.Sys().(*syscall.Stat_t)
	if !is || info.Mode()&fs.ModeDevice == 0 {
		return nil
	}
	dir, err := r.ensurePath(path.Dir(path.Clean(target)), true)
	if err != nil {
		return err
	}
	defer unix.Close(dir)
	if err := unix.Mknodat(dir, path.Base(target), st.Mode, int(st.Rdev)); err != nil && err != unix.EEXIST && err != unix.EPERM {
		return fmt.Errorf("create %s in the container: %w", target, err)
	}
	return nil
}

// copyDevices makes a file for each device of the machine.
func (r rootFS) copyDevices() error {
	return filepath.WalkDir("/dev", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || slices.Contains([]string{"/dev/pts", "/dev/shm", "/dev/mqueue"}, name) {
			return fs.SkipDir
		}
		if entry.Type()&fs.ModeDevice == 0 {
			return nil
		}
		var st unix.Stat_t
		if err := unix.Lstat(name, &st); err != nil {
			return nil // unplugged
		}
		dir, err := r.ensurePath(path.Dir(name), true)
		if err != nil {
			return err
		}
		defer unix.Close(dir)
		err = unix.Mknodat(dir, path.Base(name), st.Mode, int(st.Rdev))
		if err == nil {
			err = unix.Fchownat(dir, path.Base(name), int(st.Uid), int(st.Gid), unix.AT_SYMLINK_NOFOLLOW)
		}
		if err != nil {
			return fmt.Errorf("create %s in the container: %w", name, err)
		}
		return nil
	})
}

// mountCgroups shows a task its control groups, where programs look up how much memory and how many cores they have.
func (b *Box) mountCgroups(r rootFS, groups []Mount, readOnly uintptr) error {
	const cgroupRoot = "/sys/fs/cgroup"
	unified := len(groups) == 1 && groups[0].Target == "" // the unified ones
	if b.MachineCgroups && (unified || len(groups) == 0) {
		unified, groups = true, []Mount{{Source: cgroupRoot}}
	}
	if len(groups) == 0 {
		return nil
	}
	if !unified {
		if err := r.mount("tmpfs", cgroupRoot, "tmpfs", noSuidDevExec, "mode=755,size=64k", true); err != nil {
			return err
		}
	}
	for _, g := range groups {
		if err := r.mount(g.Source, path.Join(cgroupRoot, g.Target), "", unix.MS_BIND|unix.MS_REC, "", true); err != nil {
			return err
		}
	}
	if readOnly == 0 {
		return nil
	}
	return r.setMountAttr(cgroupRoot, unix.MOUNT_ATTR_RDONLY, true)
}

// mountDNSFiles has the box find names by the network's files.
func (v View) mountDNSFiles(r rootFS) error {
	for _, m := range []Mount{{Source: v.Network.Hosts, Target: hostsFile}, {Source: v.Network.Resolv, Target: resolvFile}} {
		if m.Source == "" || slices.ContainsFunc(v.Mounts, func(own Mount) bool { return path.Clean(own.Target) == m.Target }) {
			continue
		}
		err := r.mount(m.Source, m.Target, "", unix.MS_BIND, "", false)
		if errors.Is(err, unix.EROFS) { // the task has an /etc of its own choice, without such a file
			continue
		}
		if err != nil {
			return err
		}
		attributes := uint64(unix.MOUNT_ATTR_NODEV | unix.MOUNT_ATTR_NOSUID | unix.MOUNT_ATTR_NOEXEC)
		if v.Box.ReadOnly {
			attributes |= unix.MOUNT_ATTR_RDONLY
		}
		if err := r.setMountAttr(m.Target, attributes, false); err != nil {
			return err
		}
	}
	return nil
}

// writeHostname writes the host name into the box's own file.
func (v View) writeHostname(r rootFS) error {
	if v.Network.Hostname == "" || v.Box.Root != "" {
		return nil
	}
	file, err := r.ensurePath("/etc/hostname", false)
	if err != nil {
		return err
	}
	defer unix.Close(file)
	fd, err := unix.Open(fdPath(file), unix.O_WRONLY|unix.O_TRUNC|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err == nil {
		defer unix.Close(fd)
		_, err = unix.Write(fd, []byte(v.Network.Hostname+"\n"))
	}
	if err != nil {
		return fmt.Errorf("write /etc/hostname in the container: %w", err)
	}
	return nil
}

// mountVolume mounts what the task asks for.
func (b *Box) mountVolume(r rootFS, m Mount, source int, creds credentials) error {
	if m.Tmpfs != nil {
		mode := cmp.Or(m.Tmpfs.Mode, 0o1777)
		options := fmt.Sprintf("mode=%o", uint32(mode&0o7777))
		if m.Tmpfs.Size > 0 {
			options += fmt.Sprintf(",size=%d", m.Tmpfs.Size)
		}
		flags := uintptr(noSuidDevExec)
		if m.ReadOnly {
			flags |= unix.MS_RDONLY
		}
		return r.mount("tmpfs", m.Target, "tmpfs", flags, options, true)
	}
	var st unix.Stat_t
	if err := unix.Stat(fdPath(source), &st); err != nil {
		return fmt.Errorf("mount %s in the container: %w", m.Source, err)
	}
	isDir := st.Mode&unix.S_IFMT == unix.S_IFDIR
	filled := false
	if m.Fill && isDir {
		var err error
		if filled, err = r.populateVolume(fdPath(source), m.Target); err != nil {
			return err
		}
	}
	if m.Unclaimed && !filled && !m.ReadOnly && creds.uid != 0 && st.Uid == 0 {
		if err := os.Chown(fdPath(source), creds.uid, creds.gid); err != nil {
			return fmt.Errorf("change the owner of volume %s to the container's user: %w", m.Source, err)
		}
	}
	target, err := r.ensurePath(m.Target, isDir)
	if err != nil {
		return err
	}
	defer unix.Close(target)
	if m.Propagation == "bidirectional" {
		err = unix.MoveMount(source, "", target, "", unix.MOVE_MOUNT_F_EMPTY_PATH|unix.MOVE_MOUNT_T_EMPTY_PATH)
	} else {
		err = unix.Mount(fdPath(source), fdPath(target), "", unix.MS_BIND|unix.MS_REC, "")
	}
	if err != nil {
		return fmt.Errorf("mount %s at %s in the container: %w", m.Source, m.Target, err)
	}
	attributes := b.noDevAttr()
	if m.ReadOnly {
		attributes |= unix.MOUNT_ATTR_RDONLY
	}
	if err := r.setMountAttr(m.Target, attributes, true); err != nil {
		return err
	}
	if m.Propagation != "" && m.Propagation != "private" {
		return nil
	}
	at, err := r.open(m.Target, unix.O_PATH)
	if err != nil {
		return err
	}
	defer unix.Close(at)
	return unix.Mount("", fdPath(at), "", unix.MS_PRIVATE|unix.MS_REC, "")
}

// What the box's processes are not to see, or not to change, as engines have it.
var (
	maskedPaths = []string{"/proc/acpi", "/proc/asound", "/proc/interrupts", "/proc/kcore", "/proc/keys", "/proc/latency_stats", "/proc/timer_list", "/proc/timer_stats", "/proc/sched_debug",
		"/proc/scsi", "/sys/firmware", "/sys/devices/virtual/powercap"}
	readOnlyPaths = []string{"/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"}
)

// addRootSetup is what the first process of a box does once: it is at the root's folder, and ends at "/".
func (b *Box) addRootSetup(s *stubProgram) error {
	if !b.MachineCgroups {
		s.call("create cgroup namespace", unix.SYS_UNSHARE, unix.CLONE_NEWCGROUP)
	}
	here, top, proc, none := s.addString("."), s.addString("/"), s.addString("/proc"), s.addString("none")
	s.call("pivot root", unix.SYS_PIVOT_ROOT, here, here)
	s.call("unmount the host's root", unix.SYS_UMOUNT2, here, unix.MNT_DETACH)
	s.call("enter the container's root", unix.SYS_CHDIR, top)
	s.call("mount /proc in the container", unix.SYS_MOUNT, none, proc, s.addString("proc"), noSuidDevExec, 0)
	if b.Unmasked {
		return nil
	}
	null, tmpfs := s.addString("/dev/null"), s.addString("tmpfs")
	for _, name := range maskedPaths {
		info, err := os.Lstat(name)
		if err != nil {
			continue
		}
		at := s.addString(name)
		if info.IsDir() {
			s.call("hide "+name, unix.SYS_MOUNT, none, at, tmpfs, noSuidDevExec|unix.MS_RDONLY, s.addString("size=0,nr_inodes=1"))
		} else {
			s.call("hide "+name, unix.SYS_MOUNT, null, at, 0, unix.MS_BIND, 0)
		}
	}
	for _, name := range readOnlyPaths {
		if _, err := os.Lstat(name); err != nil {
			continue
		}
		at := s.addString(name)
		s.call("protect "+name, unix.SYS_MOUNT, at, at, 0, unix.MS_BIND|unix.MS_REC, 0)
		s.call("protect "+name, unix.SYS_MOUNT, 0, at, 0, unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY|noSuidDevExec, 0)
	}
	return nil
}

// newLauncher gives up all rights that the box has not, and begins the program.
func (b *Box) newLauncher(s *stubProgram, p Program, creds credentials, attr *syscall.ProcAttr) (*Entry, error) {
	if err := b.addUlimits(s); err != nil {
		return nil, err
	}
	s.callOptional(unix.SYS_KEYCTL, unix.KEYCTL_JOIN_SESSION_KEYRING, 0)
	s.callOptional(unix.SYS_UMASK, 0o022)
	s.call("enter the working directory "+p.Dir, unix.SYS_CHDIR, s.addString(p.Dir))
	if err := b.addDropPrivileges(s, creds); err != nil {
		return nil, err
	}
	for _, fd := range attr.Files { // it may open /dev/stdout again
		var st unix.Stat_t
		err := unix.Fstat(int(fd), &st)
		terminal := st.Mode&unix.S_IFMT == unix.S_IFCHR && unix.Major(uint64(st.Rdev)) != memDeviceMajor
		if err == nil && (terminal || st.Mode&unix.S_IFMT == unix.S_IFIFO) {
			unix.Fchown(int(fd), creds.uid, creds.gid)
		}
	}
	run := s.addBytes(append([]byte(p.resolvedPath), 0))
	arguments := s.addStrings(append([]string{p.Command}, p.Args...))
	env := s.addStrings(p.Env)
	if b.Init {
		s.addInitLoop()
	}
	s.call("run "+strconv.Quote(p.Command), unix.SYS_EXECVE, run, arguments, env)
	e := &Entry{stub: s, command: p.Command, errPipe: [2]int{-1, -1}, ptyMaster: -1, ptySlave: -1}
	var err error
	if e.stubFile, err = s.createMemfd(); err != nil {
		return nil, err
	}
	if err := unix.Pipe2(e.errPipe[:], unix.O_CLOEXEC); err != nil {
		e.Close()
		return nil, fmt.Errorf("prepare container start: %w", err)
	}
	e.Path = fdPath(stubFD) // as the child has it: other numbers may be somebody else's there
	attr.Files = append(slices.Clone(attr.Files[:errPipeFD]), uintptr(e.errPipe[1]), e.stubFile.Fd())
	attr.Env = nil
	attr.Sys.Credential = nil
	return e, nil
}

// Enter is as Enclose for a command that joins a task in its box, whose process is given. The task's rights are the command's.
func (v View) Enter(pid int, p Program, attr *syscall.ProcAttr) (*Entry, error) {
	spec := *v.Box
	spec.Init = false
	procDir := "/proc/" + strconv.Itoa(pid)
	fd, err := unix.Open(procDir+"/root", unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("enter the container: %w", err)
	}
	defer unix.Close(fd)
	r := rootFS{fd}
	creds, err := r.lookupUser(p.User, spec.Groups)
	if err != nil {
		return nil, &unrunnableError{err}
	}
	p.Dir = path.Join("/", p.Dir)
	p.Env = withDefaultEnv(p.Env, creds)
	if p.resolvedPath, err = r.lookPath(p.Command, p.Dir, p.Env); err != nil {
		return nil, err
	}
	// The new process itself joins the first two. A thread that sees control groups as the box does could fork into none of them, as it is outside of what it sees.
	var joined []*os.File
	for _, k := range []struct {
		name string
		kind int
	}{{"mnt", 0}, {"cgroup", 0}, {"net", unix.CLONE_NEWNET}, {"uts", unix.CLONE_NEWUTS}, {"ipc", unix.CLONE_NEWIPC}, {"pid", unix.CLONE_NEWPID}} {
		f, err := os.Open(procDir + "/ns/" + k.name)
		if err == nil && k.kind == 0 {
			joined = append(joined, f)
			continue
		}
		if err == nil {
			err = unix.Setns(int(f.Fd()), k.kind)
			f.Close()
		}
		if err != nil {
			closeAll(joined)
			return nil, fmt.Errorf("enter the container (%s): %w", k.name, err)
		}
	}
	var s stubProgram
	s.addPrologue()
	for _, namespace := range []struct{ at, kind uintptr }{{cgroupNSFD, unix.CLONE_NEWCGROUP}, {mountNSFD, unix.CLONE_NEWNS}} {
		s.call("enter the container", unix.SYS_SETNS, namespace.at, namespace.kind)
		s.call("enter the container", unix.SYS_CLOSE, namespace.at)
	}
	attr.Dir = "/"
	e, err := spec.newLauncher(&s, p, creds, attr)
	if err != nil {
		closeAll(joined)
		return nil, err
	}
	e.namespaces = joined
	for _, f := range joined {
		attr.Files = append(attr.Files, f.Fd())
	}
	return e, nil
}

// ulimitResources are by their names.
var ulimitResources = map[string]int{
	"as": unix.RLIMIT_AS, "core": unix.RLIMIT_CORE, "cpu": unix.RLIMIT_CPU, "data": unix.RLIMIT_DATA, "fsize": unix.RLIMIT_FSIZE, "locks": unix.RLIMIT_LOCKS,
	"memlock": unix.RLIMIT_MEMLOCK, "msgqueue": unix.RLIMIT_MSGQUEUE, "nice": unix.RLIMIT_NICE, "nofile": unix.RLIMIT_NOFILE, "nproc": unix.RLIMIT_NPROC, "rss": unix.RLIMIT_RSS,
	"rtprio": unix.RLIMIT_RTPRIO, "rttime": unix.RLIMIT_RTTIME, "sigpending": unix.RLIMIT_SIGPENDING, "stack": unix.RLIMIT_STACK,
}

func (b *Box) addUlimits(s *stubProgram) error {
	for _, name := range slices.Sorted(maps.Keys(b.Ulimits)) {
		which, known := ulimitResources[name]
		if !known {
			return &unrunnableError{fmt.Errorf("unknown ulimit %q: expected one of %s", name, strings.Join(slices.Sorted(maps.Keys(ulimitResources)), ", "))}
		}
		rlimit := [2]uint64{uint64(b.Ulimits[name].Soft), uint64(b.Ulimits[name].Hard)}
		s.call("set ulimit "+name, unix.SYS_PRLIMIT64, 0, uintptr(which), s.addBytes((*[16]byte)(unsafe.Pointer(&rlimit))[:]), 0)
	}
	return nil
}

// addDropPrivileges changes to the box's user and leaves it the box's rights.
func (b *Box) addDropPrivileges(s *stubProgram, creds credentials) error {
	names, all, err := parseCapabilities(b.Capabilities)
	if err != nil {
		return err
	}
	var mask uint64
	for i, name := range allCapabilities {
		if all || slices.Contains(names, name) {
			mask |= 1 << i
			continue
		}
		s.callOptional(unix.SYS_PRCTL, unix.PR_CAPBSET_DROP, uintptr(i))
	}
	permitted, err := permittedCapabilities()
	if err != nil {
		return err
	}
	everything := uint64(1)<<len(allCapabilities) - 1
	for i, name := range allCapabilities {
		if mask != everything && mask&^permitted&(1<<i) != 0 {
			return &unrunnableError{fmt.Errorf("add capability %s to the container: the agent does not have it: run the agent as root and not in a container", name)}
		}
	}
	mask &= permitted // "all" is what this machine has
	s.callOptional(unix.SYS_PRCTL, unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_CLEAR_ALL)
	filter, err := b.seccompFilter(mask)
	if err != nil {
		return err
	}
	applySeccomp := func() {
		if len(filter) == 0 {
			return
		}
		at := s.addBytes(filter)
		const strict, allowSpeculation = 1, 4
		s.call("apply seccomp filter", unix.SYS_SECCOMP, strict, allowSpeculation, s.addWords(uintptr(len(filter)/8), at))
	}
	if !b.Locked { // which only the mighty may do
		applySeccomp()
	}
	var groups []byte
	for _, g := range creds.groups {
		n := uint32(g)
		groups = append(groups, (*[4]byte)(unsafe.Pointer(&n))[:]...)
	}
	s.call("set supplementary groups", setgroups, uintptr(len(creds.groups)), s.addBytes(groups))
	s.call("set group ID", setresgid, uintptr(creds.gid), uintptr(creds.gid), uintptr(creds.gid))
	s.call("set user ID", setresuid, uintptr(creds.uid), uintptr(creds.uid), uintptr(creds.uid))
	if creds.uid != 0 {
		mask = 0
	}
	head := [2]uint32{unix.LINUX_CAPABILITY_VERSION_3, 0}
	low, high := uint32(mask), uint32(mask>>32)
	sets := [6]uint32{low, low, 0, high, high, 0} // effective, permitted, inheritable
	s.call("drop capabilities", unix.SYS_CAPSET, s.addBytes((*[8]byte)(unsafe.Pointer(&head))[:]), s.addBytes((*[24]byte)(unsafe.Pointer(&sets))[:]))
	if b.Locked {
		s.call("set no_new_privs", unix.SYS_PRCTL, unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
		applySeccomp()
	}
	return nil
}

// permittedCapabilities are those that this process can give.
func permittedCapabilities() (uint64, error) {
	head, sets := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, [2]unix.CapUserData{}
	if err := unix.Capget(&head, &sets[0]); err != nil {
		return 0, fmt.Errorf("read own capabilities: %w", err)
	}
	return uint64(sets[0].Permitted) | uint64(sets[1].Permitted)<<32, nil
}

// addInitLoop has the stage stay as the box's init, and do the rest in a child. It passes signals on to that one and reaps whatever ends, and ends as the child does.
func (s *stubProgram) addInitLoop() {
	const (
		block, unblock = 0, 1
		setSize        = 8
		all            = ^uintptr(0)
	)
	everything := s.addBytes([]byte{255, 255, 255, 255, 255, 255, 255, 255})
	child, reaped, status := s.addWords(0), s.addWords(0), s.addWords(0)
	add := func(desc string, number uintptr, args ...uintptr) int {
		s.callOptional(number, args...)
		s.descriptions[len(s.descriptions)-1] = desc
		return len(s.ops) - 1
	}
	add("", unix.SYS_RT_SIGPROCMASK, block, everything, 0, setSize)
	s.call("start the task under its init process", unix.SYS_CLONE, uintptr(unix.SIGCHLD))
	fork := len(s.ops) - 1
	s.ops[fork].store = child
	add("", unix.SYS_CLOSE, errPipeFD)
	// The child's number is what a wait has to give, and whom signals go to.
	known, address := add("", opCompute, child, 0, all), add("", opCompute, child, 0, all)
	wait := add("", unix.SYS_WAIT4, all, status, unix.WNOHANG, 0)
	checkReaped := add("", opCompute, reaped, 0, all)
	sigwait := add("", unix.SYS_RT_SIGTIMEDWAIT, everything, 0, 0, setSize)
	forward := add("", unix.SYS_KILL, 0, 0)
	killed := add("", opCompute, status, 0, 0x7f)
	bySignal := add("", opCompute, status, 0, 0x7f, 0x80)
	byExit := add("", opCompute, status, 8, 0xff)
	end := add("", unix.SYS_EXIT_GROUP, 0)
	to := func(from, next int) { s.ops[from].next = s.opAddr(next) }
	on := func(from int, value uintptr, next int) { s.ops[from].value, s.ops[from].equal = value, s.opAddr(next) }
	s.ops[known].store = s.opAddr(wait) + unsafe.Offsetof(stubOp{}.value)
	s.ops[address].store = s.argAddr(forward, 0)
	s.ops[wait].store, s.ops[wait].equal = reaped, s.opAddr(killed)
	s.ops[wait].fail = s.opAddr(sigwait)
	to(checkReaped, wait)
	on(checkReaped, 0, sigwait) // nobody has ended
	s.ops[sigwait].store, s.ops[sigwait].fail = s.argAddr(forward, 1), s.opAddr(wait)
	on(sigwait, uintptr(unix.SIGCHLD), wait)
	to(forward, wait)
	s.ops[forward].fail = s.opAddr(wait)
	on(killed, 0, byExit)
	s.ops[bySignal].store, s.ops[byExit].store = s.argAddr(end, 0), s.argAddr(end, 0)
	to(bySignal, end)
	on(fork, 0, len(s.ops))
	add("", unix.SYS_RT_SIGPROCMASK, unblock, everything, 0, setSize)
}

// Begun waits until the task's program runs, or says why it does not; call it after the fork. What was forked has ended then, or is about to.
func (e *Entry) Begun() error {
	unix.Close(e.errPipe[1])
	e.errPipe[1] = -1
	f := os.NewFile(uintptr(e.errPipe[0]), "reports")
	e.errPipe[0] = -1
	defer f.Close()
	report, err := io.ReadAll(f)
	if err != nil {
		return fmt.Errorf("start: %w", err)
	}
	err = e.stub.decodeError(report)
	switch {
	case errors.Is(err, unix.ENOENT) && strings.HasPrefix(err.Error(), "run "):
		err = fmt.Errorf("run %q: its script interpreter or dynamic loader does not exist in the container", e.command)
	case errors.Is(err, unix.ENOEXEC):
		err = fmt.Errorf("run %q: not a valid executable for this host; a script needs a shebang line such as #!/bin/sh", e.command)
	case errors.Is(err, unix.EACCES) && strings.HasPrefix(err.Error(), "run "):
		err = fmt.Errorf("run %q: the task's user may not execute it", e.command)
	default:
		return err
	}
	return &unrunnableError{err}
}

// Close lets go of what the fork needed.
func (e *Entry) Close() {
	for _, fd := range append(e.errPipe[:], e.ptyMaster, e.ptySlave) {
		if fd >= 0 {
			unix.Close(fd)
		}
	}
	closeAll(append(e.namespaces, e.stubFile))
}

func closeAll(files []*os.File) {
	for _, f := range files {
		if f != nil {
			f.Close()
		}
	}
}
