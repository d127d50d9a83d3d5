// This file writes the nftables rules that isolate named networks.

package network

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// isolationTable is the nftables table that isolates named networks. It exists only while a local
// allocation is attached to one, and stays in effect while no agent runs. The destination's node checks
// each new connection, so a caller that gossip has not announced yet is denied.
type isolationTable struct {
	optionalTable[map[elementKey]elementValue]
	linkPrefix string // name prefix of allocation interfaces
	peers      *Peers // nil until SetPeers is first called
	numDomains int    // those that have a set in the kernel
	warned     bool   // the lack of nftables was logged
}

// AttachedAllocs returns the allocations that have named networks, oldest first.
func (n *Networks) AttachedAllocs() (all []Attached) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, r := range sortedByCreation(n.records) {
		if r.Membership != nil {
			all = append(all, Attached{r.Alloc, r.Addresses, r.Membership})
		}
	}
	return all
}

// SetPeers replaces the addresses that may connect to attached allocations. Open connections are not
// affected. Until the first call, the rules of the previous agent stay in effect. The caller must not
// modify peers afterwards.
func (n *Networks) SetPeers(peers Peers) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if old := n.isolation.peers; old != nil && old.equal(&peers) {
		return
	}
	n.isolation.peers = &peers
	if err := n.syncNamedNetworksLocked(); err != nil {
		n.config.Log.Warn("cannot update the members of named networks; the previous rules stay in effect", "err", err)
		wakeup.Send(n.reconcileCh)
	}
}

// PrepareAttached must be called after SetPeers and SetServices, before a task of an attached
// allocation starts. It fails unless the allocation is isolated. For a few seconds, the allocation's
// connections to a virtual IP without backends then wait instead of being refused, because a backend
// that has just started may not be known here yet.
func (n *Networks) PrepareAttached(alloc cluster.ID) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if err := n.syncNamedNetworksLocked(); err != nil {
		return err
	}
	if m := n.records[alloc].Membership; n.nftablesErr != nil && len(m.fixedAddresses())+len(m.subnets()) > 0 {
		return fmt.Errorf("fixed addresses need nftables, which this kernel lacks: run the job on another node: %w", n.nftablesErr)
	}
	if n.records[alloc].Membership.isRestricted() && n.groupPolicy.written == nil {
		return fmt.Errorf("network_policy needs nftables: run the job on another node: %w", cmp.Or(n.nftablesErr, errors.New("the firewall rules are not in effect")))
	}
	if err := n.services.holdCaller(n.records[alloc].Addresses); err != nil {
		n.config.Log.Warn("cannot hold connections to an alias that has no backend; they are refused", "err", err)
	}
	return nil
}

// syncNamedNetworksLocked writes the fixed addresses first, so that a new member's first connection
// already has its fixed source.
func (n *Networks) syncNamedNetworksLocked() error {
	return errors.Join(n.syncFixedAddressesLocked(), n.syncGroupPoliciesLocked(), n.syncIsolationLocked())
}

func (n *Networks) syncIsolationLocked() error {
	t := &n.isolation
	switch {
	case !anyAttached(n.records):
		return t.clear()
	case t.peers == nil || !n.forwardingReady:
		return nil
	case n.nftablesErr != nil:
		if !t.warned {
			t.warned = true
			n.config.Log.Warn("this kernel lacks nftables; named networks are not isolated on this node, and aliases resolve to the addresses of allocations")
		}
		return nil
	}
	want := isolationRules(n.records, t.peers)
	if t.written == nil || t.numDomains != len(t.peers.Domains) || t.update(t.written, want) != nil {
		t.written, t.numDomains, t.mayExist = nil, len(t.peers.Domains), true
		if err := t.write(want); err != nil {
			return fmt.Errorf("isolate named networks: %w", err)
		}
	}
	t.written = want
	return nil
}

func (t *isolationTable) write(want map[elementKey]elementValue) error {
	conn, err := t.replace()
	if err != nil {
		return err
	}
	for _, v := range []addrFamily{v4, v6} {
		for i := range t.numDomains {
			if err := t.addSet(conn, nftables.Set{Name: domainSet(i) + v.suffix, KeyType: v.addrType}); err != nil {
				return err
			}
		}
		for _, set := range []nftables.Set{
			{Name: setNodes, KeyType: v.addrType},
			{Name: setAttached, KeyType: v.addrType},
			{Name: setInternal, KeyType: v.addrType},
			{Name: setPeers, KeyType: nftables.MustConcatSetType(v.addrType, v.addrType), Concatenation: true},
			{Name: setPublished, KeyType: nftables.MustConcatSetType(v.addrType, nftables.TypeInetService, nftables.TypeInetProto), Concatenation: true},
		} {
			set.Name += v.suffix
			if err := t.addSet(conn, set); err != nil {
				return err
			}
		}
	}
	t.addRules(conn)
	return t.commit(conn, want)
}

func (t *isolationTable) addRules(conn *nftables.Conn) {
	rule := func(c *nftables.Chain, parts ...[]expr.Any) { t.addRule(conn, c, parts...) }
	accept, drop, back := verdictExpr(expr.VerdictAccept, ""), verdictExpr(expr.VerdictDrop, ""), verdictExpr(expr.VerdictReturn, "")
	inbound, outbound, refuse := t.addChain(conn, "inbound", "", nil, nil), t.addChain(conn, "outbound", "", nil, nil), t.addChain(conn, "refuse", "", nil, nil)

	// Run after the network policy and the service table, which refuse connections more promptly.
	priority := new(*nftables.ChainPriorityFilter - 5)
	forward := t.addChain(conn, "forward", nftables.ChainTypeFilter, nftables.ChainHookForward, priority)
	input := t.addChain(conn, "input", nftables.ChainTypeFilter, nftables.ChainHookInput, priority)
	for _, c := range []*nftables.Chain{forward, input} {
		rule(c, matchKnownConnection(), accept)
	}
	rule(input, v4.match(), v4.destination(reg1), matchEqual(gateway.AsSlice()...), loadDstPort(reg1), matchEqual(0, 53), accept) // DNS
	for _, v := range []addrFamily{v4, v6} {
		for _, protocol := range []byte{unix.IPPROTO_TCP, unix.IPPROTO_UDP} { // neighbor discovery must pass
			rule(input, v.match(), v.source(reg1), t.lookup(setInternal, v), matchL4Proto(protocol), verdictExpr(expr.VerdictGoto, refuse.Name))
		}
		rule(forward, v.match(), v.source(reg1), t.lookup(setInternal, v), verdictExpr(expr.VerdictJump, outbound.Name))
		rule(forward, v.match(), v.destination(reg1), t.lookup(setAttached, v), verdictExpr(expr.VerdictJump, inbound.Name))

		rule(outbound, v.match(), v.source(reg1), v.destination(v.portReg), t.lookup(setPeers, v), back)
		rule(inbound, v.match(), v.destination(reg1), v.source(v.portReg), t.lookup(setPeers, v), back)
		for i := range t.numDomains {
			for _, c := range []*nftables.Chain{outbound, inbound} {
				rule(c, v.match(), v.source(reg1), t.lookup(domainSet(i), v), v.destination(reg1), t.lookup(domainSet(i), v), back)
			}
		}
		rule(inbound, v.match(), v.source(reg1), t.lookup(setNodes, v), back)
		rule(inbound, v.match(), v.destination(reg1), loadDstPort(v.portReg), loadL4Proto(v.thirdReg), t.lookup(setPublished, v), back)
	}
	// Traffic between allocations is dropped rather than refused, so that a retransmission succeeds once
	// gossip has announced a new member.
	rule(inbound, drop)
	rule(outbound, matchIfname(expr.CmpOpEq, expr.MetaKeyOIFNAME, allocLinkPattern(t.linkPrefix)), drop)
	rule(outbound, verdictExpr(expr.VerdictGoto, refuse.Name))
	rule(refuse, matchL4Proto(unix.IPPROTO_TCP), exprList(&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}))
	rule(refuse, exprList(&expr.Reject{Type: unix.NFT_REJECT_ICMPX_UNREACH, Code: unix.NFT_REJECT_ICMPX_ADMIN_PROHIBITED}))
}
