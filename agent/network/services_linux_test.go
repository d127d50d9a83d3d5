package network

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

func addrPort(a netip.Addr, port uint16) netip.AddrPort { return netip.AddrPortFrom(a, port) }

func TestServiceVIPsBalanceLoad(t *testing.T) {
	host := newTestHost(t)
	host.run()
	service4, service6 := netip.MustParseAddr("10.99.0.1"), netip.MustParseAddr("fd99::1")
	_, a := host.join()
	_, b := host.join()
	_, caller := host.join()
	host.serveName(a.Namespace, "a", 80)
	host.serveName(b.Namespace, "b", 8080)
	host.serveName(host.client, "far", 80)
	serve := func(of ...int) {
		all := []netip.AddrPort{addrPort(a.Addresses[0], 80), addrPort(b.Addresses[0], 8080), addrPort(client4, 80)}
		all6 := []netip.AddrPort{addrPort(a.Addresses[1], 80), addrPort(b.Addresses[1], 8080), addrPort(client6, 80)}
		v4, v6 := ServiceVIP{Address: service4, Name: "api", Ports: []uint16{80, 443}}, ServiceVIP{Address: service6, Name: "api", Ports: []uint16{80}}
		for _, i := range of {
			v4.Endpoints, v6.Endpoints = append(v4.Endpoints, all[i]), append(v6.Endpoints, all6[i])
		}
		host.SetServices([]ServiceVIP{v4, v6})
	}
	sender := func(protocol string, address netip.Addr, port uint16) string {
		seen := map[string]int{}
		for range 2 * numSlots {
			name, source, _ := strings.Cut(host.query(caller.Namespace, protocol, address, port), " ")
			seen[name]++
			if own := caller.Addresses[0]; address.Is4() && name != "" && name != "far" && source != own.String() {
				t.Errorf("%s sees the source %s, want %s", name, source, own)
			}
		}
		var names []string
		for name, n := range seen {
			if n < 2*numSlots/len(seen)-5 { // other packets occasionally use up a turn
				t.Errorf("over %s, backend %s received %d of %d connections, want an equal share", protocol, name, n, 2*numSlots)
			}
			names = append(names, name)
		}
		slices.Sort(names)
		return strings.Join(names, " ")
	}
	serve(0, 1)
	for _, protocol := range []string{"tcp", "udp"} {
		for _, port := range []uint16{80, 443} {
			if got := sender(protocol, service4, port); got != "a b" {
				t.Errorf("%s port %d: backends = %s, want a b", protocol, port, got)
			}
		}
		if got := sender(protocol, service6, 80); got != "a b" {
			t.Errorf("%s over IPv6: backends = %s, want a b", protocol, got)
		}
	}
	open := host.dial(caller.Namespace, "udp", service4, 80)
	defer open.Close()
	serve(0)
	if got := host.query(a.Namespace, "tcp", service4, 80); !strings.HasPrefix(got, "a ") {
		t.Errorf("an allocation that calls its own service got %q, want its own response", got)
	}
	serve(2)
	host.eventually("the open UDP flow moves to the new backend", func() bool { return strings.HasPrefix(tryResponse(open), "far ") })
	if got := sender("tcp", service4, 80); got != "far" {
		t.Errorf("backends after a change = %s, want far", got)
	}
	host.flushRules()
	host.eventually("the service is restored", func() bool { return host.tryQuery(caller.Namespace, "tcp", service4, 80) != "" })
	host.expect(a.Namespace, service4, 81, "")
	serve()
	if c := host.dial(caller.Namespace, "tcp", service4, 80); c != nil {
		t.Error("a service without backends accepted a connection")
	}
	host.expect(host.client, service4, 80, "")
	serve(0, 1)
	if got := sender("tcp", service4, 80); got != "a b" {
		t.Errorf("backends after they returned = %s, want a b", got)
	}
}

// Callers wait if one backend stops before the next starts, and are eventually refused if none
// starts.
func TestCallersWaitForNextBackend(t *testing.T) {
	host := newTestHost(t)
	host.run()
	service := netip.MustParseAddr("10.99.0.1")
	_, first := host.join()
	_, second := host.join()
	_, caller := host.join()
	host.serveName(first.Namespace, "first", 80)
	host.serveName(second.Namespace, "second", 80)
	serve := func(by ...Network) {
		v := ServiceVIP{Address: service, Name: "api", Ports: []uint16{80}}
		for _, made := range by {
			v.Endpoints = append(v.Endpoints, addrPort(made.Addresses[0], 80))
		}
		host.SetServices([]ServiceVIP{v})
	}
	serve(first)
	if got := host.query(caller.Namespace, "tcp", service, 80); !strings.HasPrefix(got, "first ") {
		t.Fatal(got)
	}
	serve()
	call := func(timeout time.Duration) (string, error) {
		var c net.Conn
		err := inNamespace(caller.Namespace, func() (err error) {
			c, err = net.DialTimeout("tcp", addrPort(service, 80).String(), timeout)
			return err
		})
		if err != nil {
			return "", err
		}
		defer c.Close()
		return awaitResponse(c), nil
	}
	var parseErr net.Error
	if _, err := call(100 * time.Millisecond); !errors.As(err, &parseErr) || !parseErr.Timeout() {
		t.Errorf("while the backend is replaced: error = %v, want a timeout", err)
	}
	logged := make(chan string, 1)
	go func() {
		text, err := call(noBackendGracePeriod)
		logged <- fmt.Sprint(text, err)
	}()
	serve(second)
	if got := <-logged; !strings.HasPrefix(got, "second ") {
		t.Error(got)
	}
}

// A connection attempt to a backend whose node was just lost does not wait for a timeout.
func TestUnacceptedConnectionsMoveToAnotherBackend(t *testing.T) {
	t.Run("same agent", func(t *testing.T) { testUnacceptedConnectionsMove(t, func(*testHost) {}) })
	t.Run("new agent", func(t *testing.T) { testUnacceptedConnectionsMove(t, (*testHost).reopen) })
}

// testUnacceptedConnectionsMove calls between after the first attempt, before the backend changes.
func testUnacceptedConnectionsMove(t *testing.T, between func(*testHost)) {
	host := newTestHost(t)
	service := netip.MustParseAddr("10.99.0.1")
	_, lost := host.join()
	_, other := host.join()
	_, caller := host.join()
	host.serveName(other.Namespace, "other", 80)
	check(t, inNamespace(lost.Namespace, func() error { // it receives but cannot reply
		h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
		if err != nil {
			return err
		}
		defer h.Close()
		return h.RouteAdd(&netlink.Route{Dst: hostIPNet(caller.Addresses[0]), Type: unix.RTN_BLACKHOLE})
	}))
	serve := func(by Network) {
		host.SetServices([]ServiceVIP{{Address: service, Name: "api", Ports: []uint16{80}, Endpoints: []netip.AddrPort{addrPort(by.Addresses[0], 80)}}})
	}
	serve(lost)
	logged := make(chan string, 1)
	go func() {
		var c net.Conn
		err := inNamespace(caller.Namespace, func() (err error) {
			c, err = net.DialTimeout("tcp", addrPort(service, 80).String(), waitTimeout)
			return err
		})
		if err != nil {
			logged <- err.Error()
			return
		}
		defer c.Close()
		logged <- awaitResponse(c)
	}()
	host.eventually("the first SYN was sent", func() (left bool) {
		check(t, dumpConntrack(conntrackFilter{family: unix.AF_INET, replySrc: lost.Addresses[0]}, func(r conntrackEntry) { left = left || r.to == addrPort(service, 80) && !r.established }))
		return left
	})
	between(host)
	host.run()
	serve(other)
	if got := <-logged; !strings.HasPrefix(got, "other ") {
		t.Error(got)
	}
}

// A backend can disappear briefly along with its node. Flows that start after it returns must not
// be treated as stale.
func TestFlowsToRestoredBackendAreKept(t *testing.T) {
	host := newTestHost(t)
	service := netip.MustParseAddr("10.99.0.3")
	_, missed := host.join()
	_, other := host.join()
	_, caller := host.join()
	host.serveName(missed.Namespace, "missed", 80)
	for _, by := range []Network{missed, other, missed} {
		host.SetServices([]ServiceVIP{{Address: service, Name: "api", Ports: []uint16{80}, Endpoints: []netip.AddrPort{addrPort(by.Addresses[0], 80)}}})
	}
	c := host.connect(caller.Namespace, "udp", service, 80)
	defer c.Close()
	host.eventually("an answer", func() bool { return tryResponse(c) != "" })
	_, err := host.flushStaleFlows()
	check(t, err)
	kept := false
	check(t, dumpConntrack(conntrackFilter{family: unix.AF_INET, replySrc: missed.Addresses[0]}, func(r conntrackEntry) { kept = kept || r.to == addrPort(service, 80) }))
	if !kept {
		t.Error("the conntrack entry was deleted")
	}
}

// Between the dump and the delete, a caller can reuse its port and reach another backend. That
// entry must remain.
func TestFlushKeepsReusedConntrackEntry(t *testing.T) {
	host := newTestHost(t)
	service := netip.MustParseAddr("10.99.0.2")
	_, one := host.join()
	_, other := host.join()
	_, caller := host.join()
	host.serveName(one.Namespace, "one", 80)
	host.serveName(other.Namespace, "other", 80)
	c := host.connect(caller.Namespace, "udp", service, 80)
	defer c.Close()
	find := func() (found conntrackEntry) {
		check(t, dumpConntrack(conntrackFilter{family: unix.AF_INET, origSrc: caller.Addresses[0]}, func(r conntrackEntry) {
			if r.to == addrPort(service, 80) && r.from.String() == c.LocalAddr().String() {
				found = r
			}
		}))
		return found
	}
	reach := func(by Network) conntrackEntry {
		host.SetServices([]ServiceVIP{{Address: service, Name: "api", Ports: []uint16{80}, Endpoints: []netip.AddrPort{addrPort(by.Addresses[0], 80)}}})
		host.eventually("an answer", func() bool { return tryResponse(c) != "" })
		return find()
	}
	before := reach(one)
	for range 10 { // the kernel reuses the ID only by chance
		check(t, before.delete(unix.AF_INET))
		now := reach(other)
		check(t, before.delete(unix.AF_INET))
		if got := find().replySrc; got != addrPort(other.Addresses[0], 80) {
			t.Fatalf("the flow's backend changed from %v to %v", now.replySrc, got)
		}
		before, one, other = now, other, one
	}
}

// The kernel returns only matching entries. Entries from earlier tests can still exist.
func TestConntrackFilter(t *testing.T) {
	host := newTestHost(t)
	_, a := host.join()
	_, b := host.join()
	host.serveName(a.Namespace, "a", 80)
	host.serveName(b.Namespace, "b", 81)
	host.expect(b.Namespace, a.Addresses[0], 80, "a "+b.Addresses[0].String())
	host.expect(b.Namespace, a.Addresses[1], 80, "a "+b.Addresses[1].String())
	host.expect(a.Namespace, b.Addresses[0], 81, "b "+a.Addresses[0].String())
	for _, c := range []struct {
		conntrackFilter
		fits func(conntrackEntry) bool
	}{
		{conntrackFilter{family: unix.AF_INET, origSrc: a.Addresses[0]}, func(r conntrackEntry) bool { return r.from.Addr() == a.Addresses[0] }},
		{conntrackFilter{family: unix.AF_INET, replySrc: a.Addresses[0]}, func(r conntrackEntry) bool { return r.replySrc.Addr() == a.Addresses[0] }},
		{conntrackFilter{family: unix.AF_INET, udpDstPort: 80}, func(r conntrackEntry) bool { return r.protocol == unix.IPPROTO_UDP && r.to.Port() == 80 }},
		{conntrackFilter{family: unix.AF_INET6, udpDstPort: 80}, func(r conntrackEntry) bool {
			return r.protocol == unix.IPPROTO_UDP && r.to.Port() == 80 && r.to.Addr().Is6()
		}},
		{conntrackFilter{family: unix.AF_INET6}, func(r conntrackEntry) bool { return r.from.Addr().Is6() }},
	} {
		n := 0
		check(t, dumpConntrack(c.conntrackFilter, func(r conntrackEntry) {
			if n++; !c.fits(r) {
				t.Errorf("filter %+v returned %+v, which does not match", c.conntrackFilter, r.conntrackFlow)
			}
		}))
		if n == 0 {
			t.Errorf("filter %+v returned no flow", c.conntrackFilter)
		}
	}
}

// An agent that never set any services still removes the previous agent's service rules.
func TestLeaveRemovesServiceRulesOfPreviousAgent(t *testing.T) {
	host := newTestHost(t)
	id, made := host.join()
	host.SetServices([]ServiceVIP{{Address: netip.MustParseAddr("169.254.64.7"), Name: "api", Ports: []uint16{80}, Endpoints: []netip.AddrPort{addrPort(made.Addresses[0], 8080)}}})
	host.reopen()
	check(t, host.Leave(t.Context(), id))
	if left := host.dumpRules(); left != "" {
		t.Errorf("rules remain:\n%s", left)
	}
}

func TestEachPortReachesItsOwnEndpoints(t *testing.T) {
	host := newTestHost(t)
	host.run()
	service := netip.MustParseAddr("10.99.0.1")
	_, server := host.join()
	_, caller := host.join()
	host.serveName(server.Namespace, "public", 8080)
	host.serveName(server.Namespace, "admin", 9000)
	host.SetServices([]ServiceVIP{{Address: service, Name: "web", Ports: []uint16{80, 8080, 9000}, Endpoints: []netip.AddrPort{addrPort(server.Addresses[0], 8080)},
		ByPort: map[uint16][]netip.AddrPort{9000: {addrPort(server.Addresses[0], 9000)}}}})
	for port, want := range map[uint16]string{80: "public", 8080: "public", 9000: "admin"} {
		for range 8 {
			if got, _, _ := strings.Cut(host.query(caller.Namespace, "tcp", service, port), " "); got != want {
				t.Fatalf("port %d reached %q, want %q", port, got, want)
			}
		}
	}
}
