package dns_test

import (
	"net/netip"
	"testing"

	upstream "github.com/miekg/dns"

	"github.com/cluster/cluster/agent/dns"
	"github.com/cluster/cluster/agent/internal/netaliases"
	"github.com/cluster/cluster/cluster"
)

func TestAliasBlockRecords(t *testing.T) {
	own := netip.MustParseAddr("10.1.0.9")
	table := netaliases.New(netaliases.Input{Catalog: cluster.NewCatalog(nil), Local: []cluster.NetworkEndpoint{{
		Namespace: "shop", Network: "kube", Domain: "cluster.local", Hostname: "db-0", Addresses: []netip.Addr{own}, Readiness: cluster.NetworkReady,
		Blocks:  []cluster.PublishedAlias{{Name: "db", Headless: true, Ports: []cluster.PublishedPort{{TransportPort: cluster.TransportPort{Port: 80}, Name: "sql", To: 5432}}}},
		Targets: map[string]string{"far": "example.com", "node": "node1.node.cluster.internal", "near": "db.shop.svc.cluster.local", "twice": "near", "gone": "x.cluster.local", "loop": "loop"},
	}}})
	resolver := startResolver(t, respondWith(upstream.RcodeSuccess, "@ 60 IN A 192.0.2.7"))
	srv := startServer(t, func(c *dns.Config) {
		c.Aliases = func(netip.Addr) dns.AliasResolver { return table.Client(own) }
		c.Upstreams = func() []string { return []string{resolver.address} }
	}, member(1))
	for _, c := range []struct {
		name  string
		qtype uint16
		want  string
	}{
		{"DB.shop.svc.cluster.local.", upstream.TypeA, "NOERROR A 10.1.0.9"},
		{"db.shop.svc.cluster.local.", upstream.TypeAAAA, "NOERROR /SOA"},
		{"db.shop.svc.cluster.local.", upstream.TypeTXT, "NOERROR /SOA"},
		{"example.com.svc.cluster.local.", upstream.TypeTXT, "NXDOMAIN /SOA"},
		{"_sql._tcp.db.", upstream.TypeSRV, "NOERROR SRV 1 1 5432 db-0.db. +db-0.db. A 10.1.0.9"},
		{"9.0.1.10.in-addr.arpa.", upstream.TypePTR, "NOERROR PTR db-0.db.shop.svc.cluster.local."},
		{"far.", upstream.TypeCNAME, "NOERROR CNAME example.com."},
		{"far.shop.svc.cluster.local.", upstream.TypeA, "NOERROR A 192.0.2.7 CNAME example.com."},
		{"node.", upstream.TypeA, "NOERROR A 10.0.0.1 CNAME node1.node.cluster.internal."},
		{"twice.", upstream.TypeA, "NOERROR A 10.1.0.9 CNAME db.shop.svc.cluster.local. CNAME near."},
		{"gone.", upstream.TypeA, "NXDOMAIN CNAME x.cluster.local. /SOA"},
		{"loop.", upstream.TypeA, "SERVFAIL"},
	} {
		for _, network := range []string{"udp", "tcp"} {
			if got := formatResponse(srv.query(t, network, c.name, c.qtype)); got != c.want {
				t.Errorf("%s %s over %s: got %q, want %q", c.name, upstream.TypeToString[c.qtype], network, got, c.want)
			}
		}
	}
	if n := resolver.queries.Load(); n != 1 {
		t.Errorf("%d queries were forwarded, want only the one for the external target", n)
	}
}
