// This file inserts accept rules into the host's other firewalls and warns about those it cannot
// change.

package network

import (
	"bytes"
	"errors"
	"fmt"
	"os/exec"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/internal/firewall"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// SetReplication sets whether the host's firewalls must accept volume replication from the tunnel.
// Run applies it while a network exists.
func (n *Networks) SetReplication(enabled bool) {
	if n.replication.Swap(enabled) != enabled {
		wakeup.Send(n.reconcileCh)
	}
}

func (n *Networks) tunnelUses() tunnelUses {
	return tunnelUses{replication: n.replication.Load(), nodePorts: n.nodePorts.mayExist.Load()}
}

// syncFirewallLocked adds accept rules to foreign chains that would drop allocation traffic. If
// remove is set, it removes them instead.
func (n *Networks) syncFirewallLocked(remove bool) error {
	n.syncLegacyFirewallLocked(remove)
	if n.nftablesErr != nil {
		return nil
	}
	conn, err := nftables.New()
	if err != nil {
		return err
	}
	all, byName, err := n.listForeignChains(conn)
	if err != nil {
		return err
	}
	open, blocked := planAcceptRules(all, n.config.Prefix, n.config.Tunnel, n.tunnelUses())
	owned, problem := false, ""
	if hasFirewalld(all) {
		owned, err = isFirewalldOwner(conn)
	}
	if remove {
		open, blocked = nil, nil
	} else if owned {
		problem, err = n.firewalldProblem(conn, byName)
	}
	if err != nil {
		return err
	}
	if before := n.firewallBlock.Swap(&problem); problem != "" && (before == nil || *before != problem) {
		n.config.Log.Warn(problem)
	}
	for it, c := range byName { // visit every chain that can have our rules, including stale ones
		allowed := acceptRulesFor(it, n.config.Prefix, n.config.Tunnel)
		if allowed == nil || owned && it.Table == "firewalld" {
			continue
		}
		if err := n.syncChain(conn, c, allowed, open[it]); err != nil {
			n.warnBlockedLocked(it, err)
		}
	}
	for _, it := range blocked {
		n.warnBlockedLocked(it, nil)
	}
	return nil
}

// listForeignChains returns the chains outside agents' tables. It returns none if the kernel lacks
// nftables; writing the NAT table reports that.
func (n *Networks) listForeignChains(conn *nftables.Conn) (all []foreignChain, byName map[foreignChain]*nftables.Chain, err error) {
	found, err := conn.ListChains()
	if errors.Is(err, unix.EINVAL) || isUnsupported(err) {
		return nil, nil, nil
	}
	if err != nil {
		return nil, nil, fmt.Errorf("list firewall rules: %w", err)
	}
	byName = map[foreignChain]*nftables.Chain{}
	for _, c := range found {
		if firewall.IsForeign(c) {
			it := n.describeChain(conn, c)
			all, byName[it] = append(all, it), c
		}
	}
	return all, byName, nil
}

// FirewallWarning returns a message with a remedy if a firewall is known to block the node's
// existing networks, and otherwise "". It does not block.
func (n *Networks) FirewallWarning() string {
	if problem := n.firewallBlock.Load(); problem != nil {
		return *problem
	}
	return ""
}

// FirewallProblems returns one message, with a remedy, for each firewall that drops allocation
// traffic by default and that only an operator can change.
func (n *Networks) FirewallProblems() (all []string, err error) {
	conn, err := nftables.New()
	if err != nil {
		return nil, err
	}
	found, byName, err := n.listForeignChains(conn)
	if err != nil {
		return nil, err
	}
	_, blocked := planAcceptRules(found, n.config.Prefix, n.config.Tunnel, n.tunnelUses())
	for _, c := range blocked {
		all = append(all, fmt.Sprintf("%s drops packets by default: %s", c.displayName(), n.remedy(c)))
	}
	if !hasFirewalld(found) {
		return all, nil
	}
	if owned, err := isFirewalldOwner(conn); !owned {
		return all, err
	}
	problem, err := n.firewalldProblem(conn, byName)
	if problem != "" {
		all = append(all, problem)
	}
	return all, err
}

// syncLegacyFirewallLocked is syncFirewallLocked for iptables-legacy tables, if any are in use.
func (n *Networks) syncLegacyFirewallLocked(remove bool) {
	for _, ipv6 := range []bool{false, true} {
		program, rules, err := firewall.ListLegacy(ipv6)
		for _, args := range legacyCommands(rules, n.config.Prefix, n.config.Tunnel, n.tunnelUses(), remove) {
			if err == nil {
				err = exec.Command(program, append([]string{"-w", "5"}, args...)...).Run()
			}
		}
		if err != nil {
			n.warnBlockedLocked(foreignChain{Family: "ip", Table: "filter", Name: "FORWARD", Hook: "forward"}, fmt.Errorf("%s: %w", program, err))
		}
	}
}

// warnBlockedLocked logs, once per chain, what the operator must do to let allocation traffic pass.
func (n *Networks) warnBlockedLocked(c foreignChain, err error) {
	if n.firewallWarned[c] {
		return
	}
	if n.firewallWarned == nil {
		n.firewallWarned = map[foreignChain]bool{}
	}
	n.firewallWarned[c] = true
	log := n.config.Log.With("why", c.displayName())
	if err != nil {
		log = log.With("err", err)
	}
	switch {
	case c.Table == "firewalld":
		log.Warn("firewalld may reject traffic from allocations in bridge mode: " + n.remedy(c))
	case c.Hook == "input" && n.replication.Load():
		log.Warn("a firewall may drop volume replication, and DNS queries from allocations in bridge mode: " + n.remedy(c))
	case c.Hook == "input":
		log.Warn("a firewall may drop DNS queries from allocations in bridge mode to this host: " + n.remedy(c))
	default:
		log.Warn("a firewall may drop traffic to and from allocations in bridge mode: " + n.remedy(c))
	}
}

// displayName names the chain in messages.
func (c foreignChain) displayName() string {
	return fmt.Sprintf("chain %s of table %s %s", c.Name, c.Family, c.Table)
}

// remedy returns the command that makes the chain accept allocation traffic.
func (n *Networks) remedy(c foreignChain) string {
	rule := fmt.Sprintf("run nft insert rule %s %s %s", c.Family, c.Table, c.Name)
	switch {
	case c.Table == "firewalld":
		return firewalldRemedy(n.firewalldInterfaces())
	case c.Hook == "input" && n.replication.Load():
		return fmt.Sprintf("%s iifname '\"%s*\"' accept, and %[1]s iifname %[3]s tcp dport %d-%d accept", rule, n.config.Prefix, n.config.Tunnel, replicationPorts[0], replicationPorts[1])
	case c.Hook == "input":
		return fmt.Sprintf("%s iifname '\"%s*\"' accept", rule, n.config.Prefix)
	}
	return fmt.Sprintf("%s iifname '\"%s*\"' accept, and the same with oifname", rule, n.config.Prefix)
}

func (n *Networks) describeChain(conn *nftables.Conn, c *nftables.Chain) foreignChain {
	it := foreignChain{Family: firewall.FamilyNames[c.Table.Family], Table: c.Table.Name, Name: c.Name, DefaultDrop: c.Policy != nil && *c.Policy == nftables.ChainPolicyDrop}
	if c.Hooknum != nil && c.Type == nftables.ChainTypeFilter {
		switch *c.Hooknum {
		case *nftables.ChainHookForward:
			it.Hook = "forward"
		case *nftables.ChainHookInput:
			it.Hook = "input"
		}
	}
	if it.Hook == "" || it.Table == "firewalld" {
		return it
	}
	accepts := func(p firewall.Packet) bool {
		p.IPv6 = it.Family == "ip6"
		return firewall.EvaluateChain(conn, c, p) == firewall.Open
	}
	it.DefaultDrop = it.DefaultDrop || !accepts(firewall.Packet{})
	if link := n.config.Prefix; it.DefaultDrop && acceptRulesFor(it, link, n.config.Tunnel) == nil {
		if it.Hook == "input" {
			it.AllowsAllocations = accepts(firewall.Packet{In: link, UDP: true, Port: 53}) &&
				(!n.replication.Load() || accepts(firewall.Packet{In: n.config.Tunnel, Port: replicationPorts[0]}))
		} else {
			it.AllowsAllocations = accepts(firewall.Packet{In: link}) && accepts(firewall.Packet{Out: link})
		}
		// If other interfaces seem to pass too, a rule such as a verdict map was not understood.
		it.AllowsAllocations = it.AllowsAllocations && !accepts(firewall.Packet{})
	}
	return it
}

// syncChain replaces our rules in a chain with the wanted ones. allowed lists all rules that count
// as ours. They go at the top, but after the operator's rules for the same interfaces.
func (n *Networks) syncChain(conn *nftables.Conn, c *nftables.Chain, allowed, wanted []acceptRule) error {
	rules, err := conn.GetRules(c.Table, c)
	if err != nil {
		return err
	}
	known, want := ruleExpressions(allowed), ruleExpressions(wanted)
	var ownRules []*nftables.Rule
	var insertAfter uint64
	terminated, shadowed := false, false // a terminal rule was seen; one of our rules comes after it
	for _, r := range rules {
		if slices.ContainsFunc(known, func(e []expr.Any) bool { return sameRule(r, e) }) {
			ownRules, shadowed = append(ownRules, r), shadowed || terminated
		} else if terminated = terminated || isTerminalRule(r); !terminated && matchesOwnLinks(r, n.config.Prefix, n.config.Tunnel) {
			insertAfter = r.Handle
		}
	}
	if !shadowed && slices.EqualFunc(ownRules, want, sameRule) {
		return nil
	}
	for _, r := range ownRules {
		if err := conn.DelRule(r); err != nil {
			return err
		}
	}
	for _, e := range slices.Backward(want) {
		if insertAfter == 0 {
			conn.InsertRule(&nftables.Rule{Table: c.Table, Chain: c, Exprs: e})
		} else {
			conn.AddRule(&nftables.Rule{Table: c.Table, Chain: c, Exprs: e, Position: insertAfter}) // insert after that rule
		}
	}
	return conn.Flush()
}

func ruleExpressions(wanted []acceptRule) (all [][]expr.Any) {
	for _, d := range wanted {
		all = append(all, d.expressions()...)
	}
	return all
}

// expressions returns the rule as nftables rules, encoded as iptables would.
func (a acceptRule) expressions() [][]expr.Any {
	var head []expr.Any
	if a.In != "" {
		head = append(head, matchIfname(expr.CmpOpEq, expr.MetaKeyIIFNAME, a.In+"*")...)
	}
	if a.Out != "" {
		head = append(head, matchIfname(expr.CmpOpEq, expr.MetaKeyOIFNAME, a.Out+"*")...)
	}
	kind := expr.VerdictAccept
	if a.Return {
		kind = expr.VerdictReturn
	}
	tail := append(exprList(&expr.Counter{}), verdictExpr(kind, "")...)
	if a.Replication {
		return [][]expr.Any{slices.Concat(head, matchL4Proto(unix.IPPROTO_TCP), matchDstPorts(replicationPorts), tail)}
	}
	if !a.DNS {
		return [][]expr.Any{slices.Concat(head, tail)}
	}
	var all [][]expr.Any
	for _, protocol := range []byte{unix.IPPROTO_UDP, unix.IPPROTO_TCP} {
		all = append(all, slices.Concat(head, matchL4Proto(protocol), loadDstPort(reg1), matchEqual(0, 53), tail))
	}
	return all
}

// matchesOwnLinks reports whether a rule names our interfaces.
func matchesOwnLinks(r *nftables.Rule, links, tunnel string) bool {
	return slices.ContainsFunc(r.Exprs, func(e expr.Any) bool {
		c, is := e.(*expr.Cmp)
		return is && (bytes.HasPrefix(c.Data, []byte(links)) || tunnel != "" && bytes.HasPrefix(c.Data, []byte(tunnel)))
	})
}

// isTerminalRule reports whether a rule gives a verdict for every packet.
func isTerminalRule(r *nftables.Rule) bool {
	decides := false
	for _, e := range r.Exprs {
		switch e := e.(type) {
		case *expr.Counter, *expr.Log:
		case *expr.Match:
			if e.Name != "comment" {
				return false
			}
		case *expr.Verdict:
			decides = e.Kind == expr.VerdictDrop || e.Kind == expr.VerdictAccept || e.Kind == expr.VerdictReturn
		case *expr.Reject:
			decides = true
		case *expr.Target:
			decides = e.Name == "REJECT" // as iptables encodes it
		default:
			return false
		}
	}
	return decides
}

// normalizeExprs converts expressions to the encoding that we use. Tools that save and restore
// rules can encode them differently.
func normalizeExprs(written []expr.Any) (all []expr.Any) {
	for _, e := range written {
		switch e := e.(type) {
		case *expr.Payload: // the protocol, as iptables 1.8.10 and later encode it
			if e.OperationType == expr.PayloadLoad && e.Base == expr.PayloadBaseNetworkHeader && e.Offset == 9 && e.Len == 1 {
				all = append(all, &expr.Meta{Key: expr.MetaKeyL4PROTO, Register: e.DestRegister})
				continue
			}
		case *expr.Match: // the port, as iptables up to 1.8.7 encodes it
			if to, only := matchedDstPorts(e.Info); only {
				all = append(all, matchDstPorts(to)...)
				continue
			}
		}
		all = append(all, e)
	}
	return all
}

// matchDstPorts matches an inclusive range of destination ports.
func matchDstPorts(ports [2]uint16) []expr.Any {
	first, last := binaryutil.BigEndian.PutUint16(ports[0]), binaryutil.BigEndian.PutUint16(ports[1])
	if ports[0] == ports[1] {
		return slices.Concat(loadDstPort(reg1), matchEqual(first...))
	}
	return append(loadDstPort(reg1), &expr.Range{Op: expr.CmpOpEq, Register: reg1, FromData: first, ToData: last})
}

// matchedDstPorts returns the destination ports of a match, and whether that is its only condition.
func matchedDstPorts(info xt.InfoAny) ([2]uint16, bool) {
	any := [2]uint16{0, 65535}
	switch m := info.(type) {
	case *xt.Udp:
		return m.DstPorts, *m == xt.Udp{SrcPorts: any, DstPorts: m.DstPorts}
	case *xt.Tcp:
		return m.DstPorts, *m == xt.Tcp{SrcPorts: any, DstPorts: m.DstPorts}
	}
	return any, false
}

// sameRule compares a rule's expressions, ignoring counter values.
func sameRule(r *nftables.Rule, want []expr.Any) bool {
	return slices.EqualFunc(normalizeExprs(r.Exprs), want, func(a, b expr.Any) bool {
		if _, is := a.(*expr.Counter); is {
			_, is = b.(*expr.Counter)
			return is
		}
		x, err := expr.Marshal(0, a)
		y, err2 := expr.Marshal(0, b)
		return err == nil && err2 == nil && bytes.Equal(x, y)
	})
}
