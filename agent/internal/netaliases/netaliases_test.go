package netaliases

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func address(host byte) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, host}) }

// member returns the endpoint of the allocation at 10.0.0.host in the default namespace.
func member(host byte, network string, readiness cluster.NetworkReadiness, aliases ...string) cluster.NetworkEndpoint {
	return cluster.NetworkEndpoint{Alloc: cluster.ID{host}, Namespace: "default", Network: network, Aliases: aliases,
		Addresses: []netip.Addr{address(host)}, Readiness: readiness}
}

func node(id byte, state cluster.MemberState, endpoints ...cluster.NetworkEndpoint) cluster.Member {
	return cluster.Member{State: state, Record: cluster.Record{Node: cluster.ID{id}, NetworkEndpoints: endpoints}}
}

var shop = cluster.NetworkName{Namespace: "default", Name: "shop"}

const (
	idle    = cluster.NetworkClientOnly
	running = cluster.NetworkRunning
	ready   = cluster.NetworkReady
)

func TestResolve(t *testing.T) {
	foreign, named := member(40, "shop", ready, "db", "secret"), member(30, "shop", ready)
	foreign.Namespace, named.Hostname = "other", "broker"
	table := New(Input{Self: cluster.ID{1},
		Local: []cluster.NetworkEndpoint{member(5, "shop", idle, "web"), member(5, "proxy", idle, "app"), member(6, "blog", ready)},
		Catalog: cluster.NewCatalog([]cluster.Member{node(2, cluster.MemberAlive, foreign, named, member(2, "shop", ready, "web", "app"),
			member(10, "shop", ready, "db", "db.example.com"), member(11, "shop", running, "db"), member(12, "shop", idle, "db"),
			member(20, "blog", ready, "db"), member(21, "proxy", ready, "db"))}),
		Declared: []cluster.NetworkAlias{{Network: shop, Alias: "cache"}, {Network: cluster.NetworkName{Namespace: "default", Name: "unused"}, Alias: "x"}},
	})
	table.SetVirtualIPs(func(a cluster.NetworkAlias) netip.Addr {
		vip, _ := netip.ParseAddr(map[string]string{"shop/db": "169.254.64.1", "blog/db": "169.254.64.2", "proxy/db": "169.254.64.3",
			"shop/cache": "169.254.64.4", "shop/web": "169.254.64.5"}[a.Network.Name+"/"+a.Alias])
		return vip
	})
	for _, c := range []struct {
		why        string
		client     byte
		name, want string
	}{
		{"the first network wins", 5, "db", "[169.254.64.1]"},
		{"same alias in another network", 6, "db", "[169.254.64.2]"},
		{"qualified", 5, "db.proxy", "[169.254.64.3]"},
		{"not a member", 6, "db.shop", "unknown"},
		{"not a member", 6, "web", "unknown"},
		{"another namespace", 5, "secret", "unknown"},
		{"only declared", 5, "cache", "[169.254.64.4]"},
		{"no virtual IP", 5, "db.example.com", "[10.0.0.10]"},
		{"own alias before it runs", 5, "web", "[10.0.0.5 10.0.0.2] own"},
		{"own alias in a later network", 5, "app", "[10.0.0.5] own"},
		{"all running members", 5, "tasks.db", "[10.0.0.10 10.0.0.11]"},
		{"no running member", 5, "tasks.cache.shop", "[]"},
		{"host name", 5, "broker", "[10.0.0.30]"},
		{"the result of Reverse", 5, table.Client(address(5)).Reverse(address(12)), "[10.0.0.12]"},
		{"Reverse of a non-member", 5, table.Client(address(5)).Reverse(address(20)), "unknown"},
	} {
		addresses, own, known := table.Client(address(c.client)).Resolve(c.name)
		got := fmt.Sprint(addresses) + map[bool]string{true: " own"}[own]
		if !known {
			got = "unknown"
		}
		if got != c.want {
			t.Errorf("%s: %q resolves to %s, want %s", c.why, c.name, got, c.want)
		}
	}
	if table.Client(address(10)) != nil {
		t.Error("an allocation on another node is a client")
	}
	if got := fmt.Sprint(table.Aliases()); strings.Contains(got, "unused") {
		t.Errorf("a network without a local member has aliases: %s", got)
	}
	if got, want := fmt.Sprint(table.Members()[shop]), "[10.0.0.2 10.0.0.5 10.0.0.10 10.0.0.11 10.0.0.12 10.0.0.30]"; got != want {
		t.Errorf("members are %s, want %s", got, want)
	}
}

func TestBackends(t *testing.T) {
	db := func(host byte, readiness cluster.NetworkReadiness) cluster.NetworkEndpoint {
		return member(host, "shop", readiness, "db")
	}
	const alive, dead = cluster.MemberAlive, cluster.MemberDead
	leader := cluster.Member{State: alive, Record: cluster.Record{Node: cluster.ID{9}, Server: true, Down: []cluster.ID{{2}}}}
	for name, c := range map[string]struct {
		nodes []cluster.Member
		want  string
	}{
		"ready before running":     {[]cluster.Member{node(2, alive, db(2, running), db(3, ready), db(4, ready))}, "[10.0.0.3 10.0.0.4]"},
		"running if none is ready": {[]cluster.Member{node(2, alive, db(2, running), db(3, idle))}, "[10.0.0.2]"},
		"starting or stopping":     {[]cluster.Member{node(2, alive, db(2, idle))}, "[]"},
		"suspect node":             {[]cluster.Member{node(2, dead, db(2, ready)), node(3, alive, db(3, running))}, "[10.0.0.3]"},
		"only a suspect node":      {[]cluster.Member{node(2, dead, db(2, ready))}, "[10.0.0.2]"},
		"lost node":                {[]cluster.Member{node(2, dead, db(2, ready)), leader}, "[]"},
		"outdated own record":      {[]cluster.Member{node(1, alive, db(2, ready))}, "[]"},
	} {
		alias := cluster.NetworkAlias{Network: shop, Alias: "db"}
		table := New(Input{Self: cluster.ID{1}, Catalog: cluster.NewCatalog(c.nodes), Local: []cluster.NetworkEndpoint{member(100, "shop", ready)},
			Declared: []cluster.NetworkAlias{alias}})
		if got := fmt.Sprint(table.Forwarding(alias).Backends); got != c.want {
			t.Errorf("%s: backends are %s, want %s", name, got, c.want)
		}
	}
}

func TestDNSRoundRobin(t *testing.T) {
	direct := func(host byte, readiness cluster.NetworkReadiness, alias string) cluster.NetworkEndpoint {
		e := member(host, "shop", readiness, alias)
		e.DNSRR = true
		return e
	}
	table := New(Input{Self: cluster.ID{1}, Local: []cluster.NetworkEndpoint{member(5, "shop", ready)},
		Catalog: cluster.NewCatalog([]cluster.Member{node(2, cluster.MemberAlive, direct(10, ready, "proxy"), direct(11, ready, "proxy"),
			direct(12, idle, "proxy"), direct(20, idle, "starting"), member(30, "shop", ready, "db"))})})
	table.SetVirtualIPs(func(a cluster.NetworkAlias) netip.Addr {
		return netip.AddrFrom4([4]byte{169, 254, 64, byte(len(a.Alias))})
	})
	client := table.Client(address(5))
	for name, want := range map[string]string{"proxy": "[10.0.0.10 10.0.0.11]", "starting": "[10.0.0.20]", "db": "[169.254.64.2]"} {
		if got, _, _ := client.Resolve(name); fmt.Sprint(got) != want {
			t.Errorf("%q resolves to %s, want %s", name, got, want)
		}
	}
	if got := client.Reverse(netip.MustParseAddr("169.254.64.2")); got != "db.shop" {
		t.Errorf("the virtual IP has the name %q, want db.shop", got)
	}
}

func TestFixedAddresses(t *testing.T) {
	fixed := netip.MustParseAddr("172.29.5.10")
	next, old := member(10, "shop", running, "db"), member(11, "shop", ready, "db")
	next.Fixed, old.Fixed, old.DNSRR = fixed, fixed, true
	table := New(Input{Self: cluster.ID{1}, Local: []cluster.NetworkEndpoint{member(5, "shop", ready)},
		Catalog: cluster.NewCatalog([]cluster.Member{node(2, cluster.MemberAlive, next, old)})})
	var got []netip.Addr
	for fixed, actual := range table.FixedAddresses(shop) {
		got = append(got, fixed, actual)
	}
	if want := "[172.29.5.10 10.0.0.11 172.29.5.10 10.0.0.10]"; fmt.Sprint(got) != want {
		t.Errorf("fixed addresses are %s, want %s", got, want)
	}
	client := table.Client(address(5))
	for _, name := range []string{"db", "tasks.db", client.Reverse(fixed)} {
		if got, _, _ := client.Resolve(name); fmt.Sprint(got) != "[172.29.5.10]" {
			t.Errorf("%q resolves to %s, want the fixed address", name, got)
		}
	}
}
