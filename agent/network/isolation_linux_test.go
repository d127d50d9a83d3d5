package network

import (
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"

	"github.com/cluster/cluster/cluster"
)

var shopNetwork = cluster.NetworkName{Namespace: cluster.DefaultNamespace, Name: "shop"}

// attach creates a network for a new allocation that is attached to one named network.
func (h *testHost) attach(name string, internal bool, ports ...Port) (cluster.ID, Network) {
	h.Helper()
	return h.joinWith(Spec{Ports: ports, Membership: &Membership{Namespace: cluster.DefaultNamespace,
		Attachments: []cluster.NetworkAttachment{{Name: name, Internal: internal}}}})
}

// setShopMembers announces the members of shopNetwork.
func (h *testHost) setShopMembers(members ...Network) {
	var all []netip.Addr
	for _, m := range members {
		all = append(all, m.Addresses...)
	}
	h.SetPeers(Peers{Members: map[cluster.NetworkName][]netip.Addr{shopNetwork: all}})
}

// ping waits for the reply to an echo request from the namespace.
func (h *testHost) ping(namespace string, to netip.Addr) {
	h.Helper()
	var c *icmp.PacketConn
	check(h, inNamespace(namespace, func() (err error) { c, err = icmp.ListenPacket("ip4:icmp", "0.0.0.0"); return err }))
	defer c.Close()
	request, err := (&icmp.Message{Type: ipv4.ICMPTypeEcho, Body: &icmp.Echo{ID: 1}}).Marshal(nil)
	check(h, err)
	_, err = c.WriteTo(request, &net.IPAddr{IP: to.AsSlice()})
	check(h, err)
	check(h, c.SetReadDeadline(time.Now().Add(waitTimeout)))
	reply := make([]byte, 100)
	_, from, err := c.ReadFrom(reply)
	if err != nil || from.String() != to.String() || reply[0] != byte(ipv4.ICMPTypeEchoReply) {
		h.Errorf("ping %s: type %d from %v: %v, want an echo reply", to, reply[0], from, err)
	}
}

func TestAliasForwardsAllPorts(t *testing.T) {
	host := newTestHost(t)
	host.run()
	caller, web := host.attach("shop", false)
	_, old := host.attach("shop", false)
	_, next := host.attach("shop", false)
	host.setShopMembers(web, old, next)
	vip, from := netip.MustParseAddr("169.254.64.9"), " "+web.Addresses[0].String()
	leadTo := func(backends ...netip.AddrPort) {
		host.SetServices([]ServiceVIP{{Address: vip, Name: "db", AllPorts: true, Endpoints: backends}})
	}
	for _, port := range []uint16{53, 5432} {
		host.serveName(old.Namespace, "old", port)
		host.serveName(next.Namespace, "next", port)
	}
	host.SetServices(nil)
	leadTo()
	if _, err := dialWithin(web.Namespace, "tcp", addrPort(vip, 5432), waitTimeout); err == nil || err.(net.Error).Timeout() {
		t.Errorf("a connection to an alias without members does not fail at once: %v", err)
	}
	check(t, host.PrepareAttached(caller))
	if _, err := dialWithin(web.Namespace, "tcp", addrPort(vip, 5432), pollTimeout); err == nil || !err.(net.Error).Timeout() {
		t.Errorf("a new allocation's connection does not wait for a member: %v", err)
	}

	leadTo(addrPort(old.Addresses[0], 0))
	host.expect(web.Namespace, vip, 5432, "old"+from)
	host.expect(web.Namespace, vip, 53, "old"+from)
	host.ping(web.Namespace, vip)
	flow := host.mustDial(web.Namespace, "udp", vip, 53)
	defer flow.Close()
	awaitResponse(flow)
	leadTo(addrPort(next.Addresses[0], 0))
	host.expect(web.Namespace, vip, 5432, "next"+from)
	host.eventually("the UDP flow moves", func() bool { return tryResponse(flow) == "next"+from })

	host.serveName(hostNamespace, "dns", 53)
	if got := host.query(web.Namespace, "tcp", netip.MustParseAddr(DockerResolver), 53); got != "dns"+from {
		t.Errorf("Docker's resolver address responds with %q, want the cluster's DNS server", got)
	}
}

func TestNamedNetworksAreIsolated(t *testing.T) {
	host := newTestHost(t)
	dbID, db := host.attach("shop", false, Port{Port: 20000, To: 80})
	webID, web := host.attach("shop", false)
	blogID, blog := host.attach("blog", false)
	_, plain := host.join()
	host.serveName(db.Namespace, "published", 80)
	host.serveName(db.Namespace, "db", 5432)
	host.serveName(plain.Namespace, "plain", 80)
	host.setShopMembers(db)
	host.expect(web.Namespace, db.Addresses[0], 5432, "") // not announced yet
	host.setShopMembers(db, web)
	for family, address := range db.Addresses {
		host.expect(web.Namespace, address, 5432, "db "+web.Addresses[family].String())
		host.expect(blog.Namespace, address, 5432, "")
	}
	host.expect(plain.Namespace, db.Addresses[0], 5432, "")
	host.expect(db.Namespace, plain.Addresses[0], 80, "plain "+db.Addresses[0].String())
	host.expect(blog.Namespace, node4, 20000, "published "+blog.Addresses[0].String())
	host.expect(host.client, node4, 20000, "published "+client4.String())
	if got := host.query(hostNamespace, "tcp", db.Addresses[0], 5432); !strings.HasPrefix(got, "db ") {
		t.Errorf("the host gets %q, want a response from db", got)
	}

	// The rules outlive the agent, and are restored after a flush.
	host.reopen()
	host.mustReconcile()
	host.expect(plain.Namespace, db.Addresses[0], 5432, "")
	host.SetPeers(Peers{Nodes: blog.Addresses})
	host.flushRules()
	host.mustReconcile()
	host.expect(plain.Namespace, db.Addresses[0], 5432, "")
	host.expect(blog.Namespace, db.Addresses[0], 5432, "db "+blog.Addresses[0].String())

	host.Known(func(id cluster.ID) bool { return !slices.Contains([]cluster.ID{dbID, webID, blogID}, id) })
	if rules := host.dumpRules(); strings.Contains(rules, "isolation") {
		t.Errorf("the table outlives the last attached allocation:\n%s", rules)
	}
}

func TestInternalAllocReachesOnlyItsNetworksAndDNS(t *testing.T) {
	host := newTestHost(t)
	_, db := host.attach("shop", true)
	_, web := host.attach("shop", false)
	_, plain := host.join()
	host.setShopMembers(db, web)
	for name, namespace := range map[string]string{"db": db.Namespace, "web": web.Namespace, "plain": plain.Namespace, "lan": host.client, "host": hostNamespace} {
		host.serveName(namespace, name, 53)
	}
	for family := range db.Addresses {
		host.expect(db.Namespace, web.Addresses[family], 53, "web "+db.Addresses[family].String())
		host.expect(web.Namespace, db.Addresses[family], 53, "db "+web.Addresses[family].String())
	}
	host.expect(db.Namespace, gateway, 53, "host "+db.Addresses[0].String())
	host.expect(web.Namespace, client4, 53, "lan "+node4.String())
	host.expect(db.Namespace, plain.Addresses[0], 53, "")
	for _, outside := range []netip.Addr{client4, client6, node4} {
		if !host.refuses(db.Namespace, "tcp", addrPort(outside, 53), pollTimeout) {
			t.Errorf("an internal allocation reaches %s", outside)
		}
	}
}
