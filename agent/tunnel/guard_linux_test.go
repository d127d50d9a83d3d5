package tunnel

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"
)

const deleteRules = "for family in -4 -6; do for pref in 5300 5301; do for range in 1 2; do ip $family rule del pref $pref || :; done; done; done"

// newRoutedPair returns a node whose default routes lead to its peer, and allocations on the peer.
func newRoutedPair(t *testing.T) (a *node, allocations []string) {
	tc := newTestCluster(t, "a", "b")
	a, b := tc.nodes[0], tc.nodes[1]
	allocations = []string{b.addAllocation(5, false), b.addAllocation(5, true)}
	for _, at := range allocations {
		a.connect(at)
	}
	a.run(`ip addr add fd99::1/64 dev eth0 nodad
		for gateway in 192.0.2.1 fe80::99; do
			ip neigh replace $gateway lladdr 02:00:00:00:00:99 dev eth0
			ip route replace default via $gateway dev eth0 onlink
		done`)
	return a, allocations
}

// leaks reports whether a datagram to the address is readable on the LAN.
func (n *node) leaks(address string) bool {
	n.t.Helper()
	secret := []byte("a secret for " + address)
	frames := n.capture()
	if conn, err := n.DialContext(n.t.Context(), "udp", address); err == nil {
		conn.Write(secret) // fails if the packet is dropped
		conn.Close()
	}
	return slices.ContainsFunc(frames(), func(frame []byte) bool { return bytes.Contains(frame, secret) })
}

func TestFailsClosedWithoutAgent(t *testing.T) {
	t.Parallel()
	a, allocations := newRoutedPair(t)
	a.kill()
	const virtualIP = "169.254.64.9:80"
	if a.leaks(virtualIP) {
		t.Error("a packet for an untranslated virtual IP left the host")
	}
	for _, damage := range []string{"ip link del tunnel0", "ip route flush table 4649; ip -6 route flush table 4649", deleteRules} {
		if a.run(damage); slices.ContainsFunc(allocations, a.leaks) {
			t.Errorf("after `%s`, a packet left unencrypted", damage)
		}
	}
	a.run("nft flush ruleset")
	for _, at := range append(allocations, virtualIP) {
		if !a.leaks(at) {
			t.Errorf("the test cannot see a packet to %s on an unprotected host", at)
		}
	}
}

func TestRepairsWithoutPolling(t *testing.T) {
	t.Parallel()
	a, allocations := newRoutedPair(t)
	dump := func() string { // empty while a part is missing
		out, _ := a.Command(t.Context(), "sh", "-c", `{ nft -s list ruleset; for f in -4 -6; do ip -d $f rule; ip $f route show table 4649; done; } | sort`).Output()
		return string(out)
	}
	want := dump()
	for line := range strings.Lines(want) {
		if (strings.HasPrefix(line, "530") || strings.HasPrefix(line, "unreachable")) && !strings.Contains(line, "proto kernel") {
			t.Errorf("systemd-networkd would delete %s", line)
		}
	}
	a.kill()
	a.run(deleteRules + "; ip rule add pref 5301 to 10.130.0.0/16 table 4649") // as release 0.3.0 wrote it
	a.restart(func(c *agentConfig) { c.NoPolling = true })
	for _, damage := range []string{
		":", deleteRules, "ip route del 10.130.2.0/24 table 4649", "ip -6 route del fd01::/48 table 4649",
		"nft flush ruleset", "nft flush table inet tunnel0", "ip addr del 10.130.1.1/32 dev tunnel0", "ip link set tunnel0 down",
		"nft list ruleset | nft -f -", // doubles the rules
	} {
		a.run(damage)
		eventually(t, "a repair after "+damage, time.Minute, func() bool { return dump() == want })
	}
	a.connect(allocations[0])
}

// A VPN such as Tailscale has its routes in a table of its own, behind an earlier rule.
func TestGuardAllowsHostNetworkInAnotherTable(t *testing.T) {
	t.Parallel()
	a, allocations := newRoutedPair(t)
	a.run("ip rule add pref 5270 table 52; for to in default 10.130.77.0/24; do ip route add $to via 192.0.2.1 dev eth0 onlink table 52; done")
	eventually(t, "a packet to the host's network", time.Minute, func() bool { return a.leaks("10.130.77.1:80") })
	if a.leaks(allocations[0]) {
		t.Error("overlay traffic left by the VPN's default route")
	}
}
