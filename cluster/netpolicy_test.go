package cluster

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"
)

// parseRules parses "allow web api, deny * db". A name with a slash is in another namespace.
func parseRules(text string) *ServiceRules {
	r := &ServiceRules{}
	for line := range strings.SplitSeq(text, ", ") {
		f := strings.Fields(line)
		if len(f) < 3 {
			continue
		}
		rule := ServiceRule{Namespace: DefaultNamespace, SourceNamespace: DefaultNamespace, Source: f[1], Destination: f[2], Action: f[0]}
		if namespace, name, ok := strings.Cut(f[1], "/"); ok {
			rule.SourceNamespace, rule.Source = namespace, name
		}
		if rule.Source == AnyService {
			rule.SourceNamespace = ""
		}
		if f[0] == "lists" {
			r.Upstreams = append(r.Upstreams, rule)
			continue
		}
		r.Rules = rule.Put(r.Rules)
	}
	return r
}

func TestMostSpecificRuleWins(t *testing.T) {
	for _, c := range []struct{ rules, may, not string }{
		{"", "web api", ""},
		{"deny web api", "job api, web db, api web", "web api, Web API"},
		{"deny * *", "", "web api, job db"},
		{"deny * *, allow web *", "web api", "job api"},
		{"deny * *, allow web *, deny * db", "web api", "web db"},
		{"deny * db, allow web db", "web db, job api", "job db, other/web db"},
		{"deny * db, allow other/web db", "other/web db", "web db"},
		{"allow * db, deny web *", "web db, job api", "web api"},
		{"deny web api, allow web api", "web api", ""},
		{"deny * *, lists web api", "web api", "web db"},
		{"deny * api, lists web api", "web api", "job api"},
		{"deny web api, lists web api", "", "web api"},
	} {
		rules := parseRules(c.rules)
		for i, pairs := range []string{c.may, c.not} {
			for pair := range strings.SplitSeq(pairs, ", ") {
				from, to, ok := strings.Cut(pair, " ")
				if !ok {
					continue
				}
				caller := ServiceName{Namespace: DefaultNamespace, Service: from}
				if namespace, name, ok := strings.Cut(from, "/"); ok {
					caller = ServiceName{Namespace: namespace, Service: name}
				}
				if got := rules.MayCall(caller, ServiceName{Namespace: DefaultNamespace, Service: to}); got != (i == 0) {
					t.Errorf("with %q: MayCall(%s, %s) = %t, want %t", c.rules, from, to, got, i == 0)
				}
			}
		}
	}
}

func serviceAt(name string, at ...string) ServiceOffer {
	o := ServiceOffer{ServiceName: ServiceName{Namespace: DefaultNamespace, Service: name}}
	for _, a := range at {
		o.At = append(o.At, netip.MustParseAddrPort(a))
	}
	return o
}

func addresses(all ...string) (list []netip.Addr) {
	for _, a := range all {
		list = append(list, netip.MustParseAddr(a))
	}
	return list
}

// An allocation is reached at its own address and at a host port.
func TestNetworkPolicyCoversEveryAddress(t *testing.T) {
	instances := []ServiceInstance{
		{addresses("10.0.0.2"), []ServiceOffer{serviceAt("web", "10.0.0.2:80", "192.0.2.1:20000")}},
		{addresses("10.0.1.2", "fd00::2"), []ServiceOffer{serviceAt("api", "10.0.1.2:8080", "[fd00::2]:8080", "192.0.2.2:20001"), serviceAt("admin", "10.0.1.2:9090")}},
		{nil, []ServiceOffer{serviceAt("db", "192.0.2.2:5432")}},
		{addresses("10.0.1.3"), []ServiceOffer{serviceAt("worker")}},
	}
	for _, c := range []struct{ rules, from, refused string }{
		{"", "10.0.0.2", ""},
		{"allow * *", "10.0.0.2", ""},
		{"deny web api", "10.0.0.2", "10.0.1.2:8080 [fd00::2]:8080 192.0.2.2:20001 10.0.1.2:22"},
		{"deny web api", "10.0.1.3", ""},
		{"deny web admin", "10.0.0.2", "10.0.1.2:9090 10.0.1.2:22"},
		{"deny * db", "10.0.0.2", "192.0.2.2:5432"},
		{"deny * db, allow worker db", "10.0.1.3", ""},
		{"deny * *, allow worker *", "10.0.0.9", "10.0.0.2:80 10.0.1.2:8080 [fd00::2]:8080 192.0.2.2:20001 10.0.1.2:9090 10.0.1.2:22 192.0.2.2:5432"},
		{"deny * *, allow worker *", "10.0.1.3", ""},
		{"deny * *", "10.0.1.1", ""}, // a node
		{"deny * worker", "10.0.0.2", "10.0.1.3:22"},
	} {
		calls := parseRules(c.rules).Compile(instances, addresses("10.0.0.1", "10.0.1.1"))
		var refused []string
		for _, to := range []string{"10.0.0.2:80", "10.0.1.2:8080", "[fd00::2]:8080", "192.0.2.2:20001", "10.0.1.2:9090", "10.0.1.2:22", "192.0.2.2:22", "192.0.2.2:5432", "10.0.1.3:22"} {
			if calls.Denies(netip.MustParseAddr(c.from), netip.MustParseAddrPort(to)) {
				refused = append(refused, to)
			}
		}
		want := strings.Fields(c.refused)
		if strings.HasPrefix(c.rules, "deny * *, allow") && len(want) > 0 {
			want = append(want, "10.0.1.3:22")
		}
		if got := strings.Join(refused, " "); len(refused) != len(want) || !sameWords(refused, want) {
			t.Errorf("with %q %s is refused %s, want %s", c.rules, c.from, got, strings.Join(want, " "))
		}
	}
}

func sameWords(a, b []string) bool {
	has := map[string]bool{}
	for _, w := range a {
		has[w] = true
	}
	for _, w := range b {
		if !has[w] {
			return false
		}
	}
	return true
}

// The compiled policy agrees with the rules for every pair of services, for random rules.
func TestCompiledPolicyMatchesRules(t *testing.T) {
	names := []string{"a", "b", "c", "d", "*"}
	var instances []ServiceInstance
	for i, name := range names[:4] {
		at := fmt.Sprintf("10.0.0.%d", i+2)
		instances = append(instances, ServiceInstance{addresses(at), []ServiceOffer{serviceAt(name, at+":80")}})
	}
	rng := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		var text []string
		for range rng.IntN(6) {
			text = append(text, fmt.Sprint([]string{"allow", "deny", "lists"}[rng.IntN(3)], " ", names[rng.IntN(5)], " ", names[rng.IntN(5)]))
		}
		rules := parseRules(strings.Join(text, ", "))
		calls := rules.Compile(instances, nil)
		for _, from := range instances {
			for _, to := range instances {
				may := rules.MayCall(from.Offers[0].ServiceName, to.Offers[0].ServiceName)
				for _, port := range []uint16{80, 81} {
					if calls.Denies(from.Addresses[0], netip.AddrPortFrom(to.Addresses[0], port)) == may {
						t.Fatalf("with %q: %s calls %s at port %d: refused %t, want %t", text, from.Offers[0].Service, to.Offers[0].Service, port, may, !may)
					}
				}
			}
		}
	}
}

func TestUpstreamsBecomeAllowRules(t *testing.T) {
	proxy := &SidecarProxy{Upstreams: []Upstream{{DestinationName: "db"}, {DestinationName: "mail", DestinationNamespace: "office"}}}
	job := &Job{ID: "shop", Name: "shop", Namespace: "sales", TaskGroups: []TaskGroup{{Name: "app", Services: []Service{{Name: "${NOMAD_JOB_NAME}-front", Connect: &Connect{SidecarService: &SidecarService{Proxy: proxy}}}, {Name: "plain"}}}}}
	got := fmt.Sprint(job.UpstreamRules())
	if want := "[{sales sales shop-front db allow}]"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

// A gossiped endpoint has only one of the allocation's two addresses.
func TestInstancesOfMembers(t *testing.T) {
	within := AddressRange{IPv4: netip.MustParsePrefix("10.180.0.0/16"), IPv6: netip.MustParsePrefix("fd12:3456:789a::/48")}
	subnet := Subnet{Range: within, AddressRange: AddressRange{IPv4: netip.MustParsePrefix("10.180.3.16/28"), IPv6: netip.MustParsePrefix("fd12:3456:789a:3::/64")}}
	endpoint := func(id byte, name string, inner string) Endpoint {
		return Endpoint{Alloc: ID{id}, Namespace: "default", Service: name, Address: netip.MustParseAddr("192.0.2.1"), Port: 20000 + uint16(id), Inner: netip.MustParseAddrPort(inner)}
	}
	members := []Member{{Record: Record{Node: ID{1}, Tunnel: &Tunnel{Subnet: subnet}, Endpoints: []Endpoint{endpoint(1, "Web", "10.180.3.18:80"), endpoint(1, "worker", "10.180.3.18:0")}}},
		{Record: Record{Node: ID{2}, Endpoints: []Endpoint{endpoint(2, "old", "10.0.0.1:1")}}}}
	instances, nodeAddrs := InstancesOf(members, ID{2}, []Endpoint{endpoint(3, "own", "10.0.0.3:1")})
	want := "[{[10.180.3.18 fd12:3456:789a:3::2] [{{default web } [192.0.2.1:20001 10.180.3.18:80 [fd12:3456:789a:3::2]:80]} {{default worker } [192.0.2.1:20001]}]} {[10.0.0.3] [{{default own } [192.0.2.1:20003 10.0.0.3:1]}]}]"
	if got := fmt.Sprint(instances); got != want {
		t.Errorf("%s, want %s", got, want)
	}
	if got := fmt.Sprint(nodeAddrs); got != "[10.180.3.17 fd12:3456:789a:3::1]" {
		t.Errorf("nodes: %s, want 10.180.3.17 and fd12:3456:789a:3::1", got)
	}
}
