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

// Service virtual IPs work without nftables, even if host processes use the same ports.
func TestServiceVIPsWorkWithoutNftables(t *testing.T) {
	host := newTestHost(t)
	host.config.Services = netip.MustParsePrefix("169.254.64.0/18")
	host.reopen()
	host.nftablesErr = unix.EOPNOTSUPP
	stop := host.run()
	host.serveName(hostNamespace, "machine", 80)
	_, a := host.join()
	_, b := host.join()
	_, caller := host.join()
	host.serveName(a.Namespace, "a", 8080)
	host.serveName(b.Namespace, "b", 8080)
	api, db := netip.MustParseAddr("169.254.64.7"), netip.MustParseAddr("169.254.100.8")
	serve := func(of ...Network) {
		v := ServiceVIP{Address: api, Name: "api", Ports: []uint16{80, 8080}}
		for _, made := range of {
			v.Endpoints = append(v.Endpoints, addrPort(made.Addresses[0], 8080))
		}
		host.SetServices([]ServiceVIP{v, {Address: db, Name: "db", Ports: []uint16{80}, Endpoints: []netip.AddrPort{addrPort(b.Addresses[0], 8080)}}})
	}
	sender := func(protocol string, to netip.Addr, port uint16) string {
		seen := map[string]bool{}
		for range 6 {
			name, _, _ := strings.Cut(host.tryQuery(caller.Namespace, protocol, to, port), " ")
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
		host.eventually(fmt.Sprintf("%s %s:%d answers %q", protocol, to, port, want), func() bool { return sender(protocol, to, port) == want })
	}
	serve(a, b)
	for _, protocol := range []string{"tcp", "udp"} {
		expect(protocol, api, 80, "a.b.")
		expect(protocol, api, 8080, "a.b.")
		expect(protocol, db, 80, "b.")
		expect(protocol, db, 8080, ".")
	}
	open := host.dial(caller.Namespace, "udp", api, 80)
	defer open.Close()
	first, _, _ := strings.Cut(awaitResponse(open), " ")
	if again, _, _ := strings.Cut(awaitResponse(open), " "); first == "" || again != first {
		t.Errorf("datagrams go to %q and then to %q, want one backend", first, again)
	}
	serve(b)
	expect("tcp", api, 80, "b.")
	host.eventually("the open UDP flow moves to the new backend", func() bool { return strings.HasPrefix(tryResponse(open), "b ") })
	serve()
	expect("tcp", api, 80, ".")
	serve(b)
	rules := cluster.ServiceRules{Rules: []cluster.ServiceRule{policyRule("deny", "web", "api")}}
	host.SetPolicy(rules.Compile([]cluster.ServiceInstance{instanceOf("web", caller), instanceOf("api", b, addrPort(b.Addresses[0], 8080))}, nil))
	expect("tcp", api, 80, ".")
	expect("udp", api, 80, ".")
	host.SetPolicy(nil)
	expect("tcp", api, 80, "b.")
	host.mustReconcile()
	host.mustReconcile()
	expect("tcp", api, 80, "b.")

	stop()
	expect("tcp", api, 80, ".")
	host.reopen()
	host.nftablesErr = unix.EOPNOTSUPP
	host.run()
	serve(a)
	host.eventually("the next agent serves the service", func() bool { return sender("tcp", api, 80) == "a." })
}

// An open connection continues after its service leaves the catalog, until the agent stops.
func TestProxiedConnectionSurvivesServiceRemoval(t *testing.T) {
	host := newTestHost(t)
	host.config.Services = netip.MustParsePrefix("169.254.64.0/18")
	host.reopen()
	host.nftablesErr = unix.EOPNOTSUPP
	stop := host.run()
	_, made := host.join()
	_, caller := host.join()
	var listener net.Listener
	check(t, inNamespace(made.Namespace, func() (err error) { listener, err = net.Listen("tcp", ":8080"); return err }))
	defer listener.Close()
	api := netip.MustParseAddr("169.254.64.7")
	host.SetServices([]ServiceVIP{{Address: api, Name: "api", Ports: []uint16{80}, Endpoints: []netip.AddrPort{addrPort(made.Addresses[0], 8080)}}})
	c := host.connect(caller.Namespace, "tcp", api, 80).(*net.TCPConn)
	check(t, c.SetLinger(0)) // otherwise its unacknowledged FIN would keep the namespace for minutes
	defer c.Close()
	accepted, err := listener.Accept()
	check(t, err)
	defer accepted.Close()
	host.SetServices(nil)
	_, err = accepted.Write([]byte("!"))
	check(t, err)
	check(t, c.SetReadDeadline(time.Now().Add(waitTimeout)))
	if _, err := c.Read(make([]byte, 1)); err != nil {
		t.Errorf("read from the open connection: %v", err)
	}
	stop() // does not wait for the client
}
