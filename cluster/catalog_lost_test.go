package cluster

import (
	"fmt"
	"net/netip"
	"testing"
)

func TestLostPrefixes(t *testing.T) {
	member := func(number byte, state MemberState) Member {
		subnet := Subnet{AddressRange: AddressRange{IPv4: netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 1, number, 0}), 24)}}
		return Member{Record: Record{Node: ID{number}, Address: netip.AddrFrom4([4]byte{192, 0, 2, number}), Tunnel: &Tunnel{Subnet: subnet}}, State: state}
	}
	server := member(9, MemberAlive)
	server.Server, server.Down = true, []ID{{1}, {2}, {3}, {5}}
	left := member(5, MemberDead)
	left.Left = true
	got := LostPrefixes([]Member{member(3, MemberAlive), server, member(1, MemberDead), member(4, MemberDead), left}) // node 3 has returned, and node 4 is not marked down
	if want := "[192.0.2.1/32 10.1.1.0/24]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
	if got := LostPrefixes([]Member{member(1, MemberDead)}); got != nil {
		t.Errorf("prefixes of a node that is not marked down = %v, want none", got)
	}
}
