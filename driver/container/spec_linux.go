// This file sets up a container: namespaces, root file system, mounts and privileges.

package container

import (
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

// Supported returns nil if this process can create containers. The result is cached. It is safe for
// concurrent use.
func Supported() error { return checkSupport() }

var checkSupport = sync.OnceValue(func() (err error) {
	if stubCode == nil {
		return errors.New("the built-in runtime is unavailable on this node: it supports only amd64, arm64 and arm")
	}
	OnLockedThread(func() {
		if err = unshareMounts(); err == nil {
			err = unix.Unshare(unix.CLONE_NEWPID | unix.CLONE_NEWIPC | unix.CLONE_NEWUTS | unix.CLONE_NEWCGROUP)
		}
	})
	if err != nil {
		return fmt.Errorf("the built-in runtime is unavailable on this node: run the agent as root and not in a container: %w", err)
	}
	return nil
})

// Program is the command to run in a container. Command, Dir and User are resolved inside the
// container.
type Program struct {
	Command   string
	Args, Env []string
	Dir, User string
	Groups    []Mount // the task's cgroup directories, with targets relative to /sys/fs/cgroup
	// DeviceFilter says that the task's cgroup allows only the devices of [Spec.DeviceRules].
	// Otherwise the container's mounts are nodev.
	DeviceFilter bool

	resolvedPath string // path of Command in the container
	trial        bool   // exit instead of executing Command
}

// Launcher holds the resources for a single fork into a container.
type Launcher struct {
	Path       string // the binary to execute
	stubFile   *os.File
	stub       *stubProgram
	errPipe    [2]int // the stub reports failures on this pipe
	command    string
	execHeader []byte     // of command, for errors
	namespaces []*os.File // namespaces of an existing container to join

	ptyMaster, ptySlave int // the task's TTY; -1 if it has none
}

// memDeviceMajor is the major number of /dev/null and similar devices, which all users share.
const memDeviceMajor = 1

const defaultPath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// CreateContainer sets up the container on the current thread and configures attr to fork into it.
// Call it within [OnLockedThread], and close the [Launcher] after the fork. It leaves only the
// Scratch directory on disk.
func (v Isolation) CreateContainer(p Program, attr *syscall.ProcAttr) (*Launcher, error) {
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
	noDev := !b.AllDevices && !p.DeviceFilter
	rootDir, err := b.mountRoot(noDev)
	if err != nil {
		return nil, err
	}
	fd, err := unix.Open(rootDir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open the container's root: %w", err)
	}
	defer unix.Close(fd)
	r := rootFS{fd: fd, noDev: noDev}
	creds, err := r.lookupUser(p.User, b.Groups)
	if err != nil {
		return nil, &unrunnableError{err}
	}
	procMounts, err := v.setupMounts(r, p.Groups, creds, sources)
	if err != nil {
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
	e, err := b.prepareLaunch(r, p, creds, rootDir, procMounts, attr)
	if err != nil {
		e = &Launcher{errPipe: [2]int{-1, -1}}
	}
	if e.ptyMaster, e.ptySlave = master, slave; err != nil {
		e.Close()
		return nil, err
	}
	return e, nil
}

// prepareLaunch finalizes the root file system and builds the stub that enters it.
func (b *Spec) prepareLaunch(r rootFS, p Program, creds credentials, dir string, procMounts []string, attr *syscall.ProcAttr) (_ *Launcher, err error) {
	if b.ReadOnly {
		if err := r.setMountAttr("/", unix.MOUNT_ATTR_RDONLY, false); err != nil {
			return nil, err
		}
	}
	p.Env = withDefaultEnv(p.Env, creds)
	if p.resolvedPath, err = r.lookPath(p.Command, p.Dir, p.Env); err != nil && !p.trial {
		return nil, err
	}
	attr.Sys.Cloneflags |= unix.CLONE_NEWPID
	if b.MachinePIDs {
		attr.Sys.Cloneflags &^= unix.CLONE_NEWPID
	}
	attr.Dir = dir
	var s stubProgram
	s.addPrologue()
	s.withAppArmor(b.AppArmor, func() { b.addRootSetup(&s, procMounts) })
	return b.newLauncher(&s, r, p, creds, attr)
}

// withDefaultEnv adds PATH and HOME to env if they are not set.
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

// unshareNamespaces moves this thread into the container's namespaces, except for the mount, PID
// and cgroup namespaces.
func (v Isolation) unshareNamespaces() error {
	b := v.Box
	if b.Offline {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("create network namespace: %w", err)
		}
		if err := loopbackUp(); err != nil {
			return fmt.Errorf("set up loopback interface: %w", err)
		}
		for name, value := range map[string]string{"ip_unprivileged_port_start": "0", "ping_group_range": PingGroupRange()} { // as in all container networks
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
	if b.IPCNamespace != "" {
		if err := joinNamespace(b.IPCNamespace, unix.CLONE_NEWIPC); err != nil {
			return fmt.Errorf("join the allocation's IPC namespace: %w", err)
		}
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

// setSysctl sets a kernel parameter in this thread's container namespaces.
func (v Isolation) setSysctl(name, value string) error {
	if err := CheckSysctl(name, !v.Box.Offline && v.Network.Namespace == "", v.Box.MachineIPC); err != nil {
		return &unrunnableError{fmt.Errorf("set sysctl %q: %w", name, err)}
	}
	if err := os.WriteFile("/proc/sys/"+sysctlFile(name), []byte(value), 0); err != nil {
		return &unrunnableError{fmt.Errorf("set sysctl %q to %q: %w", name, value, errors.Unwrap(err))}
	}
	return nil
}

// openSources opens the mount sources in advance, because other mounts may cover them. Sources with
// bidirectional propagation (shared) are cloned from the host's mount namespace, before this thread
// has its own. The others are opened in the thread's namespace.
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

// mountRoot mounts the root file system in this thread's mount namespace and returns its path.
func (b *Spec) mountRoot(noDev bool) (string, error) {
	if b.Root != "" {
		if err := unix.Mount(b.Root, b.Root, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
			return "", fmt.Errorf("mount the container's root %s: %w", b.Root, err)
		}
		fd, err := unix.Open(b.Root, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
		if err != nil {
			return "", fmt.Errorf("open the container's root: %w", err)
		}
		defer unix.Close(fd)
		r := rootFS{fd: fd, noDev: noDev}
		return b.Root, r.setMountAttr("/", r.noDevAttr(), true)
	}
	// Refer to the directories by descriptor: their paths may be long or contain commas, and should
	// not be visible in the container.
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
	if err := b.Clear(); err != nil { // left by an interrupted start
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
	flags := uintptr(0)
	if noDev {
		flags = unix.MS_NODEV
	}
	if inUserNamespace() { // only the host's root can use trusted.overlay.*, so layers have user.overlay.*
		options += ",userxattr"
	}
	// With volatile, unmounting does not wait for a sync. The writable layer is discarded anyway.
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

const noSuidDevExec = unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC

// setupMounts creates the container's mounts, except for /proc, which the stub mounts. It returns
// the mount points below /proc.
func (v Isolation) setupMounts(r rootFS, groups []Mount, creds credentials, sources []int) (procMounts []string, err error) {
	b := v.Box
	if err := b.createPlaces(r); err != nil {
		return nil, err
	}
	for i, m := range v.Mounts { // before anything covers the image
		if err := r.prepareVolume(m, sources[i], creds); err != nil {
			return nil, err
		}
	}
	if err := b.mountAnonymousVolumes(r); err != nil {
		return nil, err
	}
	if err := b.setupDev(r); err != nil {
		return nil, err
	}
	readOnly := uintptr(unix.MS_RDONLY)
	if b.Unmasked {
		readOnly = 0
	}
	if err := r.mount("sysfs", "/sys", "sysfs", noSuidDevExec|readOnly, "", true); err != nil {
		return nil, err
	}
	if err := b.mountCgroups(r, groups, readOnly); err != nil {
		return nil, err
	}
	if err := v.writeHostname(r); err != nil {
		return nil, err
	}
	if procMounts, err = v.mountVolumes(r, sources); err != nil {
		return nil, err
	}
	if err := v.mountDNSFiles(r); err != nil { // last, so that other mounts in /etc do not cover them
		return nil, err
	}
	fd, err := r.ensurePath("/proc", true)
	if err != nil {
		return nil, err
	}
	unix.Close(fd)
	fd, err = unix.Openat2(r.fd, "proc", &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC | unix.O_DIRECTORY, Resolve: unix.RESOLVE_NO_SYMLINKS})
	if err != nil {
		return nil, &unrunnableError{errors.New("/proc in the image is not a directory, so procfs cannot be mounted")}
	}
	unix.Close(fd)
	return procMounts, nil
}

// createPlaces creates the container's Places and Links.
func (b *Spec) createPlaces(r rootFS) error {
	for _, name := range b.Places {
		fd, err := r.ensurePath(name, strings.HasSuffix(name, "/"))
		if err != nil {
			return err
		}
		unix.Close(fd)
	}
	for _, name := range slices.Sorted(maps.Keys(b.Links)) {
		if err := r.replaceWithLink(name, b.Links[name]); err != nil {
			return err
		}
	}
	return nil
}

// mountCgroups mounts the task's cgroups, where programs look up their memory and CPU limits.
func (b *Spec) mountCgroups(r rootFS, groups []Mount, readOnly uintptr) error {
	const cgroupRoot = "/sys/fs/cgroup"
	unified := len(groups) == 1 && groups[0].Target == "" // cgroup v2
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

// mountDNSFiles mounts the network's /etc/hosts and /etc/resolv.conf in the container.
func (v Isolation) mountDNSFiles(r rootFS) error {
	for _, m := range []Mount{{Source: v.Network.Hosts, Target: hostsFile}, {Source: v.Network.Resolv, Target: resolvFile}} {
		if m.Source == "" || slices.ContainsFunc(v.Mounts, func(own Mount) bool { return path.Clean(own.Target) == m.Target }) {
			continue
		}
		err := r.mount(m.Source, m.Target, "", unix.MS_BIND, "", false)
		if errors.Is(err, unix.EROFS) { // the task mounted its own read-only /etc, which lacks the file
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

// writeHostname writes the container's /etc/hostname.
func (v Isolation) writeHostname(r rootFS) error {
	if v.Network.Hostname == "" || v.Box.Root != "" {
		return nil
	}
	file, err := r.ensurePath("/etc/hostname", false)
	if err != nil {
		return err
	}
	defer unix.Close(file)
	fd, err := reopenRegular(file, unix.O_WRONLY|unix.O_TRUNC)
	if err == errNotRegular { // for example, a link to /dev/null
		return nil
	}
	if err == nil {
		defer unix.Close(fd)
		_, err = unix.Write(fd, []byte(v.Network.Hostname+"\n"))
	}
	if err != nil {
		return fmt.Errorf("write /etc/hostname in the container: %w", err)
	}
	return nil
}

// The paths that Docker masks or makes read-only.
var (
	maskedPaths = []string{"/proc/acpi", "/proc/asound", "/proc/interrupts", "/proc/kcore", "/proc/keys", "/proc/latency_stats", "/proc/timer_list", "/proc/timer_stats", "/proc/sched_debug",
		"/proc/scsi", "/sys/firmware", "/sys/devices/virtual/powercap"}
	readOnlyPaths = []string{"/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"}
)

// addRootSetup adds the steps that pivot to the new root, mount /proc and mask sensitive paths. The
// stub starts in the root's host directory and ends at "/".
func (b *Spec) addRootSetup(s *stubProgram, procMounts []string) {
	if !b.MachineCgroups {
		s.call("create cgroup namespace", unix.SYS_UNSHARE, unix.CLONE_NEWCGROUP)
	}
	here, top, proc, none := s.addString("."), s.addString("/"), s.addString("/proc"), s.addString("none")
	s.call("pivot root", unix.SYS_PIVOT_ROOT, here, here)
	// In a user namespace, procfs can be mounted only while the host's is still attached. The working
	// directory stays beneath the new mount, where the volumes that belong below /proc are.
	s.call("mount /proc in the container", unix.SYS_CHDIR, proc)
	s.call("mount /proc in the container", unix.SYS_MOUNT, none, proc, s.addString("proc"), noSuidDevExec, 0)
	for _, name := range procMounts {
		s.call("mount "+name+" in the container", unix.SYS_MOUNT, s.addString(strings.TrimPrefix(name, "/proc/")), s.addString(name), 0, unix.MS_MOVE, 0)
	}
	s.call("enter the container's root", unix.SYS_CHDIR, top)
	s.call("unmount the host's root", unix.SYS_UMOUNT2, here, unix.MNT_DETACH)
	if b.Unmasked {
		return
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
}

// newLauncher adds the steps that drop privileges and execute the program, and configures attr to
// run the stub.
func (b *Spec) newLauncher(s *stubProgram, r rootFS, p Program, creds credentials, attr *syscall.ProcAttr) (*Launcher, error) {
	if err := b.addUlimits(s); err != nil {
		return nil, err
	}
	s.callOptional(unix.SYS_KEYCTL, unix.KEYCTL_JOIN_SESSION_KEYRING, 0)
	s.callOptional(unix.SYS_UMASK, 0o022)
	s.call("enter the working directory "+p.Dir, unix.SYS_CHDIR, s.addString(p.Dir))
	if err := b.addDropPrivileges(s, creds); err != nil {
		return nil, err
	}
	for _, fd := range attr.Files { // so that the user can reopen /dev/stdout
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
	if p.trial {
		s.call("exit", unix.SYS_EXIT_GROUP, 0)
	}
	s.call("run "+strconv.Quote(p.Command), unix.SYS_EXECVE, run, arguments, env)
	s.execOp = len(s.ops) - 1
	e := &Launcher{stub: s, command: p.Command, execHeader: r.execHeader(p.resolvedPath), errPipe: [2]int{-1, -1}, ptyMaster: -1, ptySlave: -1}
	var err error
	if e.stubFile, err = s.createMemfd(); err != nil {
		return nil, err
	}
	if err := unix.Pipe2(e.errPipe[:], unix.O_CLOEXEC); err != nil {
		e.Close()
		return nil, fmt.Errorf("prepare container start: %w", err)
	}
	e.Path = fdPath(stubFD) // the descriptor number in the child; other numbers may refer to different files there
	attr.Files = append(slices.Clone(attr.Files[:errPipeFD]), uintptr(e.errPipe[1]), e.stubFile.Fd())
	attr.Env = nil
	attr.Sys.Credential = nil
	return e, nil
}

// Enter is like [Isolation.CreateContainer], but joins the running container of process pid. The
// command gets the task's privileges.
func (v Isolation) Enter(pid int, p Program, attr *syscall.ProcAttr) (*Launcher, error) {
	spec := *v.Box
	spec.Init = false
	procDir := "/proc/" + strconv.Itoa(pid)
	fd, err := unix.Open(procDir+"/root", unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("enter the container: %w", err)
	}
	defer unix.Close(fd)
	r := rootFS{fd: fd}
	creds, err := r.lookupUser(p.User, spec.Groups)
	if err != nil {
		return nil, &unrunnableError{err}
	}
	p.Dir = path.Join("/", p.Dir)
	p.Env = withDefaultEnv(p.Env, creds)
	if p.resolvedPath, err = r.lookPath(p.Command, p.Dir, p.Env); err != nil {
		return nil, err
	}
	// The stub joins the mount and cgroup namespaces itself. A thread in the container's cgroup
	// namespace could not fork into any cgroup, because its own cgroup is outside that namespace.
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
	s.withAppArmor(execProfile(spec.AppArmor, procDir), func() {
		for _, namespace := range []struct{ at, kind uintptr }{{cgroupNSFD, unix.CLONE_NEWCGROUP}, {mountNSFD, unix.CLONE_NEWNS}} {
			s.call("enter the container", unix.SYS_SETNS, namespace.at, namespace.kind)
			s.call("enter the container", unix.SYS_CLOSE, namespace.at)
		}
	})
	attr.Dir = "/"
	e, err := spec.newLauncher(&s, r, p, creds, attr)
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

var ulimitResources = map[string]int{
	"as": unix.RLIMIT_AS, "core": unix.RLIMIT_CORE, "cpu": unix.RLIMIT_CPU, "data": unix.RLIMIT_DATA, "fsize": unix.RLIMIT_FSIZE, "locks": unix.RLIMIT_LOCKS,
	"memlock": unix.RLIMIT_MEMLOCK, "msgqueue": unix.RLIMIT_MSGQUEUE, "nice": unix.RLIMIT_NICE, "nofile": unix.RLIMIT_NOFILE, "nproc": unix.RLIMIT_NPROC, "rss": unix.RLIMIT_RSS,
	"rtprio": unix.RLIMIT_RTPRIO, "rttime": unix.RLIMIT_RTTIME, "sigpending": unix.RLIMIT_SIGPENDING, "stack": unix.RLIMIT_STACK,
}

func (b *Spec) addUlimits(s *stubProgram) error {
	for _, name := range slices.Sorted(maps.Keys(b.Ulimits)) {
		which, known := ulimitResources[name]
		if !known {
			return &unrunnableError{fmt.Errorf("unknown ulimit %q: expected one of %s", name, strings.Join(slices.Sorted(maps.Keys(ulimitResources)), ", "))}
		}
		rlimit := [2]uint64{uint64(b.Ulimits[name].Soft), uint64(b.Ulimits[name].Hard)}
		var current unix.Rlimit
		if err := unix.Getrlimit(which, &current); err != nil {
			return fmt.Errorf("read ulimit %s: %w", name, err)
		}
		s.call(describeUlimit(name, rlimit[1], current.Max), unix.SYS_PRLIMIT64, 0, uintptr(which), s.addBytes((*[16]byte)(unsafe.Pointer(&rlimit))[:]), 0)
	}
	return nil
}

// describeUlimit names the step for its error. Raising a hard limit needs CAP_SYS_RESOURCE, which an
// agent in an LXC guest or another container lacks.
func describeUlimit(name string, hard, inherited uint64) string {
	if hard <= inherited {
		return "set ulimit " + name
	}
	return fmt.Sprintf("set ulimit %s above the agent's hard limit of %d (lower the ulimit, or raise that limit)", name, inherited)
}

// addDropPrivileges adds the steps that switch to the container's user, drop capabilities and
// install the seccomp filter.
func (b *Spec) addDropPrivileges(s *stubProgram, creds credentials) error {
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
	mask &= permitted // "all" means all that are available on this host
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
	if !b.Locked { // without no_new_privs, installing a filter requires CAP_SYS_ADMIN
		applySeccomp()
	}
	var groups []byte
	for _, g := range creds.groups {
		n := uint32(g)
		groups = append(groups, (*[4]byte)(unsafe.Pointer(&n))[:]...)
	}
	s.call("set supplementary groups", setgroups, uintptr(len(creds.groups)), s.addBytes(groups))
	s.call("set group ID", setresgid, uintptr(creds.gid), uintptr(creds.gid), uintptr(creds.gid))
	var ambient uint64
	for i, name := range allCapabilities {
		if creds.uid != 0 && slices.Contains(b.Ambient, name) {
			ambient |= mask & (1 << i)
		}
	}
	if ambient != 0 {
		s.call("keep capabilities", unix.SYS_PRCTL, unix.PR_SET_KEEPCAPS, 1)
	}
	s.call("set user ID", setresuid, uintptr(creds.uid), uintptr(creds.uid), uintptr(creds.uid))
	if creds.uid != 0 {
		mask = ambient
	}
	head := [2]uint32{unix.LINUX_CAPABILITY_VERSION_3, 0}
	low, high := uint32(mask), uint32(mask>>32)
	sets := [6]uint32{low, low, uint32(ambient), high, high, uint32(ambient >> 32)} // effective, permitted, inheritable
	s.call("drop capabilities", unix.SYS_CAPSET, s.addBytes((*[8]byte)(unsafe.Pointer(&head))[:]), s.addBytes((*[24]byte)(unsafe.Pointer(&sets))[:]))
	for i, name := range allCapabilities {
		if ambient&(1<<i) != 0 {
			s.call("add capability "+name, unix.SYS_PRCTL, unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_RAISE, uintptr(i))
		}
	}
	if b.Locked {
		s.call("set no_new_privs", unix.SYS_PRCTL, unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
		applySeccomp()
	}
	return nil
}

// permittedCapabilities returns the capabilities that this process can grant.
func permittedCapabilities() (uint64, error) {
	head, sets := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, [2]unix.CapUserData{}
	if err := unix.Capget(&head, &sets[0]); err != nil {
		return 0, fmt.Errorf("read own capabilities: %w", err)
	}
	return uint64(sets[0].Permitted) | uint64(sets[1].Permitted)<<32, nil
}

// addInitLoop makes the stub fork and stay as the container's init, while the child runs the
// remaining steps. The init forwards signals to the child, reaps all processes, and exits with the
// child's status.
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
	// Changing the user gave /proc/1 to root, and the init never makes the exec that would undo that.
	add("", unix.SYS_PRCTL, unix.PR_SET_DUMPABLE, 1)
	add("", unix.SYS_PRCTL, unix.PR_SET_NAME, s.addString(InitName))
	add("", unix.SYS_RT_SIGPROCMASK, block, everything, 0, setSize)
	s.call("start the task under its init process", unix.SYS_CLONE, uintptr(unix.SIGCHLD))
	fork := len(s.ops) - 1
	s.ops[fork].store = child
	add("", unix.SYS_CLOSE, errPipeFD)
	// Store the child's PID as the wait4 result to look for, and as the target of signals.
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
	on(checkReaped, 0, sigwait) // no process has exited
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

// WaitStarted waits until the task's program has been executed. Call it after the fork. If it
// returns an error, the forked process has exited or is about to.
func (l *Launcher) WaitStarted() error {
	unix.Close(l.errPipe[1])
	l.errPipe[1] = -1
	f := os.NewFile(uintptr(l.errPipe[0]), "reports")
	l.errPipe[0] = -1
	defer f.Close()
	report, err := io.ReadAll(f)
	if err != nil {
		return fmt.Errorf("start: %w", err)
	}
	err = l.stub.decodeError(report)
	_, inExec := errors.AsType[execError](err)
	switch {
	case errors.Is(err, unix.ENOENT) && inExec:
		err = fmt.Errorf("run %q: its script interpreter or dynamic loader does not exist in the container", l.command)
	case errors.Is(err, unix.ENOEXEC):
		err = fmt.Errorf("run %q: %s", l.command, explainExecFormat(l.execHeader))
	case errors.Is(err, unix.EACCES) && inExec:
		err = fmt.Errorf("run %q: the task's user may not execute it", l.command)
	default:
		return err
	}
	return &unrunnableError{err}
}

// Close releases the resources used for the fork.
func (l *Launcher) Close() {
	for _, fd := range append(l.errPipe[:], l.ptyMaster, l.ptySlave) {
		if fd >= 0 {
			unix.Close(fd)
		}
	}
	closeAll(append(l.namespaces, l.stubFile))
}

func closeAll(files []*os.File) {
	for _, f := range files {
		if f != nil {
			f.Close()
		}
	}
}
