package dns_test

import (
	"net/netip"
	"sync/atomic"
	"testing"

	upstream "github.com/miekg/dns"

	"github.com/cluster/cluster/agent/dns"
)

// fixedAliases resolves two names to the same addresses.
type fixedAliases []netip.Addr

func (f fixedAliases) Resolve(name string) ([]netip.Addr, bool, bool) {
	return f, true, name == "shop_db" || name == "mail.example.com"
}

func (f fixedAliases) Reverse(a netip.Addr) string {
	return map[netip.Addr]string{f[0]: "member.shop"}[a]
}

func TestAliasesAreAnsweredOnlyToMembers(t *testing.T) {
	var isMember atomic.Bool
	isMember.Store(true)
	aliases := fixedAliases{netip.MustParseAddr("10.1.0.9"), netip.MustParseAddr("10.1.0.2")}
	srv := startServer(t, func(c *dns.Config) {
		c.Aliases = func(netip.Addr) dns.AliasResolver {
			if isMember.Load() {
				return aliases
			}
			return nil
		}
	})
	for _, c := range []struct {
		name  string
		qtype uint16
		want  string // without upstreams, other names are refused
	}{
		{"Shop_DB.", upstream.TypeA, "NOERROR A 10.1.0.2 A 10.1.0.9"},
		{"shop_db.", upstream.TypeAAAA, "NOERROR /SOA"},
		{"shop_db.", upstream.TypeMX, "NOERROR /SOA"},
		{"mail.example.com.", upstream.TypeA, "NOERROR A 10.1.0.2 A 10.1.0.9"},
		{"mail.example.com.", upstream.TypeTXT, "REFUSED"},
		{"other.", upstream.TypeA, "REFUSED"},
		{"9.0.1.10.in-addr.arpa.", upstream.TypePTR, "NOERROR PTR member.shop."},
		{"8.0.1.10.in-addr.arpa.", upstream.TypePTR, "REFUSED"},
	} {
		for _, network := range []string{"udp", "tcp"} {
			if got := formatResponse(srv.query(t, network, c.name, c.qtype)); got != c.want {
				t.Errorf("%s %s over %s: got %q, want %q", c.name, upstream.TypeToString[c.qtype], network, got, c.want)
			}
		}
	}
	for range 4 {
		if first := srv.query(t, "udp", "shop_db.", upstream.TypeA).Answer[0].(*upstream.A).A.String(); first != "10.1.0.9" {
			t.Errorf("the first address is %s, want the pinned one", first)
		}
	}
	isMember.Store(false)
	if got := formatResponse(srv.query(t, "udp", "shop_db.", upstream.TypeA)); got != "REFUSED" {
		t.Errorf("a non-member got %q, want REFUSED", got)
	}
}
