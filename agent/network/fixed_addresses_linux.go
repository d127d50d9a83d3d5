// This file writes the nftables rules for fixed addresses. The caller's node translates the
// destination, and the destination's node translates the source. In between, the tunnel, the network
// policy and the isolation of named networks see the actual addresses.

package network

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// fixedAddressTable is the nftables table for fixed addresses. It exists only while a local allocation
// is in a network that has a subnet or a fixed address, and stays in effect while no agent runs.
type fixedAddressTable struct {
	optionalTable[map[elementKey]elementValue]
	linkPrefix string         // name prefix of allocation interfaces
	subnets    []memberSubnet // those that have a rule
	rewritten  bool           // the previous contents were unknown, so conntrack may point to former holders
}

// syncFixedAddressesLocked updates the table. Until the first call of [Networks.SetPeers], the rules of
// the previous agent stay in effect.
func (n *Networks) syncFixedAddressesLocked() error {
	t := &n.fixed
	if !anyAttached(n.records) {
		return t.clear()
	}
	if n.isolation.peers == nil || !n.forwardingReady || n.nftablesErr != nil {
		return nil
	}
	want, subnets := fixedAddressRules(n.records, n.isolation.peers.Fixed)
	moved, unknown := movedFixedAddresses(t.written, want, n.isAddrUsedLocked), t.written == nil
	if err := t.apply(want, subnets); err != nil {
		return fmt.Errorf("write the rules for fixed addresses: %w", err)
	}
	for _, at := range moved {
		n.removedBackends[at] = time.Now()
		n.wake()
	}
	if unknown && t.written != nil {
		t.rewritten = true
		n.wake()
	}
	return nil
}

// formerHolder returns the allocation that a flow reaches at a fixed address that no longer leads to it.
// Either side may have started the flow.
func (t *fixedAddressTable) formerHolder(f conntrackFlow) (serviceBackend, bool) {
	for _, side := range [][3]netip.AddrPort{{f.from, f.to, f.replySrc}, {f.replySrc, f.replyDst, f.from}} {
		caller, fixed, actual := side[0].Addr(), side[1].Addr(), side[2].Addr()
		holder, isFixed := t.written[pairKey(mapDestinations, caller, fixed)]
		isFixed = isFixed || slices.ContainsFunc(t.subnets, func(s memberSubnet) bool { return s.member == caller && s.subnet.Contains(fixed) })
		if isFixed && fixed != actual && holder.value != addrBytes(actual) {
			return serviceBackend{fixed, netip.AddrPortFrom(actual, 0)}, true
		}
	}
	return serviceBackend{}, false
}

func (t *fixedAddressTable) apply(want map[elementKey]elementValue, subnets []memberSubnet) error {
	if len(want)+len(subnets) == 0 {
		return t.clear()
	}
	if t.written == nil || !slices.Equal(t.subnets, subnets) || t.update(t.written, want) != nil {
		t.written, t.mayExist = nil, true
		if err := t.write(want, subnets); err != nil {
			return err
		}
	}
	t.written, t.subnets = want, subnets
	return nil
}

func (t *fixedAddressTable) write(want map[elementKey]elementValue, subnets []memberSubnet) error {
	conn, err := t.replace()
	if err != nil {
		return err
	}
	for _, name := range []string{mapDestinations, mapSources, mapStandby} {
		set := nftables.Set{Name: name + v4.suffix, KeyType: nftables.MustConcatSetType(v4.addrType, v4.addrType), DataType: v4.addrType, IsMap: true, Concatenation: true}
		if err := t.addSet(conn, set); err != nil {
			return err
		}
	}
	// Run before the virtual IPs, published ports and masquerading.
	prerouting := t.addChain(conn, "prerouting", nftables.ChainTypeNAT, nftables.ChainHookPrerouting, new(*nftables.ChainPriorityNATDest-20))
	postrouting := t.addChain(conn, "postrouting", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, new(*nftables.ChainPriorityNATSource-20))
	forward := t.addChain(conn, "forward", nftables.ChainTypeFilter, nftables.ChainHookForward, new(*nftables.ChainPriorityFilter-15))
	pair, allocLinks := slices.Concat(v4.match(), v4.source(reg1), v4.destination(v4.portReg)), allocLinkPattern(t.linkPrefix)
	t.addRule(conn, prerouting, matchIfname(expr.CmpOpEq, expr.MetaKeyIIFNAME, allocLinks), pair, t.lookup(mapDestinations, v4), translate(expr.NATTypeDestNAT))
	t.addRule(conn, postrouting, matchL4Proto(unix.IPPROTO_UDP), pair, t.lookup(mapStandby, v4), translateStandby())
	t.addRule(conn, postrouting, pair, t.lookup(mapSources, v4), translate(expr.NATTypeSourceNAT))

	// An address that no member has must not lead to the LAN. Its packets are dropped rather than
	// refused, so that a retransmission reaches a member that is starting. Replies to the LAN pass.
	t.addRule(conn, forward, matchKnownConnection(), verdictExpr(expr.VerdictAccept, ""))
	t.addRule(conn, forward, matchIfname(expr.CmpOpEq, expr.MetaKeyOIFNAME, allocLinks), verdictExpr(expr.VerdictAccept, ""))
	for _, s := range subnets {
		t.addRule(conn, forward, v4.match(), v4.source(reg1), matchEqual(s.member.AsSlice()...),
			v4.destination(reg1), applyMask(net.CIDRMask(s.subnet.Bits(), 32)...), matchEqual(s.subnet.Addr().AsSlice()...), verdictExpr(expr.VerdictDrop, ""))
	}
	return t.commit(conn, want)
}

// translate rewrites a connection's source or destination to the IPv4 address in reg1.
func translate(kind expr.NATType) []expr.Any {
	return exprList(&expr.NAT{Type: kind, Family: uint32(v4.protocol), RegAddrMin: reg1})
}

// translateStandby rewrites a flow's source to the IPv4 address in reg1, and to a random port above
// Linux's ephemeral range. If it kept its port, a late reply of the former holder would create an entry
// that matches the caller's next requests, and leads them back to that allocation.
func translateStandby() []expr.Any {
	const firstPort, lastPort = 61000, 65535
	return []expr.Any{
		&expr.Immediate{Register: unix.NFT_REG_2, Data: binaryutil.BigEndian.PutUint16(firstPort)},
		&expr.Immediate{Register: unix.NFT_REG_3, Data: binaryutil.BigEndian.PutUint16(lastPort)},
		&expr.NAT{Type: expr.NATTypeSourceNAT, Family: uint32(v4.protocol), RegAddrMin: reg1,
			RegProtoMin: unix.NFT_REG_2, RegProtoMax: unix.NFT_REG_3, FullyRandom: true},
	}
}

// loadAddress loads an address into reg1.
func loadAddress(a netip.Addr) []expr.Any {
	return exprList(&expr.Immediate{Register: reg1, Data: a.AsSlice()})
}

// matchSocket matches packets for which a local socket exists.
func matchSocket() []expr.Any {
	return append(exprList(&expr.Socket{Key: expr.SocketKeyTransparent, Register: reg1}), matchEqual(0)...)
}

// fixedAddressTableName names the table in the namespace of an allocation that has a fixed address.
const fixedAddressTableName = "cluster-addresses"

// writeOwnFixedAddresses lets the tasks in a namespace bind to their fixed addresses. Packets leave with
// the actual address, and those that find no socket at it go to the first fixed one. Without kernel
// support, tasks must listen on all addresses.
func writeOwnFixedAddresses(namespace string, r networkRecord) error {
	fixed := r.Membership.fixedAddresses()
	if len(fixed) == 0 || !r.Addresses[0].Is4() {
		return nil
	}
	write := func(inbound bool) error {
		t, actual := nftTable{name: fixedAddressTableName}, r.Addresses[0]
		conn, err := t.replace()
		if err != nil {
			return err
		}
		postrouting := t.addChain(conn, "postrouting", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, new(*nftables.ChainPriorityNATSource-10))
		for _, a := range fixed {
			t.addRule(conn, postrouting, v4.match(), v4.source(reg1), matchEqual(a.AsSlice()...), matchIfname(expr.CmpOpEq, expr.MetaKeyOIFNAME, Interface),
				loadAddress(actual), translate(expr.NATTypeSourceNAT))
		}
		if inbound { // after the rules for upstreams and proxied ports
			prerouting := t.addChain(conn, "prerouting", nftables.ChainTypeNAT, nftables.ChainHookPrerouting, new(*nftables.ChainPriorityNATDest+10))
			t.addRule(conn, prerouting, matchSocket(), verdictExpr(expr.VerdictAccept, ""))
			t.addRule(conn, prerouting, v4.match(), v4.destination(reg1), matchEqual(actual.AsSlice()...), loadAddress(fixed[0]), translate(expr.NATTypeDestNAT))
		}
		return conn.Flush()
	}
	err := InNamespace(namespace, func() error {
		if err := write(true); !isUnsupported(err) {
			return err
		}
		return write(false)
	})
	if err != nil && !isUnsupported(err) { // PrepareAttached reports a kernel without nftables
		return fmt.Errorf("set up the allocation's fixed addresses: %w", err)
	}
	return nil
}
