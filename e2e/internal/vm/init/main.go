//go:build linux

// Command init is the first process of a guest. It loads modules and mounts the disk. Then it runs
// the command in /step.json and powers off or, without that file, starts the disk's own init.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// step is the command to run; package vm has the same type. Its output ends with a result
// line in the format of `go test -v`.
type step struct {
	Name    string
	Command []string
	Env     []string
	Group   string // its cgroup, like that of a systemd unit
}

func main() {
	err := run()
	if err != nil {
		fmt.Println("init:", err)
	}
	unix.Sync()
	unix.Reboot(unix.LINUX_REBOOT_CMD_POWER_OFF)
}

func run() error {
	stepJSON, err := os.ReadFile("/step.json")
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err := loadModules("/modules"); err != nil {
		return err
	}
	if err := mountRoot(); err != nil {
		return err
	}
	if stepJSON == nil {
		return unix.Exec("/sbin/init", []string{"/sbin/init"}, os.Environ())
	}
	return runStep(stepJSON)
}

func runStep(stepJSON []byte) error {
	var s step
	if err := json.Unmarshal(stepJSON, &s); err != nil {
		return err
	}
	if err := prepareSystem(); err != nil {
		return err
	}
	out, err := os.OpenFile(waitForDevice("/dev/vport*p1"), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer out.Close()
	start := time.Now()
	code, err := s.run(out)
	result := "ok  "
	if err != nil {
		fmt.Fprintln(out, err)
	}
	if err != nil || code != 0 {
		result = "FAIL"
	}
	fmt.Fprintf(out, "%s\t%s\t%.1fs\n", result, s.Name, time.Since(start).Seconds())
	return nil
}

// loadModules loads the kernel modules in the order of their file names.
func loadModules(dir string) error {
	files, err := filepath.Glob(dir + "/*")
	if err != nil {
		return err
	}
	for _, path := range files {
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		flags := 0
		if !strings.HasSuffix(path, ".ko") {
			flags = unix.MODULE_INIT_COMPRESSED_FILE
		}
		err = unix.FinitModule(int(f.Fd()), "", flags)
		f.Close()
		if err != nil && err != unix.EEXIST && err != unix.ENODEV { // ENODEV: optimized for another CPU
			return fmt.Errorf("load %s: %w", path, err)
		}
	}
	return nil
}

// waitForDevice returns the first path that matches, once the kernel has found the device. After a
// minute it returns the pattern, which then fails to open.
func waitForDevice(pattern string) string {
	for range 6000 {
		if paths, _ := filepath.Glob(pattern); len(paths) > 0 {
			return paths[0]
		}
		time.Sleep(10 * time.Millisecond)
	}
	return pattern
}

// mountRoot makes the disk the root.
func mountRoot() error {
	const disk = "/disk"
	err := errors.Join(os.MkdirAll("/dev", 0o755), os.MkdirAll(disk, 0o755))
	if mounted := unix.Mount("devtmpfs", "/dev", "devtmpfs", 0, ""); mounted != unix.EBUSY { // the kernel may have mounted it
		err = errors.Join(err, mounted)
	}
	if err == nil {
		err = unix.Mount(waitForDevice("/dev/vda"), disk, "ext4", 0, "")
	}
	if err == nil {
		err = os.Chdir(disk)
	}
	if err == nil {
		err = unix.Mount(".", "/", "", unix.MS_MOVE, "")
	}
	if err == nil {
		err = unix.Chroot(".")
	}
	if err != nil {
		return fmt.Errorf("mount the root file system: %w", err)
	}
	return nil
}

// prepareSystem does the work of an init system: the usual mounts, the host name and loopback.
func prepareSystem() error {
	for _, m := range []struct {
		at, kind, options string
		mode              os.FileMode
	}{
		{"/proc", "proc", "", 0o755},
		{"/sys", "sysfs", "", 0o755},
		{"/sys/fs/cgroup", "cgroup2", "nsdelegate,memory_recursiveprot", 0o755},
		{"/dev", "devtmpfs", "", 0o755},
		{"/dev/pts", "devpts", "ptmxmode=0666,mode=0620,gid=5", 0o755},
		{"/dev/shm", "tmpfs", "mode=1777", 0o755},
		{"/dev/mqueue", "mqueue", "", 0o755},
		{"/run", "tmpfs", "mode=755", 0o755},
	} {
		if err := os.MkdirAll(m.at, m.mode); err != nil {
			return err
		}
		if err := unix.Mount(m.kind, m.at, m.kind, 0, m.options); err != nil {
			return fmt.Errorf("mount %s: %w", m.at, err)
		}
	}
	for name, to := range map[string]string{"fd": "", "stdin": "/0", "stdout": "/1", "stderr": "/2"} {
		if err := os.Symlink("/proc/self/fd"+to, "/dev/"+name); err != nil {
			return err
		}
	}
	if err := unix.Mount("", "/", "", unix.MS_SHARED|unix.MS_REC, ""); err != nil { // like systemd
		return err
	}
	if err := errors.Join(os.MkdirAll("/tmp", 0o777), os.Chmod("/tmp", 0o1777), unix.Sethostname([]byte("emulated"))); err != nil {
		return err
	}
	return enableLoopback()
}

func enableLoopback() error {
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(socket)
	request, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_UP)
	return unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, request)
}

// run runs the step's command and waits for it. As PID 1, it also reaps orphans meanwhile.
func (s step) run(out *os.File) (int, error) {
	group := filepath.Join("/sys/fs/cgroup", s.Group)
	if err := delegateCgroup(s.Group); err != nil {
		return 0, err
	}
	fd, err := unix.Open(group, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	defer unix.Close(fd)
	process, err := os.StartProcess(s.Command[0], s.Command, &os.ProcAttr{
		Dir: "/tmp", Env: append([]string{"PATH=/usr/bin:/bin", "HOME=/root"}, s.Env...), Files: []*os.File{nil, out, out},
		Sys: &unix.SysProcAttr{Setsid: true, UseCgroupFD: true, CgroupFD: fd},
	})
	if err != nil {
		return 0, err
	}
	for {
		var status unix.WaitStatus
		pid, err := unix.Wait4(-1, &status, 0, nil)
		switch {
		case err == unix.EINTR:
		case err != nil:
			return 0, fmt.Errorf("wait for %s: %w", s.Name, err)
		case pid == process.Pid && status.Signaled():
			return 0, fmt.Errorf("%s was ended by signal %v", s.Name, status.Signal())
		case pid == process.Pid:
			return status.ExitStatus(), nil
		}
	}
}

// delegateCgroup creates the cgroup and delegates all controllers to it, as systemd does for a unit
// with Delegate=yes.
func delegateCgroup(group string) error {
	at := "/sys/fs/cgroup"
	for _, name := range strings.FieldsFunc(group, func(r rune) bool { return r == '/' }) {
		controllers, err := os.ReadFile(at + "/cgroup.controllers")
		if err != nil {
			return err
		}
		for _, c := range strings.Fields(string(controllers)) {
			if err := os.WriteFile(at+"/cgroup.subtree_control", []byte("+"+c), 0); err != nil {
				return fmt.Errorf("hand %s down to %s: %w", c, group, err)
			}
		}
		at += "/" + name
		if err := os.MkdirAll(at, 0o755); err != nil {
			return err
		}
	}
	return unix.Setxattr(at, "trusted.delegate", []byte("1"), 0)
}
