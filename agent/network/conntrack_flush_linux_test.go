package network

import (
	"errors"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// A connection to a backend on a lost node is reset promptly instead of timing out.
func TestConnectionsToLostNodesAreReset(t *testing.T) {
	host := newTestHost(t)
	host.run()
	service := netip.MustParseAddr("10.99.0.1")
	_, lost := host.join()
	_, other := host.join()
	_, caller := host.join()
	host.serveName(other.Namespace, "other", 80)
	var listener net.Listener
	check(t, inNamespace(lost.Namespace, func() (err error) { listener, err = net.Listen("tcp", ":80"); return err }))
	defer listener.Close()
	serve := func(by Network) {
		host.SetServices([]ServiceVIP{{Address: service, Name: "api", Ports: []uint16{80}, Endpoints: []netip.AddrPort{addrPort(by.Addresses[0], 80)}}})
	}
	serve(lost)
	c := host.mustDial(caller.Namespace, "tcp", service, 80)
	if c == nil {
		t.Fatal("no connection")
	}
	defer c.Close()
	check(t, inNamespace(lost.Namespace, func() error { // it receives but cannot reply
		h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
		if err != nil {
			return err
		}
		defer h.Close()
		return h.RouteDel(&netlink.Route{Dst: toIPNet(netip.MustParsePrefix("0.0.0.0/0"))})
	}))
	open := false
	check(t, dumpConntrack(conntrackFilter{family: unix.AF_INET, replySrc: lost.Addresses[0]}, func(r conntrackEntry) { open = open || r.to == addrPort(service, 80) && r.established }))
	if !open {
		t.Error("conntrack does not list the connection as established")
	}
	_, err := c.Write([]byte("?"))
	check(t, err)
	serve(other)
	host.FlushConntrack([]netip.Prefix{netip.PrefixFrom(lost.Addresses[0], 32)})
	check(t, c.SetDeadline(time.Now().Add(waitTimeout)))
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("read error = %v, want ECONNRESET", err)
	}
}
