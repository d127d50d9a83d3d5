package network

import (
	"cmp"
	"slices"
)

// foreignChain is a list of packet rules that is somebody else's.
type foreignChain struct {
	Family      string // ip, ip6 or inet
	Table       string
	Name        string
	Hook        string // forward, input, or "" if it is no beginning
	DefaultDrop bool   // what no rule speaks of
}

// acceptRule is a rule at the head of another's chain that lets something of allocations pass. It has only what iptables shows to people as it is.
type acceptRule struct {
	In, Out string // beginnings of interfaces' names; "": any
	DNS     bool   // only port 53
	Return  bool   // the chain's caller decides instead
}

// acceptRulesFor are the doors that this node may have in a chain: none where people write the rules, and no program for them. links begins the names of interfaces to
// allocations, tunnel that of the one to other nodes, "" if there is none.
func acceptRulesFor(c foreignChain, links, tunnel string) []acceptRule {
	iptables, firewalld := c.Table == "filter" && (c.Family == "ip" || c.Family == "ip6"), c.Table == "firewalld"
	switch {
	case iptables && c.Name == "INPUT", firewalld && c.Name == "filter_INPUT":
		return []acceptRule{{In: links, DNS: true}}
	case iptables && (c.Name == "FORWARD" || c.Name == "DOCKER-USER"), firewalld && c.Name == "filter_FORWARD":
		pass := []acceptRule{
			{In: links, Out: "docker", Return: true}, {In: links, Out: "br-", Return: true}, // Docker knows who may reach its containers
			{In: links}, {Out: links},
		}
		if tunnel != "" { // two other nodes may reach each other by this one alone
			pass = append(pass, acceptRule{In: tunnel, Out: tunnel})
		}
		return pass
	}
	return nil
}

// planAcceptRules are the rules that must stand in others' chains: what our table lets pass they may still drop. Chains in blocked do so, too, but belong to people
// and not to programs, which expect such rules: their owners are told.
func planAcceptRules(all []foreignChain, links, tunnel string) (open map[foreignChain][]acceptRule, blocked []foreignChain) {
	open = map[foreignChain][]acceptRule{}
	for _, c := range all {
		rules := acceptRulesFor(c, links, tunnel)
		switch {
		case c.Hook == "" || !c.DefaultDrop && (c.Table != "firewalld" || rules == nil): // the last rule of firewalld's refuses the rest
		case rules == nil:
			blocked = append(blocked, c)
		default:
			if forDocker := (foreignChain{Family: c.Family, Table: c.Table, Name: "DOCKER-USER"}); c.Hook == "forward" && slices.Contains(all, forDocker) {
				c = forDocker // survives a restart of Docker
			}
			open[c] = rules
		}
	}
	slices.SortFunc(blocked, func(a, b foreignChain) int {
		return cmp.Or(cmp.Compare(a.Family, b.Family), cmp.Compare(a.Table, b.Table))
	})
	return open, blocked
}
