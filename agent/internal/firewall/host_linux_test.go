package firewall

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/e2e/lan"
)

// testHost is a network namespace in which the real programs write rules.
type testHost struct {
	*lan.Machine
	t *testing.T
}

func newTestHost(t *testing.T) testHost {
	m, err := lan.New(t, lan.Config{}).Machine("a")
	if err != nil {
		t.Fatal(err)
	}
	return testHost{m, t}
}

func (h testHost) run(script, input string) {
	h.t.Helper()
	command := h.Command(h.t.Context(), "sh", "-ec", script)
	command.Stdin = strings.NewReader(input)
	if out, err := command.CombinedOutput(); err != nil {
		h.t.Fatalf("%s: %v: %s\n%s", script, err, out, input)
	}
}

// access returns the access to TCP port 80, and the command that opens it.
func (h testHost) access() (access Access, command string) {
	var blocks []Block
	if err := h.Do(func() error { blocks = InputBlocks(Packet{Port: 80}); return nil }); err != nil {
		h.t.Fatal(err)
	}
	if len(blocks) == 0 {
		return Open, ""
	}
	return map[bool]Access{true: Restricted, false: Closed}[blocks[0].Partial], blocks[0].Command
}

func TestIptablesRules(t *testing.T) {
	t.Parallel()
	h := newTestHost(t)
	for rules, want := range map[string]Access{
		"INPUT -i lo -j ACCEPT; INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT; INPUT -p icmp -j ACCEPT": Closed,
		"INPUT -p udp --dport 80 -j ACCEPT; INPUT -p tcp ! --dport 80 -j ACCEPT; INPUT -i cl1a2b-+ -j ACCEPT":  Closed,
		"INPUT -p tcp -m multiport --dports 22,79,81:90 -j ACCEPT; INPUT -j LOG":                               Closed,
		"INPUT -j user; user -p tcp --dport 80 -j DROP; INPUT -j ACCEPT":                                       Closed,
		"INPUT -s 192.0.2.0/24 -j ACCEPT":                                                                                Restricted,
		"INPUT -i wg0 -j user; user -j ACCEPT":                                                                           Restricted,
		"INPUT -s 192.0.2.0/24 -p tcp --dport 80 -j ACCEPT":                                                              Open,
		"INPUT -p tcp -m multiport --dports 22,70:90 -m conntrack --ctstate NEW -j ACCEPT":                               Open,
		"INPUT -j user; user -m addrtype --dst-type LOCAL -j RETURN; user -j DROP; INPUT -p tcp --dport 1:100 -j ACCEPT": Open,
		"INPUT -p tcp --dport 80 ! --syn -j DROP; INPUT -g user":                                                         Open,
	} {
		for _, program := range []string{"iptables-legacy", "iptables-nft"} {
			h.run(program+"-restore -w", fmt.Sprintf("*filter\n:user -\n-A %s\n-A INPUT -m comment --comment \"not -j ACCEPT\" -j REJECT\nCOMMIT\n", strings.ReplaceAll(rules, ";", "\n-A")))
			if got, _ := h.access(); got != want {
				t.Errorf("%s %s: access is %d, want %d", program, rules, got, want)
			}
			h.run(program+" -w -F", "")
		}
	}
	h.run("iptables-nft -P INPUT DROP; iptables-nft -N ufw-user-input", "")
	if _, command := h.access(); command != "ufw allow 80/tcp" {
		t.Errorf("the command for ufw is %q, want \"ufw allow 80/tcp\"", command)
	}
}

func TestNftablesRules(t *testing.T) {
	t.Parallel()
	h := newTestHost(t)
	for rules, want := range map[string]Access{
		"iif lo accept; ct state established,related accept; ct status dnat accept; ip protocol icmp accept": Closed,
		"ct state vmap { established : accept, invalid : drop }; meta nfproto ipv6 accept":                   Closed,
		"tcp dport { 22, 70-79, 81-90 } accept; tcp dport { 22, 443 } accept; tcp dport 1-79 accept":         Closed,
		"ip saddr { 192.0.2.1, 192.0.2.9 } accept":                                                           Restricted,
		"tcp dport { 22, 70-90 } accept":                                                                     Open,
		"tcp dport 70-90 accept":                                                                             Open,
		"iifname eth0 goto web; reject":                                                                      Open,
		"iifname vmap { eth0 : jump web }":                                                                   Open,
		"meta l4proto . th dport { tcp . 80 } accept":                                                        Open,
	} {
		h.run("nft -f -", `flush ruleset; table inet mine {
			chain web { tcp dport { 80, 443 } ct state { new, untracked } accept; }
			chain incoming { type filter hook input priority 0; policy drop; `+rules+"; }\n}\n")
		got, command := h.access()
		if got != want {
			t.Errorf("%s: access is %d, want %d", rules, got, want)
		}
		h.run(command, "")
		if got, _ := h.access(); got != Open {
			t.Errorf("%s: `%s` did not open the port", rules, command)
		}
	}
}
