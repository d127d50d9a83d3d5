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

// Whoever has a connection to an instance on a lost machine is told soon, and not when he gives up.
func TestConnectionsToLostMachinesAreReset(t *testing.T) {
	w := newWorld(t)
	w.run()
	service := netip.MustParseAddr("10.99.0.1")
	_, lost := w.join()
	_, other := w.join()
	_, caller := w.join()
	w.answer(other.Namespace, "other", 80)
	var listener net.Listener
	check(t, inside(lost.Namespace, func() (err error) { listener, err = net.Listen("tcp", ":80"); return err }))
	defer listener.Close()
	serve := func(by Made) {
		w.Serve([]Virtual{{Address: service, Name: "api", Ports: []uint16{80}, Endpoints: []netip.AddrPort{at(by.Addresses[0], 80)}}})
	}
	serve(lost)
	c := w.mustDial(caller.Namespace, "tcp", service, 80)
	if c == nil {
		t.Fatal("no connection")
	}
	defer c.Close()
	check(t, inside(lost.Namespace, func() error { // it hears, and cannot answer
		h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
		if err != nil {
			return err
		}
		defer h.Close()
		return h.RouteDel(&netlink.Route{Dst: network(netip.MustParsePrefix("0.0.0.0/0"))})
	}))
	open := false
	check(t, connections(selection{family: unix.AF_INET, answers: lost.Addresses[0]}, func(r remembered) { open = open || r.to == at(service, 80) && r.open }))
	if !open {
		t.Error("the connection does not count as open: it would not live through a change")
	}
	_, err := c.Write([]byte("?"))
	check(t, err)
	serve(other)
	w.Lose([]netip.Prefix{netip.PrefixFrom(lost.Addresses[0], 32)})
	check(t, c.SetDeadline(time.Now().Add(waitTimeout)))
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the connection ends with %v", err)
	}
}
