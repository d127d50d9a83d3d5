//go:build unix

// Command probe is the binary that tasks run in driver tests. Each verb does one thing that a test
// can observe.
//
//	exit CODE [TEXT]  print TEXT to stdout and "err:TEXT" to stderr, and exit
//	show ARG…         print the arguments, environment, directory and UID as JSON
//	lines N           print N numbered lines to stdout and stderr
//	ticks N FILE      print a numbered line per byte appended to FILE; exit with 9 after N
//	network           print the network configuration as JSON
//	serve             print "ready", then each signal; exit with 7 on SIGINT or SIGTERM
//	once FILE         append a byte to FILE, then serve
//	stubborn FILE     ignore signals, lock FILE here and in a descendant, print "ready"
//	orphan FILE       start such a descendant and exit with 5
//	echo              copy stdin to stdout
//	terminal          print the TTY size, its changes and interrupts; exit with 4 at EOF
//	work              use one core and 32 MB until SIGTERM
//	eat MB            touch that much memory and exit
//	listen ADDR…      respond "hello" over TCP until stopped
//	ask ADDR          connect, retrying until that works, and print the response
//	resolve NAME…     print each name with its addresses
//
// It also acts as a fake java whose JAR files are executables:
//
//	-version          print a version
//	-jar FILE ARG…    execute FILE
package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

func main() {
	verb, args := os.Args[1], os.Args[2:]
	switch verb {
	case "exit":
		if len(args) > 1 {
			fmt.Println(args[1])
			fmt.Fprintln(os.Stderr, "err:"+args[1])
		}
		os.Exit(parseInt(args[0]))
	case "show":
		show(args)
	case "network":
		network()
	case "lines":
		for i := range parseInt(args[0]) {
			fmt.Printf("out %08d\n", i)
			fmt.Fprintf(os.Stderr, "err %08d\n", i)
		}
	case "ticks":
		ticks(parseInt(args[0]), args[1])
	case "serve":
		serve()
	case "once":
		f, err := os.OpenFile(args[0], os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o666)
		check(err)
		_, err = f.WriteString("x")
		check(err)
		serve()
	case "stubborn":
		signal.Ignore(syscall.SIGHUP, syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT, syscall.SIGUSR1)
		lock(args[0])
		spawnDescendant(args[0])
		fmt.Println("ready")
		blockForever()
	case "orphan":
		spawnDescendant(args[0])
		os.Exit(5)
	case "fork", "hold":
		hold(verb, args[0])
	case "echo":
		_, err := io.Copy(os.Stdout, os.Stdin)
		check(err)
	case "terminal":
		terminal()
	case "work":
		work()
	case "eat":
		held := make([]byte, parseInt(args[0])<<20)
		for i := range held {
			held[i] = byte(i)
		}
		fmt.Println("ate", len(held))
	case "listen":
		listen(args)
	case "ask":
		conn, err := net.Dial("tcp", args[0])
		for ; err != nil; conn, err = net.Dial("tcp", args[0]) {
			shortSleep()
		}
		_, err = io.Copy(os.Stdout, conn)
		check(err)
	case "resolve":
		for _, name := range args {
			addresses, err := net.LookupHost(name)
			check(err)
			fmt.Println(name, addresses)
		}
	case "-version":
		fmt.Println(`openjdk version "17.0.0"`)
	case "-jar":
		check(syscall.Exec(args[0], args, os.Environ()))
	default:
		check(fmt.Errorf("unknown verb %q", verb))
	}
}

func show(args []string) {
	dir, err := os.Getwd()
	check(err)
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{"Args": args, "Env": os.Environ(), "Dir": dir, "UID": os.Getuid()}))
}

func network() {
	links, err := net.Interfaces()
	check(err)
	var names []string
	for _, link := range links {
		names = append(names, link.Name)
	}
	namespace, err := os.Readlink("/proc/self/ns/net")
	check(err)
	host, err := os.Hostname()
	check(err)
	hosts, err := os.ReadFile("/etc/hosts")
	check(err)
	resolv, err := os.ReadFile("/etc/resolv.conf")
	check(err)
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{"Links": names, "Namespace": namespace, "Hostname": host, "Hosts": string(hosts), "Resolv": string(resolv)}))
}

func serve() {
	got := make(chan os.Signal, 8)
	signal.Notify(got, syscall.SIGHUP, syscall.SIGINT, syscall.SIGTERM, syscall.SIGUSR1)
	fmt.Println("ready")
	for s := range got {
		fmt.Println("got", s)
		if s == syscall.SIGINT || s == syscall.SIGTERM {
			os.Exit(7)
		}
	}
}

func terminal() {
	got := make(chan os.Signal, 8)
	signal.Notify(got, syscall.SIGWINCH, syscall.SIGINT)
	typed := make(chan error, 1)
	go func() {
		_, err := io.Copy(io.Discard, os.Stdin)
		typed <- err
	}()
	size := func() {
		at, err := unix.IoctlGetWinsize(2, unix.TIOCGWINSZ)
		check(err)
		fmt.Printf("%dx%d %s\n", at.Row, at.Col, os.Getenv("TERM"))
	}
	for size(); ; {
		select {
		case err := <-typed:
			check(err)
			os.Exit(4)
		case s := <-got:
			if s == syscall.SIGWINCH {
				size()
			} else {
				fmt.Println("got", s)
			}
		}
	}
}

func ticks(n int, file string) {
	signal.Ignore(syscall.SIGPIPE)
	for i := 0; i < n; {
		info, err := os.Stat(file)
		for ; err == nil && int64(i) < info.Size() && i < n; i++ {
			fmt.Printf("tick %08d\n", i)
		}
		shortSleep()
	}
	os.Exit(9)
}

// spawnDescendant starts an orphaned descendant in its own session, and returns once it holds the
// lock.
func spawnDescendant(file string) {
	child := exec.Command("/proc/self/exe", "fork", file)
	child.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	out, err := child.StdoutPipe()
	check(err)
	check(child.Start())
	_, err = io.ReadFull(out, make([]byte, 1))
	check(err)
	_ = child.Wait()
}

func hold(verb, file string) {
	if verb == "fork" {
		child := exec.Command("/proc/self/exe", "hold", file)
		child.Stdout = os.Stdout
		child.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
		check(child.Start())
		return
	}
	signal.Ignore(syscall.SIGHUP, syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT)
	lock(file)
	fmt.Print(".")
	blockForever()
}

func blockForever() { <-notified }

// notified is a signal channel to block on. Waiting for a signal keeps the runtime from reporting a
// deadlock.
var notified = func() chan os.Signal {
	c := make(chan os.Signal, 1)
	signal.Notify(c, syscall.SIGWINCH)
	return c
}()

func lock(file string) {
	f, err := os.OpenFile(file, os.O_CREATE|os.O_RDWR, 0o666)
	check(err)
	check(syscall.Flock(int(f.Fd()), syscall.LOCK_SH))
	lockedFiles = append(lockedFiles, f)
}

var lockedFiles []*os.File // keeps the garbage collector from closing the files

func work() {
	end := make(chan os.Signal, 1)
	signal.Notify(end, syscall.SIGTERM, syscall.SIGINT)
	memory := make([]byte, 32<<20)
	fmt.Println("ready")
	for i := 0; ; i++ {
		memory[i%len(memory)]++
		if i%len(memory) == 0 {
			select {
			case <-end:
				return
			default:
			}
		}
	}
}

func listen(addresses []string) {
	for _, a := range addresses {
		listener, err := net.Listen("tcp", a)
		check(err)
		go func() {
			for {
				conn, err := listener.Accept()
				check(err)
				fmt.Fprintln(conn, "hello")
				conn.Close()
			}
		}()
	}
	serve()
}

func shortSleep() { <-time.After(2 * time.Millisecond) }

func parseInt(text string) int {
	n, err := strconv.Atoi(strings.TrimSpace(text))
	check(err)
	return n
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "probe:", err)
		os.Exit(99)
	}
}
