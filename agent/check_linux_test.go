package agent

import (
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/internal/agenttest"
	"github.com/cluster/cluster/agent/internal/datadir"
)

// TestACheckSaysWhatKeepsANodeOfNoClusterFromStarting: the same words that the start would end with.
func TestACheckSaysWhatKeepsANodeOfNoClusterFromStarting(t *testing.T) {
	for _, c := range []struct {
		name string
		edit func(*Start)
		want string
	}{
		{"nothing said", func(*Start) {}, "start the first node with -bootstrap"},
		{"begins a cluster", func(s *Start) { s.Config.Bootstrap = true }, ""},
		{"joins one", func(s *Start) { s.Join.Spec = "@token" }, ""},
		{"belongs to one", func(s *Start) {
			if err := os.MkdirAll(datadir.Dir(s.Config.DataDir).Identity()+"/node.crt", 0o700); err != nil {
				t.Fatal(err)
			}
		}, ""},
	} {
		settings := config.Default(false, os.Getenv)
		settings.DataDir, settings.Bind = t.TempDir(), "127.0.0.1"
		settings.Ports = config.Ports{}
		start := Start{Config: settings}
		c.edit(&start)
		if err := checkAgent(start); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.name, err, c.want)
		}
	}
}

// TestAReloadPassesWhileNoAgentRuns: its supervisor holds the port of names then, and that is in nobody's way.
func TestAReloadPassesWhileNoAgentRuns(t *testing.T) {
	names, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", agenttest.FreePort(t)))
	if err != nil {
		t.Fatal(err)
	}
	defer names.Close()
	settings := config.Default(false, os.Getenv)
	settings.DataDir, settings.Bind, settings.Bootstrap = t.TempDir(), "127.0.0.1", true
	settings.Ports = config.Ports{DNS: names.Addr().(*net.TCPAddr).Port}
	if err := checkAgent(Start{Config: settings}); err == nil || !strings.Contains(err.Error(), "listen for DNS") {
		t.Errorf("another program has the port: %v", err)
	}
	dir := datadir.Dir(settings.DataDir).Supervisor()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(dir+"/lock", fmt.Appendf(nil, "%-10d\n", os.Getpid()), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := checkAgent(Start{Config: settings}); err != nil {
		t.Errorf("the supervisor has it: %v", err)
	}
}

// TestAPortIsHeldAtAnAddress: another program with the same port elsewhere is in nobody's way.
func TestAPortIsHeldAtAnAddress(t *testing.T) {
	port := reservePort(t)
	open := func(host string) map[string]bool { // its socket
		t.Helper()
		listener, err := net.Listen("tcp", net.JoinHostPort(host, port))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { listener.Close() })
		raw, err := listener.(*net.TCPListener).SyscallConn()
		if err != nil {
			t.Fatal(err)
		}
		link := ""
		if err := raw.Control(func(fd uintptr) { link, err = os.Readlink("/proc/self/fd/" + strconv.Itoa(int(fd))) }); err != nil {
			t.Fatal(err)
		}
		return map[string]bool{strings.TrimSuffix(strings.TrimPrefix(link, "socket:["), "]"): true}
	}
	one, two := open("127.0.0.1"), open("127.0.0.2")
	for _, c := range []struct {
		own  map[string]bool
		host string
		want bool
	}{{one, "127.0.0.1", true}, {one, "127.0.0.2", false}, {two, "127.0.0.2", true}, {one, "127.0.0.3", false}, {one, "0.0.0.0", false}, {one, "::", false}, {one, "", false}} {
		if got := heldBy(c.own, "tcp", net.JoinHostPort(c.host, port)); got != c.want {
			t.Errorf("port %s of %q is held: %t, want %t", port, c.host, got, c.want)
		}
	}
}

// reservePort returns a TCP port that is free on every IPv4 address. The kernel assigns it to no other
// socket until the test ends, but the test can listen on it.
func reservePort(t *testing.T) string {
	t.Helper()
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Close(fd) })
	if err := unix.Bind(fd, &unix.SockaddrInet4{}); err != nil {
		t.Fatal(err)
	}
	if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1); err != nil {
		t.Fatal(err)
	}
	address, err := unix.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	return strconv.Itoa(address.(*unix.SockaddrInet4).Port)
}
