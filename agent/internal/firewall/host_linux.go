// This file finds the host's firewalls.

package firewall

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"

	"github.com/google/nftables"
)

// FamilyNames names the table families in which firewalls can drop packets.
var FamilyNames = map[nftables.TableFamily]string{nftables.TableFamilyIPv4: "ip", nftables.TableFamilyIPv6: "ip6", nftables.TableFamilyINet: "inet"}

var agentTable = regexp.MustCompile(`^cl.*-(networks|services|isolation|access|policies|nodeports|replication)$`)

// IsForeign reports whether a chain can filter IP packets and belongs to no agent.
func IsForeign(c *nftables.Chain) bool {
	return FamilyNames[c.Table.Family] != "" && !agentTable.MatchString(c.Table.Name)
}

// ListLegacy returns the iptables program for the legacy filter table, which netlink cannot reach,
// and the table's rules. The program is "" if the table is not in use.
func ListLegacy(ipv6 bool) (program, listing string, err error) {
	ip := ipName(ipv6)
	tables, _ := os.ReadFile("/proc/thread-self/net/" + ip + "_tables_names")
	if !slices.Contains(strings.Fields(string(tables)), "filter") {
		return "", "", nil
	}
	for _, program := range []string{ip + "tables-legacy", ip + "tables"} {
		if _, err := exec.LookPath(program); err == nil {
			out, err := exec.Command(program, "-w", "5", "-S").Output()
			return program, string(out), err
		}
	}
	return "", "", nil // without the binary, nothing else can change the table either
}

func ipName(ipv6 bool) string {
	if ipv6 {
		return "ip6"
	}
	return "ip"
}

// InputBlocks returns the firewalls that keep the packet from a listener on this host. It returns
// none if it may not read them.
func InputBlocks(p Packet) (all []Block) {
	add := func(access Access, b Block) {
		if b.Partial = access == Restricted; access != Open {
			all = append(all, b)
		}
	}
	if program, listing, err := ListLegacy(p.IPv6); err == nil && program != "" {
		hasChain := func(name string) bool { return strings.Contains(listing, "-N "+name+"\n") }
		add(EvaluateIptables(listing, "INPUT", p), iptablesBlock(program, hasChain, p))
	}
	conn := &nftables.Conn{}
	chains, _ := conn.ListChains()
	for _, c := range chains {
		isInput := c.Hooknum != nil && *c.Hooknum == *nftables.ChainHookInput && c.Type == nftables.ChainTypeFilter
		if isInput && IsForeign(c) && FamilyNames[c.Table.Family] != ipName(!p.IPv6) {
			add(EvaluateChain(conn, c, p), chainBlock(c, chains, p))
		}
	}
	return all
}

// chainBlock describes a block by a base chain, with a command of the program that manages it.
func chainBlock(c *nftables.Chain, all []*nftables.Chain, p Packet) Block {
	switch family := FamilyNames[c.Table.Family]; {
	case c.Table.Name == "firewalld":
		return Block{Firewall: "firewalld", Command: fmt.Sprintf("firewall-cmd --permanent --add-port=%d/%s && firewall-cmd --reload", p.Port, p.protocol())}
	case c.Table.Name == "filter" && c.Name == "INPUT" && family != "inet":
		return iptablesBlock(family+"tables", func(name string) bool {
			return slices.ContainsFunc(all, func(other *nftables.Chain) bool { return other.Name == name })
		}, p)
	default:
		return Block{Firewall: "nftables", Command: fmt.Sprintf("nft insert rule %s %s %s %s dport %d accept", family, c.Table.Name, c.Name, p.protocol(), p.Port)}
	}
}
