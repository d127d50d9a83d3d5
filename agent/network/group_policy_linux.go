// This file writes the nftables rules for the network_policy blocks of groups.

package network

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/policy/netrule"
)

// groupPolicyTable is the nftables table for network_policy blocks. It exists only while a local allocation
// is restricted, and stays in effect while no agent runs. It checks new connections after all translations
// of their destination. Packets are dropped rather than refused, so that a retransmission succeeds once
// gossip has announced a new member.
type groupPolicyTable struct {
	optionalTable[*groupPolicies]
	linkPrefix string // name prefix of allocation interfaces
}

// syncGroupPoliciesLocked updates the table. Until the first call of [Networks.SetPeers], the rules of the
// previous agent stay in effect.
func (n *Networks) syncGroupPoliciesLocked() error {
	t := &n.groupPolicy
	if !anyRestricted(n.records) {
		return t.clear()
	}
	if n.isolation.peers == nil || !n.forwardingReady || n.nftablesErr != nil {
		return nil
	}
	want := compileGroupPolicies(n.records, n.isolation.peers)
	if t.written == nil || !reflect.DeepEqual(t.written.allocs, want.allocs) || t.update(t.written.elements, want.elements) != nil {
		t.written, t.mayExist = nil, true
		if err := t.write(&want); err != nil {
			return fmt.Errorf("enforce network_policy: %w", err)
		}
	}
	t.written = &want
	return nil
}

func (t *groupPolicyTable) write(want *groupPolicies) error {
	conn, err := t.replace()
	if err != nil {
		return err
	}
	for _, v := range []addrFamily{v4, v6} {
		for _, name := range slices.Concat([]string{setNodes, setNodePortSources}, want.sets) {
			if err := t.addSet(conn, nftables.Set{Name: name + v.suffix, KeyType: v.addrType}); err != nil {
				return err
			}
		}
	}
	// Each direction has its own base chain, because a connection between two local allocations must pass
	// both. They run after the tables that refuse connections.
	base := func(name string, hook *nftables.ChainHook, priority nftables.ChainPriority) *nftables.Chain {
		c := t.addChain(conn, name, nftables.ChainTypeFilter, hook, new(*nftables.ChainPriorityFilter+priority))
		t.addRule(conn, c, matchKnownConnection(), verdictExpr(expr.VerdictAccept, ""))
		return c
	}
	egress, toHost, ingress := base("egress", nftables.ChainHookForward, -4), base("egress_to_host", nftables.ChainHookInput, -4), base("ingress", nftables.ChainHookForward, -3)
	for _, protocol := range []byte{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
		t.addRule(conn, toHost, v4.match(), v4.destination(reg1), matchEqual(gateway.AsSlice()...), matchPort(protocol, destinationPort, 53), verdictExpr(expr.VerdictAccept, ""))
	}
	t.addRule(conn, toHost, matchNeighborDiscovery(), verdictExpr(expr.VerdictAccept, ""))
	for _, p := range want.allocs {
		link := linkName(t.linkPrefix, p.alloc)
		if p.isolateEgress {
			chain := t.addEgressChain(conn, link, p)
			for _, c := range []*nftables.Chain{egress, toHost} {
				t.addRule(conn, c, matchIfname(expr.CmpOpEq, expr.MetaKeyIIFNAME, link), verdictExpr(expr.VerdictGoto, chain.Name))
			}
		}
		if p.isolateIngress {
			t.addRule(conn, ingress, matchIfname(expr.CmpOpEq, expr.MetaKeyOIFNAME, link), verdictExpr(expr.VerdictGoto, t.addIngressChain(conn, link, p).Name))
		}
	}
	return t.commit(conn, want.elements)
}

func (t *groupPolicyTable) addEgressChain(conn *nftables.Conn, link string, p allocPolicy) *nftables.Chain {
	c := t.addChain(conn, "from_"+link, "", nil, nil)
	t.addRule(conn, c, matchIfname(expr.CmpOpEq, expr.MetaKeyOIFNAME, link), verdictExpr(expr.VerdictAccept, "")) // to itself, through an alias
	t.addAllowRules(conn, c, p.egress, addrFamily.destination)
	return c
}

func (t *groupPolicyTable) addIngressChain(conn *nftables.Conn, link string, p allocPolicy) *nftables.Chain {
	accept := verdictExpr(expr.VerdictAccept, "")
	c, nodePorts := t.addChain(conn, "to_"+link, "", nil, nil), t.addChain(conn, "to_"+link+"_node_ports", "", nil, nil)
	for _, port := range p.nodePorts {
		t.addRule(conn, nodePorts, matchPort(protocolNumber(port), destinationPort, port.Port), accept)
	}
	t.addRule(conn, nodePorts, verdictExpr(expr.VerdictDrop, ""))
	t.addRule(conn, c, matchIfname(expr.CmpOpEq, expr.MetaKeyIIFNAME, link), accept)
	for _, v := range []addrFamily{v4, v6} {
		fromOverlay := slices.Concat(matchIfname(expr.CmpOpEq, expr.MetaKeyIIFNAME, allocLinkPattern(t.linkPrefix)), v.match(), v.source(reg1))
		t.addRule(conn, c, fromOverlay, t.lookup(setNodes, v), accept)
		t.addRule(conn, c, fromOverlay, t.lookup(setNodePortSources, v), verdictExpr(expr.VerdictGoto, nodePorts.Name))
	}
	t.addAllowRules(conn, c, p.ingress, addrFamily.source)
	return c
}

// addAllowRules ends a chain with the rules, and drops all other packets. peer loads the peer's address.
func (t *groupPolicyTable) addAllowRules(conn *nftables.Conn, c *nftables.Chain, rules []allowRule, peer func(addrFamily, uint32) []expr.Any) {
	accept := verdictExpr(expr.VerdictAccept, "")
	for i, rule := range rules {
		verdict := accept
		if !rule.anyPeer {
			peers := t.addChain(conn, fmt.Sprintf("%s_%d", c.Name, i), "", nil, nil)
			verdict = verdictExpr(expr.VerdictJump, peers.Name)
			for _, v := range []addrFamily{v4, v6} {
				if rule.set != "" {
					t.addRule(conn, peers, v.match(), peer(v, reg1), t.lookup(rule.set, v), accept)
				}
			}
			for _, r := range rule.ranges {
				t.addRule(conn, peers, matchAddrRange(r, peer), accept)
			}
		}
		if len(rule.ports) == 0 {
			t.addRule(conn, c, verdict)
		}
		for _, ports := range rule.ports {
			t.addRule(conn, c, matchL4Proto(ports.Protocol), loadDstPort(reg1), matchRange([]byte(portBytes(ports.First)), []byte(portBytes(ports.Last))), verdict)
		}
	}
	t.addRule(conn, c, verdictExpr(expr.VerdictDrop, ""))
}

// matchAddrRange matches packets for which load yields an address in the range.
func matchAddrRange(r netrule.Range, load func(addrFamily, uint32) []expr.Any) []expr.Any {
	v := familyOf(r[0])
	return slices.Concat(v.match(), load(v, reg1), matchRange(r[0].AsSlice(), r[1].AsSlice()))
}

// matchNeighborDiscovery matches IPv6 neighbor solicitations and advertisements.
func matchNeighborDiscovery() []expr.Any {
	const solicitation, advertisement = 135, 136
	return slices.Concat(matchL4Proto(unix.IPPROTO_ICMPV6), exprList(&expr.Payload{DestRegister: reg1, Base: expr.PayloadBaseTransportHeader, Len: 1}),
		matchRange([]byte{solicitation}, []byte{advertisement}))
}
