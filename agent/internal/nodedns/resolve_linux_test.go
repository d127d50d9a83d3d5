package nodedns

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestResolveService(t *testing.T) {
	address := netip.MustParseAddr("10.0.0.7")
	catalog := cluster.NewCatalog([]cluster.Member{{State: cluster.MemberAlive, Record: cluster.Record{Node: cluster.ID{1}, Name: "one", Address: address, Client: true, Endpoints: []cluster.Endpoint{
		{Alloc: cluster.ID{2}, Namespace: "default", Service: "queue", Address: address, Port: 20001, Passing: true},
		{Alloc: cluster.ID{3}, Namespace: "shop", Service: "queue", Address: address, Port: 20002, Passing: true},
	}}}})
	for host, want := range map[string]string{
		"queue.cluster.internal": "[10.0.0.7:20001]", "Queue.cluster.internal.": "[10.0.0.7:20001]", "queue.shop.ns.cluster.internal": "[10.0.0.7:20002]",
		"none.cluster.internal": "[]", "queue": "[]", "queue.example": "[]", "cluster.internal": "[]", "ns.cluster.internal": "[]", "10.0.0.7": "[]",
	} {
		if got := fmt.Sprint(ResolveService(catalog, host)); got != want {
			t.Errorf("%s: %s, want %s", host, got, want)
		}
	}
}
