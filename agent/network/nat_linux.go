// This file writes the nftables rules for NAT: port mapping (DNAT) of published ports, masquerading
// and the forward filter.

package network

import (
	"fmt"
	"maps"
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/internal/firewall"
)

// natTable is the nftables table for allocation networks. Callers must hold Networks.mu.
type natTable struct {
	nftTable
	linkPrefix, tunnel string                      // name prefix of allocation interfaces, and name of the tunnel
	written            map[elementKey]elementValue // current kernel contents; nil if unknown
	redirectsDNS       bool                        // see Networks.RedirectDNS
}

// apply updates the table to contain these elements. It rewrites the table if another program
// removed it.
func (t *natTable) apply(want map[elementKey]elementValue) error {
	if t.written == nil || t.update(t.written, want) != nil {
		if err := t.write(want); err != nil {
			return err
		}
	}
	t.written = maps.Clone(want)
	return nil
}

func (t *natTable) write(want map[elementKey]elementValue) error {
	t.written = nil
	conn, err := t.replace()
	if err != nil {
		return err
	}
	if err := t.addSets(conn); err != nil {
		return err
	}
	t.addRules(conn)
	if t.redirectsDNS {
		t.addDNSRules(conn)
	}
	if err := t.forEachBatch(diffKeys(want, nil), want, conn.SetAddElements); err != nil {
		return err
	}
	if err := conn.Flush(); err != nil {
		return fmt.Errorf("write firewall rules: %w", err)
	}
	return nil
}

func (t *natTable) addSets(conn *nftables.Conn) error {
	port := nftables.TypeInetService
	for _, v := range []addrFamily{v4, v6} {
		both := nftables.MustConcatSetType(v.addrType, port)
		for _, s := range []nftables.Set{
			{Name: setAllocAddrs, KeyType: v.addrType},
			{Name: setHairpin, KeyType: nftables.MustConcatSetType(v.addrType, v.addrType), Concatenation: true},
			{Name: mapPorts, KeyType: nftables.MustConcatSetType(v.addrType, port, nftables.TypeInetProto), DataType: both, IsMap: true, Concatenation: true},
			{Name: mapWildcardPorts, KeyType: nftables.MustConcatSetType(port, nftables.TypeInetProto), DataType: both, IsMap: true, Concatenation: true},
			{Name: setIsolated, KeyType: nftables.TypeIFName, KeyByteOrder: binaryutil.NativeEndian},
		} {
			s.Name += v.suffix
			if err := t.addSet(conn, s); err != nil {
				return err
			}
		}
	}
	return nil
}

// allocLinkPattern returns a pattern for the interfaces that lead to allocations, including those
// of other agents on this host.
func allocLinkPattern(links string) string { return links[:min(2, len(links))] + "*" }

// localLinkPatterns returns patterns for the interfaces to allocations, other nodes and Docker's containers.
func localLinkPatterns(links string) []string {
	return append([]string{allocLinkPattern(links)}, firewall.DockerBridges()...)
}

// addUnmappedAddressRules returns from a chain for loopback addresses, which proxies handle, and for DNS.
func (t *nftTable) addUnmappedAddressRules(conn *nftables.Conn, c *nftables.Chain) {
	back := verdictExpr(expr.VerdictReturn, "")
	t.addRule(conn, c, v4.match(), v4.destination(reg1), applyMask(255, 0, 0, 0), matchEqual(127, 0, 0, 0), back)
	t.addRule(conn, c, v6.match(), v6.destination(reg1), matchEqual(netip.IPv6Loopback().AsSlice()...), back)
	t.addRule(conn, c, v4.match(), v4.destination(reg1), matchEqual(gateway.AsSlice()...), loadDstPort(reg1), matchEqual(0, 53), back)
}

// addRules adds the fixed rules, in the order that `nft list` shows.
func (t *natTable) addRules(conn *nftables.Conn) {
	rule := func(c *nftables.Chain, parts ...[]expr.Any) { t.addRule(conn, c, parts...) }
	ports, enter := t.addChain(conn, "ports", "", nil, nil), t.addChain(conn, "enter", "", nil, nil)
	prerouting := t.addChain(conn, "prerouting", nftables.ChainTypeNAT, nftables.ChainHookPrerouting, nftables.ChainPriorityNATDest)
	output := t.addChain(conn, "output", nftables.ChainTypeNAT, nftables.ChainHookOutput, nftables.ChainPriorityNATDest)
	postrouting := t.addChain(conn, "postrouting", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, nftables.ChainPriorityNATSource)
	forward := t.addChain(conn, "forward", nftables.ChainTypeFilter, nftables.ChainHookForward, nftables.ChainPriorityFilter)

	// Traffic to an address of the node.
	for _, c := range []*nftables.Chain{prerouting, output} {
		for _, protocol := range []byte{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
			rule(c, matchLocalDst(), matchL4Proto(protocol), verdictExpr(expr.VerdictJump, ports.Name))
		}
	}
	t.addUnmappedAddressRules(conn, ports)
	for _, v := range []addrFamily{v4, v6} {
		t.addEndpointRules(conn, ports, v, v.destination(reg1), loadDstPort(v.portReg), loadL4Proto(v.thirdReg), t.lookup(mapPorts, v))
		t.addEndpointRules(conn, ports, v, loadDstPort(reg1), loadL4Proto(regAfterIPv4), t.lookup(mapWildcardPorts, v))
	}

	// Traffic that leaves an allocation.
	for _, v := range []addrFamily{v4, v6} {
		rule(postrouting, v.match(), v.source(reg1), v.destination(v.portReg), t.lookup(setHairpin, v), exprList(&expr.Masq{}))
	}
	for _, v := range []addrFamily{v4, v6} {
		rule(postrouting, v.match(), v.source(reg1), t.lookup(setAllocAddrs, v), matchIfname(expr.CmpOpNeq, expr.MetaKeyOIFNAME, allocLinkPattern(t.linkPrefix)), exprList(&expr.Masq{}))
	}

	// Forwarded traffic. This node may be the only relay between two others.
	if t.tunnel != "" {
		rule(forward, matchIfname(expr.CmpOpEq, expr.MetaKeyIIFNAME, t.tunnel), matchIfname(expr.CmpOpEq, expr.MetaKeyOIFNAME, t.tunnel), verdictExpr(expr.VerdictAccept, ""))
	}
	for _, key := range []expr.MetaKey{expr.MetaKeyIIFNAME, expr.MetaKeyOIFNAME} {
		rule(forward, matchIfname(expr.CmpOpEq, key, t.linkPrefix+"*"), matchL4Proto(unix.IPPROTO_TCP), clampMSS())
	}
	rule(forward, matchEstablished(), verdictExpr(expr.VerdictAccept, "")) // the remaining rules run once per connection
	if t.tunnel != "" {                                                    // a node port
		rule(forward, matchTranslatedToTunnel(t.tunnel), verdictExpr(expr.VerdictAccept, ""))
	}
	for _, v := range []addrFamily{v4, v6} {
		rule(forward, v.match(), loadMeta(expr.MetaKeyIIFNAME), t.lookup(setIsolated, v), loadMeta(expr.MetaKeyOIFNAME), t.lookup(setIsolated, v), verdictExpr(expr.VerdictDrop, ""))
	}
	rule(forward, matchIfname(expr.CmpOpEq, expr.MetaKeyOIFNAME, t.linkPrefix+"*"), verdictExpr(expr.VerdictJump, enter.Name))

	// Traffic into an allocation. Accept everything from local networks and other nodes, and
	// otherwise only published ports.
	for _, name := range localLinkPatterns(t.linkPrefix) {
		rule(enter, matchIfname(expr.CmpOpEq, expr.MetaKeyIIFNAME, name), verdictExpr(expr.VerdictReturn, ""))
	}
	rule(enter, matchNewWithoutDNAT(), verdictExpr(expr.VerdictDrop, ""))
}
