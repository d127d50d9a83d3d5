package cluster

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
)

// Bridge networks reach a service at its virtual IP, and names with a tag at the endpoints
// themselves.
func TestVIPServices(t *testing.T) {
	node := func(id byte, endpoints ...Endpoint) Member {
		return Member{Record: Record{Node: ID{id}, Name: "n", Address: netip.AddrFrom4([4]byte{192, 0, 2, id}), Endpoints: endpoints}, State: MemberAlive}
	}
	at := netip.MustParseAddrPort
	inner := func(out, in string, passing bool, tags ...string) Endpoint {
		e := Endpoint{Alloc: ID{out[len(out)-1]}, Namespace: "default", Service: "Web", Tags: tags, Address: at(out).Addr(), Port: at(out).Port(), Passing: passing}
		if in != "" {
			e.Inner = at(in)
		}
		return e
	}
	c := NewCatalog([]Member{
		node(1, inner("192.0.2.1:9000", "10.9.1.2:8080", true, "blue"), inner("192.0.2.1:9001", "10.9.1.3:8080", false)),
		node(2, inner("192.0.2.2:9000", "", true)),
	})
	all := c.VIPServices(ID{1})
	if len(all) != 1 {
		t.Fatalf("services = %v, want 1", all)
	}
	s := all[0]
	if s.Service != "web" || !slices.Equal(s.Ports, []uint16{80, 8080, 9000}) || !slices.Equal(s.Endpoints, []netip.AddrPort{at("10.9.1.2:8080"), at("192.0.2.2:9000")}) {
		t.Errorf("the service is %+v, want web with 3 ports and 2 endpoints", s)
	}
	seen := c.WithVIPs(func(ServiceName) netip.AddrPort { return at("169.254.64.1:80") })
	for name, want := range map[ServiceName]string{{"default", "web", ""}: "169.254.64.1:80", {"default", "web", "blue"}: "10.9.1.2:8080"} {
		endpoints, known := seen.Service(name)
		if !known || len(endpoints) != 1 || netip.AddrPortFrom(endpoints[0].Address, endpoints[0].Port) != at(want) {
			t.Errorf("%v is at %v, want %s", name, endpoints, want)
		}
	}
	if endpoints, _ := c.Service(ServiceName{"default", "web", ""}); len(endpoints) != 2 || endpoints[0].Port != 9000 {
		t.Errorf("catalog endpoints = %v, want 2, the first on port 9000", endpoints)
	}
}

// A service with the prefer-local tag is reached on the caller's own node while an endpoint there
// passes.
func TestVIPPrefersLocalEndpoints(t *testing.T) {
	node := func(id byte, passing ...bool) Member {
		m := Member{Record: Record{Node: ID{id}, Address: netip.AddrFrom4([4]byte{192, 0, 2, id})}, State: MemberAlive}
		for i, passes := range passing {
			for service, tags := range map[string][]string{"cache": {"v1", "cluster.prefer-local"}, "web": {"v1"}} {
				m.Endpoints = append(m.Endpoints, Endpoint{Alloc: ID{id, byte(i)}, Namespace: "default", Service: service, Tags: tags, Address: m.Address, Port: 20000 + uint16(i),
					Passing: passes, Inner: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 9, id, byte(i)}), 8080+uint16(id))})
			}
		}
		return m
	}
	c := NewCatalog([]Member{node(1, true, false, true), node(2, true), node(3, false), node(4)})
	const all = "[10.9.1.0:8081 10.9.1.2:8081 10.9.2.0:8082]"
	for from, cache := range map[byte]string{1: "[10.9.1.0:8081 10.9.1.2:8081]", 2: "[10.9.2.0:8082]", 3: all, 4: all} {
		got := map[string]string{}
		for _, s := range c.VIPServices(ID{from}) {
			if got[s.Service] = fmt.Sprint(s.Endpoints); !slices.Equal(s.Ports, []uint16{80, 8081, 8082}) {
				t.Errorf("node %d has %s at ports %v, want 80, 8081, 8082", from, s.Service, s.Ports)
			}
		}
		if got["cache"] != cache || got["web"] != all {
			t.Errorf("node %d calls %v, want cache %s and web %s", from, got, cache, all)
		}
	}
}

// Virtual IPs are IPv4, so a service without an IPv4 endpoint keeps its own addresses.
func TestIPv6OnlyServiceHasNoVIP(t *testing.T) {
	endpoint := func(service, at string) Endpoint {
		where := netip.MustParseAddrPort(at)
		return Endpoint{Namespace: "default", Service: service, Address: where.Addr(), Port: where.Port(), Passing: true}
	}
	c := NewCatalog([]Member{{State: MemberAlive, Record: Record{Node: ID{1}, Endpoints: []Endpoint{
		endpoint("six", "[2001:db8::1]:80"), endpoint("both", "[2001:db8::1]:81"), endpoint("both", "192.0.2.1:82")}}}})
	all := c.VIPServices(ID{1})
	if len(all) != 1 || all[0].Service != "both" || !slices.Equal(all[0].Endpoints, []netip.AddrPort{netip.MustParseAddrPort("192.0.2.1:82")}) {
		t.Errorf("services = %+v, want only \"both\" at 192.0.2.1:82", all)
	}
}

// A gossiped endpoint has both its host address and its address in the bridge network.
func TestEndpointsIncludeBridgeAddress(t *testing.T) {
	for mode, want := range map[string]string{"bridge": "10.0.0.4:20001 100.64.1.2:8080", "host": "10.0.0.4:20001 invalid AddrPort"} {
		a, n := allocWithNetwork(t, mode)
		a.ClientStatus, a.DesiredStatus = ClientRunning, DesiredRun
		a.Job.TaskGroups[0].Services = []Service{{Name: "web", PortLabel: "http"}}
		all := Endpoints(a, n, 1)
		if len(all) != 1 || netip.AddrPortFrom(all[0].Address, all[0].Port).String()+" "+all[0].Inner.String() != want {
			t.Errorf("%s: the endpoints are %+v, want %s", mode, all, want)
		}
		// It also has the container port, which ingress tags can name.
		a.Job.TaskGroups[0].Services[0].Tags = []string{"traefik.enable=true"}
		published := map[string]uint16{"host": 8080}[mode]
		if to := Endpoints(a, n, 1)[0].Outside; to == nil || to.To != published || to.Group != a.Group().Name {
			t.Errorf("%s: ingress endpoints = %+v, want port %d", mode, to, published)
		}
	}
}

func TestVIPKeepsPortsSeparate(t *testing.T) {
	for _, c := range []struct {
		name    string
		inner   []uint16 // in the order of the service blocks
		failing uint16
		want    string
	}{
		{"the first block gets port 80", []uint16{9000, 8080}, 0, "80:[9000] 8080:[8080] 9000:[9000]"},
		{"a block on port 80 keeps it", []uint16{9000, 80}, 0, "80:[80] 9000:[9000]"},
		{"a failing port is not replaced by another", []uint16{8080, 9000}, 8080, "80:[] 9000:[9000]"},
	} {
		record := Record{Node: ID{1}}
		for _, port := range c.inner {
			record.Endpoints = append(record.Endpoints, Endpoint{Alloc: ID{1}, Namespace: "default", Service: "web", Address: netip.MustParseAddr("192.0.2.1"),
				Inner: netip.AddrPortFrom(netip.MustParseAddr("10.9.1.2"), port), Passing: port != c.failing})
		}
		markSecondary(record.Endpoints)
		s := NewCatalog([]Member{{State: MemberAlive, Record: record}}).VIPServices(ID{1})[0]
		got := ""
		for _, port := range s.Ports {
			endpoints, differs := s.ByPort[port]
			if !differs {
				endpoints = s.Endpoints
			}
			ports := []uint16{}
			for _, e := range endpoints {
				ports = append(ports, e.Port())
			}
			got += fmt.Sprintf(" %d:%v", port, ports)
		}
		if got[1:] != c.want {
			t.Errorf("%s: got%s, want %s", c.name, got, c.want)
		}
	}
}

func TestSecondServicePortIsSecondary(t *testing.T) {
	a, n := allocWithNetwork(t, "bridge")
	a.ClientStatus, a.DesiredStatus = ClientRunning, DesiredRun
	a.Job.TaskGroups[0].Services = []Service{{Name: "web"}, {Name: "web", PortLabel: "http"}, {Name: "web", PortLabel: "9000"}, {Name: "admin", PortLabel: "9000"}}
	var got []bool
	for _, e := range Endpoints(a, n, 0) {
		got = append(got, e.Secondary)
	}
	if want := []bool{false, false, true, false}; !slices.Equal(got, want) {
		t.Errorf("secondary: %v, want %v", got, want)
	}
}

// A name has its virtual IP before any allocation exists.
func TestDeclaredServicesGetVirtualIPs(t *testing.T) {
	job := &Job{ID: "shop", Name: "shop", Namespace: "Prod", TaskGroups: []TaskGroup{{Name: "g",
		Services: []Service{{Name: "App", PortLabel: "http"}, {Name: "portless"}, {Name: "v6", PortLabel: "http", Address: "2001:db8::5"}, {Name: "on-${node.unique.name}", PortLabel: "http"}},
		Tasks:    []Task{{Name: "t", Services: []Service{{Name: "${NOMAD_JOB_NAME}-db", PortLabel: "5432"}}}}}}}
	names := job.DeclaredServices()
	if got := fmt.Sprint(names); got != "[{prod app } {prod shop-db }]" {
		t.Fatalf("declared %s, want app and shop-db in prod", got)
	}
	empty := NewCatalog(nil)
	c := empty.WithDeclared(names)
	vip := netip.MustParseAddrPort("169.254.64.1:80")
	found, _ := c.WithVIPs(func(ServiceName) netip.AddrPort { return vip }).Service(names[0])
	if len(c.VIPServices(ID{})) != 2 || len(found) != 1 || found[0].Address != vip.Addr() || !c.Namespace("prod") {
		t.Errorf("virtual IPs %+v, endpoints %+v; want 2 services and the virtual IP as the only endpoint", c.VIPServices(ID{}), found)
	}
	if _, known := empty.Service(names[0]); known || empty.Namespace("prod") {
		t.Error("the original catalog was modified")
	}
	if job.Stop = true; job.DeclaredServices() != nil {
		t.Error("a stopped job declares services")
	}
}
