package ingress

import (
	"net"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/internal/rawfd"
)

// allowLostAddress lets the listener's connections send from an address that the host no longer has.
// When the virtual IP moves during a request, the client then gets the start of the response, and a
// reset from the new holder. Otherwise it would wait until its own timeout.
//
// Call it after bind, which would otherwise accept any address. It needs the privileges that a virtual
// IP needs anyway, and does nothing without them.
func allowLostAddress(l *net.TCPListener) {
	if raw, err := l.SyscallConn(); err == nil {
		_ = rawfd.Control(raw, func(fd int) error { return unix.SetsockoptInt(fd, unix.SOL_IP, unix.IP_TRANSPARENT, 1) })
	}
}
