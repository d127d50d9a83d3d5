package network

import (
	"context"
	"fmt"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

var kubeDomain = cluster.NetworkDomain{Name: "kube", Domain: "cluster.local"}

// domainMember is an allocation in kubeDomain that serves ports 80 and 81.
type domainMember struct {
	Network
	spec Spec
}

func (h *testHost) joinDomain(namespace, app string, policy *cluster.GroupNetworkPolicy, ports ...Port) *domainMember {
	h.Helper()
	m := &domainMember{spec: Spec{Ports: ports, Membership: &Membership{Namespace: namespace, Labels: map[string]string{"app": app}, Policy: policy,
		Attachments: []cluster.NetworkAttachment{{Name: kubeDomain.Name, Domain: kubeDomain.Domain}}}}}
	m.spec.Alloc, m.Network = h.joinWith(m.spec)
	h.serveName(m.Namespace, app, 80)
	h.serveName(m.Namespace, app, 81)
	return m
}

// update changes the membership in place.
func (h *testHost) update(m *domainMember, change func(*Membership)) {
	h.Helper()
	m.spec.Membership = new(*m.spec.Membership)
	change(m.spec.Membership)
	_, err := h.Join(context.Background(), m.spec)
	check(h, err)
}

func domainPeers(members ...*domainMember) Peers {
	var all []*cluster.NetworkEndpoint
	for _, m := range members {
		own := m.spec.Membership
		all = append(all, &cluster.NetworkEndpoint{Namespace: own.Namespace, Addresses: m.Addresses, Labels: own.Labels, NumLabels: len(own.Labels)})
	}
	return Peers{Domains: map[cluster.NetworkDomain][]*cluster.NetworkEndpoint{kubeDomain: all}}
}

// expectTCP checks whether a TCP connection is established. A denied one must time out.
func (h *testHost) expectTCP(why, from string, to netip.Addr, port uint16, allowed bool) {
	h.Helper()
	timeout := pollTimeout / 3
	if allowed {
		timeout = waitTimeout
	}
	c, err := dialWithin(from, "tcp", addrPort(to, port), timeout)
	if err == nil {
		c.Close()
	}
	if allowed != (err == nil) || err != nil && !strings.Contains(err.Error(), "timeout") {
		h.Errorf("%s: connecting to %s: %v, want it allowed: %v", why, addrPort(to, port), err, allowed)
	}
}

func TestAliasMapsPortsForEachMember(t *testing.T) {
	host := newTestHost(t)
	host.run()
	host.addTunnel()
	host.command("ip", "route", "add", "169.254.64.0/18", "dev", "cl-tunnel") // as the tunnel does
	isolated := &cluster.GroupNetworkPolicy{IsolateIngress: true, IsolateEgress: true}
	one, two, caller, lonely := host.joinDomain("shop", "one", nil), host.joinDomain("shop", "two", nil), host.joinDomain("blog", "caller", nil), host.joinDomain("shop", "lonely", isolated)
	_, outsider := host.attach("kube", false)
	host.SetPeers(domainPeers(one, two, caller, lonely))
	vip, from := netip.MustParseAddr("169.254.64.9"), " "+caller.Addresses[0].String()
	leadTo := func(udp netip.AddrPort, tcp ...netip.AddrPort) {
		host.SetServices([]ServiceVIP{{Address: vip, Mapped: map[cluster.TransportPort][]netip.AddrPort{{Port: 443}: tcp, {Port: 53, UDP: true}: {udp}}}})
	}
	leadTo(addrPort(one.Addresses[0], 81), addrPort(one.Addresses[0], 80), addrPort(two.Addresses[0], 81))
	seen := map[string]bool{}
	for range 8 {
		seen[host.query(caller.Namespace, "tcp", vip, 443)] = true
	}
	if len(seen) != 2 || !seen["one"+from] || !seen["two"+from] {
		t.Errorf("the alias leads to %v, want both members", seen)
	}
	if !host.refuses(caller.Namespace, "tcp", addrPort(vip, 53), pollTimeout) || !host.refuses(caller.Namespace, "tcp", addrPort(vip, 80), pollTimeout) {
		t.Error("the alias accepts a port or protocol that it does not have")
	}
	host.expectTCP("the same network without the domain", outsider.Namespace, one.Addresses[0], 80, false)

	flow := host.mustDial(caller.Namespace, "udp", vip, 53)
	defer flow.Close()
	awaitResponse(flow)
	leadTo(addrPort(two.Addresses[0], 80), addrPort(lonely.Addresses[0], 80))
	host.eventually("the UDP flow moves", func() bool { return tryResponse(flow) == "two"+from })
	host.expectTCP("a member's own alias, despite its policy", lonely.Namespace, vip, 443, true)
	leadTo(addrPort(two.Addresses[0], 80))
	host.expectTCP("waiting for a replacement", caller.Namespace, vip, 443, false)
}

func TestIngressPolicy(t *testing.T) {
	host := newTestHost(t)
	db := host.joinDomain("shop", "db", &cluster.GroupNetworkPolicy{IsolateIngress: true, Ingress: []cluster.NetworkRule{
		{Ports: []string{"tcp/80", "udp/79-80"}, Peers: []cluster.NetworkPeer{{Selector: "app=web"}}},
		{Ports: []string{"tcp/81"}, Peers: []cluster.NetworkPeer{{Namespace: "blog"}, {CIDR: "192.0.2.0/24"}, {CIDR: "2001:db8::/64", Except: []string{"2001:db8::2/128"}}}},
	}}, Port{Port: 20080, To: 80}, Port{Port: 20081, To: 81})
	web, other, foreign := host.joinDomain("shop", "web", nil), host.joinDomain("shop", "other", nil), host.joinDomain("blog", "web", nil)
	if host.PrepareAttached(db.spec.Alloc) == nil {
		t.Error("tasks may start before the policy is in effect")
	}
	host.SetPeers(domainPeers(db, web, other, foreign))
	check(t, host.PrepareAttached(db.spec.Alloc))
	for family, address := range db.Addresses {
		host.expect(web.Namespace, address, 80, "db "+web.Addresses[family].String())
		host.expectTCP("another port", web.Namespace, address, 81, false)
		host.expectTCP("other labels", other.Namespace, address, 80, false)
		host.expectTCP("the labels in another namespace", foreign.Namespace, address, 80, false)
		host.expectTCP("a selected namespace", foreign.Namespace, address, 81, true)
		host.expectTCP("replies", db.Namespace, other.Addresses[family], 80, true)
	}
	host.expectTCP("a host process", hostNamespace, db.Addresses[0], 80, true)
	host.expectTCP("a published port", host.client, node4, 20080, false)
	host.expectTCP("a matching range", host.client, node4, 20081, true)
	host.expectTCP("an exception", host.client, node6, 20081, false)

	// The rules outlive the agent, are restored after a flush, and change in place.
	host.reopen()
	host.mustReconcile()
	host.expectTCP("after a restart", other.Namespace, db.Addresses[0], 80, false)
	host.update(other, func(m *Membership) { m.Labels = map[string]string{"app": "web"} })
	host.SetPeers(domainPeers(db, web, other, foreign))
	host.flushRules()
	host.mustReconcile()
	host.expectTCP("new labels", other.Namespace, db.Addresses[0], 80, true)
	host.expectTCP("after a flush", other.Namespace, db.Addresses[0], 81, false)
	host.update(db, func(m *Membership) { m.Policy = nil })
	if rules := host.dumpRules(); strings.Contains(rules, "policies") {
		t.Errorf("the table outlives the last policy:\n%s", rules)
	}
}

func TestEgressPolicy(t *testing.T) {
	host := newTestHost(t)
	policy := &cluster.GroupNetworkPolicy{IsolateEgress: true, Egress: []cluster.NetworkRule{
		{Ports: []string{"tcp/80"}, Peers: []cluster.NetworkPeer{{Namespace: "*", Selector: "app=db"}, {CIDR: "192.0.2.2/32"}}}}}
	for i := range 330 { // as large as validation allows
		policy.Egress = append(policy.Egress, cluster.NetworkRule{Ports: []string{"sctp"}, Peers: []cluster.NetworkPeer{{Selector: fmt.Sprint("app=", i)}}})
	}
	web, db := host.joinDomain("shop", "web", policy), host.joinDomain("data", "db", nil)
	host.SetPeers(domainPeers(web, db))
	check(t, host.PrepareAttached(web.spec.Alloc))
	vip := netip.MustParseAddr("169.254.64.9")
	host.SetServices([]ServiceVIP{{Address: vip, Mapped: map[cluster.TransportPort][]netip.AddrPort{{Port: 81}: {addrPort(db.Addresses[0], 80)}, {Port: 80}: {addrPort(db.Addresses[0], 81)}}}})
	for _, port := range []uint16{53, 80} {
		host.serveName(hostNamespace, "host", port)
		host.serveName(host.client, "lan", port)
	}
	host.expect(web.Namespace, gateway, 53, "host "+web.Addresses[0].String())
	host.expectTCP("a selected member", web.Namespace, db.Addresses[1], 80, true)
	host.expectTCP("another port", web.Namespace, db.Addresses[1], 81, false)
	host.expectTCP("the port behind an alias", web.Namespace, vip, 81, true)
	host.expectTCP("the port of an alias", web.Namespace, vip, 80, false)
	host.expectTCP("a matching range", web.Namespace, client4, 80, true)
	host.expectTCP("another DNS server", web.Namespace, client4, 53, false)
	host.expectTCP("the LAN over IPv6", web.Namespace, client6, 80, false)
	host.expectTCP("the node", web.Namespace, node4, 80, false)
	host.expectTCP("replies", db.Namespace, web.Addresses[1], 80, true)
}

func TestMemberWithMissingLabelsMatchesNoSelector(t *testing.T) {
	m := &Membership{Attachments: []cluster.NetworkAttachment{{Name: kubeDomain.Name, Domain: kubeDomain.Domain}},
		Policy: &cluster.GroupNetworkPolicy{IsolateIngress: true, Ingress: []cluster.NetworkRule{{Peers: []cluster.NetworkPeer{{Selector: "!untrusted"}}}}}}
	for numLabels, want := range []int{1, 0} {
		peers := Peers{Domains: map[cluster.NetworkDomain][]*cluster.NetworkEndpoint{kubeDomain: {{Addresses: []netip.Addr{client4}, NumLabels: numLabels}}}}
		if got := compileGroupPolicies(map[cluster.ID]networkRecord{{1}: {Spec: Spec{Membership: m}}}, &peers); len(got.elements) != want {
			t.Errorf("with %d missing labels, %d members are selected, want %d", numLabels, len(got.elements), want)
		}
	}
}

// The proxy serves the node's IPv6 addresses for an allocation that has none.
func TestPortProxyAppliesIngressPolicy(t *testing.T) {
	host := newTestHost(t)
	host.Assign(cluster.Subnet{AddressRange: cluster.AddressRange{IPv4: subnet.IPv4}, Range: cluster.AddressRange{IPv4: subnet.Range.IPv4}})
	host.run()
	db := host.joinDomain("shop", "db", &cluster.GroupNetworkPolicy{IsolateIngress: true, Ingress: []cluster.NetworkRule{{Ports: []string{"tcp/81", "udp/81"}}}},
		Port{Port: 20080, To: 80}, Port{Port: 20081, To: 81})
	host.SetPeers(domainPeers(db))
	for _, protocol := range []string{"tcp", "udp"} {
		host.eventually("the allowed port responds", func() bool { return host.tryQuery(host.client, protocol, node6, 20081) != "" })
		host.eventually("loopback responds", func() bool { return host.tryQuery(hostNamespace, protocol, netip.IPv6Loopback(), 20080) != "" })
	}
	host.expect(host.client, node6, 20080, "")
}

// nft aborts on some expressions that the kernel accepts, and then lists no table at all.
func TestNftCanListRules(t *testing.T) {
	host := newTestHost(t)
	if _, err := exec.LookPath("nft"); err != nil {
		t.Skip("needs nft")
	}
	rules := []cluster.NetworkRule{{Ports: []string{"tcp/80-90"}, Peers: []cluster.NetworkPeer{{Selector: "app"}, {CIDR: "fd00::/8"}}}}
	db := host.joinDomain("shop", "db", &cluster.GroupNetworkPolicy{IsolateIngress: true, IsolateEgress: true, Ingress: rules, Egress: rules})
	host.SetPeers(domainPeers(db))
	host.SetServices([]ServiceVIP{{Address: netip.MustParseAddr("169.254.64.9"), Mapped: map[cluster.TransportPort][]netip.AddrPort{{Port: 81}: {addrPort(db.Addresses[0], 80)}}}})
	host.setNodePort(NodePortBackend{netip.MustParseAddrPort("10.64.4.2:81"), true, [][2]netip.Addr{{node4, client4}}})
	listed := host.command("nft", "list", "ruleset")
	for _, want := range []string{"@domain_0_v4", "@mapped4", "tcp dport 80-90", "ip saddr 192.0.2.1-192.0.2.2 accept"} {
		if !strings.Contains(listed, want) {
			t.Errorf("nft does not list %q:\n%s", want, listed)
		}
	}
}
