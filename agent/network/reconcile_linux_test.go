package network

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/testhost"
)

func TestReconcileRestoresRemovedState(t *testing.T) {
	host := newTestHost(t)
	host.run()
	id, made := host.join(Port{Port: 8080, To: 80})
	host.serveName(made.Namespace, "web", 80)
	web := func() bool { return host.tryQuery(host.client, "tcp", node4, 8080) == "web 192.0.2.2" }
	conn, err := nftables.New()
	check(t, err)
	table := func() *nftables.Table {
		host.mu.Lock()
		defer host.mu.Unlock()
		return host.nat.table
	}
	for damage, do := range map[string]func(){
		"all rules are flushed":   func() { conn.FlushRuleset() },
		"a chain is flushed":      func() { conn.FlushChain(&nftables.Chain{Name: "postrouting", Table: table()}) },
		"the table is deleted":    func() { conn.DelTable(table()) },
		"an interface is deleted": func() { check(t, removeLink(host.handle, linkName("cl-", id))) },
	} {
		do()
		check(t, conn.Flush())
		host.eventually("the port responds again after "+damage, web)
		host.eventually("rules are whole after "+damage, func() bool {
			host.mu.Lock()
			defer host.mu.Unlock()
			return host.nat.isIntact()
		})
	}
}

// A failed update leaves nothing on the persistent connection, which is closed when Run returns.
func TestUpdateSucceedsAfterFailedUpdate(t *testing.T) {
	host := newTestHost(t)
	stop := host.run()
	host.join(Port{Port: 8080, To: 80})
	of := func(last ...byte) map[elementKey]elementValue {
		all := map[elementKey]elementValue{}
		for _, b := range last {
			a := netip.AddrFrom4([4]byte{10, 64, 3, b})
			all[elementKey{familySet(setAllocAddrs, a), addrBytes(a)}] = elementValue{}
		}
		return all
	}
	host.mu.Lock()
	opErr := host.nat.update(of(200), of(201)) // the first element does not exist
	errs := errors.Join(host.nat.update(nil, of(202)), host.nat.update(of(202), of(203)))
	partly := host.nat.update(of(201), nil) == nil
	errs = errors.Join(errs, host.nat.update(of(203), nil))
	held := host.nat.updateConn != nil
	host.mu.Unlock()
	if opErr == nil || errs != nil || partly || !held {
		t.Errorf("invalid update: %v; later updates: %v; partly applied: %v; connection kept: %v; want an error, nil, false, true", opErr, errs, partly, held)
	}
	if stop(); host.nat.updateConn != nil {
		t.Error("the netlink connection is still open after Run")
	}
}

// Writing a host-wide sysctl also overwrites it on the allocations' interfaces.
func TestReconcileReenablesForwarding(t *testing.T) {
	host := newTestHost(t)
	logged, err := os.Create(filepath.Join(t.TempDir(), "log"))
	check(t, err)
	t.Cleanup(func() { logged.Close() })
	host.config.Log = slog.New(slog.NewTextHandler(logged, nil))
	host.reopen()
	check(t, errors.Join(writeSysctl(ipv4ForwardAll, "1"), writeSysctl(ipv6ForwardAll, "1"))) // as with Docker installed
	id, made := host.join(Port{Port: 8080, To: 80})
	host.serveName(made.Namespace, "web", 80)
	host.run()
	countLogged := func() int {
		text, err := os.ReadFile(logged.Name())
		check(t, err)
		return strings.Count(string(text), "enabled it again")
	}
	for i, path := range []string{ipv4ForwardAll, ipv6ForwardAll, ipv6ForwardAll, "ipv4/conf/lan0/forwarding", "ipv4/conf/" + linkName("cl-", id) + "/forwarding"} {
		host.eventually("reconciliation has finished", func() bool { return len(host.reconcileCh) == 0 })
		host.mu.Lock() // block reconciling while the kernel updates the interfaces
		before, err := countLogged(), writeSysctl(path, "0")
		host.mu.Unlock()
		check(t, err)
		host.eventually(fmt.Sprintf("the log tells of step %d, %s", i, path), func() bool { return countLogged() > before || readSysctl("ipv6/conf/all/force_forwarding") == "" })
		host.expect(host.client, node4, 8080, "web 192.0.2.2")
		host.expect(host.client, node6, 8080, "web 2001:db8::2")
	}
	if readSysctl(ipv4ForwardAll) != "0" {
		t.Error("global forwarding was enabled again")
	}
}

// Docker and ufw drop all traffic that their rules do not accept.
func TestCoexistsWithDefaultDropFirewall(t *testing.T) {
	const finalReject = "$x -w 60 -A INPUT -p ipv6-icmp -j ACCEPT; $x -w 60 -A INPUT -j REJECT; $x -w 60 -A FORWARD -m comment --comment last -j DROP"
	testhost.NeedsNamespaces(t)
	for _, kind := range []string{"nft", "legacy"} {
		for name, c := range map[string]struct{ script, again string }{
			"docker": {"$x -w 60 -N DOCKER-USER; $x -w 60 -A DOCKER-USER -j RETURN; $x -w 60 -A FORWARD -j DOCKER-USER; $x -w 60 -P FORWARD DROP", "$x -w 60 -F; $x -w 60 -A FORWARD -j DOCKER-USER"},
			"reject": {finalReject, "$x -w 60 -F; " + finalReject},
			"ufw":    {"$x -w 60 -P FORWARD DROP; $x -w 60 -P INPUT DROP; $x -w 60 -A INPUT -p ipv6-icmp -j ACCEPT", "$x -w 60 -F; $x -w 60 -A INPUT -p ipv6-icmp -j ACCEPT"},
		} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				programs := []string{"iptables-" + kind, "ip6tables-" + kind}
				for _, program := range programs {
					if out, err := exec.Command(program, "-S").CombinedOutput(); err != nil {
						t.Skipf("%s: %v: %s", program, err, out)
					}
				}
				host := newTestHost(t)
				host.run()
				each := func(script string) {
					host.command("sh", "-c", "set -e; for x in "+strings.Join(programs, " ")+"; do "+script+"; done")
				}
				t.Cleanup(func() { each("$x -w 60 -P FORWARD ACCEPT; $x -w 60 -P INPUT ACCEPT; $x -w 60 -F; $x -w 60 -X") })
				each(c.script)
				rules := func() string {
					return host.command(programs[0], "-w", "60", "-S") + host.command(programs[1], "-w", "60", "-S")
				}
				before := rules()
				id, made := host.join(Port{Port: 8080, To: 80})
				host.serveName(made.Namespace, "web", 80)
				host.serveName(host.client, "server", 80)
				host.serveName(hostNamespace, "dns", 53)
				all := func() {
					t.Helper()
					host.expect(host.client, node4, 8080, "web 192.0.2.2")
					host.expect(host.client, node6, 8080, "web 2001:db8::2")
					host.expect(made.Namespace, client4, 80, "server 192.0.2.1")
					host.expect(made.Namespace, gateway, 53, "dns "+made.Addresses[0].String())
				}
				all()
				during := rules()
				for _, line := range []string{"-i cl-+ -j ACCEPT", "-o cl-+ -j ACCEPT"} {
					if strings.Count(during, line) != 2 {
						t.Errorf("want %s twice in:\n%s", line, during)
					}
				}
				each(c.again) // as an operator would
				if kind == "legacy" {
					host.mustReconcile() // legacy tables send no notifications
				}
				host.eventually("the port responds again", func() bool {
					return host.tryQuery(host.client, "tcp", node6, 8080) != "" && host.tryQuery(host.client, "tcp", node4, 8080) != ""
				})
				all()
				each("$x-save | $x-restore -w 60") // our rules must still be recognized afterwards
				check(t, host.Leave(t.Context(), id))
				if after := rules(); name != "docker" && after != before || strings.Contains(after, "cl-") {
					t.Errorf("the rules changed from\n%sto\n%s", before, after)
				}
			})
		}
	}
}

// The operator's rules remain, and those about allocations stay ahead of ours when more allocations
// start.
func TestOperatorRulesKeepPrecedence(t *testing.T) {
	testhost.NeedsNamespaces(t)
	for _, kind := range []string{"nft", "legacy"} {
		t.Run(kind, func(t *testing.T) {
			x := "iptables-" + kind
			if out, err := exec.Command(x, "-S").CombinedOutput(); err != nil {
				t.Skipf("%s: %v: %s", x, err, out)
			}
			host := newTestHost(t)
			t.Cleanup(host.flushRules)
			t.Cleanup(func() {
				host.command("sh", "-ec", strings.ReplaceAll("$x -w 60 -P FORWARD ACCEPT; $x -w 60 -F", "$x", x))
			})
			host.command("sh", "-ec", strings.ReplaceAll("$x -w 60 -P FORWARD DROP; $x -w 60 -A FORWARD -i cl-+ -p tcp --dport 81 -j DROP; $x -w 60 -A INPUT -i cl-+ -j ACCEPT", "$x", x))
			mine := nftTable{name: "mine"} // contains the rule that the log recommends
			conn, err := mine.replace()
			check(t, err)
			chain := mine.addChain(conn, "FORWARD", nftables.ChainTypeFilter, nftables.ChainHookForward, nftables.ChainPriorityFilter)
			mine.addRule(conn, chain, matchIfname(expr.CmpOpEq, expr.MetaKeyIIFNAME, "cl-*"), verdictExpr(expr.VerdictAccept, ""))
			check(t, conn.Flush())
			host.serveName(host.client, "server", 80)
			host.serveName(host.client, "secret", 81)
			before := host.command(x, "-w", "60", "-S") + host.dumpRules()
			for range 2 {
				id, made := host.join()
				host.mustReconcile()
				host.eventually("the allowed port responds", func() bool { return host.tryQuery(made.Namespace, "tcp", client4, 80) == "server 192.0.2.1" })
				if got := host.tryQuery(made.Namespace, "tcp", client4, 81); got != "" {
					t.Errorf("the port that an operator rule drops responded with %q", got)
				}
				check(t, host.Leave(t.Context(), id))
				if after := host.command(x, "-w", "60", "-S") + host.dumpRules(); after != before {
					t.Errorf("the rules changed from\n%sto\n%s", before, after)
				}
			}
		})
	}
}

// Traffic that this node relays between two others passes a default-drop forward chain.
func TestRelayedTrafficPassesFirewall(t *testing.T) {
	host := newTestHost(t)
	host.config.Tunnel = "clt0"
	host.reopen()
	far := filepath.Join(t.TempDir(), "far")
	check(t, ensureNamespace(far, nil))
	t.Cleanup(func() { check(t, removeNamespace(far)) })
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	check(t, err)
	defer h.Close()
	host.addVeth(h, "clt0", far, Interface, []netip.Prefix{netip.MustParsePrefix("10.64.3.1/32")}, []netip.Prefix{netip.MustParsePrefix("10.64.4.2/32")})
	host.command("sh", "-ec", "ip route add 10.64.4.2 dev clt0; ip route add 10.64.5.0/24 via 10.64.4.2 dev clt0 onlink")
	// One namespace plays both nodes: its packets to 10.64.5.2 go through this node and come back
	// to it.
	host.command("nsenter", "--net="+far, "sh", "-ec", `ip route add 10.64.0.0/16 via 10.64.3.1 dev eth0 onlink
		ip route add local 10.64.5.0/24 dev lo table 100; ip rule add iif eth0 lookup 100 pref 1
		for x in all eth0; do echo 0 >/proc/sys/net/ipv4/conf/$x/rp_filter; done; echo 1 >/proc/sys/net/ipv4/conf/eth0/accept_local`)
	host.command("sh", "-ec", "iptables-nft -N DOCKER-USER; iptables-nft -A FORWARD -j DOCKER-USER; iptables-nft -P FORWARD DROP")
	host.join()
	var listener net.PacketConn
	check(t, inNamespace(far, func() (err error) { listener, err = net.ListenPacket("udp4", ":80"); return err }))
	defer listener.Close()
	arrives := func(timeout time.Duration) bool {
		c := host.dial(far, "udp", netip.MustParseAddr("10.64.5.2"), 80)
		defer c.Close()
		_, err := c.Write([]byte("?"))
		check(t, err)
		check(t, listener.SetReadDeadline(time.Now().Add(timeout)))
		_, _, err = listener.ReadFrom(make([]byte, 10))
		return err == nil
	}
	if !arrives(waitTimeout) {
		t.Errorf("the relayed packet did not arrive; the rules are:\n%s", host.command("iptables-nft", "-S"))
	}
	host.command("iptables-nft", "-F", "DOCKER-USER")
	if arrives(pollTimeout) {
		t.Error("the packet also arrives without the cluster's rules, so the test proves nothing")
	}
}

// firewalld's chains end by rejecting everything that no zone accepts.
func TestCoexistsWithFirewalld(t *testing.T) {
	host := newTestHost(t)
	t.Cleanup(host.flushRules)
	foreign := nftTable{name: "firewalld"}
	conn, err := foreign.replace()
	check(t, err)
	for name, hook := range map[string]*nftables.ChainHook{"filter_FORWARD": nftables.ChainHookForward, "filter_INPUT": nftables.ChainHookInput} {
		c := foreign.addChain(conn, name, nftables.ChainTypeFilter, hook, nftables.ChainPriorityRef(10))
		accept := verdictExpr(expr.VerdictAccept, "")
		foreign.addRule(conn, c, matchEstablished(), accept)
		foreign.addRule(conn, c, matchCtBit(expr.CtKeySTATUS, 32, expr.CmpOpNeq), accept) // traffic to a published port
		foreign.addRule(conn, c, matchL4Proto(unix.IPPROTO_ICMPV6), accept)
		foreign.addRule(conn, c, exprList(&expr.Reject{Type: unix.NFT_REJECT_ICMPX_UNREACH, Code: unix.NFT_REJECT_ICMPX_PORT_UNREACH}))
	}
	check(t, conn.Flush())
	before := host.dumpRules()
	id, made := host.join(Port{Port: 8080, To: 80})
	host.serveName(made.Namespace, "web", 80)
	host.serveName(host.client, "server", 80)
	host.serveName(hostNamespace, "dns", 53)
	host.expect(host.client, node4, 8080, "web 192.0.2.2")
	host.expect(made.Namespace, client4, 80, "server 192.0.2.1")
	host.expect(made.Namespace, client6, 80, "server 2001:db8::1")
	host.expect(made.Namespace, gateway, 53, "dns "+made.Addresses[0].String())
	host.expect(made.Namespace, gateway, 54, "")
	check(t, host.Leave(t.Context(), id))
	if after := host.dumpRules(); after != before {
		t.Errorf("the rules changed from\n%sto\n%s", before, after)
	}
}

func TestRestoresRoutesToAllocations(t *testing.T) {
	host := newTestHost(t)
	host.run()
	_, made := host.join()
	host.serveName(made.Namespace, "web", 80)
	for _, a := range made.Addresses {
		host.command("ip", "route", "del", a.String())
		host.eventually("the route is restored", func() bool { return host.tryQuery(hostNamespace, "tcp", a, 80) != "" })
	}
}

func TestNetworksSurviveAgentRestart(t *testing.T) {
	host := newTestHost(t)
	stop := host.run()
	id, made := host.join(Port{Port: 8080, To: 80})
	gone, _ := host.join(Port{Port: 8081, To: 80})
	host.serveName(made.Namespace, "web", 80)
	stop()
	host.expect(host.client, node4, 8080, "web 192.0.2.2") // no agent is running
	host.expect(hostNamespace, loopback4, 8080, "")
	host.reopen()
	host.run()
	host.eventually("the port is open on loopback", func() bool { return host.tryQuery(hostNamespace, "tcp", loopback4, 8080) != "" })
	host.Known(func(known cluster.ID) bool { return known == id })
	if host.records[gone].Addresses != nil || len(host.records) != 1 {
		t.Errorf("records = %v, want only the running allocation's", host.records)
	}
	host.expect(hostNamespace, loopback4, 8080, "web "+Gateway)
}

// Changes after the agent stops must not bind ports that nothing serves and that the next agent
// needs.
func TestNoListenersOpenAfterStop(t *testing.T) {
	for name, kernel := range map[string]error{"nftables": nil, "none": unix.EOPNOTSUPP} {
		t.Run(name, func(t *testing.T) {
			host := newTestHost(t)
			host.config.Services = netip.MustParsePrefix("169.254.64.0/18")
			host.reopen()
			host.nftablesErr = kernel
			stop := host.run()
			id, _ := host.join(Port{Port: 8080, To: 80})
			_, made := host.join(Port{Port: 8081, To: 80})
			host.SetServices([]ServiceVIP{{Address: netip.MustParseAddr("169.254.64.7"), Name: "api", Ports: []uint16{80}, Endpoints: []netip.AddrPort{addrPort(made.Addresses[0], 80)}}})
			stop()
			check(t, host.Leave(t.Context(), id))
			_, shadowed := host.joinWith(Spec{Ports: []Port{{Port: 8082, To: 80}}, Exposed: []cluster.ExposedPath{{Port: 9102, Path: "/", To: 80}},
				Upstreams: []Upstream{upstream("127.0.0.1:8080", "169.254.64.7:80")}})
			for namespace, ports := range map[string][]uint16{hostNamespace: {8080, 8081, 8082}, shadowed.Namespace: {9102, 8080}} {
				for _, port := range ports {
					if kernel == nil && port == 8080 && namespace != hostNamespace {
						continue // the NAT table maps this port
					}
					if c := host.dial(namespace, "tcp", loopback4, port); c != nil {
						c.Close()
						t.Errorf("port %d is still open", port)
					}
				}
			}
			if host.serviceProxy.namespace != nil {
				t.Error("the service proxy is still running")
			}
			host.run()
			host.serveName(shadowed.Namespace, "late", 80)
			host.eventually("the next run serves the port", func() bool { return host.tryQuery(hostNamespace, "tcp", loopback4, 8082) != "" })
			host.Known(func(cluster.ID) bool { return false })
		})
	}
}

// The state left by a kill at any point is completed or removed.
func TestRecoversFromKill(t *testing.T) {
	const mark = "CLUSTER_TEST_KILLED"
	if dir := os.Getenv(mark); dir != "" {
		n, err := Open(Config{Dir: dir})
		check(t, err)
		n.Assign(subnet)
		for i := byte(1); ; i = i%3 + 1 {
			id := cluster.ID{0: i}
			_, err := n.Join(t.Context(), Spec{Alloc: id, Ports: []Port{{Port: 8000 + uint16(i), To: 80}}})
			check(t, err)
			if i == 3 {
				for i := byte(1); i <= 3; i++ {
					check(t, n.Leave(t.Context(), cluster.ID{0: i}))
				}
			}
		}
	}
	host := newTestHost(t)
	before := host.hostState()
	seed := rand.Uint64()
	rng := rand.New(rand.NewPCG(seed, 0))
	for i := range 20 {
		ctx, cancel := context.WithCancel(t.Context())
		child := exec.CommandContext(ctx, "/proc/self/exe", "-test.run=^TestRecoversFromKill$")
		child.Env = append(os.Environ(), mark+"="+host.config.Dir)
		check(t, child.Start())
		host.eventually("the child has started", func() bool { _, err := os.Stat(host.config.Dir); return err == nil })
		<-time.After(time.Duration(rng.IntN(30_000)) * time.Microsecond)
		cancel()
		if err := child.Wait(); !errors.Is(err, context.Canceled) && child.ProcessState.ExitCode() > 0 {
			t.Fatalf("round %d of seed %d: the child failed: %v", i, seed, err)
		}
		host.reopen()
		if i%2 == 0 { // complete it
			made, err := host.Join(t.Context(), Spec{Alloc: cluster.ID{0: 1}, Ports: []Port{{Port: 8001, To: 80}}})
			check(t, err)
			host.serveName(made.Namespace, "web", 80)
			host.expect(host.client, node4, 8001, "web 192.0.2.2")
			host.expect(host.client, node6, 8001, "web 2001:db8::2")
		}
		host.Known(func(cluster.ID) bool { return false })
		host.eventually("no interface is left", func() bool {
			done, err := host.reconcile()
			check(t, err)
			return done
		})
		check(t, os.RemoveAll(host.config.Dir))
		if host.waitForState(before); t.Failed() {
			t.Fatalf("round %d of seed %d", i, seed)
		}
	}
}
