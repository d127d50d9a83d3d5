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

func at(a netip.Addr, port uint16) netip.AddrPort { return netip.AddrPortFrom(a, port) }

func TestServicesHaveAddresses(t *testing.T) {
	w := newWorld(t)
	w.run()
	service4, service6 := netip.MustParseAddr("10.99.0.1"), netip.MustParseAddr("fd99::1")
	_, a := w.join()
	_, b := w.join()
	_, caller := w.join()
	w.answer(a.Namespace, "a", 80)
	w.answer(b.Namespace, "b", 8080)
	w.answer(w.client, "far", 80)
	serve := func(of ...int) {
		all := []netip.AddrPort{at(a.Addresses[0], 80), at(b.Addresses[0], 8080), at(client4, 80)}
		all6 := []netip.AddrPort{at(a.Addresses[1], 80), at(b.Addresses[1], 8080), at(client6, 80)}
		v4, v6 := Virtual{Address: service4, Name: "api", Ports: []uint16{80, 443}}, Virtual{Address: service6, Name: "api", Ports: []uint16{80}}
		for _, i := range of {
			v4.Endpoints, v6.Endpoints = append(v4.Endpoints, all[i]), append(v6.Endpoints, all6[i])
		}
		w.Serve([]Virtual{v4, v6})
	}
	who := func(protocol string, address netip.Addr, port uint16) string {
		seen := map[string]int{}
		for range 2 * shares {
			name, source, _ := strings.Cut(w.query(caller.Namespace, protocol, address, port), " ")
			seen[name]++
			if own := caller.Addresses[0]; address.Is4() && name != "" && name != "far" && source != own.String() {
				t.Errorf("%s sees %s instead of %s", name, source, own)
			}
		}
		var names []string
		for name, n := range seen {
			if n < 2*shares/len(seen)-5 { // now and then another packet takes a turn
				t.Errorf("by %s %s answers only %d of %d", protocol, name, n, 2*shares)
			}
			names = append(names, name)
		}
		slices.Sort(names)
		return strings.Join(names, " ")
	}
	serve(0, 1)
	for _, protocol := range []string{"tcp", "udp"} {
		for _, port := range []uint16{80, 443} {
			if got := who(protocol, service4, port); got != "a b" {
				t.Errorf("%s %d: %s", protocol, port, got)
			}
		}
		if got := who(protocol, service6, 80); got != "a b" {
			t.Errorf("%s by IPv6: %s", protocol, got)
		}
	}
	open := w.dial(caller.Namespace, "udp", service4, 80)
	defer open.Close()
	serve(0)
	if got := w.query(a.Namespace, "tcp", service4, 80); !strings.HasPrefix(got, "a ") {
		t.Errorf("an instance that asks for its own service gets %q", got)
	}
	serve(2)
	w.eventually("who goes on sending comes to the new instance", func() bool { return strings.HasPrefix(told(open), "far ") })
	if got := who("tcp", service4, 80); got != "far" {
		t.Errorf("after a change: %s", got)
	}
	w.flush()
	w.eventually("the service is there again", func() bool { return w.ask(caller.Namespace, "tcp", service4, 80) != "" })
	w.expect(a.Namespace, service4, 81, "")
	serve()
	if c := w.dial(caller.Namespace, "tcp", service4, 80); c != nil {
		t.Error("a service without instances accepts")
	}
	w.expect(w.client, service4, 80, "")
	serve(0, 1)
	if got := who("tcp", service4, 80); got != "a b" {
		t.Errorf("with instances again: %s", got)
	}
}

// Where one instance ends before the next begins, who calls waits; where none comes he is refused after a while.
func TestCallersWaitForTheNextInstance(t *testing.T) {
	w := newWorld(t)
	w.run()
	service := netip.MustParseAddr("10.99.0.1")
	_, first := w.join()
	_, second := w.join()
	_, caller := w.join()
	w.answer(first.Namespace, "first", 80)
	w.answer(second.Namespace, "second", 80)
	serve := func(by ...Made) {
		v := Virtual{Address: service, Name: "api", Ports: []uint16{80}}
		for _, made := range by {
			v.Endpoints = append(v.Endpoints, at(made.Addresses[0], 80))
		}
		w.Serve([]Virtual{v})
	}
	serve(first)
	if got := w.query(caller.Namespace, "tcp", service, 80); !strings.HasPrefix(got, "first ") {
		t.Fatal(got)
	}
	serve()
	call := func(patience time.Duration) (string, error) {
		var c net.Conn
		err := inside(caller.Namespace, func() (err error) {
			c, err = net.DialTimeout("tcp", at(service, 80).String(), patience)
			return err
		})
		if err != nil {
			return "", err
		}
		defer c.Close()
		return awaitResponse(c), nil
	}
	var wrong net.Error
	if _, err := call(100 * time.Millisecond); !errors.As(err, &wrong) || !wrong.Timeout() {
		t.Errorf("between two instances: %v", err)
	}
	said := make(chan string, 1)
	go func() {
		text, err := call(interval)
		said <- fmt.Sprint(text, err)
	}()
	serve(second)
	if got := <-said; !strings.HasPrefix(got, "second ") {
		t.Error(got)
	}
}

// Who asks an instance whose machine has just been lost is not kept waiting until he gives up.
func TestConnectionsThatNobodyAcceptsFindAnotherInstance(t *testing.T) {
	w := newWorld(t)
	w.run()
	service := netip.MustParseAddr("10.99.0.1")
	_, lost := w.join()
	_, other := w.join()
	_, caller := w.join()
	w.answer(other.Namespace, "other", 80)
	check(t, inside(lost.Namespace, func() error { // it hears, and cannot answer
		h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
		if err != nil {
			return err
		}
		defer h.Close()
		return h.RouteDel(&netlink.Route{Dst: network(netip.MustParsePrefix("0.0.0.0/0"))})
	}))
	serve := func(by Made) {
		w.Serve([]Virtual{{Address: service, Name: "api", Ports: []uint16{80}, Endpoints: []netip.AddrPort{at(by.Addresses[0], 80)}}})
	}
	serve(lost)
	said := make(chan string, 1)
	go func() {
		var c net.Conn
		err := inside(caller.Namespace, func() (err error) {
			c, err = net.DialTimeout("tcp", at(service, 80).String(), waitTimeout)
			return err
		})
		if err != nil {
			said <- err.Error()
			return
		}
		defer c.Close()
		said <- awaitResponse(c)
	}()
	w.eventually("the first try has left", func() (left bool) {
		check(t, connections(selection{family: unix.AF_INET, answers: lost.Addresses[0]}, func(r remembered) { left = left || r.to == at(service, 80) && !r.open }))
		return left
	})
	serve(other)
	if got := <-said; !strings.HasPrefix(got, "other ") {
		t.Error(got)
	}
}

// An instance may be missed for a moment, with its node. What begins with it when it is back is not taken for something that it will never answer.
func TestWhatGoesToAnInstanceThatIsBackIsNotForgotten(t *testing.T) {
	w := newWorld(t)
	service := netip.MustParseAddr("10.99.0.3")
	_, missed := w.join()
	_, other := w.join()
	_, caller := w.join()
	w.answer(missed.Namespace, "missed", 80)
	for _, by := range []Made{missed, other, missed} {
		w.Serve([]Virtual{{Address: service, Name: "api", Ports: []uint16{80}, Endpoints: []netip.AddrPort{at(by.Addresses[0], 80)}}})
	}
	c := w.connect(caller.Namespace, "udp", service, 80)
	defer c.Close()
	w.eventually("an answer", func() bool { return told(c) != "" })
	_, err := w.forgetFlows()
	check(t, err)
	kept := false
	check(t, connections(selection{family: unix.AF_INET, answers: missed.Addresses[0]}, func(r remembered) { kept = kept || r.to == at(service, 80) }))
	if !kept {
		t.Error("the kernel has forgotten it")
	}
}

// Between the list of what is to be forgotten and its turn, the caller may use the same port anew, and reach another instance: that stays.
func TestWhatBeginsAnewIsNotForgotten(t *testing.T) {
	w := newWorld(t)
	service := netip.MustParseAddr("10.99.0.2")
	_, one := w.join()
	_, other := w.join()
	_, caller := w.join()
	w.answer(one.Namespace, "one", 80)
	w.answer(other.Namespace, "other", 80)
	c := w.connect(caller.Namespace, "udp", service, 80)
	defer c.Close()
	find := func() (found remembered) {
		check(t, connections(selection{family: unix.AF_INET, from: caller.Addresses[0]}, func(r remembered) {
			if r.to == at(service, 80) && r.from.String() == c.LocalAddr().String() {
				found = r
			}
		}))
		return found
	}
	reach := func(by Made) remembered {
		w.Serve([]Virtual{{Address: service, Name: "api", Ports: []uint16{80}, Endpoints: []netip.AddrPort{at(by.Addresses[0], 80)}}})
		w.eventually("an answer", func() bool { return told(c) != "" })
		return find()
	}
	before := reach(one)
	for range 10 { // whether the kernel gives the same ID again is chance
		check(t, before.forget(unix.AF_INET))
		now := reach(other)
		check(t, before.forget(unix.AF_INET))
		if got := find().answers; got != at(other.Addresses[0], 80) {
			t.Fatalf("what was answered by %v is now by %v", now.answers, got)
		}
		before, one, other = now, other, one
	}
}

// The kernel tells of those connections alone that are asked for. It may still remember some of an earlier test.
func TestConnectionsAreSelected(t *testing.T) {
	w := newWorld(t)
	_, a := w.join()
	_, b := w.join()
	w.answer(a.Namespace, "a", 80)
	w.answer(b.Namespace, "b", 81)
	w.expect(b.Namespace, a.Addresses[0], 80, "a "+b.Addresses[0].String())
	w.expect(b.Namespace, a.Addresses[1], 80, "a "+b.Addresses[1].String())
	w.expect(a.Namespace, b.Addresses[0], 81, "b "+a.Addresses[0].String())
	for _, c := range []struct {
		selection
		fits func(remembered) bool
	}{
		{selection{family: unix.AF_INET, from: a.Addresses[0]}, func(r remembered) bool { return r.from.Addr() == a.Addresses[0] }},
		{selection{family: unix.AF_INET, answers: a.Addresses[0]}, func(r remembered) bool { return r.answers.Addr() == a.Addresses[0] }},
		{selection{family: unix.AF_INET, port: 80}, func(r remembered) bool { return r.protocol == unix.IPPROTO_UDP && r.to.Port() == 80 }},
		{selection{family: unix.AF_INET6, port: 80}, func(r remembered) bool {
			return r.protocol == unix.IPPROTO_UDP && r.to.Port() == 80 && r.to.Addr().Is6()
		}},
		{selection{family: unix.AF_INET6}, func(r remembered) bool { return r.from.Addr().Is6() }},
	} {
		n := 0
		check(t, connections(c.selection, func(r remembered) {
			if n++; !c.fits(r) {
				t.Errorf("%+v: got %+v", c.selection, r.flowing)
			}
		}))
		if n == 0 {
			t.Errorf("%+v: none", c.selection)
		}
	}
}

// TestAnAgentThatServedNothing removes what the one before it wrote for services.
func TestAnAgentThatServedNothing(t *testing.T) {
	w := newWorld(t)
	id, made := w.join()
	w.Serve([]Virtual{{Address: netip.MustParseAddr("169.254.64.7"), Name: "api", Ports: []uint16{80}, Endpoints: []netip.AddrPort{at(made.Addresses[0], 8080)}}})
	w.open()
	check(t, w.Leave(t.Context(), id))
	if left := w.rules(); left != "" {
		t.Errorf("there are rules:\n%s", left)
	}
}

func TestEachPortReachesItsOwnEndpoints(t *testing.T) {
	w := newWorld(t)
	w.run()
	service := netip.MustParseAddr("10.99.0.1")
	_, server := w.join()
	_, caller := w.join()
	w.answer(server.Namespace, "public", 8080)
	w.answer(server.Namespace, "admin", 9000)
	w.Serve([]Virtual{{Address: service, Name: "web", Ports: []uint16{80, 8080, 9000}, Endpoints: []netip.AddrPort{at(server.Addresses[0], 8080)},
		ByPort: map[uint16][]netip.AddrPort{9000: {at(server.Addresses[0], 9000)}}}})
	for port, want := range map[uint16]string{80: "public", 8080: "public", 9000: "admin"} {
		for range 8 {
			if got, _, _ := strings.Cut(w.query(caller.Namespace, "tcp", service, port), " "); got != want {
				t.Fatalf("port %d reached %q, want %q", port, got, want)
			}
		}
	}
}
