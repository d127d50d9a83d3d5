package tunnel

import (
	"errors"
	"fmt"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/conn"
)

// fragmentingBind are the sockets of the process. Where a path takes less than a packet of the tunnel, that goes in fragments, as it does by the kernel's
// WireGuard: the library's own sockets lose it.
type fragmentingBind struct{ conn.Bind }

// Open lets routers cut packets of IPv4, too: their word that one is too large is often dropped.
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

// allowFragments finds this process's socket of IPv4 at the port, which the library does not give away.
func allowFragments(port uint16) error {
	files, err := os.ReadDir("/proc/self/fd")
	for _, file := range files {
		fd, _ := strconv.Atoi(file.Name())
		address, _ := unix.Getsockname(fd) // most are no sockets
		if at, is := address.(*unix.SockaddrInet4); is && at.Port == int(port) {
			return unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_DONT)
		}
	}
	return err
}

// Send sends packets one by one that the kernel refuses together: it fragments none of a batch. Those that had left already are dropped by the peer.
func (f fragmentingBind) Send(packets [][]byte, to conn.Endpoint) error {
	err := f.Bind.Send(packets, to)
	if len(packets) == 1 || !errors.Is(err, unix.EMSGSIZE) && !errors.Is(err, unix.EINVAL) { // as older kernels say it
		return err
	}
	for i := range packets {
		if err := f.Bind.Send(packets[i:i+1], to); err != nil {
			return err
		}
	}
	return nil
}
