package route

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// The catalog has a service on two nodes with one failing endpoint, one on a failed node, and a
// database without ingress tags.
func TestServicesFromCatalog(t *testing.T) {
	id := func(n byte) cluster.ID { return cluster.IDFrom([16]byte{n}, 0) }
	web := func(alloc byte, host string, passing bool) cluster.Endpoint {
		return cluster.Endpoint{Alloc: id(alloc), Namespace: "default", Service: "web", Tags: []string{"ingress.host=shop.example"}, Address: netip.MustParseAddr(host), Port: 20000,
			Passing: passing, Outside: &cluster.IngressTarget{Job: "shop", Group: "web", Age: 7}}
	}
	database := cluster.Endpoint{Alloc: id(9), Namespace: "default", Service: "db", Address: netip.MustParseAddr("10.0.0.1"), Port: 5432, Passing: true}
	member := func(n byte, state cluster.MemberState, endpoints ...cluster.Endpoint) cluster.Member {
		return cluster.Member{Record: cluster.Record{Node: id(100 + n), Name: string('a' + rune(n)), Client: true, Endpoints: endpoints}, State: state}
	}
	c := cluster.NewCatalog([]cluster.Member{
		member(0, cluster.MemberAlive, web(1, "10.0.0.1", true), database),
		member(1, cluster.MemberAlive, web(2, "10.0.0.2", false)),
		member(2, cluster.MemberLeft, web(3, "10.0.0.3", true)),
		member(3, cluster.MemberAlive, web(4, "10.0.0.4", true)),
	})
	offers := TaggedServices(c, nil)
	if len(offers) != 1 {
		t.Fatalf("services = %+v, want 1", offers)
	}
	var at []string
	for _, e := range offers[0].Endpoints {
		at = append(at, e.Address.String())
	}
	if want := []string{"10.0.0.1:20000", "10.0.0.4:20000"}; !slices.Equal(at, want) || offers[0].Origin != (Origin{"default", "shop", "web", 7}) {
		t.Errorf("%+v, want endpoints %v", offers[0], want)
	}
}
