package network

import (
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/internal/firewall"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// policyTable is the nftables table that enforces network policy between allocations. It exists
// only while some connection is denied, and stays in effect while no agent runs. Its rules see all
// packets from allocations and from the tunnel, whether forwarded or delivered to the host. A
// connection is therefore checked on both nodes, whichever address it was made to.
type policyTable struct {
	nftTable
	linkPrefix string                      // name prefix of allocation interfaces
	written    map[elementKey]elementValue // current kernel contents; nil if unknown or there is no table
	source     *cluster.NetworkPolicy      // the policy that written was computed from
	absent     bool                        // the table is known not to exist
}

// SetPolicy replaces the network policy that this node enforces between allocations, including on open
// connections. A nil policy denies nothing. The caller must not modify calls afterwards.
func (n *Networks) SetPolicy(calls *cluster.NetworkPolicy) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.wantedPolicy, n.policyKnown = calls, true
	if err := n.syncPolicyLocked(); err != nil {
		n.config.Log.Warn("cannot update network policy; the previous rules stay in effect", "err", err)
		wakeup.Send(n.reconcileCh)
	}
}

// syncPolicyLocked writes the wanted policy to the kernel. Until the first call of
// [Networks.SetPolicy], the rules of the previous agent stay in effect.
func (n *Networks) syncPolicyLocked() error {
	a := &n.policy
	switch {
	case !n.policyKnown || !n.forwardingReady:
		return nil
	case n.nftablesErr != nil:
		if n.wantedPolicy != nil && !n.policyWarned {
			n.policyWarned = true
			n.config.Log.Warn("this kernel lacks nftables; network policy is enforced for service virtual IPs, but not for allocation and node addresses")
		}
		return n.syncServicesLocked()
	case n.wantedPolicy == nil:
		return a.clear()
	case a.written != nil && a.source == n.wantedPolicy:
		return nil
	}
	want := policyElements(n.wantedPolicy)
	if a.written == nil || a.update(a.written, want) != nil {
		a.written = nil
		if err := a.write(want); err != nil {
			return fmt.Errorf("write network policy rules: %w", err)
		}
	}
	a.written, a.source, a.absent = want, n.wantedPolicy, false
	return nil
}

// clear removes the table.
func (p *policyTable) clear() error {
	if p.written == nil && p.absent {
		return nil
	}
	p.written = nil
	err := p.remove()
	p.absent = err == nil
	return err
}

func (p *policyTable) write(want map[elementKey]elementValue) error {
	conn, err := p.replace()
	if err != nil {
		return err
	}
	port, group := nftables.TypeInetService, numberType
	for _, v := range []addrFamily{v4, v6} {
		for _, set := range []nftables.Set{
			{Name: setNodes, KeyType: v.addrType},
			{Name: mapCallers, KeyType: v.addrType, DataType: group, IsMap: true},
			{Name: setServed, KeyType: nftables.MustConcatSetType(v.addrType, port), Concatenation: true},
			{Name: setClosed, KeyType: nftables.MustConcatSetType(v.addrType, port), Concatenation: true},
			{Name: setAllowed, KeyType: nftables.MustConcatSetType(v.addrType, port, group), Concatenation: true},
			{Name: setDenied, KeyType: nftables.MustConcatSetType(v.addrType, port, group), Concatenation: true},
			{Name: setTargets, KeyType: v.addrType},
			{Name: setClosed + otherPorts, KeyType: v.addrType},
			{Name: setAllowed + otherPorts, KeyType: nftables.MustConcatSetType(v.addrType, group), Concatenation: true},
			{Name: setDenied + otherPorts, KeyType: nftables.MustConcatSetType(v.addrType, group), Concatenation: true},
		} {
			set.Name += v.suffix
			if err := p.addSet(conn, set); err != nil {
				return err
			}
		}
	}
	p.addRules(conn)
	return p.commit(conn, want)
}

func (p *policyTable) addRules(conn *nftables.Conn) {
	rule := func(c *nftables.Chain, parts ...[]expr.Any) { p.addRule(conn, c, parts...) }
	refuse, calls := p.addChain(conn, "refuse", "", nil, nil), p.addChain(conn, "calls", "", nil, nil)
	toService, toOther := p.addChain(conn, "service", "", nil, nil), p.addChain(conn, "other", "", nil, nil)
	target := p.addChain(conn, "target", "", nil, nil)
	noGroup := append(exprList(&expr.Immediate{Register: reg1, Data: make([]byte, 4)}), storeNumber()...)

	// Run before our other tables, and before firewalls that would drop silently. Replies are not
	// checked.
	early := new(*nftables.ChainPriorityFilter - 20)
	forward := p.addChain(conn, "forward", nftables.ChainTypeFilter, nftables.ChainHookForward, early)
	input := p.addChain(conn, "input", nftables.ChainTypeFilter, nftables.ChainHookInput, early)
	for _, c := range []*nftables.Chain{forward, input} {
		for _, protocol := range []byte{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
			rule(c, matchIfname(expr.CmpOpEq, expr.MetaKeyIIFNAME, allocLinkPattern(p.linkPrefix)), matchOriginalDir(), matchL4Proto(protocol), verdictExpr(expr.VerdictJump, calls.Name))
		}
	}
	for _, bridge := range firewall.DockerBridges() { // as if the container were on another node
		for _, protocol := range []byte{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
			rule(forward, matchIfname(expr.CmpOpEq, expr.MetaKeyIIFNAME, bridge), matchIfname(expr.CmpOpEq, expr.MetaKeyOIFNAME, allocLinkPattern(p.linkPrefix)),
				matchNewWithoutDNAT(), matchL4Proto(protocol), verdictExpr(expr.VerdictJump, calls.Name))
		}
	}

	rule(calls, matchL4Proto(unix.IPPROTO_TCP), matchTCPReset(), verdictExpr(expr.VerdictReturn, "")) // let resets reach the server
	for _, v := range []addrFamily{v4, v6} {
		rule(calls, v.match(), v.source(reg1), p.lookup(setNodes, v), verdictExpr(expr.VerdictReturn, ""))
		// The caller's group is in the packet's priority only during the check.
		toTarget := slices.Concat(v.match(), v.destination(reg1), p.lookup(setTargets, v))
		rule(calls, toTarget, noGroup, verdictExpr(expr.VerdictJump, target.Name))
		rule(calls, toTarget, noGroup)
		rule(target, v.match(), v.source(reg1), p.lookup(mapCallers, v), storeNumber())
		rule(target, v.match(), v.destination(reg1), loadDstPort(v.portReg), p.lookup(setServed, v), verdictExpr(expr.VerdictGoto, toService.Name))

		check := func(c *nftables.Chain, suffix string, to, caller []expr.Any) {
			rule(c, v.match(), to, caller, p.lookup(setDenied+suffix, v), verdictExpr(expr.VerdictGoto, refuse.Name))
			rule(c, v.match(), to, caller, p.lookup(setAllowed+suffix, v), verdictExpr(expr.VerdictReturn, ""))
			rule(c, v.match(), to, p.lookup(setClosed+suffix, v), verdictExpr(expr.VerdictGoto, refuse.Name))
		}
		check(toService, "", append(v.destination(reg1), loadDstPort(v.portReg)...), loadNumber(v.thirdReg))
		check(toOther, otherPorts, v.destination(reg1), loadNumber(v.portReg))
	}
	rule(target, verdictExpr(expr.VerdictGoto, toOther.Name))
	rule(refuse, matchL4Proto(unix.IPPROTO_TCP), exprList(&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}))
	rule(refuse, exprList(&expr.Reject{Type: unix.NFT_REJECT_ICMPX_UNREACH, Code: unix.NFT_REJECT_ICMPX_PORT_UNREACH}))
}

// matchOriginalDir matches packets from the initiator of a connection.
func matchOriginalDir() []expr.Any {
	const original = 0
	return append(exprList(&expr.Ct{Key: expr.CtKeyDIRECTION, Register: reg1}), matchEqual(original)...)
}

// matchTCPReset matches packets with the TCP RST flag.
func matchTCPReset() []expr.Any {
	const flags, reset = 13, 4 // offset of the TCP flags, and the RST bit
	return []expr.Any{
		&expr.Payload{DestRegister: reg1, Base: expr.PayloadBaseTransportHeader, Offset: flags, Len: 1},
		&expr.Bitwise{SourceRegister: reg1, DestRegister: reg1, Len: 1, Mask: []byte{reset}, Xor: []byte{0}},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: reg1, Data: []byte{0}},
	}
}
