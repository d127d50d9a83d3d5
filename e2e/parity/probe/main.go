//go:build linux

// Command probe runs in the parity test's images. It reports what a container sees, or does
// something that a test can observe.
//
//	see              prints identity, privileges and environment, as "name TAB value" lines
//	list PATH…       prints each file's type, mode, owner, size or target, links, xattrs and data
//	try              prints the results of various privileged operations
//	say              prints long lines, binary data, and an unterminated last line
//	exit CODE        exits with the code
//	kill SIGNAL      sends itself the signal
//	eat              allocates memory until it is killed
//	serve [SIGNAL…]  prints "ready" and each signal; exits with 7 on SIGTERM, SIGINT or
//	                 SIGQUIT, unless that is listed
//	parent           orphans a grandchild, prints whether it was reaped, then serves
package main

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

func main() {
	verb, args := "see", os.Args[1:]
	if len(args) > 0 {
		verb, args = args[0], args[1:]
	}
	switch verb {
	case "see":
		see()
	case "list":
		for _, path := range args {
			list(path)
		}
	case "try":
		try()
	case "say":
		say()
	case "exit":
		code, err := strconv.Atoi(args[0])
		check(err)
		os.Exit(code)
	case "kill":
		number, err := strconv.Atoi(args[0])
		check(err)
		check(syscall.Kill(os.Getpid(), syscall.Signal(number)))
		select {} // PID 1 survives a signal that it has no handler for
	case "eat":
		var held [][]byte
		for {
			part := make([]byte, 1<<20)
			for i := 0; i < len(part); i += 4096 {
				part[i] = 1
			}
			held = append(held, part)
			runtime.KeepAlive(held)
		}
	case "serve":
		serve(args)
	case "parent":
		parent()
	case "orphan": // the intermediate process of "parent"
		child := exec.Command("/proc/self/exe", "last")
		child.Stdout = os.Stdout
		check(child.Start())
		fmt.Println(child.Process.Pid)
	case "last":
		for os.Getppid() != 1 {
			pause()
		}
	default:
		check(fmt.Errorf("unknown verb %q", verb))
	}
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "probe:", err)
		os.Exit(99)
	}
}

// report prints one observation.
func report(name string, value any) { fmt.Printf("%s\t%q\n", name, fmt.Sprint(value)) }

func see() {
	dir, err := os.Getwd()
	report("dir", fmt.Sprint(dir, " ", err))
	report("args", strings.Join(os.Args, " "))
	report("pid", fmt.Sprint(os.Getpid(), " of ", os.Getppid()))
	group, _ := syscall.Getpgid(0)
	report("process group", group)
	for _, variable := range os.Environ() {
		name, value, _ := strings.Cut(variable, "=")
		report("env "+name, value)
	}
	host, _ := os.Hostname()
	report("host name", host)
	reportHosts(host)
	for _, file := range []string{"/etc/hostname", "/etc/resolv.conf", "/proc/self/cgroup", "/proc/self/oom_score_adj", "/proc/self/setgroups", "/proc/self/uid_map",
		"/proc/sys/net/core/somaxconn", "/proc/sys/net/ipv4/ip_unprivileged_port_start", "/proc/sys/net/ipv4/ping_group_range", "/proc/sys/kernel/shmmax", "/proc/sys/kernel/domainname"} {
		text, err := os.ReadFile(file)
		lines := slices.Sorted(strings.Lines(string(text))) // their order is irrelevant
		report("file "+file, strings.Join(lines, "")+errorText(err))
	}
	status, err := os.ReadFile("/proc/self/status")
	check(err)
	for line := range strings.Lines(string(status)) {
		name, value, _ := strings.Cut(line, ":")
		if slices.Contains([]string{"Umask", "Uid", "Gid", "Groups", "NStgid", "NoNewPrivs", "Seccomp", "Cpus_allowed_list", "SigBlk", "THP_enabled"}, name) || strings.HasPrefix(name, "Cap") {
			report("status "+name, strings.Join(strings.Fields(value), " "))
		}
	}
	limits, err := os.ReadFile("/proc/self/limits")
	check(err)
	for line := range strings.Lines(string(limits)) {
		if len(line) > 26 {
			report("limit "+strings.TrimSpace(line[:26]), strings.Join(strings.Fields(line[26:]), " "))
		}
	}
	reportOpenFiles()
	reportMounts()
	reportCgroupLimits()
	list("/dev")
	entries, err := os.ReadDir("/")
	check(err)
	for _, entry := range entries {
		report("root /"+entry.Name(), describeFile("/"+entry.Name()))
	}
	report("root /", describeFile("/"))
}

// reportHosts reports /etc/hosts. The container's own address differs between networks, so it
// reports only whether that is a loopback address.
func reportHosts(host string) {
	text, err := os.ReadFile("/etc/hosts")
	report("names", errorText(err))
	all := map[string][]string{}
	for line := range strings.Lines(string(text)) {
		fields := strings.Fields(line)
		for _, name := range fields[min(1, len(fields)):] {
			address, err := netip.ParseAddr(fields[0])
			check(err)
			if name == host {
				all[name] = []string{fmt.Sprint("a loopback address: ", address.IsLoopback())}
				continue
			}
			all[name] = append(all[name], address.String())
		}
	}
	for name, addresses := range all {
		report("name "+name, addresses)
	}
}

// reportOpenFiles reports the inherited file descriptors.
func reportOpenFiles() {
	for number := range 30 {
		var st syscall.Stat_t
		if syscall.Fstat(number, &st) != nil {
			continue
		}
		to, _ := os.Readlink(fmt.Sprint("/proc/self/fd/", number))
		if number > 2 && (strings.HasPrefix(to, "/sys/") || strings.HasPrefix(to, "anon_inode:[event")) { // opened by the Go runtime
			continue
		}
		kind := map[uint32]string{syscall.S_IFIFO: "pipe", syscall.S_IFCHR: to}[st.Mode&syscall.S_IFMT]
		report(fmt.Sprint("open ", number), fmt.Sprintf("%s of %d, mode %o", cmp.Or(kind, to), st.Uid, st.Mode&0o7777))
	}
	for _, name := range []string{"/dev/stdout", "/dev/stderr"} { // many images link their log files to these
		file, err := os.OpenFile(name, os.O_WRONLY|os.O_APPEND, 0)
		report("open again "+name, errorText(err))
		if err == nil {
			file.Close()
		}
	}
}

// reportMounts reports the options and sizes of the mounts that matter to programs.
func reportMounts() {
	text, err := os.ReadFile("/proc/self/mountinfo")
	check(err)
	for line := range strings.Lines(string(text)) {
		before, after, _ := strings.Cut(strings.TrimSpace(line), " - ")
		fields, kind := strings.Fields(before), strings.Fields(after)
		var st syscall.Stat_t
		if strings.HasPrefix(fields[4], "/proc/") || strings.HasPrefix(fields[4], "/sys/") || syscall.Stat(fields[4], &st) == nil && st.Mode&syscall.S_IFMT == syscall.S_IFCHR {
			continue
		}
		options := strings.Split(fields[5], ",")
		if kind[0] == "tmpfs" || kind[0] == "devpts" {
			options = append(options, strings.Split(kind[2], ",")...)
		}
		options = slices.DeleteFunc(options, func(option string) bool {
			name, _, _ := strings.Cut(option, "=")
			return !slices.Contains([]string{"ro", "nosuid", "noexec", "size", "mode", "gid", "ptmxmode"}, name)
		})
		report("mount "+fields[4], kind[0]+" "+strings.Join(options, ","))
	}
}

// reportCgroupLimits reports the limits that programs read to size their heaps and thread pools.
func reportCgroupLimits() {
	for _, path := range []string{"memory/memory.limit_in_bytes", "memory/memory.soft_limit_in_bytes", "memory/memory.memsw.limit_in_bytes", "cpu/cpu.shares", "cpu/cpu.cfs_quota_us", "cpu/cpu.cfs_period_us", "pids/pids.max", "cpuset/cpuset.cpus",
		"memory.max", "memory.low", "memory.swap.max", "cpu.weight", "cpu.max", "pids.max", "cpuset.cpus.effective"} {
		text, err := os.ReadFile("/sys/fs/cgroup/" + path)
		if n, _ := strconv.Atoi(strings.TrimSpace(string(text))); strings.HasSuffix(path, "pids.max") && n > 1000 {
			text = []byte("max") // a share of the host's limit, which no program relies on
		}
		report("group "+path, strings.TrimSpace(string(text))+errorText(err))
	}
	entries, _ := os.ReadDir("/sys/fs/cgroup")
	var names []string
	for _, entry := range entries {
		if entry.IsDir() || entry.Type()&fs.ModeSymlink != 0 {
			names = append(names, entry.Name())
		}
	}
	report("groups", names)
}

func errorText(err error) string {
	var number syscall.Errno
	switch {
	case err == nil:
		return ""
	case errors.As(err, &number):
		return "<" + number.Error() + ">"
	}
	return "<" + err.Error() + ">"
}

// describeFile returns a one-line description of a file.
func describeFile(name string) string {
	var st syscall.Stat_t
	if err := syscall.Lstat(name, &st); err != nil {
		return errorText(err)
	}
	text := fmt.Sprintf("%06o of %d:%d", st.Mode, st.Uid, st.Gid)
	switch st.Mode & syscall.S_IFMT {
	case syscall.S_IFLNK:
		to, _ := os.Readlink(name)
		text += " -> " + to
	case syscall.S_IFCHR, syscall.S_IFBLK:
		text += fmt.Sprintf(" %d:%d", st.Rdev>>8&0xfff, st.Rdev&0xff|st.Rdev>>12&0xfff00)
	}
	return text
}

func list(path string) {
	err := filepath.WalkDir(path, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			report("list "+name, errorText(err))
			return nil
		}
		text := describeFile(name)
		var st syscall.Stat_t
		check(syscall.Lstat(name, &st))
		if entry.Type().IsRegular() {
			content, err := os.ReadFile(name)
			text += fmt.Sprintf(" at %d, links %d, %d bytes %q%s", st.Mtim.Sec, st.Nlink, len(content), content[:min(len(content), 60)], errorText(err))
		}
		names := make([]byte, 4096)
		if n, err := syscall.Listxattr(name, names); err == nil && entry.Type()&fs.ModeSymlink == 0 {
			for _, attribute := range bytes.FieldsFunc(names[:n], func(r rune) bool { return r == 0 }) {
				value := make([]byte, 4096)
				n, err := syscall.Getxattr(name, string(attribute), value)
				text += fmt.Sprintf(" %s=%x%s", attribute, value[:max(n, 0)], errorText(err))
			}
		}
		report("list "+name, text)
		if path == "/dev" && entry.IsDir() && (name == "/dev/pts" || name == "/dev/shm" || name == "/dev/mqueue") {
			return fs.SkipDir
		}
		return nil
	})
	check(err)
}

func try() {
	write := func(name string) func() error { return func() error { return os.WriteFile(name, []byte("x"), 0o666) } }
	read := func(name string) func() error {
		return func() error { _, err := os.ReadFile(name); return err }
	}
	socket := func(domain, kind, protocol int) func() error {
		return func() error {
			fd, err := syscall.Socket(domain, kind, protocol)
			if err == nil {
				syscall.Close(fd)
			}
			return err
		}
	}
	for _, one := range []struct {
		name string
		do   func() error
	}{
		{"write /x", write("/x")}, {"write /etc/x", write("/etc/x")}, {"write /tmp/x", write("/tmp/x")}, {"write /dev/shm/x", write("/dev/shm/x")}, {"write /dev/x", write("/dev/x")}, {"write /run/x", write("/run/x")},
		{"write /etc/hosts", write("/etc/hosts")}, {"write /etc/resolv.conf", write("/etc/resolv.conf")}, {"write /etc/hostname", write("/etc/hostname")},
		{"write /proc/sys/kernel/domainname", write("/proc/sys/kernel/domainname")}, {"write /proc/sys/net/core/somaxconn", write("/proc/sys/net/core/somaxconn")},
		{"write /alloc/x", write("/alloc/x")}, {"write /local/x", write("/local/x")}, {"write /secrets/x", write("/secrets/x")}, {"write /alloc/logs/x", write("/alloc/logs/x")},
		{"write /proc/self/oom_score_adj less", func() error { return os.WriteFile("/proc/self/oom_score_adj", []byte("-500"), 0) }},
		{"read /proc/timer_list", read("/proc/timer_list")}, {"read /proc/1/environ", read("/proc/1/environ")}, {"read /proc/interrupts", read("/proc/interrupts")},
		{"list /sys/firmware", func() error {
			entries, err := os.ReadDir("/sys/firmware")
			if len(entries) > 0 {
				return fmt.Errorf("%d entries", len(entries))
			}
			return err
		}},
		{"map /dev/zero for code", func() error {
			file, err := os.OpenFile("/dev/zero", os.O_RDWR, 0)
			if err == nil {
				_, err = syscall.Mmap(int(file.Fd()), 0, 4096, syscall.PROT_READ|syscall.PROT_EXEC, syscall.MAP_PRIVATE)
			}
			return err
		}},
		{"make a device", func() error { return syscall.Mknod("/tmp/device", syscall.S_IFCHR|0o666, 1<<8|3) }},
		{"write to it", write("/tmp/device")},
		{"mount", func() error { return syscall.Mount("tmpfs", "/tmp", "tmpfs", 0, "") }},
		{"give a file away", func() error { return os.Chown("/tmp/x", 5, 5) }},
		{"change the root", func() error { return syscall.Chroot("/") }},
		{"change the host name", func() error { return syscall.Sethostname([]byte("x")) }},
		{"open a raw socket", socket(syscall.AF_INET, syscall.SOCK_RAW, syscall.IPPROTO_ICMP)},
		{"open a socket for pings", socket(syscall.AF_INET, syscall.SOCK_DGRAM, syscall.IPPROTO_ICMP)},
		{"open a netlink socket", socket(syscall.AF_NETLINK, syscall.SOCK_RAW, 0)},
		{"have users of its own", func() error { return syscall.Unshare(syscall.CLONE_NEWUSER) }},
		{"listen on a low port", func() error {
			listener, err := net.Listen("tcp4", "127.0.0.1:81")
			if err == nil {
				listener.Close()
			}
			return err
		}},
		{"be less nice to others", func() error { return syscall.Setpriority(syscall.PRIO_PROCESS, 0, -5) }},
		{"become another", func() error { return syscall.Setresuid(-1, 5, -1) }},
	} {
		report("try to "+one.name, errorText(one.do()))
	}
}

func say() {
	out := bufio.NewWriter(os.Stdout)
	for i := range 300 {
		fmt.Fprintf(out, "out %03d %s\n", i, strings.Repeat("x", i*97%2000))
		check(out.Flush())
		fmt.Fprintf(os.Stderr, "err %03d\n", i)
	}
	out.WriteString(strings.Repeat("long", 50000) + "\n")
	for i := range 256 {
		out.WriteByte(byte(i))
	}
	out.WriteString("\r\n\n\x1b[1mbold\x1b[0m\n")
	out.WriteString("the last moment, without an end of line")
	check(out.Flush())
	os.Exit(3)
}

func pause() { _, _ = syscall.Select(0, nil, nil, nil, &syscall.Timeval{Usec: 10000}) }

func serve(ignored []string) {
	got := make(chan os.Signal, 8)
	signal.Notify(got, syscall.SIGHUP, syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGWINCH)
	fmt.Println("ready")
	for s := range got {
		fmt.Println("got", s)
		if slices.Contains([]os.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT}, s) && !slices.Contains(ignored, strings.ReplaceAll(s.String(), " ", "-")) {
			fmt.Println("bye")
			os.Exit(7)
		}
	}
}

func parent() {
	middle := exec.Command("/proc/self/exe", "orphan")
	text, err := middle.Output()
	check(err)
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	check(err)
	fmt.Println("first process:", os.Getpid() == 1)
	// The orphan exits once PID 1 is its parent, and disappears when it is reaped.
	state := ""
	for range 1000 {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil {
			state = "gone"
			break
		}
		if fields := strings.Fields(string(status[bytes.LastIndexByte(status, ')')+1:])); fields[0] == "Z" && os.Getpid() == 1 {
			state = "a zombie"
			break
		}
		pause()
	}
	fmt.Println("the orphan is", state)
	serve(nil)
}
