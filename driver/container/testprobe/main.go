//go:build linux

// Command testprobe runs inside containers in tests. It performs a sequence of operations and
// prints the result of each.
//
//	testprobe VERB ARG… , VERB ARG…
//
//	see              list visible PIDs
//	self             print IDs, capabilities and seccomp state
//	read FILE        print the first line
//	write FILE TEXT  write to a file
//	list DIR         list a directory
//	link FILE        print the target of a symbolic link
//	signal PID NAME  send SIGTERM if NAME is TERM, else signal 0
//	mount TYPE DIR   mount a new file system
//	bind FROM DIR    create a bind mount
//	remount DIR      remount as writable
//	unmount DIR      unmount
//	device FILE A B  create and open a block device node
//	unshare          create a user namespace
//	top              rejoin the mount namespace and list its root
//	gain             request all capabilities
//	trace PID        attach with ptrace
//	connect          open a socket of a family that Docker blocks
//	name TEXT        set the host name
//	time             set the clock
//	reboot           call reboot(2)
//	module           load a kernel module
//	keys             access the kernel keyring
//	chmod FILE       remove all permissions
//	fork N           start N sleeping children and print how many started
//	eat MB           touch memory
//	fill FILE MB     write a large file
//	orphan           create an orphan and wait until it is reaped
//	args             print the arguments
//	env NAME         print a variable
//	where            print the working directory
//	host             print the host name
//	limit            print the core file size limit
//	say TEXT         write to stdout
//	warn TEXT        write to /dev/stderr
//	size             print the TTY size
//	hear             read a line from stdin
//	tty              reopen the TTY and print its name
//	wait             wait for a signal and print its name
//	sleep            sleep forever
//	exit CODE        exit
package main

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

func main() {
	var words []string
	for _, word := range append(os.Args[1:], ",") {
		if word != "," {
			words = append(words, word)
			continue
		}
		if len(words) > 0 {
			text, err := do(words[0], append(words[1:], "", "", ""))
			if err != nil {
				text = err.Error()
			}
			fmt.Printf("%s: %s\n", strings.Join(words, " "), text)
		}
		words = nil
	}
}

func number(s string) int {
	n, _ := strconv.Atoi(s)
	return n
}

func errno(n syscall.Errno) error {
	if n == 0 {
		return nil
	}
	return n
}

func do(verb string, a []string) (string, error) {
	switch verb {
	case "see":
		entries, err := os.ReadDir("/proc")
		var pids []string
		for _, e := range entries {
			if number(e.Name()) > 0 {
				pids = append(pids, e.Name())
			}
		}
		return strings.Join(pids, " "), err
	case "self":
		status, err := os.ReadFile("/proc/self/status")
		var kept []string
		for line := range strings.Lines(string(status)) {
			name, value, _ := strings.Cut(line, ":")
			if slices.Contains([]string{"Uid", "Gid", "Groups", "CapInh", "CapPrm", "CapEff", "CapBnd", "CapAmb", "NoNewPrivs", "Seccomp"}, name) {
				kept = append(kept, name+"="+strings.Join(strings.Fields(value), ","))
			}
		}
		return strings.Join(kept, " "), err
	case "read":
		text, err := os.ReadFile(a[0])
		first, _, _ := strings.Cut(string(text), "\n")
		return first, err
	case "write":
		f, err := os.OpenFile(a[0], os.O_WRONLY|os.O_CREATE, 0o644)
		if err != nil {
			return "", err
		}
		_, err = f.WriteString(a[1])
		if err == nil {
			err = f.Close()
		}
		return "done", err
	case "list":
		entries, err := os.ReadDir(a[0])
		var names []string
		for _, e := range entries {
			names = append(names, e.Name())
		}
		return strings.Join(names, " "), err
	case "link":
		return os.Readlink(a[0])
	case "signal":
		sig := syscall.Signal(0)
		if a[1] == "TERM" {
			sig = syscall.SIGTERM
		}
		return "done", syscall.Kill(number(a[0]), sig)
	case "mount":
		return "done", unix.Mount("none", a[1], a[0], 0, "")
	case "bind":
		return "done", unix.Mount(a[0], a[1], "", unix.MS_BIND, "")
	case "remount":
		return "done", unix.Mount("", a[0], "", unix.MS_REMOUNT|unix.MS_BIND, "")
	case "unmount":
		return "done", unix.Unmount(a[0], 0)
	case "device":
		if err := unix.Mknod(a[0], unix.S_IFBLK|0o600, int(unix.Mkdev(uint32(number(a[1])), uint32(number(a[2]))))); err != nil {
			return "", err
		}
		fd, err := unix.Open(a[0], unix.O_RDONLY, 0)
		if err == nil {
			unix.Close(fd)
		}
		return "done", err
	case "unshare":
		return "done", unix.Unshare(unix.CLONE_NEWUSER)
	case "top":
		return top()
	case "gain":
		head, sets := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, [2]unix.CapUserData{{Effective: ^uint32(0), Permitted: ^uint32(0)}, {Effective: 0x1ff, Permitted: 0x1ff}}
		return "done", unix.Capset(&head, &sets[0])
	case "trace":
		return "done", syscall.PtraceAttach(number(a[0]))
	case "connect":
		_, err := unix.Socket(unix.AF_ALG, unix.SOCK_SEQPACKET, 0)
		return "done", err
	case "name":
		return "done", unix.Sethostname([]byte(a[0]))
	case "time":
		now := unix.NsecToTimeval(time.Now().UnixNano())
		return "done", unix.Settimeofday(&now)
	case "reboot":
		return "done", unix.Reboot(unix.LINUX_REBOOT_CMD_CAD_OFF)
	case "module":
		return "done", unix.InitModule(nil, "")
	case "keys":
		_, err := unix.KeyctlGetKeyringID(unix.KEY_SPEC_SESSION_KEYRING, true)
		return "done", err
	case "chmod":
		return "done", os.Chmod(a[0], 0)
	case "fork":
		n := 0
		for range number(a[0]) {
			c := exec.Command("/proc/self/exe", "sleep")
			if err := c.Start(); err != nil {
				return fmt.Sprintf("%d, then %s", n, err), nil
			}
			n++
		}
		return strconv.Itoa(n), nil
	case "eat":
		b := make([]byte, number(a[0])<<20)
		for i := 0; i < len(b); i += 4096 {
			b[i] = 1
		}
		return "done", nil
	case "fill":
		f, err := os.Create(a[0])
		if err != nil {
			return "", err
		}
		defer f.Close()
		for i := range number(a[1]) {
			if _, err := f.Write(make([]byte, 1<<20)); err != nil {
				return fmt.Sprintf("%d MB, then %s", i, err), nil
			}
		}
		return "done", nil
	case "orphan":
		return orphan()
	case "leave":
		c := exec.Command("/proc/self/exe", "exit", "0")
		if err := c.Start(); err != nil {
			return "", err
		}
		fmt.Println(c.Process.Pid)
		os.Exit(0)
		return "", nil
	case "args":
		return strings.Join(os.Args, " "), nil
	case "env":
		return os.Getenv(a[0]), nil
	case "where":
		return os.Getwd()
	case "host":
		return os.Hostname()
	case "limit":
		var l unix.Rlimit
		_, _, e := unix.RawSyscall6(unix.SYS_PRLIMIT64, 0, unix.RLIMIT_CORE, 0, uintptr(unsafe.Pointer(&l)), 0, 0)
		return fmt.Sprintf("%d %d", l.Cur, l.Max), errno(e)
	case "size":
		size, err := unix.IoctlGetWinsize(0, unix.TIOCGWINSZ)
		if err != nil {
			return "", err
		}
		return fmt.Sprintf("%dx%d", size.Col, size.Row), nil
	case "hear":
		fmt.Println("listening")
		line, err := bufio.NewReader(os.Stdin).ReadString('\n')
		return strings.TrimSpace(line), err
	case "tty":
		name, err := os.Readlink("/proc/self/fd/0")
		if err != nil {
			return "", err
		}
		for _, file := range []string{name, "/dev/tty"} {
			if _, err := do("write", []string{file, ""}); err != nil {
				return "", err
			}
		}
		return name, nil
	case "say":
		fmt.Println(a[0])
		return "done", nil
	case "warn":
		return do("write", []string{"/dev/stderr", a[0] + "\n"})
	case "wait":
		signals := make(chan os.Signal, 1)
		signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGUSR1)
		fmt.Println("ready")
		return (<-signals).String(), nil
	case "sleep":
		for {
			time.Sleep(time.Hour)
		}
	case "exit":
		os.Exit(number(a[0]))
	}
	return "", fmt.Errorf("unknown verb %q", verb)
}

// orphan starts a child that orphans its own child, and waits until the orphan is reaped.
func orphan() (string, error) {
	out, err := exec.Command("/proc/self/exe", "leave").Output()
	if err != nil {
		return "", err
	}
	pid := strings.TrimSpace(string(out))
	for range 500 {
		if _, err := os.Stat("/proc/" + pid); err != nil {
			return "reaped", nil
		}
		time.Sleep(10 * time.Millisecond)
	}
	return "still a zombie", nil
}

func top() (string, error) {
	runtime.LockOSThread() // never unlocked: the thread's root may now differ from that of the others
	own, err := unix.Open("/proc/thread-self/ns/mnt", unix.O_RDONLY, 0)
	if err == nil {
		err = unix.Unshare(unix.CLONE_FS)
	}
	if err == nil {
		err = unix.Setns(own, unix.CLONE_NEWNS)
	}
	if err != nil {
		return "", err
	}
	return do("list", []string{"/"})
}
