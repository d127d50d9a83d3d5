package portforward

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

func TestOnlyTheAllocationIsADestination(t *testing.T) {
	own := []netip.Addr{netip.MustParseAddr("192.0.2.7")}
	ports := []cluster.AllocatedPort{
		{Label: "db", HostIP: "192.0.2.1", Value: 20001, To: 5432},
		{Label: "admin", HostIP: "192.0.2.2", Value: 9000, Named: true},
		{Label: "api", HostIP: "192.0.2.1", Value: 4646},
	}
	published := []driver.PublishedPort{{Host: netip.MustParseAddrPort("192.0.2.2:9000"), Port: 80}, {Host: netip.MustParseAddrPort("0.0.0.0:20001"), Port: 5432}}
	bridge := work.AllocNetworks{Ports: ports, Upstreams: []uint16{6379}, Isolated: []driver.TaskNetwork{{Namespace: "ns", Addresses: own}}}
	host := work.AllocNetworks{Ports: ports, Host: true}
	engine := work.AllocNetworks{Ports: ports, Isolated: []driver.TaskNetwork{{Namespace: "ns", Published: published}}}
	rootless := work.AllocNetworks{Ports: ports, Isolated: []driver.TaskNetwork{{Namespace: "closed", Published: published}}}
	for _, c := range []struct {
		networks   work.AllocNetworks
		port, want string
	}{
		{bridge, "db", "ns/127.0.0.1:5432 ns/192.0.2.7:5432 ns/[::1]:5432"},
		{bridge, "4646", "ns/127.0.0.1:4646 ns/192.0.2.7:4646 ns/[::1]:4646"},
		{bridge, "22", "ns/127.0.0.1:22 ns/192.0.2.7:22 ns/[::1]:22"},
		{bridge, "6379", "it is an upstream"},
		{bridge, "0", "it is neither a port number"},
		{bridge, "65536", "it is neither a port number"},
		{bridge, "192.0.2.9:80", "it is neither a port number nor a port label of the allocation, and its ports are db (5432), admin (9000), api (4646)"},
		{host, "db", "/192.0.2.1:20001 /127.0.0.1:20001 /[::1]:20001"},
		{host, "5432", "/192.0.2.1:20001 /127.0.0.1:20001 /[::1]:20001"},
		{host, "9000", "/192.0.2.2:9000"},
		{host, "22", "on the host network, only the ports in the job's network block"},
		{host, "api", "it is a port of the node's agent"},
		{engine, "admin", "ns/127.0.0.1:80 ns/[::1]:80"},
		{rootless, "80", "/192.0.2.2:9000"},
		{rootless, "db", "/127.0.0.1:20001"},
		{rootless, "22", "the node's agent cannot enter"},
	} {
		all, err := destinations(c.networks, c.port, []int{4646}, func(namespace string) bool { return namespace == "ns" })
		var got []string
		for _, d := range all {
			got = append(got, d.namespace+"/"+d.address.String())
		}
		if strings.Join(got, " ") != c.want && (err == nil || !strings.HasPrefix(err.Error(), c.want)) {
			t.Errorf("port %s of %+v: got %q, %v, want %q", c.port, c.networks, got, err, c.want)
		}
	}
}
