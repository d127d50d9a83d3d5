package dns_test

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	upstream "github.com/miekg/dns"

	"github.com/cluster/cluster/agent/dns"
	"github.com/cluster/cluster/cluster"
)

// withConsul enables Consul's names. A service is in the first of its namespaces, and "planned" is
// declared but has no allocation. The upstream resolver knows every name.
func withConsul(t testing.TB) func(*dns.Config) {
	resolver := startResolver(t, respondWith(upstream.RcodeSuccess, "@ 5 IN TXT forwarded"))
	return func(c *dns.Config) {
		withUpstreams(resolver)(c)
		c.Consul = func(q dns.NamespaceQuery) (string, func(context.Context)) {
			if q.Service == "planned" {
				return "default", nil
			}
			return slices.Max(append(q.Catalog.ServiceNamespaces(q.Service), "")), nil
		}
	}
}

// wantResponses checks lines that consist of a query type, a name and the response. FORWARDED stands
// for the upstream's response, and NODE1 and NODE2 for web's SRV records.
func wantResponses(t *testing.T, srv *testServer, table string) {
	t.Helper()
	expand := strings.NewReplacer("FORWARDED", `NOERROR TXT "forwarded"`, "NODE1", "SRV 1 1 8080 node1.node.consul.", "NODE2", "SRV 1 1 8081 node2.node.consul.",
		"GLUE1", "+node1.node.consul. A 10.0.0.1", "GLUE2", "+node2.node.consul. A 10.0.0.2")
	for line := range strings.Lines(strings.TrimSpace(table)) {
		fields := strings.Fields(line)
		want := expand.Replace(strings.Join(fields[2:], " "))
		for _, network := range []string{"udp", "tcp"} {
			if got := formatResponse(srv.query(t, network, fields[1], upstream.StringToType[fields[0]])); got != want {
				t.Errorf("%s %s over %s:\n got %s\nwant %s", fields[0], fields[1], network, got, want)
			}
		}
	}
}

func TestConsulNames(t *testing.T) {
	members := demoMembers()
	members[0].Datacenter, members[1].Datacenter = "dc1", "West"
	wantResponses(t, startServer(t, withConsul(t), members...), `
A    web.service.consul.                     NOERROR A 10.0.0.1 A 10.0.0.2
A    WEB.Service.Consul.                     NOERROR A 10.0.0.1 A 10.0.0.2
AAAA web.service.consul.                     NOERROR /SOA
AAAA db.service.consul.                      NOERROR AAAA fd00::5
SRV  web.service.consul.                     NOERROR NODE1 NODE2 GLUE1 GLUE2
A    v1.web.service.consul.                  NOERROR A 10.0.0.1
A    x.y.web.service.consul.                 NOERROR A 10.0.0.2
A    v3.web.service.consul.                  NXDOMAIN /SOA
A    web.service.dc1.consul.                 NOERROR A 10.0.0.1
A    v2.web.service.west.consul.             NOERROR A 10.0.0.2
A    v1.web.service.west.dc.consul.          NOERROR /SOA
A    web.service.mars.consul.                FORWARDED
SRV  _web._tcp.service.consul.               NOERROR NODE1 NODE2 GLUE1 GLUE2
SRV  _web._udp.service.consul.               NOERROR NODE1 NODE2 GLUE1 GLUE2
SRV  _web._v2.service.consul.                NOERROR NODE2 GLUE2
SRV  _web._v3.service.consul.                NXDOMAIN /SOA
SRV  _web._tcp.service.dc1.consul.           NOERROR NODE1 GLUE1
SRV  _web._tcp.consul.                       NOERROR NODE1 NODE2 GLUE1 GLUE2
SRV  _web._tcp.dc1.consul.                   NOERROR NODE1 GLUE1
A    web.virtual.consul.                     NOERROR A 10.0.0.1 A 10.0.0.2
A    v1.web.virtual.consul.                  FORWARDED
A    api.service.consul.                     NOERROR A 10.0.0.1
A    api.service.team.ns.consul.             NOERROR A 10.0.0.1
A    api.service.team.ns.dc1.dc.consul.      NOERROR A 10.0.0.1
A    api.service.default.ns.consul.          FORWARDED
A    ill.service.consul.                     NOERROR /SOA
A    planned.service.consul.                 NOERROR /SOA
A    node2.node.consul.                      NOERROR A 10.0.0.2
A    node2.node.west.consul.                 NOERROR A 10.0.0.2
A    ac110005.addr.node.consul.              NOERROR A 172.17.0.5
A    node9.node.consul.                      FORWARDED
A    active.vault.service.consul.            FORWARDED
A    web.query.consul.                       FORWARDED
A    web.consul.                             FORWARDED
A    service.consul.                         FORWARDED
A    consul.                                 FORWARDED
A    web.service.notconsul.                  FORWARDED
`)
}

func TestDisabledConsulNamesAreForwarded(t *testing.T) {
	srv := startServer(t, func(c *dns.Config) { withConsul(t)(c); c.Consul = nil }, demoMembers()...)
	wantResponses(t, srv, "A web.service.consul. FORWARDED\nA node1.node.consul. FORWARDED")
}

// Jobs that were written for Consul combine these addresses with published ports. Every SRV target
// resolves, also in the cluster's own zone.
func TestOnlyVirtualConsulNamesHaveVirtualIPs(t *testing.T) {
	inner := netip.MustParseAddrPort("10.180.0.2:80")
	srv := startServer(t, withConsul(t))
	srv.catalog.Store(cluster.NewCatalog([]cluster.Member{member(1,
		cluster.Endpoint{Service: "web", Port: 8080, Inner: inner},
		cluster.Endpoint{Service: "dev", Port: 8081, Inner: inner, Address: netip.MustParseAddr("127.0.0.1")}),
	}).WithVIPs(func(cluster.ServiceName) netip.AddrPort { return netip.MustParseAddrPort("169.254.64.1:80") }))
	wantResponses(t, srv, `
SRV web.service.consul.                    NOERROR NODE1 GLUE1
A   web.virtual.consul.                    NOERROR A 169.254.64.1
SRV web.virtual.consul.                    NOERROR SRV 1 1 80 a9fe4001.addr.node.consul. +a9fe4001.addr.node.consul. A 169.254.64.1
A   a9fe4001.addr.node.consul.             NOERROR A 169.254.64.1
A   a9fe4001.addr.node.cluster.internal.   NOERROR A 169.254.64.1
A   dev.service.consul.                    NOERROR A 10.180.0.2
A   0ab40002.addr.node.consul.             NOERROR A 10.180.0.2
A   0ab40003.addr.node.cluster.internal.   NXDOMAIN /SOA
`)
}

// A query that waits blocks no other, and an answer is not reused for another namespace.
func TestConsulQueryWaitsForItsNamespace(t *testing.T) {
	var namespace atomic.Value
	namespace.Store("default")
	waiting, proceed := make(chan struct{}), make(chan struct{})
	srv := startServer(t, func(c *dns.Config) {
		c.Near = func(netip.Addr) bool { return false }
		c.Consul = func(q dns.NamespaceQuery) (string, func(context.Context)) {
			if q.Service == "web" {
				return namespace.Load().(string), nil
			}
			return namespace.Load().(string), func(context.Context) { waiting <- struct{}{}; <-proceed }
		}
	}, demoMembers()...)
	for _, network := range []string{"udp", "tcp"} {
		namespace.Store("default")
		got := make(chan string)
		go func() { got <- formatResponse(srv.query(t, network, "api.service.consul.", upstream.TypeA)) }()
		<-waiting
		wantResponses(t, srv, "A web.service.consul. NOERROR A 10.0.0.1 A 10.0.0.2")
		namespace.Store("team")
		wantResponses(t, srv, "A web.service.consul. NOERROR /SOA")
		proceed <- struct{}{}
		if response := <-got; response != "NOERROR A 10.0.0.1" {
			t.Errorf("over %s: %s, want NOERROR A 10.0.0.1", network, response)
		}
	}
}

// Public resolvers allow caching NXDOMAIN for .consul for a day.
func TestUnknownConsulNamesAreNotCachedByClients(t *testing.T) {
	resolver := startResolver(t, respondWith(upstream.RcodeNameError, ". 86400 IN SOA a. b. 1 2 3 4 86400"))
	srv := startServer(t, func(c *dns.Config) { withConsul(t)(c); withUpstreams(resolver)(c) })
	got := srv.query(t, "udp", "later.service.consul.", upstream.TypeA)
	if got.Rcode != upstream.RcodeNameError || len(got.Ns) != 1 || got.Ns[0].Header().Ttl != 0 {
		t.Errorf("got %v, want NXDOMAIN with TTL 0", got)
	}
}

func FuzzConsulNames(f *testing.F) {
	for _, seed := range []string{"web.service", "_web._v1", "_._.service.dc1", "a.ns.b.dc", "service.ns.ns.dc.dc", "addr.node", "x.addr.node.dc1"} {
		f.Add(seed)
	}
	srv := startServer(f, withConsul(f), demoMembers()...)
	f.Fuzz(func(t *testing.T, prefix string) {
		m := new(upstream.Msg).SetQuestion(prefix+".consul.", upstream.TypeSRV)
		if packet, err := m.Pack(); err != nil || len(packet) > 255 {
			return
		}
		if got := srv.exchange(t, "udp", m); got.Rcode != upstream.RcodeSuccess && got.Rcode != upstream.RcodeNameError {
			t.Errorf("%q: %v, want NOERROR or NXDOMAIN", prefix, got)
		}
	})
}
