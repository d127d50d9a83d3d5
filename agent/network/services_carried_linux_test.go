package network

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
)

// A kernel without nftables has services at their own addresses, too, beside programs of the machine at the same ports.
func TestServicesWithoutPacketRules(t *testing.T) {
	w := newWorld(t)
	w.config.Services = netip.MustParsePrefix("169.254.64.0/18")
	w.open()
	w.noTable = unix.EOPNOTSUPP
	stop := w.run()
	w.answer(here, "machine", 80)
	_, a := w.join()
	_, b := w.join()
	_, caller := w.join()
	w.answer(a.Namespace, "a", 8080)
	w.answer(b.Namespace, "b", 8080)
	api, db := netip.MustParseAddr("169.254.64.7"), netip.MustParseAddr("169.254.100.8")
	serve := func(of ...Made) {
		v := Virtual{Address: api, Name: "api", Ports: []uint16{80, 8080}}
		for _, made := range of {
			v.Endpoints = append(v.Endpoints, at(made.Addresses[0], 8080))
		}
		w.Serve([]Virtual{v, {Address: db, Name: "db", Ports: []uint16{80}, Endpoints: []netip.AddrPort{at(b.Addresses[0], 8080)}}})
	}
	who := func(protocol string, to netip.Addr, port uint16) string {
		seen := map[string]bool{}
		for range 6 {
			name, _, _ := strings.Cut(w.ask(caller.Namespace, protocol, to, port), " ")
			seen[name] = true
		}
		text := ""
		for _, name := range []string{"", "a", "b", "machine"} {
			if seen[name] {
				text += name + "."
			}
		}
		return text
	}
	expect := func(protocol string, to netip.Addr, port uint16, want string) {
		t.Helper()
		w.eventually(fmt.Sprintf("%s %s:%d answers %q", protocol, to, port, want), func() bool { return who(protocol, to, port) == want })
	}
	serve(a, b)
	for _, protocol := range []string{"tcp", "udp"} {
		expect(protocol, api, 80, "a.b.")
		expect(protocol, api, 8080, "a.b.")
		expect(protocol, db, 80, "b.")
		expect(protocol, db, 8080, ".")
	}
	open := w.dial(caller.Namespace, "udp", api, 80)
	defer open.Close()
	first, _, _ := strings.Cut(awaitResponse(open), " ")
	if again, _, _ := strings.Cut(awaitResponse(open), " "); first == "" || again != first {
		t.Errorf("datagrams go to %q and then to %q", first, again)
	}
	serve(b)
	expect("tcp", api, 80, "b.")
	w.eventually("who goes on sending comes to the new instance", func() bool { return strings.HasPrefix(told(open), "b ") })
	serve()
	expect("tcp", api, 80, ".")
	serve(b)
	rules := cluster.ServiceRules{Rules: []cluster.ServiceRule{rule("deny", "web", "api")}}
	w.Guard(rules.Calls([]cluster.ServiceInstance{instanceOf("web", caller), instanceOf("api", b, at(b.Addresses[0], 8080))}, nil))
	expect("tcp", api, 80, ".")
	expect("udp", api, 80, ".")
	w.Guard(nil)
	expect("tcp", api, 80, "b.")
	w.mended()
	w.mended()
	expect("tcp", api, 80, "b.")

	stop()
	expect("tcp", api, 80, ".")
	w.open()
	w.noTable = unix.EOPNOTSUPP
	w.run()
	serve(a)
	w.eventually("another agent serves it", func() bool { return who("tcp", api, 80) == "a." })
}

// TestACarriedConnectionGoesOn: who has connected before a service left the catalog is served until the end, which may be that of the agent.
func TestACarriedConnectionGoesOn(t *testing.T) {
	w := newWorld(t)
	w.config.Services = netip.MustParsePrefix("169.254.64.0/18")
	w.open()
	w.noTable = unix.EOPNOTSUPP
	stop := w.run()
	_, made := w.join()
	_, caller := w.join()
	var listener net.Listener
	check(t, inside(made.Namespace, func() (err error) { listener, err = net.Listen("tcp", ":8080"); return err }))
	defer listener.Close()
	api := netip.MustParseAddr("169.254.64.7")
	w.Serve([]Virtual{{Address: api, Name: "api", Ports: []uint16{80}, Endpoints: []netip.AddrPort{at(made.Addresses[0], 8080)}}})
	c := w.connect(caller.Namespace, "tcp", api, 80).(*net.TCPConn)
	check(t, c.SetLinger(0)) // or its farewell, which nobody hears, would keep the namespace for minutes
	defer c.Close()
	accepted, err := listener.Accept()
	check(t, err)
	defer accepted.Close()
	w.Serve(nil)
	_, err = accepted.Write([]byte("!"))
	check(t, err)
	check(t, c.SetReadDeadline(time.Now().Add(waitTimeout)))
	if _, err := c.Read(make([]byte, 1)); err != nil {
		t.Errorf("the answer is %v", err)
	}
	stop() // which does not wait for the client
}
