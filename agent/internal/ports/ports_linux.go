package ports

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/internal/memconn"
	"github.com/cluster/cluster/agent/network"
)

// ListenFunc has the signature of net.Listen. Tests substitute in-memory listeners.
type ListenFunc func(network, address string) (net.Listener, error)

// ListenTCP listens on a TCP address. purpose and key are passed to [Error].
func ListenTCP(listen ListenFunc, address, purpose, key string) (net.Listener, error) {
	listener, err := listen("tcp", address)
	if err != nil {
		return nil, Error(address, purpose, key, err)
	}
	return listener, nil
}

// Error explains why a port cannot be opened and how to fix it. purpose names the listener, and key
// its setting in the `ports` block.
func Error(address, purpose, key string, err error) error {
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("listen for %s on %s: the port is in use: stop the process that uses it, or choose another port with `ports { %s = … }`", purpose, address, key)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("listen for %s on %s: this host does not have that address: choose a local address with -bind or `addresses { %s = … }`", purpose, address, key)
	case errors.Is(err, syscall.EACCES):
		return fmt.Errorf("listen for %s on %s: this user may not bind the port: choose one above 1023 with `ports { %s = … }`", purpose, address, key)
	}
	return fmt.Errorf("listen for %s on %s: %w", purpose, address, err)
}

// CheckFree returns an error if one of the agent's ports cannot be opened. Ports held by
// ownSockets, a set of inodes, count as free.
func CheckFree(c *config.Agent, ownSockets map[string]bool) error {
	listen := func(network, address string) (net.Listener, error) {
		listener, err := net.Listen(network, address)
		if errors.Is(err, syscall.EADDRINUSE) && HeldBy(ownSockets, "tcp", address) {
			return memconn.Listen(address), nil
		}
		return listener, err
	}
	listeners := []struct{ address, purpose, key string }{{c.RPCAddress(), "RPC", "rpc"}, {c.SerfAddress(), "gossip", "serf"}, {c.DNSAddress(), "DNS", "dns"}}
	for _, address := range c.HTTPAddresses() {
		listeners = append(listeners, struct{ address, purpose, key string }{address, "HTTP", "http"})
	}
	for _, l := range listeners {
		listener, err := ListenTCP(listen, l.address, l.purpose, l.key)
		if err != nil {
			return err
		}
		listener.Close()
		if l.key != "serf" && l.key != "dns" {
			continue
		}
		packets, err := net.ListenPacket("udp", l.address)
		if err == nil {
			packets.Close()
		} else if !errors.Is(err, syscall.EADDRINUSE) || !HeldBy(ownSockets, "udp", l.address) {
			return Error(l.address, l.purpose, l.key, err)
		}
	}
	return nil
}

// SocketsOf returns the inodes of the sockets that a process has open.
func SocketsOf(pid string) map[string]bool {
	ownSockets := map[string]bool{}
	if pid == "" {
		return ownSockets
	}
	links, _ := filepath.Glob(filepath.Join("/proc", pid, "fd", "*"))
	for _, name := range links {
		text, _ := os.Readlink(name)
		if inode, found := strings.CutPrefix(text, "socket:["); found {
			ownSockets[strings.TrimSuffix(inode, "]")] = true
		}
	}
	return ownSockets
}

// HeldBy reports whether the port of address is in use, and only by ownSockets. Listeners on other
// specific addresses are ignored.
func HeldBy(ownSockets map[string]bool, protocol, address string) bool {
	host, port, _ := net.SplitHostPort(address)
	number, _ := strconv.Atoi(port)
	addr, _ := netip.ParseAddr(host)
	sockets, err := network.Sockets(protocol)
	if err != nil {
		return false
	}
	found := false
	for _, s := range sockets {
		if int(s.At.Port()) != number || addr.IsValid() && !addr.IsUnspecified() && !s.At.Addr().IsUnspecified() && s.At.Addr() != addr.Unmap() {
			continue
		}
		if !ownSockets[s.Inode] {
			return false
		}
		found = true
	}
	return found
}
