package network

import (
	"fmt"
	"net/netip"
	"testing"
)

func endpoints(from, n int) []netip.AddrPort {
	var all []netip.AddrPort
	for i := range n {
		all = append(all, netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 64, byte((from + i) >> 8), byte(from + i)}), 8080))
	}
	return all
}

func countSlots(all [numSlots]netip.AddrPort) map[netip.AddrPort]int {
	n := map[netip.AddrPort]int{}
	for _, e := range all {
		n[e]++
	}
	return n
}

func TestAssignSlots(t *testing.T) {
	for n := 1; n <= 100; n++ {
		counts := countSlots(assignSlots(endpoints(1, n), "a"))
		if len(counts) != min(n, numSlots) {
			t.Errorf("%d of %d endpoints have slots, want %d", len(counts), n, min(n, numSlots))
		}
		for e, got := range counts {
			if !e.IsValid() || got < numSlots/n || got > numSlots/n+1 {
				t.Errorf("with %d endpoints, %s has %d slots, want an equal share", n, e, got)
			}
		}
	}
	if assignSlots(nil, "a") != [numSlots]netip.AddrPort{} {
		t.Error("slots are assigned without endpoints")
	}
	all := endpoints(1, 10)
	turned := append(all[5:len(all):len(all)], all[:5]...)
	before := assignSlots(all, "a")
	if assignSlots(turned, "a") != before {
		t.Error("the assignment depends on the order of the endpoints")
	}
	moved := 0
	for i, e := range assignSlots(all[1:], "a") {
		if e != before[i] {
			moved++
		}
	}
	if moved > 25 {
		t.Errorf("removing one of ten endpoints moved %d of %d slots, want at most 25", moved, numSlots)
	}
	seen := map[netip.AddrPort]bool{} // more endpoints than one node has slots
	for node := range 20 {
		for e := range countSlots(assignSlots(endpoints(1, 100), fmt.Sprint(node))) {
			seen[e] = true
		}
	}
	if len(seen) != 100 {
		t.Errorf("20 nodes use %d of 100 endpoints, want all", len(seen))
	}
}

func TestRebalanceMovesFewSlots(t *testing.T) {
	shared := assignSlots(endpoints(0, 10), "a")
	for round := 1; round < 500; round++ { // endpoints are added and removed
		all := endpoints(round, 1+round*7%100)
		next := rebalanceSlots(&shared, all, "a")
		counts, before, moved, least := countSlots(next), countSlots(shared), 0, 0
		for e, got := range counts {
			if !e.IsValid() || got < numSlots/len(all) || got > numSlots/len(all)+1 {
				t.Fatalf("round %d: with %d endpoints, %s has %d slots, want an equal share", round, len(all), e, got)
			}
			least += max(0, got-before[e])
		}
		for i := range next {
			if next[i] != shared[i] {
				moved++
			}
		}
		if len(counts) != min(len(all), numSlots) || moved != least {
			t.Fatalf("round %d: %d of %d endpoints have slots, and %d slots moved, want %d", round, len(counts), len(all), moved, least)
		}
		shared = next
	}
}

func TestDiffServices(t *testing.T) {
	service := func(last byte, from, n int) ServiceVIP {
		return ServiceVIP{Address: netip.AddrFrom4([4]byte{10, 99, 0, last}), Ports: []uint16{80}, Endpoints: endpoints(from, n)}
	}
	have := map[netip.Addr]ServiceVIP{}
	applyChanges(have, diffServices(nil, []ServiceVIP{service(1, 1, 3), service(2, 1, 3), service(3, 7, 1)}))
	want := []ServiceVIP{service(1, 1, 3), service(2, 2, 3), service(4, 7, 1)}
	changed := diffServices(have, want)
	if len(changed) != 3 {
		t.Errorf("changes = %v, want 3", changed)
	}
	gone := removedBackends(changed)
	for _, i := range []serviceBackend{{netip.MustParseAddr("10.99.0.2"), endpoints(1, 1)[0]}, {netip.MustParseAddr("10.99.0.3"), endpoints(7, 1)[0]}} {
		if !gone[i] {
			t.Errorf("backend %v was not removed", i)
		}
	}
	if len(gone) != 2 {
		t.Errorf("removed backends = %v, want 2", gone)
	}
	applyChanges(have, changed)
	if changed := diffServices(have, want); len(changed) > 0 {
		t.Errorf("changes without a difference = %v, want none", changed)
	}
}

// For a service that grew one backend at a time, ten connections reach several backends, even when
// interleaved with other traffic.
func TestConsecutiveConnectionsSpreadAcrossBackends(t *testing.T) {
	shared := assignSlots(endpoints(0, 1), "a")
	for n := 2; n <= 5; n++ {
		shared = rebalanceSlots(&shared, endpoints(0, n), "a")
		var turns [numSlots]netip.AddrPort
		for slot, to := range shared {
			turns[turnOfSlot(slot)] = to
		}
		if fmt.Sprint(countSlots(turns)) != fmt.Sprint(countSlots(shared)) {
			t.Fatalf("with %d backends, reordering changed the slot counts: %v", n, turns)
		}
		for every := 1; every <= 3; every++ {
			for first := range numSlots {
				got := map[netip.AddrPort]int{}
				for i := range 10 {
					at := turns[(first+i*every)%numSlots]
					if got[at]++; got[at] > 7 {
						t.Fatalf("one of %d backends gets over 7 of 10 connections from slot %d with stride %d", n, first, every)
					}
				}
			}
		}
	}
}

func TestPortsHaveTheirOwnEndpoints(t *testing.T) {
	public, admin, next := endpoints(0, 1), endpoints(1, 1), endpoints(2, 1)
	before := ServiceVIP{Address: netip.MustParseAddr("10.99.0.1"), Ports: []uint16{80, 9000}, Endpoints: public, ByPort: map[uint16][]netip.AddrPort{9000: admin}}
	after := before
	after.ByPort = map[uint16][]netip.AddrPort{9000: next}
	targets := func(elements map[elementKey]elementValue, to []netip.AddrPort) (n int) {
		for _, e := range elements {
			if e.value == addrBytes(to[0].Addr())+portBytes(to[0].Port())+padding {
				n++
			}
		}
		return n
	}
	served := map[netip.Addr]ServiceVIP{}
	first := diffServices(served, []ServiceVIP{before})
	if _, want := diffElements(first, ""); targets(want, public) != numSlots || targets(want, admin) != numSlots {
		t.Errorf("got %d rules lead to the public port and %d to the admin port, want %d each", targets(want, public), targets(want, admin), numSlots)
	}
	applyChanges(served, first)
	second := diffServices(served, []ServiceVIP{after})
	if have, want := diffElements(second, ""); targets(have, admin) != numSlots || targets(want, next) != numSlots || targets(want, public) != 0 {
		t.Errorf("a change of one port replaces %v by %v, want only that port's rules replaced", have, want)
	}
	if gone := removedBackends(second); len(gone) != 1 || !gone[serviceBackend{before.Address, admin[0]}] {
		t.Errorf("removed endpoints: %v, want only the admin endpoint", gone)
	}
}
