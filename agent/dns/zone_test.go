package dns_test

import (
	"net/netip"
	"strings"
	"testing"

	upstream "github.com/miekg/dns"

	"github.com/cluster/cluster/agent/dns"
	"github.com/cluster/cluster/cluster"
)

// demoMembers returns two nodes with web, one with db in a container and on IPv6, and a job in
// another namespace.
func demoMembers() []cluster.Member {
	failing := member(4, cluster.Endpoint{Service: "ill", Port: 1})
	failing.Endpoints[0].Passing = false
	return []cluster.Member{
		member(1, cluster.Endpoint{Service: "web", Port: 8080, Tags: []string{"v1"}}, cluster.Endpoint{Service: "api", Namespace: "team", Port: 9000}),
		member(2, cluster.Endpoint{Service: "Web", Port: 8081, Tags: []string{"V2", "x.y"}}),
		member(3, cluster.Endpoint{Service: "db", Port: 5432, Address: netip.MustParseAddr("172.17.0.5")}, cluster.Endpoint{Service: "db", Port: 5433, Address: netip.MustParseAddr("fd00::5")}),
		failing,
	}
}

// nameTable lists the query type, name and expected response for demoMembers.
const nameTable = `
A    web.cluster.internal.                    NOERROR A 10.0.0.1 A 10.0.0.2
AAAA web.cluster.internal.                    NOERROR /SOA
A    WEB.Cluster.Internal.                    NOERROR A 10.0.0.1 A 10.0.0.2
SRV  web.cluster.internal.                    NOERROR SRV 1 1 8080 node1.node.cluster.internal. SRV 1 1 8081 node2.node.cluster.internal. +node1.node.cluster.internal. A 10.0.0.1 +node2.node.cluster.internal. A 10.0.0.2
SRV  _web._tcp.cluster.internal.              NOERROR SRV 1 1 8080 node1.node.cluster.internal. SRV 1 1 8081 node2.node.cluster.internal. +node1.node.cluster.internal. A 10.0.0.1 +node2.node.cluster.internal. A 10.0.0.2
A    _web._tcp.cluster.internal.              NOERROR /SOA
SRV  _api._udp.team.ns.cluster.internal.      NOERROR SRV 1 1 9000 node1.node.cluster.internal. +node1.node.cluster.internal. A 10.0.0.1
SRV  _no._tcp.cluster.internal.               NXDOMAIN /SOA
SRV  web._tcp.cluster.internal.               NXDOMAIN /SOA
A    _tcp.cluster.internal.                   NOERROR /SOA
TXT  web.cluster.internal.                    NOERROR /SOA
ANY  web.cluster.internal.                    NOERROR HINFO "RFC8482" ""
ANY  no.cluster.internal.                     NXDOMAIN /SOA
A    web.default.ns.cluster.internal.         NOERROR A 10.0.0.1 A 10.0.0.2
A    api.cluster.internal.                    NXDOMAIN /SOA
A    api.team.ns.cluster.internal.            NOERROR A 10.0.0.1
A    team.ns.cluster.internal.                NOERROR /SOA
A    none.ns.cluster.internal.                NXDOMAIN /SOA
A    ns.cluster.internal.                     NOERROR /SOA
A    v1.tag.web.cluster.internal.             NOERROR A 10.0.0.1
A    v2.tag.web.default.ns.cluster.internal.  NOERROR A 10.0.0.2
A    x.y.tag.web.cluster.internal.            NOERROR A 10.0.0.2
A    v3.tag.web.cluster.internal.             NXDOMAIN /SOA
A    tag.web.cluster.internal.                NOERROR /SOA
A    a.web.cluster.internal.                  NXDOMAIN /SOA
A    ill.cluster.internal.                    NOERROR /SOA
A    no.cluster.internal.                     NXDOMAIN /SOA
A    node2.node.cluster.internal.             NOERROR A 10.0.0.2
AAAA node2.node.cluster.internal.             NOERROR /SOA
A    00024200-0000-0000-0000-000000000000.node.cluster.internal. NOERROR A 10.0.0.2
A    node9.node.cluster.internal.             NXDOMAIN /SOA
A    node.cluster.internal.                   NOERROR /SOA
A    addr.node.cluster.internal.              NOERROR /SOA
A    ac110005.addr.node.cluster.internal.     NOERROR A 172.17.0.5
A    ac110006.addr.node.cluster.internal.     NXDOMAIN /SOA
A    zz.addr.node.cluster.internal.           NXDOMAIN /SOA
A    db.cluster.internal.                     NOERROR A 172.17.0.5
AAAA db.cluster.internal.                     NOERROR AAAA fd00::5
SRV  db.cluster.internal.                     NOERROR SRV 1 1 5432 ac110005.addr.node.cluster.internal. SRV 1 1 5433 fd000000000000000000000000000005.addr.node.cluster.internal. +ac110005.addr.node.cluster.internal. A 172.17.0.5 +fd000000000000000000000000000005.addr.node.cluster.internal. AAAA fd00::5
NS   cluster.internal.                        NOERROR NS 00014200-0000-0000-0000-000000000000.node.cluster.internal. +00014200-0000-0000-0000-000000000000.node.cluster.internal. A 10.0.0.1
SOA  cluster.internal.                        NOERROR SOA
A    cluster.internal.                        NOERROR /SOA
PTR  1.0.0.10.in-addr.arpa.                   NOERROR PTR node1.node.cluster.internal.
PTR  5.0.17.172.in-addr.arpa.                 NOERROR PTR db.cluster.internal.
PTR  5.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.d.f.ip6.arpa. NOERROR PTR db.cluster.internal.
A    1.0.0.10.in-addr.arpa.                   NOERROR /SOA
PTR  9.0.0.10.in-addr.arpa.                   REFUSED
A    example.com.                             REFUSED
A    notcluster.internal.                     REFUSED
A    internal.                                REFUSED
AXFR cluster.internal.                        REFUSED
`

func TestZoneRecords(t *testing.T) {
	srv := startServer(t, nil, demoMembers()...)
	for line := range strings.Lines(strings.TrimSpace(nameTable)) {
		fields := strings.Fields(line)
		name, want := fields[1], strings.Join(fields[2:], " ")
		for _, network := range []string{"udp", "tcp"} {
			m := srv.query(t, network, name, upstream.StringToType[fields[0]])
			if got := formatResponse(m); got != want {
				t.Errorf("%s %s by %s:\n got %s\nwant %s", fields[0], name, network, got, want)
			}
			if m.Question[0].Name != name {
				t.Errorf("query for %s: the response has the question %s", name, m.Question[0].Name)
			}
			for _, r := range m.Answer {
				if r.Header().Name != name {
					t.Errorf("query for %s: record %s has another name", name, r)
				}
			}
			if addrs := m.Rcode != upstream.RcodeRefused; m.Authoritative != addrs {
				t.Errorf("%s: authoritative is %v, want %v", name, m.Authoritative, addrs)
			}
		}
	}
}

func TestSRVRecordsHaveWeights(t *testing.T) {
	srv := startServer(t, nil, member(1, cluster.Endpoint{Service: "web", Port: 80, Weight: 300}, cluster.Endpoint{Service: "web", Port: 81}))
	want := "NOERROR SRV 1 1 81 node1.node.cluster.internal. SRV 1 300 80 node1.node.cluster.internal. +node1.node.cluster.internal. A 10.0.0.1"
	if got := formatResponse(srv.query(t, "udp", "web.cluster.internal.", upstream.TypeSRV)); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestTTLs(t *testing.T) {
	srv := startServer(t, func(c *dns.Config) { c.TTL = 3e9 }, demoMembers()...)
	if got := srv.query(t, "udp", "web.cluster.internal.", upstream.TypeA).Answer[0].Header().Ttl; got != 3 {
		t.Errorf("TTL = %d, want 3", got)
	}
	for name := range strings.FieldsSeq("no.cluster.internal. ill.cluster.internal.") {
		soa := srv.query(t, "udp", name, upstream.TypeA).Ns[0].(*upstream.SOA)
		if soa.Hdr.Ttl != 1 || soa.Minttl != 1 || soa.Hdr.Name != "cluster.internal." {
			t.Errorf("%s: %v, want the zone's SOA with TTL 1", name, soa)
		}
	}
	none := startServer(t, func(c *dns.Config) { c.TTL = -1 }, demoMembers()...)
	if got := none.query(t, "udp", "web.cluster.internal.", upstream.TypeA).Answer[0].Header().Ttl; got != 0 {
		t.Errorf("TTL = %d, want 0", got)
	}
}

func TestLocalEndpointsComeFirstAndOthersRotate(t *testing.T) {
	var members []cluster.Member
	for n := 1; n <= 5; n++ {
		members = append(members, member(n, cluster.Endpoint{Service: "web", Port: 80}))
	}
	srv := startServer(t, nil, members...)
	second := map[string]bool{}
	for range 100 {
		answer := srv.query(t, "udp", "web.cluster.internal.", upstream.TypeA).Answer
		if len(answer) != 5 || answer[0].(*upstream.A).A.String() != "10.0.0.1" {
			t.Fatalf("answers = %v, want 5 with the local endpoint first", answer)
		}
		second[answer[1].(*upstream.A).A.String()] = true
	}
	if len(second) != 4 {
		t.Errorf("second answers = %v, want all 4 remote endpoints in rotation", second)
	}
}

func TestCatalogChangeTakesEffectImmediately(t *testing.T) {
	srv := startServer(t, nil, demoMembers()...)
	for n := range 50 {
		srv.catalog.Store(cluster.NewCatalog([]cluster.Member{member(n+1, cluster.Endpoint{Service: "web", Port: 80})}))
		want := "NOERROR A " + netip.AddrFrom4([4]byte{10, 0, 0, byte(n + 1)}).String()
		if got := formatResponse(srv.query(t, "udp", "web.cluster.internal.", upstream.TypeA)); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	}
	srv.catalog.Store(nil)
	if got := formatResponse(srv.query(t, "udp", "web.cluster.internal.", upstream.TypeA)); got != "NXDOMAIN /SOA" {
		t.Errorf("without a catalog: %s, want NXDOMAIN", got)
	}
}

func TestCustomZone(t *testing.T) {
	srv := startServer(t, func(c *dns.Config) { c.Zone = "Corp.Example." }, demoMembers()...)
	if got := formatResponse(srv.query(t, "udp", "web.corp.example.", upstream.TypeA)); got != "NOERROR A 10.0.0.1 A 10.0.0.2" {
		t.Error(got)
	}
	if got := formatResponse(srv.query(t, "udp", "web.cluster.internal.", upstream.TypeA)); got != "REFUSED" {
		t.Error(got)
	}
	for _, zone := range []string{".", "a..b", strings.Repeat("a", 64)} {
		if _, err := dns.Open(dns.Config{Zone: zone}); zone != "." && err == nil {
			t.Errorf("invalid zone %q was accepted", zone)
		}
	}
}
