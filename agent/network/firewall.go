// This file decides which accept rules the host's other firewalls (Docker, ufw, firewalld) need to
// let allocation traffic pass.

package network

import (
	"cmp"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// replicationPorts are the first and the last port of volume replicas.
var replicationPorts = [2]uint16{cluster.ReplicationPortBase, cluster.ReplicationPortBase + cluster.MaxReplicatedVolumes - 1}

// foreignChain is a firewall chain that this package does not own.
type foreignChain struct {
	Family            string // ip, ip6 or inet
	Table             string
	Name              string
	Hook              string // forward, input, or "" if it is not a base chain
	DefaultDrop       bool   // the chain's policy or a final rule drops packets
	AllowsAllocations bool   // an operator's chain has rules that accept our interfaces
}

// acceptRule is a rule at the top of a foreign chain that lets allocation traffic pass. It uses
// only matches that iptables can display unchanged.
type acceptRule struct {
	In, Out     string // interface name prefixes; "" matches any
	DNS         bool   // only port 53
	Replication bool   // only the replication ports
	NodePorts   bool   // needed only while there are node ports
	Return      bool   // return to the calling chain instead of accepting
}

// acceptRulesFor returns the rules that this node may add to a chain, or nil if an operator rather
// than a known program manages the chain. links is the name prefix of allocation interfaces, and
// tunnel is the name of the WireGuard interface, or "" if there is none.
func acceptRulesFor(c foreignChain, links, tunnel string) []acceptRule {
	iptables, firewalld := c.Table == "filter" && (c.Family == "ip" || c.Family == "ip6"), c.Table == "firewalld"
	switch {
	case iptables && c.Name == "INPUT", firewalld && c.Name == "filter_INPUT":
		pass := []acceptRule{{In: links, DNS: true}}
		if tunnel != "" {
			pass = append(pass, acceptRule{In: tunnel, Replication: true})
		}
		return pass
	case iptables && (c.Name == "FORWARD" || c.Name == "DOCKER-USER"), firewalld && c.Name == "filter_FORWARD":
		pass := []acceptRule{
			{In: links, Out: "docker", Return: true}, {In: links, Out: "br-", Return: true}, // Docker decides what may reach its containers
			{In: links}, {Out: links},
		}
		if tunnel != "" { // this node may be the relay between two others
			pass = append(pass, acceptRule{In: tunnel, Out: tunnel}, acceptRule{In: tunnel, NodePorts: true}, acceptRule{Out: tunnel, NodePorts: true})
		}
		return pass
	}
	return nil
}

// tunnelUses lists what uses the tunnel besides allocations, and needs further rules.
type tunnelUses struct{ replication, nodePorts bool }

// planAcceptRules returns the rules needed in foreign chains, which can still drop packets that our
// own table accepts. The chains in blocked also drop packets, but operators manage them, so they
// are reported and not changed.
func planAcceptRules(all []foreignChain, links, tunnel string, uses tunnelUses) (open map[foreignChain][]acceptRule, blocked []foreignChain) {
	open = map[foreignChain][]acceptRule{}
	for _, c := range all {
		rules := acceptRulesFor(c, links, tunnel)
		switch {
		case c.Hook == "" || !c.DefaultDrop && (c.Table != "firewalld" || rules == nil): // firewalld's last rule rejects all other packets
		case c.AllowsAllocations:
		case rules == nil:
			blocked = append(blocked, c)
		default:
			if forDocker := (foreignChain{Family: c.Family, Table: c.Table, Name: "DOCKER-USER"}); c.Hook == "forward" && slices.Contains(all, forDocker) {
				c = forDocker // survives a restart of Docker
			}
			open[c] = slices.DeleteFunc(rules, func(r acceptRule) bool { return r.Replication && !uses.replication || r.NodePorts && !uses.nodePorts })
		}
	}
	slices.SortFunc(blocked, func(a, b foreignChain) int {
		return cmp.Or(cmp.Compare(a.Family, b.Family), cmp.Compare(a.Table, b.Table))
	})
	return open, blocked
}
