package nodedns

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/cluster/cluster/agent/dns"
	"github.com/cluster/cluster/agent/internal/agenttest"
	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/cluster"
)

// While the node's DNS server listens on all addresses, Docker containers query it, and the server
// for allocations still answers on its own address.
func TestAllocationDNSSharesPortWithWildcardListener(t *testing.T) {
	catalogWith := func(address string) func() *cluster.Catalog {
		catalog := cluster.NewCatalog([]cluster.Member{{State: cluster.MemberAlive, Record: cluster.Record{Node: cluster.ID{1}, Endpoints: []cluster.Endpoint{
			{Namespace: "default", Service: "web", Address: netip.MustParseAddr(address), Port: 80, Passing: true}}}}})
		return func() *cluster.Catalog { return catalog }
	}
	run := func(c dns.Config) *dns.Server {
		t.Helper()
		s, err := dns.Open(c)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- s.Run(ctx) }()
		t.Cleanup(func() {
			cancel()
			if err := <-done; err != nil {
				t.Error(err)
			}
		})
		return s
	}
	node := &Server{Server: run(dns.Config{Listen: []string{"0.0.0.0:0"}, Catalog: catalogWith("10.0.0.1")})}
	port := node.Addresses()[0].(*net.TCPAddr).Port
	node.cfg.Address = fmt.Sprint("0.0.0.0:", port)
	at := func(host string) string { return net.JoinHostPort(host, fmt.Sprint(port)) }
	run(dns.Config{Listen: []string{at("127.0.0.2")}, Catalog: catalogWith("10.0.0.2"), Left: node.SocketsFor})
	for _, c := range []struct{ network, host, want string }{
		{"tcp", "127.0.0.1", "[10.0.0.1]"}, {"udp", "127.0.0.1", "[10.0.0.1]"}, {"tcp", "127.0.0.2", "[10.0.0.2]"}, {"udp", "127.0.0.2", "[10.0.0.2]"}} {
		resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, c.network, at(c.host))
		}}
		if got, err := resolver.LookupNetIP(t.Context(), "ip4", "web.cluster.internal."); fmt.Sprint(got) != c.want {
			t.Errorf("%s by %s says %v, %v; want %s", c.host, c.network, got, err, c.want)
		}
	}
	if other, err := net.Listen("tcp", at("0.0.0.0")); err == nil {
		other.Close()
		t.Error("another process can bind the port of the node's DNS server")
	}
	for _, c := range []struct {
		listens, address string
		want             bool
	}{{"0.0.0.0:53", "10.0.0.5:53", true}, {"[::]:53", "10.0.0.5:53", true}, {"10.0.0.5:53", "10.0.0.5:53", true}, {"10.0.0.5:53", "172.17.0.1:53", false}, {"0.0.0.0:8600", "10.0.0.5:53", false}} {
		if got := Covers(c.listens, c.address); got != c.want {
			t.Errorf("%s covers %s: %t, want %t", c.listens, c.address, got, c.want)
		}
	}
}

// The previous agent's socket must not block a new configuration.
func TestOpenReplacesInheritedSocketWithWildcard(t *testing.T) {
	before, err := net.Listen("tcp", fmt.Sprint("127.0.0.2:", agenttest.FreePort(t)))
	if err != nil {
		t.Fatal(err)
	}
	left, err := before.(*net.TCPListener).File()
	if err != nil {
		t.Fatal(err)
	}
	held := &Sockets{logger: slog.New(slog.DiscardHandler), inherited: supervise.Sockets{"tcp " + before.Addr().String(): {left}},
		hold: func(_ context.Context, all []supervise.InheritedSocket) error { // the supervisor has a copy too
			if len(all) == 0 {
				return before.Close()
			}
			return nil
		}}
	port := before.Addr().(*net.TCPAddr).Port
	node, err := Open(Config{Address: fmt.Sprint("0.0.0.0:", port), Catalog: func() *cluster.Catalog { return cluster.NewCatalog(nil) }, Sockets: held})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	if at := node.Addresses()[0].String(); !strings.HasSuffix(at, fmt.Sprint(":", port)) {
		t.Errorf("DNS listens on %s, want port %v", at, port)
	}
}
