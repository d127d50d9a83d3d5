package network

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func parseAddrs(text string) []netip.Addr {
	var all []netip.Addr
	for _, a := range strings.Fields(text) {
		all = append(all, netip.MustParseAddr(a))
	}
	return all
}

// parsePorts parses ports of the form address:port>target. The address is in brackets or omitted.
func parsePorts(text string) []Port {
	var all []Port
	for _, p := range strings.Fields(text) {
		from, inside, _ := strings.Cut(p, ">")
		i := strings.LastIndex(from, ":")
		var one Port
		fmt.Sscan(from[i+1:], &one.Port)
		fmt.Sscan(inside, &one.To)
		if i > 0 {
			one.Address = netip.MustParseAddr(strings.Trim(from[:i], "[]"))
		}
		all = append(all, one)
	}
	return all
}

// testRecords builds records in creation order from pairs of addresses and ports.
func testRecords(of ...[2]string) map[cluster.ID]networkRecord {
	all := map[cluster.ID]networkRecord{}
	for i, r := range of {
		id := cluster.ID{0: byte(len(of) - i)} // IDs sort in reverse order
		all[id] = networkRecord{Spec: Spec{Alloc: id, Ports: parsePorts(r[1])}, Since: int64(i + 1), Addresses: parseAddrs(r[0])}
	}
	return all
}

func TestProxyTargets(t *testing.T) {
	both := "10.0.0.2 fd00::2"
	for _, c := range []struct {
		name        string
		records     map[cluster.ID]networkRecord
		table, none string // expected proxies with and without nftables
	}{
		{"everywhere", testRecords([2]string{both, ":80>8080"}),
			"127.0.0.1:80>10.0.0.2:8080 [::1]:80>[fd00::2]:8080", "0.0.0.0:80>10.0.0.2:8080 [::]:80>[fd00::2]:8080"},
		{"one address", testRecords([2]string{both, "192.0.2.1:80>8080"}), "", "192.0.2.1:80>10.0.0.2:8080"},
		{"loopback alone", testRecords([2]string{both, "127.0.0.1:80>8080"}), "127.0.0.1:80>10.0.0.2:8080", "127.0.0.1:80>10.0.0.2:8080"},
		{"no IPv6 inside", testRecords([2]string{"10.0.0.2", ":80>8080 [2001:db8::1]:81>81"}),
			"127.0.0.1:80>10.0.0.2:8080 [2001:db8::1]:81>10.0.0.2:81 [::]:80>10.0.0.2:8080", "0.0.0.0:80>10.0.0.2:8080 [2001:db8::1]:81>10.0.0.2:81 [::]:80>10.0.0.2:8080"},
		{"the later allocation wins", testRecords([2]string{"10.0.0.2", "127.0.0.1:80>1"}, [2]string{"10.0.0.3", "127.0.0.1:80>2"}), "127.0.0.1:80>10.0.0.3:2", "127.0.0.1:80>10.0.0.3:2"},
		{"closed", testRecords([2]string{"", ":80>8080"}), "", ""},
	} {
		for table, want := range map[bool]string{true: c.table, false: c.none} {
			var got []string
			for at, to := range proxyTargets(c.records, table) {
				got = append(got, at.String()+">"+to.To.String())
			}
			slices.Sort(got)
			if text := strings.Join(got, " "); text != want {
				t.Errorf("%s, with a table %v:\ngot  %s\nwant %s", c.name, table, text, want)
			}
		}
	}
}

func TestNATElements(t *testing.T) {
	all := natElements(testRecords([2]string{"10.0.0.2", ":80>8080 192.0.2.1:81>1"}, [2]string{"10.0.0.3 fd00::3", ":80>8080 127.0.0.1:82>2"}))
	var got []string
	for _, at := range diffKeys(all, nil) {
		got = append(got, fmt.Sprintf("%s %x %x %.2s", at.set, at.key, all[at].value, all[at].comment))
	}
	want := []string{
		"addresses4 0a000002  02", "addresses4 0a000003  01",
		"addresses6 fd000000000000000000000000000003  01",
		"everywhere4 0050000006000000 0a0000031f900000 01", // the later network wins
		"everywhere4 0050000011000000 0a0000031f900000 01",
		"everywhere6 0050000006000000 fd0000000000000000000000000000031f900000 01",
		"everywhere6 0050000011000000 fd0000000000000000000000000000031f900000 01",
		"itself4 0a0000020a000002  02", "itself4 0a0000030a000003  01",
		"itself6 fd000000000000000000000000000003fd000000000000000000000000000003  01",
		"ports4 c00002010051000006000000 0a00000200010000 02", "ports4 c00002010051000011000000 0a00000200010000 02",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	changed := maps.Clone(all)
	at := elementKey{"everywhere4", "\x00\x50\x00\x00\x06\x00\x00\x00"}
	changed[at] = elementValue{"another", ""}
	if gone, added := diffKeys(all, changed), diffKeys(changed, all); !slices.Equal(gone, []elementKey{at}) || !slices.Equal(added, gone) {
		t.Errorf("removed %q and added %q, want only the changed element in both", gone, added)
	}
}

func TestAllocateAddrs(t *testing.T) {
	used := map[netip.Addr]bool{}
	is := func(a netip.Addr) bool { return used[a] }
	prefixes := []netip.Prefix{netip.MustParsePrefix("10.1.2.248/29"), netip.MustParsePrefix("fd00:1::/64")}
	var last uint32
	var got []string
	take := func() {
		all, number, err := allocateAddrs(prefixes, last, is)
		if err != nil {
			got = append(got, err.Error())
			return
		}
		last = number
		for _, a := range all {
			used[a] = true
		}
		got = append(got, fmt.Sprint(all))
	}
	take()
	take()
	delete(used, netip.MustParseAddr("10.1.2.250")) // not reused while other addresses are free
	delete(used, netip.MustParseAddr("fd00:1::2"))
	for range 4 {
		take()
	}
	want := []string{"[10.1.2.250 fd00:1::2]", "[10.1.2.251 fd00:1::3]", "[10.1.2.252 fd00:1::4]", "[10.1.2.253 fd00:1::5]", // .254 is Docker's source
		"[10.1.2.250 fd00:1::2]", "all addresses in this node's subnet are in use"}
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	for _, p := range []string{"10.0.0.0/31", "10.0.0.1/32", "fd00::/127"} {
		if _, _, err := allocateAddrs([]netip.Prefix{netip.MustParsePrefix(p)}, 0, is); err == nil {
			t.Errorf("allocated an address in %s, want an error", p)
		}
	}
	if all, _, err := allocateAddrs([]netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}, 1<<16-4, is); err != nil || all[0].String() != "10.0.255.253" {
		t.Errorf("the last address is %v, %v; want 10.0.255.253", all, err)
	}
}

func TestForwardingSysctls(t *testing.T) {
	devices := []hostLink{{"eth0", false}, {"eth1", false}, {"br0", true}}
	for _, c := range []struct {
		name, machine, want, apart string
	}{
		{"a router", "ipv4/ip_forward=1 ipv4/conf/eth0/forwarding=1 ipv4/conf/eth1/forwarding=1 ipv4/conf/br0/forwarding=1 ipv6/conf/all/forwarding=1", "", ""},
		{"a new kernel", "ipv4/ip_forward=0 ipv4/conf/eth0/forwarding=0 ipv4/conf/eth1/forwarding=1 ipv4/conf/br0/forwarding=0 ipv6/conf/all/forwarding=0 " +
			"ipv6/conf/all/force_forwarding=0 ipv6/conf/eth0/force_forwarding=0 ipv6/conf/eth1/force_forwarding=0 ipv6/conf/br0/force_forwarding=0 ipv6/conf/eth0/accept_ra=1",
			"ipv4/conf/eth0/forwarding=1 ipv4/conf/br0/forwarding=1 ipv6/conf/eth0/force_forwarding=1 ipv6/conf/eth1/force_forwarding=1 ipv6/conf/br0/force_forwarding=1",
			"apart4 eth0, apart6 eth0, apart6 eth1"},
		{"an old kernel accepts router advertisements before it forwards", "ipv4/ip_forward=1 ipv6/conf/all/forwarding=0 ipv6/conf/eth0/accept_ra=1 ipv6/conf/eth1/accept_ra=0",
			"ipv6/conf/eth0/accept_ra=2 ipv6/conf/all/forwarding=1", "apart6 eth0, apart6 eth1"},
		{"no IPv6", "ipv4/ip_forward=0 ipv4/conf/eth0/forwarding=0", "ipv4/conf/eth0/forwarding=1", "apart4 eth0"},
	} {
		machine := map[string]string{}
		for _, s := range strings.Fields(c.machine) {
			path, value, _ := strings.Cut(s, "=")
			machine[path] = value
		}
		read := func(path string) string { return machine[path] }
		changed := forwardingSysctls(devices, true, read)
		var got []string
		for _, s := range changed {
			got = append(got, s.Path+"="+s.After)
			machine[s.Path] = s.After
		}
		if text := strings.Join(got, " "); text != c.want {
			t.Errorf("%s:\ngot  %s\nwant %s", c.name, text, c.want)
		}
		if more := forwardingSysctls(devices, true, read); len(more) > 0 {
			t.Errorf("%s: a second pass still changes %v", c.name, more)
		}
		got = nil
		for _, at := range diffKeys(isolationElements(devices, changed, read), nil) {
			got = append(got, at.set+" "+strings.TrimRight(at.key, "\x00"))
		}
		if text := strings.Join(got, ", "); text != c.apart {
			t.Errorf("%s: apart are %s, want %s", c.name, text, c.apart)
		}
		machine["ipv4/ip_forward"] = "1" // Docker was started in the meantime
		for _, s := range sysctlsToRestore(changed, read) {
			if !strings.HasSuffix(s.Path, "force_forwarding") {
				t.Errorf("%s: %s is reverted although Docker needs it", c.name, s.Path)
			}
		}
	}
}

func TestPlanAcceptRules(t *testing.T) {
	docker := foreignChain{Family: "ip", Table: "filter", Name: "DOCKER-USER"}
	forward := foreignChain{Family: "ip", Table: "filter", Name: "FORWARD", Hook: "forward", DefaultDrop: true}
	input := foreignChain{Family: "ip6", Table: "filter", Name: "INPUT", Hook: "input", DefaultDrop: true}
	accepting := foreignChain{Family: "ip6", Table: "filter", Name: "FORWARD", Hook: "forward"}
	firewalld := foreignChain{Family: "inet", Table: "firewalld", Name: "filter_FORWARD", Hook: "forward"}
	own := foreignChain{Family: "inet", Table: "filter", Name: "forward", Hook: "forward", DefaultDrop: true}
	for _, c := range []struct {
		name    string
		all     []foreignChain
		open    []foreignChain
		blocked []foreignChain
	}{
		{"nothing", nil, nil, nil},
		{"Docker drops", []foreignChain{docker, forward}, []foreignChain{docker}, nil},
		{"Docker without a drop policy", []foreignChain{docker, accepting}, nil, nil},
		{"ufw", []foreignChain{forward, input, accepting}, []foreignChain{forward, input}, nil},
		{"firewalld", []foreignChain{firewalld}, []foreignChain{firewalld}, nil},
		{"a person", []foreignChain{own}, nil, []foreignChain{own}},
	} {
		open, blocked := planAcceptRules(c.all, "cl-", "clt0", tunnelUses{})
		for _, at := range c.open {
			if len(open[at]) == 0 {
				t.Errorf("%s: no accept rule in %v", c.name, at)
			}
		}
		if len(open) != len(c.open) || !slices.Equal(blocked, c.blocked) {
			t.Errorf("%s: accept rules in %v, blocked by %v; want %v and %v", c.name, open, blocked, c.open, c.blocked)
		}
	}
}
