// This file computes accept rules for hosts that use iptables-legacy.

package network

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/agent/internal/firewall"
)

// legacyCommands returns the iptables arguments that put our accept rules into iptables-legacy
// tables, which netlink cannot reach, or that remove them. rules is the output of iptables -S.
func legacyCommands(rules, links, tunnel string, uses tunnelUses, remove bool) [][]string {
	all := strings.Split(strings.TrimSpace(rules), "\n")
	var chains []foreignChain
	for _, line := range all {
		switch f := strings.Fields(line); {
		case len(f) == 3 && f[0] == "-P" && (f[1] == "FORWARD" || f[1] == "INPUT"):
			drops := f[2] == "DROP" || firewall.EvaluateIptables(rules, f[1], firewall.Packet{}) != firewall.Open
			chains = append(chains, foreignChain{Family: "ip", Table: "filter", Name: f[1], Hook: strings.ToLower(f[1]), DefaultDrop: drops && !remove})
		case len(f) == 2 && f[0] == "-N":
			chains = append(chains, foreignChain{Family: "ip", Table: "filter", Name: f[1]})
		}
	}
	open, _ := planAcceptRules(chains, links, tunnel, uses)
	var commands [][]string
	for _, c := range chains {
		allowed, want, head := iptablesRules(acceptRulesFor(c, links, tunnel)), iptablesRules(open[c]), "-A "+c.Name+" "
		if allowed == nil {
			continue
		}
		var have []string
		foreign, first, terminated, shadowed := 0, 1, false, false // as in syncChain
		for _, line := range all {
			rest, is := strings.CutPrefix(line, head)
			if is && slices.Contains(allowed, rest) {
				have, shadowed = append(have, rest), shadowed || terminated
			} else if is {
				foreign++
				verdict, _, _ := strings.Cut(strings.TrimPrefix(rest, "-j "), " ")
				terminated = terminated || strings.HasPrefix(rest, "-j ") && slices.Contains([]string{"ACCEPT", "DROP", "REJECT", "RETURN"}, verdict)
				if terminated {
					continue
				}
				if strings.Contains(rest, " "+links) || tunnel != "" && strings.Contains(rest, " "+tunnel) {
					first = foreign + 1
				}
			}
		}
		if !shadowed && slices.Equal(have, want) {
			continue
		}
		for _, rest := range have {
			commands = append(commands, append([]string{"-D", c.Name}, strings.Fields(rest)...))
		}
		for i, rest := range want {
			commands = append(commands, append([]string{"-I", c.Name, fmt.Sprint(first + i)}, strings.Fields(rest)...))
		}
	}
	return commands
}

func iptablesRules(wanted []acceptRule) (all []string) {
	for _, d := range wanted {
		all = append(all, d.iptablesRules()...)
	}
	return all
}

// iptablesRules returns the rule as iptables prints it.
func (a acceptRule) iptablesRules() []string {
	var s string
	if a.In != "" {
		s += "-i " + a.In + "+ "
	}
	if a.Out != "" {
		s += "-o " + a.Out + "+ "
	}
	target := "-j ACCEPT"
	if a.Return {
		target = "-j RETURN"
	}
	if a.Replication {
		return []string{fmt.Sprintf("%s-p tcp -m tcp --dport %d:%d %s", s, replicationPorts[0], replicationPorts[1], target)}
	}
	if !a.DNS {
		return []string{s + target}
	}
	return []string{s + "-p udp -m udp --dport 53 " + target, s + "-p tcp -m tcp --dport 53 " + target}
}
