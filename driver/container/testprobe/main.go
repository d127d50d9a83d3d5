//go:build linux

// Command testprobe is what the tests of boxes run in them: it does one thing after another, and writes for each what came of it.
//
//	testprobe VERB ARG… , VERB ARG…
//
//	see              the processes that it sees
//	self             who it is, and which rights it has
//	read FILE        the first line; "write FILE TEXT", "list FOLDER", "link FILE" (where it leads)
//	signal PID NAME  sends TERM or nothing
//	mount KIND AT    mounts a new file system; "bind FROM AT", "remount AT" (writable), "unmount AT"
//	device FILE A B  makes a file for a block device and opens it
//	unshare          makes a user namespace
//	top              what is at the top of its mounts, which it joins once more
//	gain             asks for all capabilities
//	trace PID        traces a process
//	connect          opens a socket of a family that engines refuse
//	name TEXT        changes the host name; "time" sets the clock; "reboot" asks for one; "module" loads one; "keys" reads kernel keys
//	chmod FILE       takes all rights from a file
//	fork N           starts so many children that wait, and says how many there were
//	eat MB           touches so much memory; "fill FILE MB" writes so much
//	orphan           starts a child that leaves one behind, and waits until somebody else reaped it
//	args             its arguments; "env NAME"; "where" is its directory; "host" its host name; "limit" how many files it may open
//	say TEXT         to stdout; "warn TEXT" to stderr by /dev/stderr
//	size             of its terminal, and "hear" is a line that is typed there; "tty" is its name, by which it is opened again
//	wait             until a signal comes, which it names; "sleep" for ever
//	exit CODE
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

// orphan starts a child that leaves its own behind, and waits until that one is nobody's zombie.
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
	runtime.LockOSThread() // for good: it may be elsewhere than the others now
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
