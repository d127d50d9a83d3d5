package netaliases

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// pod returns a member of the network "kube" with the domain cluster.local.
func pod(host byte, namespace string, readiness cluster.NetworkReadiness, blocks ...cluster.PublishedAlias) cluster.NetworkEndpoint {
	e := member(host, "kube", readiness)
	e.Namespace, e.Domain, e.Hostname, e.Blocks = namespace, "cluster.local", fmt.Sprint("pod-", host), blocks
	return e
}

// web returns the alias "web", whose port 80 and node port 30080 lead to a port.
func web(to uint16) cluster.PublishedAlias {
	return cluster.PublishedAlias{Name: "web", Ports: []cluster.PublishedPort{{TransportPort: cluster.TransportPort{Port: 80}, Name: "http", To: to, NodePorts: []uint16{30080}}}}
}

func declared(namespace string, alias cluster.PublishedAlias) cluster.DeclaredAliasBlock {
	return cluster.DeclaredAliasBlock{Network: cluster.NetworkName{Namespace: namespace, Name: "kube"}, Domain: "cluster.local", Alias: alias}
}

func TestLookup(t *testing.T) {
	db, peers := web(5432), cluster.PublishedAlias{Name: "peers", Headless: true, NotReady: true}
	db.Name, db.Headless = "db", true
	client, plain, outsider := pod(5, "shop", ready, web(8080)), pod(22, "data", ready), pod(30, "private", ready, web(80))
	client.Targets, plain.Aliases, outsider.Domain = map[string]string{"mail": "mail.example.com"}, []string{"cache"}, ""
	table := New(Input{Self: cluster.ID{1}, Local: []cluster.NetworkEndpoint{client},
		Catalog: cluster.NewCatalog([]cluster.Member{node(2, cluster.MemberAlive, pod(20, "data", ready, db, peers), pod(21, "data", idle, db, peers), plain, outsider,
			pod(40, "thief", ready, cluster.PublishedAlias{Name: "db.data.svc.cluster.local", Headless: true}), pod(6, "shop", running, db))}),
		DeclaredBlocks: []cluster.DeclaredAliasBlock{declared("later", web(80))}})
	table.SetVirtualIPs(func(a cluster.NetworkAlias) netip.Addr {
		return netip.AddrFrom4([4]byte{169, 254, 64, a.Network.Namespace[0]})
	})
	c := table.Client(address(5))
	for name, want := range map[string]string{
		"web":                                  "[169.254.64.115] [{web 80 169.254.64.115}]",
		"_http._tcp.web.kube":                  "[] [{web.kube 80 169.254.64.115}]",
		"web.later.svc.cluster.local":          "[169.254.64.108] [{web.later.svc.cluster.local 80 169.254.64.108}]",
		"db":                                   "NXDOMAIN", // its own namespace has no ready member
		"db.data.svc.cluster.local":            "[10.0.0.20] [{pod-20.db.data.svc.cluster.local 5432 10.0.0.20}]",
		"pod-20.db.data.svc.cluster.local":     "[10.0.0.20] []",
		"pod-21.db.data.svc.cluster.local":     "NXDOMAIN",
		"pod-21.peers.data.svc.cluster.local":  "[10.0.0.21] []",
		"_http._udp.db.data.svc.cluster.local": "NXDOMAIN",
		"cache.data.svc.cluster.local":         "[169.254.64.100] []",
		"10-0-0-22.data.pod.cluster.local":     "[10.0.0.22] []",
		"10-0-0-22.shop.pod.cluster.local":     "NXDOMAIN",
		"web.private.svc.cluster.local":        "NXDOMAIN",
		"data.svc.cluster.local":               "NXDOMAIN",
		"example.com.cluster.local":            "NXDOMAIN",
		"mail.shop.svc.cluster.local":          "mail.example.com[] []",
		"mail.data.svc.cluster.local":          "NXDOMAIN",
		"peers":                                "unknown", // of another namespace
		"example.db":                           "unknown", // it can be a public name
	} {
		r, known := c.Lookup(name)
		got := r.Target + fmt.Sprint(r.Addresses, r.Services)
		if !known {
			got = "unknown"
		} else if !r.Exists {
			got = "NXDOMAIN"
		}
		if got != want {
			t.Errorf("%s resolves to %s, want %s", name, got, want)
		}
	}
	for from, want := range map[string]string{"10.0.0.21": "pod-21.peers.data.svc.cluster.local", "10.0.0.22": "10-0-0-22.data.pod.cluster.local",
		"169.254.64.115": "web.shop.svc.cluster.local", "10.0.0.30": ""} {
		if got := c.Reverse(netip.MustParseAddr(from)); got != want {
			t.Errorf("%s has the name %q, want %q", from, got, want)
		}
	}
	if members := table.Domains()[cluster.NetworkDomain{Name: "kube", Domain: "cluster.local"}]; len(members) != 6 {
		t.Errorf("the domain has %d members, want all but the one without a domain", len(members))
	}
}

func TestAliasBlocksLeadOnlyToReadyMembers(t *testing.T) {
	always := web(8080)
	always.NotReady = true
	stopping := pod(4, "shop", idle, always)
	stopping.Stopping = true
	for name, c := range map[string]struct {
		members []cluster.NetworkEndpoint
		want    string
	}{
		"a port for each member": {[]cluster.NetworkEndpoint{pod(2, "shop", ready, web(8080)), pod(3, "shop", ready, web(9090))}, "[10.0.0.2:8080 10.0.0.3:9090]"},
		"none is ready":          {[]cluster.NetworkEndpoint{pod(2, "shop", running, web(8080))}, "[]"},
		"no member":              {nil, "[]"},
		"publish_not_ready":      {[]cluster.NetworkEndpoint{pod(2, "shop", idle, always), pod(3, "shop", ready, always), stopping}, "[10.0.0.2:8080 10.0.0.3:8080]"},
		"another namespace":      {[]cluster.NetworkEndpoint{pod(2, "blog", ready, web(8080))}, "[]"},
	} {
		in := Input{Self: cluster.ID{1}, Catalog: cluster.NewCatalog([]cluster.Member{node(2, cluster.MemberAlive, c.members...)}),
			Local: []cluster.NetworkEndpoint{pod(100, "shop", ready)}, DeclaredBlocks: []cluster.DeclaredAliasBlock{declared("shop", web(8080)), declared("blog", web(80))}}
		f := New(in).Forwarding(cluster.NetworkAlias{Network: in.DeclaredBlocks[0].Network, Alias: "web"})
		if got := fmt.Sprint(f.Ports); got != "map[80/tcp:"+c.want+"]" || f.AllPorts {
			t.Errorf("%s: the alias forwards %+v, want only port 80 to %s", name, f, c.want)
		}
		in.Local = nil // a node needs no member for node ports
		var backends []netip.AddrPort
		ports := NodePorts(in)
		for _, b := range ports[0].Backends {
			backends = append(backends, netip.AddrPortFrom(b.Addresses[0], b.Port.To))
		}
		if len(ports) != 1 || fmt.Sprint(backends) != c.want || ports[0].Rival.Namespace != "blog" {
			t.Errorf("%s: node ports are %+v, want one for the older job, to %s", name, ports, c.want)
		}
	}
}

// The host name differs from a short ID that has only digits. Both lead to the member.
func TestDefaultHostNameResolves(t *testing.T) {
	peer := pod(0x20, "shop", ready, cluster.PublishedAlias{Name: "peers", Headless: true})
	peer.Hostname = ""
	table := New(Input{Self: cluster.ID{1}, Local: []cluster.NetworkEndpoint{pod(5, "shop", ready)},
		Catalog: cluster.NewCatalog([]cluster.Member{node(2, cluster.MemberAlive, peer)})})
	for _, name := range []string{"a20000000", "20000000.kube"} {
		if addresses, _, _ := table.Client(address(5)).Resolve(name); fmt.Sprint(addresses) != "[10.0.0.32]" {
			t.Errorf("%s resolves to %v, want 10.0.0.32", name, addresses)
		}
	}
	for _, name := range []string{"a20000000.peers.shop.svc.cluster.local", "20000000.peers"} {
		if r, _ := table.Client(address(5)).Lookup(name); fmt.Sprint(r.Addresses) != "[10.0.0.32]" {
			t.Errorf("%s resolves to %v, want 10.0.0.32", name, r.Addresses)
		}
	}
}
