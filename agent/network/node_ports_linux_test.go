package network

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// setNodePort leads port 30080 to the backends, for TCP and UDP.
func (h *testHost) setNodePort(backends ...NodePortBackend) {
	h.SetNodePorts([]NodePort{{cluster.TransportPort{Port: 30080}, backends, false}, {cluster.TransportPort{Port: 30080, UDP: true}, backends, false}})
}

func TestNodePortLeadsToLocalAndRemoteBackends(t *testing.T) {
	host := newTestHost(t)
	far := host.addTunnel()
	stop := host.run()
	_, web := host.join()
	_, caller := host.join()
	host.serveName(web.Namespace, "web", 80)
	host.serveName(far, "far", 81)
	loopback, remote := netip.MustParseAddr("127.0.0.1"), NodePortBackend{AddrPort: netip.MustParseAddrPort("10.64.4.2:81")}
	flow := host.mustDial(host.client, "udp", node4, 30080)
	defer flow.Close()
	tryResponse(flow)
	host.setNodePort()
	if !host.refuses(host.client, "tcp", addrPort(node4, 30080), pollTimeout) {
		t.Error("a port without backends accepts a connection")
	}

	host.setNodePort(NodePortBackend{AddrPort: addrPort(web.Addresses[0], 80)}, NodePortBackend{AddrPort: addrPort(web.Addresses[1], 80)})
	host.expect(host.client, node4, 30080, "web "+client4.String())
	host.expect(host.client, node6, 30080, "web "+client6.String())
	host.eventually("an older UDP flow arrives", func() bool { return tryResponse(flow) == "web "+client4.String() })
	host.setNodePort()
	host.expectTCP("waiting for a replacement", host.client, node4, 30080, false)
	host.expectTCP("waiting for a replacement", hostNamespace, node4, 30080, false)

	host.setNodePort(remote)
	host.eventually("the UDP flow moves", func() bool { return tryResponse(flow) == "far 10.64.3.255" })
	host.expect(host.client, node4, 30080, "far 10.64.3.255")
	host.expect(caller.Namespace, node4, 30080, "far "+caller.Addresses[0].String())
	host.expect(hostNamespace, node4, 30080, "far 10.64.3.1")
	host.expect(hostNamespace, loopback, 30080, "far 10.64.3.1")

	// This node checks the clients of a restricted backend.
	remote.Restricted, remote.From = true, [][2]netip.Addr{{node4, node4}}
	host.setNodePort(remote)
	host.expect(host.client, node4, 30080, "")
	remote.From = [][2]netip.Addr{{node4, client4}}
	host.setNodePort(remote)
	host.expect(host.client, node4, 30080, "far 10.64.3.255")

	host.serveName(hostNamespace, "host", 30081)
	taken, err := host.HostListeners([]cluster.TransportPort{{Port: 30080}, {Port: 30081}, {Port: 30082, UDP: true}})
	if !slices.Equal(taken, []cluster.TransportPort{{Port: 30081}}) || err != nil {
		t.Errorf("host processes listen on %v (%v), want only port 30081", taken, err)
	}

	// The rules outlive the agent, but not the last node port.
	stop()
	host.reopen()
	host.mustReconcile()
	host.expect(host.client, node4, 30080, "far 10.64.3.255")
	host.SetNodePorts(nil)
	if rules := host.dumpRules(); strings.Contains(rules, "nodeports") {
		t.Errorf("the table outlives the last node port:\n%s", rules)
	}
}

func TestStickyPortsNeedNoHashToWork(t *testing.T) {
	host := newTestHost(t)
	host.run()
	_, member := host.join()
	host.serveName(member.Namespace, "one", 80)
	host.mu.Lock()
	host.hashProbed, host.lacksHash = true, true
	host.mu.Unlock()
	vip, port, backend := netip.MustParseAddr("169.254.64.9"), cluster.TransportPort{Port: 30080}, addrPort(member.Addresses[0], 80)
	host.SetServices([]ServiceVIP{{Address: vip, Mapped: map[cluster.TransportPort][]netip.AddrPort{port: {backend}}, Sticky: []cluster.TransportPort{port}}})
	host.SetNodePorts([]NodePort{{port, []NodePortBackend{{AddrPort: backend}}, true}})
	_, caller := host.join()
	for _, address := range []netip.Addr{vip, node4} {
		if got := host.query(caller.Namespace, "tcp", address, port.Port); !strings.HasPrefix(got, "one ") {
			t.Errorf("%s responds with %q", address, got)
		}
	}
	host.mu.Lock()
	defer host.mu.Unlock()
	if host.services.sticky || anySticky(host.nodePorts.ports) {
		t.Error("a table has the rules that need the module")
	}
}

func TestStickyPortsKeepEachClientOnOneBackend(t *testing.T) {
	host := newTestHost(t)
	host.run()
	vip, port := netip.MustParseAddr("169.254.64.9"), cluster.TransportPort{Port: 30080}
	var endpoints []netip.AddrPort
	var backends []NodePortBackend
	for _, name := range []string{"one", "two"} {
		_, member := host.join()
		host.serveName(member.Namespace, name, 80)
		endpoints = append(endpoints, addrPort(member.Addresses[0], 80))
		for _, address := range member.Addresses {
			backends = append(backends, NodePortBackend{AddrPort: addrPort(address, 80)})
		}
	}
	var callers []string
	for range 12 {
		_, caller := host.join()
		callers = append(callers, caller.Namespace)
	}
	// reached returns the most backends that one client reaches, and the number that all reach.
	reached := func(clients []string, address netip.Addr) (most, total int) {
		all := map[string]bool{}
		for _, client := range clients {
			own := map[string]bool{}
			for range 8 {
				name, _, _ := strings.Cut(host.query(client, "tcp", address, port.Port), " ")
				own[name], all[name] = true, true
			}
			most = max(most, len(own))
		}
		return most, len(all)
	}
	for _, sticky := range []bool{false, true, false, true} {
		service, want := ServiceVIP{Address: vip, Mapped: map[cluster.TransportPort][]netip.AddrPort{port: endpoints}}, 2
		if sticky {
			service.Sticky, want = []cluster.TransportPort{port}, 1
		}
		host.SetServices([]ServiceVIP{service})
		host.SetNodePorts([]NodePort{{port, backends, sticky}})
		for _, address := range []netip.Addr{vip, node4, node6} {
			if most, total := reached(callers, address); most != want || total != 2 {
				t.Errorf("sticky %t, %s: a client reaches %d backends, and all reach %d; want %d and 2", sticky, address, most, total, want)
			}
		}
		if most, _ := reached([]string{hostNamespace}, netip.MustParseAddr("127.0.0.1")); most != want {
			t.Errorf("sticky %t: the host reaches %d backends on its loopback address, want %d", sticky, most, want)
		}
	}
}

func TestOlderUDPFlowReachesTheFirstBackendOnAnotherNode(t *testing.T) {
	host := newTestHost(t)
	host.serveName(host.addTunnel(), "far", 81)
	defer host.run()()
	host.join()
	host.setNodePort()
	host.mustReconcile()
	flow := host.mustDial(host.client, "udp", node4, 30080)
	defer flow.Close()
	tryResponse(flow)
	host.setNodePort(NodePortBackend{AddrPort: netip.MustParseAddrPort("10.64.4.2:81")})
	host.eventually("the flow arrives", func() bool { return tryResponse(flow) == "far 10.64.3.255" })
}

func TestNodePortOfAnotherNodeIsNotHostProcess(t *testing.T) {
	host := newTestHost(t)
	far, source := host.addTunnel(), netip.MustParseAddr("10.64.4.2")
	db := host.joinDomain("shop", "db", &cluster.GroupNetworkPolicy{IsolateIngress: true, Ingress: []cluster.NetworkRule{{Peers: []cluster.NetworkPeer{{CIDR: "10.0.0.0/8"}}}}})
	setPort := func(port cluster.PublishedPort) {
		port.To, port.NodePorts = 80, []uint16{30080}
		host.update(db, func(m *Membership) {
			m.Blocks = map[string][]cluster.PublishedAlias{kubeDomain.Name: {{Ports: []cluster.PublishedPort{port}}}}
		})
	}
	host.SetPeers(Peers{NodePortSources: []netip.Addr{source}})
	setPort(cluster.PublishedPort{Restricted: true})
	host.expectTCP("a port that allows no client", far, db.Addresses[0], 80, false)
	setPort(cluster.PublishedPort{Restricted: true, From: [][2]netip.Addr{{client4, client4}}})
	host.expectTCP("a port whose clients the other node checks", far, db.Addresses[0], 80, true)
	host.expectTCP("a port without a node port", far, db.Addresses[0], 81, false)
}
