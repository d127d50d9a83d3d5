package network

import (
	"errors"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
)

// The subnet is that of the LAN, which it must hide from the network's members only.
func TestFixedAddresses(t *testing.T) {
	host := newTestHost(t)
	host.run()
	attach := func(network, address string, ports ...Port) Network {
		_, made := host.joinWith(Spec{Ports: ports, Membership: &Membership{Namespace: cluster.DefaultNamespace,
			Attachments: []cluster.NetworkAttachment{{Name: network, IPv4Address: address, Subnet: "192.0.2.0/24"}}}})
		return made
	}
	dbAt, webAt := netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("192.0.2.11")
	db, next, web := attach("shop", dbAt.String(), Port{Port: 20000, To: 80}), attach("shop", dbAt.String()), attach("shop", webAt.String())
	worker, blogDB, blog := attach("shop", ""), attach("blog", dbAt.String()), attach("blog", "")
	_, plain := host.join()
	blogNetwork := cluster.NetworkName{Namespace: cluster.DefaultNamespace, Name: "blog"}
	actual := func(n Network) netip.Addr { return n.Addresses[0] }
	leadTo := func(first, second Network) {
		host.SetPeers(Peers{
			Members: map[cluster.NetworkName][]netip.Addr{shopNetwork: {actual(db), actual(next), actual(web), actual(worker)}, blogNetwork: {actual(blogDB), actual(blog)}},
			Fixed: map[cluster.NetworkName][]FixedAddress{shopNetwork: {{dbAt, actual(first)}, {dbAt, actual(second)}, {webAt, actual(web)}},
				blogNetwork: {{dbAt, actual(blogDB)}}},
		})
	}
	leadTo(db, next)
	for name, namespace := range map[string]string{"db": db.Namespace, "next": next.Namespace, "blog": blogDB.Namespace, "lan": host.client} {
		host.serveName(namespace, name, 80)
	}
	host.expect(web.Namespace, dbAt, 80, "db 192.0.2.11")
	host.expect(worker.Namespace, dbAt, 80, "db "+actual(worker).String())
	host.expect(blog.Namespace, dbAt, 80, "blog "+actual(blog).String())
	host.expect(db.Namespace, dbAt, 80, "db 192.0.2.10")
	host.ping(worker.Namespace, dbAt)
	host.expect(web.Namespace, client4, 80, "")
	host.expect(plain.Namespace, client4, 80, "lan "+node4.String())
	host.expect(host.client, node4, 20000, "db "+client4.String())

	// A task can bind to its fixed address, to listen and to connect.
	var listener net.Listener
	check(t, inNamespace(db.Namespace, func() (err error) { listener, err = net.Listen("tcp", "192.0.2.10:81"); return err }))
	defer listener.Close()
	check(t, inNamespace(web.Namespace, func() error {
		c, err := (&net.Dialer{Timeout: waitTimeout, LocalAddr: &net.TCPAddr{IP: webAt.AsSlice()}}).Dial("tcp", "192.0.2.10:81")
		if err == nil {
			c.Close()
		}
		return err
	}))

	flow := host.mustDial(web.Namespace, "udp", dbAt, 80)
	defer flow.Close()
	awaitResponse(flow)
	leadTo(next, db)
	host.eventually("the UDP flow moves", func() bool { return tryResponse(flow) == "next 192.0.2.11" })
	host.flushRules()
	host.mustReconcile()
	host.expect(web.Namespace, dbAt, 80, "next 192.0.2.11")

	host.Known(func(id cluster.ID) bool { return id[0] == host.next })
	if rules := host.dumpRules(); strings.Contains(rules, "cl-addresses") {
		t.Errorf("the table outlives the last attached allocation:\n%s", rules)
	}
}

// Conntrack pins a UDP flow to an allocation, whichever side sent the first packet.
func TestUDPFlowFollowsFixedAddress(t *testing.T) {
	const (
		callerFirst = iota
		holderFirst
		lateReply // the former holder replies after the flow's entry was deleted
	)
	for name, c := range map[string]struct {
		order     int
		agentDown bool
	}{
		"caller sends first":             {order: callerFirst},
		"holder sends first":             {order: holderFirst},
		"late reply":                     {order: lateReply},
		"caller sends first, agent down": {order: callerFirst, agentDown: true},
		"holder sends first, agent down": {order: holderFirst, agentDown: true},
	} {
		t.Run(name, func(t *testing.T) {
			host := newTestHost(t)
			attach := func(address string) Network {
				_, made := host.joinWith(Spec{Membership: &Membership{Namespace: cluster.DefaultNamespace,
					Attachments: []cluster.NetworkAttachment{{Name: "shop", IPv4Address: address}}}})
				return made
			}
			dnsAt := netip.MustParseAddr("172.29.5.10")
			old, next, web := attach(dnsAt.String()), attach(dnsAt.String()), attach("")
			leadTo := func(first, second Network) {
				host.SetPeers(Peers{
					Members: map[cluster.NetworkName][]netip.Addr{shopNetwork: {old.Addresses[0], next.Addresses[0], web.Addresses[0]}},
					Fixed:   map[cluster.NetworkName][]FixedAddress{shopNetwork: {{dnsAt, first.Addresses[0]}, {dnsAt, second.Addresses[0]}}},
				})
				host.mustReconcile()
				_, err := host.flushStaleFlows()
				check(t, err)
			}
			leadTo(old, next)
			host.serveName(next.Namespace, "next", 53)
			host.serveName(web.Namespace, "web", 80)
			host.expect(old.Namespace, web.Addresses[0], 80, "web "+dnsAt.String())
			host.expect(next.Namespace, web.Addresses[0], 80, "web "+dnsAt.String())

			var holder net.PacketConn
			check(t, inNamespace(old.Namespace, func() (err error) { holder, err = net.ListenPacket("udp", ":53"); return err }))
			defer holder.Close()
			flow := host.mustDial(web.Namespace, "udp", dnsAt, 53)
			defer flow.Close()
			deadline, buffer := time.Now().Add(waitTimeout), make([]byte, 10)
			check(t, errors.Join(holder.SetDeadline(deadline), flow.SetDeadline(deadline)))
			holderSends := func() {
				_, err := holder.WriteTo([]byte("old"), flow.LocalAddr())
				check(t, err)
			}
			var err error
			if c.order == holderFirst {
				holderSends()
				_, err = flow.Read(buffer)
			} else if _, err = flow.Write([]byte("?")); err == nil {
				_, _, err = holder.ReadFrom(buffer)
			}
			check(t, err)

			if c.agentDown {
				host.reopen()
			}
			leadTo(next, old)
			if c.order == lateReply {
				holderSends()
				host.eventually("the reply has an entry", func() (found bool) {
					check(t, dumpConntrack(conntrackFilter{family: unix.AF_INET}, func(e conntrackEntry) {
						found = found || e.from == netip.AddrPortFrom(old.Addresses[0], 53) && e.to.String() == flow.LocalAddr().String()
					}))
					return found
				})
			}
			// The requests keep a stale entry alive, as those of a real client do.
			host.eventually("the flow moves", func() bool { return tryResponse(flow) == "next "+web.Addresses[0].String() })
		})
	}
}
