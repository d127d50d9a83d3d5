package tunnel

import (
	"errors"
	"fmt"
	"net"
	"syscall"

	"github.com/vishvananda/netlink"
)

// DryRun creates and removes a tunnel interface in the calling thread's network namespace. It
// reports whether kernel WireGuard is available.
func DryRun() (kernel bool, err error) {
	t := New(Config{Link: "clt"})
	link, err := t.createLink()
	if err != nil {
		return false, err
	}
	return isKernelWireGuard(link), netlink.LinkDel(link)
}

// CheckPortFree returns an error if the UDP port cannot be bound for a tunnel, for example because
// another process uses it.
func CheckPortFree(port uint16) error {
	conn, err := net.ListenUDP("udp", &net.UDPAddr{Port: int(port)})
	if errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("UDP port %d is in use by another process", port)
	}
	if err != nil {
		return err
	}
	return conn.Close()
}
