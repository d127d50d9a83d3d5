// This file lists listening sockets to detect port conflicts.

package network

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Socket is a listening TCP or UDP socket on this host.
type Socket struct {
	At    netip.AddrPort
	Inode string
}

// Sockets lists the listening sockets for "tcp" or "udp" in the calling thread's network namespace.
func Sockets(network string) (all []Socket, err error) {
	waits := map[string]string{"tcp": "0A", "udp": "07"}[network] // LISTEN for TCP, unconnected for UDP
	for _, table := range []string{network, network + "6"} {
		text, err := os.ReadFile("/proc/thread-self/net/" + table)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("list sockets: %w", err)
		}
		for line := range strings.Lines(string(text)) {
			f := strings.Fields(line)
			if len(f) < 10 || f[3] != waits {
				continue
			}
			if at, ok := parseProcAddress(f[1]); ok {
				all = append(all, Socket{at, f[9]})
			}
		}
	}
	return all, nil
}

// parseProcAddress parses an address from /proc/net: 4-byte words in host byte order, then the
// port.
func parseProcAddress(text string) (netip.AddrPort, bool) {
	host, port, _ := strings.Cut(text, ":")
	b, err := hex.DecodeString(host)
	number, parseErr := strconv.ParseUint(port, 16, 16)
	if err != nil || parseErr != nil {
		return netip.AddrPort{}, false
	}
	for i := 0; i+4 <= len(b); i += 4 {
		binary.BigEndian.PutUint32(b[i:], binary.NativeEndian.Uint32(b[i:]))
	}
	at, ok := netip.AddrFromSlice(b)
	return netip.AddrPortFrom(at.Unmap(), uint16(number)), ok
}

// isOwnSocket reports whether the socket belongs to a process that runs any version of this binary.
func isOwnSocket(s Socket) bool {
	program := func(process string) string {
		path, _ := os.Readlink(filepath.Join(process, "exe"))
		return filepath.Base(strings.TrimSuffix(path, " (deleted)"))
	}
	self := program("/proc/self")
	processes, _ := filepath.Glob("/proc/[0-9]*")
	return slices.ContainsFunc(processes, func(process string) bool {
		if program(process) != self {
			return false
		}
		open, _ := filepath.Glob(filepath.Join(process, "fd", "*"))
		return slices.ContainsFunc(open, func(fd string) bool {
			what, _ := os.Readlink(fd)
			return what == "socket:["+s.Inode+"]"
		})
	})
}

// isPortInUse reports whether a process listens on exactly this address and port. A wildcard
// listener keeps its other addresses and does not count, unless it belongs to this node, such as
// the ingress: other nodes could no longer reach it. protocol is as in Port.
func isPortInUse(at netip.AddrPort, protocol string) (bool, error) {
	for _, network := range []string{"tcp", "udp"} {
		if protocol != "" && protocol != network {
			continue
		}
		sockets, err := Sockets(network)
		if err != nil {
			return false, err
		}
		if slices.ContainsFunc(sockets, func(s Socket) bool {
			return s.At == at || s.At.Port() == at.Port() && s.At.Addr().IsUnspecified() && isOwnSocket(s)
		}) {
			return true, nil
		}
	}
	return false, nil
}
