package ingresssetup

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/server/api"
)

func TestReport(t *testing.T) {
	resolves := func(f *facts, address string) { f.resolved = []netip.Addr{netip.MustParseAddr(address)} }
	public := func(f *facts) { f.settings.Domain, f.settings.Email = "example.org", "a@example.org" }
	entry := func(f *facts, i int, protocol, problem string) {
		f.nodes[i].proxy.Entries = []route.EntryPointState{{Name: "x", Protocol: protocol, Error: problem}}
	}
	for name, c := range map[string]struct {
		edit      func(*facts)
		want, not string // want has one expectation per line
	}{
		"working": {func(*facts) {}, "serving on nodes a, b.\npassed: *.home.lan resolves to the ingress\npassed: The check connected to all\ntodo: Trust the internal CA\nhost: shop.home.lan", "failed"},
		"no record": {func(f *facts) { f.resolved, f.lookupErr = nil, &net.DNSError{IsNotFound: true} },
			"todo: DNS has no record for *.home.lan. Point *.home.lan, or each host name, to 10.0.0.1, 10.0.0.2.", "resolves"},
		"no resolver":  {func(f *facts) { f.resolved, f.lookupErr = nil, &net.DNSError{IsTimeout: true} }, "todo: DNS could not be checked", "resolves"},
		"wrong record": {func(f *facts) { resolves(f, "10.0.0.9") }, "todo: *.home.lan resolves to 10.0.0.9, where the ingress does not serve", "failed"},
		"behind a router": {func(f *facts) { public(f); resolves(f, "203.0.113.7") },
			"Make sure that this is your router's address\nforward TCP port 80 to 10.0.0.1:80, and 443 to 10.0.0.1:443", "Trust"},
		"private record of a public name": {public, "which Let's Encrypt cannot reach", "resolves to the ingress"},
		"public nodes": {func(f *facts) { public(f); f.nodes[0].Address = "203.0.113.7"; resolves(f, "203.0.113.7") },
			"passed: *.example.org resolves to the ingress", "forward"},
		"no CA":       {func(f *facts) { f.settings.Domain = "" }, "todo: Your host names get no certificates yet", "Trust"},
		"unreachable": {func(f *facts) { f.unreachable = []string{"10.0.0.2:443"} }, "todo: The check could not connect to 10.0.0.2:443", "connected"},
		"firewall": {func(f *facts) { f.nodes[1].proxy.Blocked = []route.FirewallBlock{{Command: "ufw allow 80"}} },
			"todo: Open the firewall of node b: run `ufw allow 80`", "failed"},
		"port in use": {func(f *facts) { entry(f, 1, "http", "in use") }, "serving on node a.\nfailed: Node b cannot open", "10.0.0.2"},
		"no response": {func(f *facts) { f.nodes[1].err = errors.New("timeout") }, "failed: The ingress on node b does not respond", "a, b"},
		"pending":     {func(f *facts) { f.nodes[1].State = api.IngressPending }, "failed: The settings have not taken effect on node b", "a, b"},
		"down":        {func(f *facts) { f.nodes[1].State = api.IngressDown }, "note: The settings have not reached node b", "failed"},
		"nobody follows": {func(f *facts) { f.nodes[0].State, f.nodes[1].State = api.IngressOutdated, api.IngressOverridden },
			"failed: No running client node\nversion of node a is too old\nfile of node b overrides", "is serving"},
		"virtual IP": {func(f *facts) {
			f.settings.VirtualIP = "10.0.0.5/24"
			entry(f, 0, "ip", "")
			entry(f, 1, "ip", "no interface")
		},
			"passed: Node a holds the virtual IP 10.0.0.5\nnote: Node b cannot take over", "failed"},
		"unheld virtual IP": {func(f *facts) { f.settings.VirtualIP = "10.0.0.5/24" }, "failed: No node holds the virtual IP 10.0.0.5", "passed: Node"},
		"routes": {func(f *facts) {
			f.settings.HTTPSPort = 8443
			f.nodes[0].proxy.Routes = []route.RouterState{{Protocol: route.HTTP, Rule: "Host(`web`) || Host(`web.home.lan`) || Host(`web.ingress.cluster.internal`)"}}
		}, "[https://web.home.lan:8443]", "cluster up"},
		"disabled": {func(f *facts) { f.settings.Enabled = false }, "The ingress is disabled", "todo"},
	} {
		f := facts{settings: api.IngressSettings{Enabled: true, Domain: "home.lan"}, probed: 4, nodes: []node{
			{IngressNode: api.IngressNode{Name: "a", Address: "10.0.0.1", State: api.IngressCurrent}},
			{IngressNode: api.IngressNode{Name: "b", Address: "10.0.0.2", State: api.IngressCurrent}},
		}}
		resolves(&f, "10.0.0.1")
		c.edit(&f)
		r := f.report()
		got := fmt.Sprintln(r.Summary, r.URLs)
		for kind, lines := range map[string][]string{"failed": r.Failures, "passed": r.Passed, "note": r.Notes, "todo": r.Todo} {
			for _, line := range lines {
				got += kind + ": " + line + "\n"
			}
		}
		for want := range strings.SplitSeq(c.want, "\n") {
			if !strings.Contains(got, want) || strings.Contains(got, c.not) {
				t.Errorf("%s: want %q without %q, got:\n%s", name, want, c.not, got)
			}
		}
	}
}

func TestParseTCP(t *testing.T) {
	for items, want := range map[string]string{
		"pg=5432,old = 0": "map[old:0 pg:5432]", "5432": "use NAME=PORT", "=1": "use NAME=PORT", "pg=65536": "use NAME=PORT", "pg=1,pg=2": "given twice",
	} {
		if got := fmt.Sprint(ParseTCP(strings.Split(items, ","))); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", items, got, want)
		}
	}
}

func FuzzParseTCP(f *testing.F) {
	for _, seed := range []string{"pg=5432", " a = 0", "a=b=1", "=", "a=-1"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, item string) {
		ports, _ := ParseTCP([]string{item})
		for name, port := range ports {
			if again, err := ParseTCP([]string{fmt.Sprintf("%s=%d", name, port)}); err != nil || len(again) != 1 || again[name] != port || port > 65535 {
				t.Errorf("%q gives %v, which is read back as %v, %v", item, ports, again, err)
			}
		}
	})
}
