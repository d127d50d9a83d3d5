package ports

import (
	"net"
	"os"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// A listener on the same port at another address is not a conflict.
func TestHeldByMatchesAddress(t *testing.T) {
	port := reservePort(t)
	open := func(host string) map[string]bool { // returns the socket's inode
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
	first, second := open("127.0.0.1"), open("127.0.0.2")
	for _, c := range []struct {
		own  map[string]bool
		host string
		want bool
	}{{first, "127.0.0.1", true}, {first, "127.0.0.2", false}, {second, "127.0.0.2", true}, {first, "127.0.0.3", false}, {first, "0.0.0.0", false}, {first, "::", false}, {first, "", false}} {
		if got := HeldBy(c.own, "tcp", net.JoinHostPort(c.host, port)); got != c.want {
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
