package tunnel

import (
	"errors"
	"fmt"
	"net"
	"syscall"

	"github.com/vishvananda/netlink"
)

// Rehearse makes an interface for a tunnel in the network namespace of this thread, and removes it. It reports whether the kernel would encrypt, and no
// process.
func Rehearse() (kernel bool, err error) {
	t := New(Config{Link: "clt"})
	link, err := t.createLink()
	if err != nil {
		return false, err
	}
	return isKernelWireGuard(link), netlink.LinkDel(link)
}

// Free reports whether the port could be taken for a tunnel: an error says that another program has it.
func Free(port uint16) error {
	conn, err := net.ListenUDP("udp", &net.UDPAddr{Port: int(port)})
	if errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("UDP port %d is in use by another process", port)
	}
	if err != nil {
		return err
	}
	return conn.Close()
}
