package tunnel

import (
	"bytes"
	"crypto/rand"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/e2e/lan"
)

// echoMegabyte sends a megabyte and checks that it is echoed.
func echoMegabyte(t *testing.T, conn net.Conn) {
	t.Helper()
	sent := make([]byte, 1<<20)
	rand.Read(sent)
	check(t, conn.SetDeadline(time.Now().Add(2*time.Minute)))
	var writer sync.WaitGroup
	defer writer.Wait()
	writer.Go(func() { conn.Write(sent) }) // a write error shows up as missing data
	back := make([]byte, len(sent))
	if n, err := io.ReadFull(conn, back); err != nil || !bytes.Equal(back, sent) {
		t.Fatalf("received %d bytes, want %d: %v", n, len(sent), err)
	}
}

// waitForMTU waits until the path to the node's only peer has this MTU.
func (n *node) waitForMTU(mtu int) {
	n.t.Helper()
	eventually(n.t, "the MTU of "+n.Name, time.Minute, func() bool {
		peers := n.command("state").Peers
		return len(peers) == 1 && peers[0].MTU == mtu
	})
}

// A download succeeds even if the path between two hosts cannot carry a full tunnel packet.
func TestLowMTUPathIsNotBlackHole(t *testing.T) {
	t.Parallel()
	const narrow = "ip route add $a dev eth0 mtu lock 1200; ip route add $b dev eth0 mtu lock 1200"
	for name, c := range map[string]struct {
		ends, router string // shell scripts
		v6, inside6  bool   // IPv6 between the hosts; IPv6-only overlay
		silent       int    // larger packets are dropped silently
		mtu          int
	}{
		"low MTU on the hosts' interfaces": {ends: "ip link set eth0 mtu 1280", mtu: MTU},
		"their own, by IPv6":               {ends: "ip link set eth0 mtu 1280", v6: true, mtu: MTU},
		"a router":                         {router: narrow, mtu: MTU},
		"router without ICMP errors":       {router: narrow + "; ip rule add iif lo ipproto 1 blackhole", mtu: MTU}, // protocol 1 is ICMP; not every host knows the name
		"in silence":                       {silent: 1200, mtu: 1136},
		"in silence, by IPv6":              {silent: 1280, v6: true, mtu: 1200},
		"in silence, IPv6 inside":          {silent: 1300, inside6: true, mtu: 1232},
		"minimum MTU without ICMP errors":  {silent: 576, mtu: MinMTU},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tc := newTestCluster(t)
			a, b := tc.add("a"), tc.add("b")
			if c.router != "" {
				m, err := tc.lan.Machine("router")
				check(t, err)
				names := strings.NewReplacer("$a", a.Address().String(), "$b", b.Address().String(), "$r", m.Address().String())
				(&node{Machine: m, t: t}).run(names.Replace(`cd /proc/sys/net/ipv4; echo 1 >ip_forward; for x in all eth0; do echo 0 >conf/$x/send_redirects; done; ` + c.router))
				a.run(names.Replace("ip route add $b via $r"))
				b.run(names.Replace("ip route add $a via $r"))
			}
			b.LimitMTU(c.silent)
			for i, n := range tc.nodes {
				if c.v6 {
					n.at = netip.AddrFrom16([16]byte{0xfd, 0x02, 15: byte(i + 1)})
					n.run("ip addr add " + n.at.String() + "/64 dev eth0 nodad")
				}
				if c.inside6 {
					n.restart(func(o *agentConfig) { o.Subnet.IPv4, o.Subnet.Range.IPv4 = netip.Prefix{}, netip.Prefix{} })
				}
				n.run(c.ends)
			}
			tc.publishMembers()
			echoMegabyte(t, a.connect(b.addAllocation(5, c.inside6)))
			a.waitForMTU(c.mtu)
			b.waitForMTU(c.mtu)
		})
	}
}

// The path MTU drops in one direction under an open connection. The connection continues, the next
// agent keeps the discovered MTU, and the MTU is restored when the path recovers.
func TestMTUFollowsPathChanges(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, "a", "b")
	a, b := tc.nodes[0], tc.nodes[1]
	conn := a.connect(b.addAllocation(5, false))
	echoMegabyte(t, conn)
	a.Out(func(c *lan.Condition) { c.Largest = 1000 })
	start := time.Now()
	echoMegabyte(t, conn)
	t.Logf("the connection stalled for %v", time.Since(start))
	a.waitForMTU(928)

	a.kill()
	a.run("echo 1 >/proc/sys/net/ipv4/icmp_echo_ignore_all")
	b.run("echo 1 >/proc/sys/net/ipv4/icmp_echo_ignore_all") // prevent rediscovery
	a.start()
	tc.publishMembers()
	echoMegabyte(t, a.connect(b.addAllocation(6, true)))
	if peers := a.command("state").Peers; len(peers) != 1 || peers[0].MTU != 928 {
		t.Errorf("peers after an agent restart = %+v, want one with MTU 928", peers)
	}

	a.Heal()
	for _, n := range tc.nodes {
		n.run("echo 0 >/proc/sys/net/ipv4/icmp_echo_ignore_all")
	}
	eventually(t, "the full MTU", time.Minute, func() bool {
		echoMegabyte(t, conn)
		return a.command("members").Peers[0].MTU == MTU
	})
}

func FuzzProbeReply(f *testing.F) {
	f.Add(append([]byte{0, 0, 0, 0, 0, 7, 2, 0}, make([]byte, 484)...))
	f.Add([]byte{3, 4, 0, 0, 0, 0, 4, 0, 0x45})
	f.Add([]byte{129, 0, 0, 0, 0, 7})
	f.Fuzz(func(t *testing.T, packet []byte) {
		for _, family := range []icmpFamily{icmpV4, icmpV6} {
			p := prober{id: 7, icmpFamily: family}
			if size, is := p.parseReply(packet); is && (size != len(packet)+p.headerLen || size < MinMTU || size > MTU) {
				t.Errorf("a reply of %d bytes confirms the wrong MTU %d", len(packet), size)
			}
		}
	})
}
