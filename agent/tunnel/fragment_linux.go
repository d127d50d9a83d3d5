// This file enables IP fragmentation for userspace WireGuard on paths with a low MTU.

package tunnel

import (
	"errors"
	"fmt"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/conn"
)

// fragmentingBind wraps the sockets of userspace WireGuard so that packets above the path MTU are
// fragmented, as with kernel WireGuard. The library's own sockets drop them.
type fragmentingBind struct{ conn.Bind }

// Open also lets routers fragment IPv4 packets, because their ICMP errors are often dropped.
func (f fragmentingBind) Open(port uint16) ([]conn.ReceiveFunc, uint16, error) {
	receive, port, err := f.Bind.Open(port)
	if err != nil {
		return nil, 0, err
	}
	if err := allowFragments(port); err != nil {
		return nil, 0, errors.Join(fmt.Errorf("allow packet fragmentation: %w", err), f.Close())
	}
	return receive, port, nil
}

// allowFragments clears the don't-fragment flag on this process's IPv4 socket for the port. It must
// search for the socket, because the library does not expose it.
func allowFragments(port uint16) error {
	files, err := os.ReadDir("/proc/self/fd")
	for _, file := range files {
		fd, _ := strconv.Atoi(file.Name())
		address, _ := unix.Getsockname(fd) // most are not sockets
		if at, is := address.(*unix.SockaddrInet4); is && at.Port == int(port) {
			return unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_DONT)
		}
	}
	return err
}

// Send falls back to sending packets individually if the kernel rejects a batch, which it never
// fragments. The peer drops any duplicates.
func (f fragmentingBind) Send(packets [][]byte, to conn.Endpoint) error {
	err := f.Bind.Send(packets, to)
	if len(packets) == 1 || !errors.Is(err, unix.EMSGSIZE) && !errors.Is(err, unix.EINVAL) { // older kernels return EINVAL
		return err
	}
	for i := range packets {
		if err := f.Bind.Send(packets[i:i+1], to); err != nil {
			return err
		}
	}
	return nil
}
