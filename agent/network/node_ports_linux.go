// This file writes the nftables rules for node ports.

package network

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// nodePortTable is the nftables table for node ports. It exists only while there are any, and stays in
// effect while no agent runs. A client keeps its address if the backend is on this node. Otherwise it gets
// one of [NodePortSources], so that the replies return through this node.
type nodePortTable struct {
	nftTable
	linkPrefix, tunnel string
	mayExist           atomic.Bool

	wanted []NodePort // nil until SetNodePorts is first called
	ports  []NodePort // those in the kernel
	subnet cluster.Subnet
	// written holds the kernel's elements. It is nil if they are unknown or there is no table.
	written map[elementKey]elementValue
	// unchecked holds the UDP ports whose flows may be older than their rules.
	unchecked []uint16
	proxies   map[proxySocket]*nodePortProxy
}

// SetNodePorts replaces the node ports. They work while the node has a network and nftables. Until the first
// call, the rules of the previous agent stay in effect. The caller must keep ports and backends in a stable
// order, and must not modify them afterwards.
func (n *Networks) SetNodePorts(ports []NodePort) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.nodePorts.wanted = append([]NodePort{}, ports...); anySticky(ports) && !n.canStickLocked() {
		for i := range ports {
			n.nodePorts.wanted[i].Sticky = false
		}
	}
	if err := n.syncNodePortsLocked(); err != nil {
		n.config.Log.Warn("cannot update node ports; the previous backends stay in effect", "err", err)
		wakeup.Send(n.reconcileCh)
	}
}

func (n *Networks) syncNodePortsLocked() error {
	t := &n.nodePorts
	switch {
	case t.wanted == nil || !n.forwardingReady || n.nftablesErr != nil || n.prefixes == nil:
		return nil
	case t.written != nil && t.subnet == n.subnet && reflect.DeepEqual(t.ports, t.wanted):
		n.syncNodePortProxiesLocked()
		return nil
	}
	n.retireNodePortBackendsLocked()
	if len(t.wanted) == 0 {
		return t.clear()
	}
	if err := t.apply(n.subnet); err != nil {
		return fmt.Errorf("write the rules for node ports: %w", err)
	}
	n.syncNodePortProxiesLocked()
	return nil
}

// retireNodePortBackendsLocked schedules the deletion of the conntrack entries that the wanted ports make
// stale.
func (n *Networks) retireNodePortBackendsLocked() {
	t := &n.nodePorts
	for _, p := range t.wanted {
		if before := findNodePort(t.ports, p.TransportPort); p.UDP && (before == nil || len(before.Backends) == 0 && len(p.Backends) > 0) {
			t.unchecked = append(t.unchecked, p.Port)
		}
		for _, b := range p.Backends {
			delete(n.removedBackends, nodePortBackend(b.AddrPort))
		}
	}
	for _, p := range t.ports {
		for _, b := range p.Backends {
			if !findNodePort(t.wanted, p.TransportPort).leadsTo(b.AddrPort) {
				n.removedBackends[nodePortBackend(b.AddrPort)] = time.Now()
			}
		}
	}
	if len(t.wanted)+len(t.ports) > 0 {
		n.wake()
	}
}

// findStaleNodePortFlowsLocked completes removedBackends with the flows to UDP ports that are new or have
// got their first backend, if they lead to the host itself or to a backend of the previous agent.
func (n *Networks) findStaleNodePortFlowsLocked() error {
	t := &n.nodePorts
	if len(t.unchecked) == 0 {
		return nil
	}
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
		err := dumpConntrack(conntrackFilter{family: family}, func(r conntrackEntry) {
			if r.protocol == unix.IPPROTO_UDP && slices.Contains(t.unchecked, r.to.Port()) && !r.to.Addr().IsLoopback() &&
				!findNodePort(t.ports, cluster.TransportPort{Port: r.to.Port(), UDP: true}).leadsTo(r.replySrc) {
				n.removedBackends[nodePortBackend(r.replySrc)] = time.Now() // it affects only flows to this host
			}
		})
		if isConntrackFailure(err) {
			return fmt.Errorf("read conntrack entries: %w", err)
		}
	}
	t.unchecked = nil
	return nil
}

// apply writes the wanted ports. The backends and the checks of their clients change atomically.
func (t *nodePortTable) apply(subnet cluster.Subnet) error {
	local := subnet.Prefixes()
	want, restricted := nodePortElements(t.wanted, fmt.Sprint(local)), restrictedBackends(t.wanted, local)
	withPaused := emptiedNodePorts(t.ports, t.wanted)
	maps.Copy(withPaused, want)
	if t.written == nil || t.subnet != subnet || anySticky(t.wanted) != anySticky(t.ports) ||
		!reflect.DeepEqual(restricted, restrictedBackends(t.ports, local)) || t.update(t.written, withPaused) != nil {
		t.written = nil
		t.mayExist.Store(true)
		if err := t.write(withPaused, restricted, subnet); err != nil {
			return err
		}
	}
	t.written, t.ports, t.subnet = want, t.wanted, subnet
	return nil
}

// clear removes the table and the proxies.
func (t *nodePortTable) clear() error {
	t.closeProxies(func(proxySocket) bool { return true })
	t.written, t.ports, t.unchecked = nil, nil, nil
	if !t.mayExist.Load() {
		return nil
	}
	err := t.remove()
	t.mayExist.Store(err != nil)
	return err
}

func (t *nodePortTable) write(want map[elementKey]elementValue, restricted []NodePort, subnet cluster.Subnet) error {
	conn, err := t.replace()
	if err != nil {
		return err
	}
	port, protocol := nftables.TypeInetService, nftables.TypeInetProto
	err = t.addSet(conn, nftables.Set{Name: setPaused, KeyType: nftables.MustConcatSetType(port, protocol), Concatenation: true, HasTimeout: true, Timeout: noBackendGracePeriod})
	err = errors.Join(err, t.addSet(conn, nftables.Set{Name: setServed, KeyType: nftables.MustConcatSetType(port, protocol), Concatenation: true}))
	err = errors.Join(err, t.addSet(conn, nftables.Set{Name: setSticky, KeyType: nftables.MustConcatSetType(port, protocol), Concatenation: true}))
	for _, v := range []addrFamily{v4, v6} {
		err = errors.Join(err, t.addSet(conn, nftables.Set{Name: mapNodePorts + v.suffix, KeyType: nftables.MustConcatSetType(port, protocol, numberType),
			DataType: nftables.MustConcatSetType(v.addrType, port), IsMap: true, Concatenation: true}))
	}
	if err != nil {
		return err
	}
	t.addBalancingRules(conn)
	if t.tunnel != "" {
		t.addSourceRules(conn, subnet)
		t.addClientChecks(conn, restricted, subnet)
	}
	return t.commit(conn, want)
}

// addBalancingRules picks the backend of new connections to the node's addresses, or holds them if the port
// has just lost its last one. Published ports take precedence.
func (t *nodePortTable) addBalancingRules(conn *nftables.Conn) {
	choose, hold := t.addChain(conn, "choose", "", nil, nil), t.addChain(conn, "hold", "", nil, nil)
	for _, hook := range []struct {
		name   string
		number *nftables.ChainHook
	}{{"prerouting", nftables.ChainHookPrerouting}, {"output", nftables.ChainHookOutput}} {
		nat := t.addChain(conn, hook.name, nftables.ChainTypeNAT, hook.number, new(*nftables.ChainPriorityNATDest+5))
		unserved := t.addChain(conn, hook.name+"_unserved", nftables.ChainTypeFilter, hook.number, new(*nftables.ChainPriorityNATDest+10))
		t.addRule(conn, nat, matchLocalDst(), verdictExpr(expr.VerdictJump, choose.Name))
		t.addRule(conn, unserved, matchNewWithoutDNAT(), matchLocalDst(), verdictExpr(expr.VerdictJump, hold.Name))
	}
	for _, c := range []*nftables.Chain{choose, hold} {
		t.addUnmappedAddressRules(conn, c)
	}
	key := slices.Concat(loadDstPort(reg1), loadL4Proto(regAfterIPv4))
	for _, v := range []addrFamily{v4, v6} {
		if anySticky(t.wanted) {
			t.addEndpointRules(conn, choose, v, key, t.lookup(setSticky, addrFamily{}), storeClientTurn(v), key, loadNumber(regAfterIPv4+1), t.lookup(mapNodePorts, v))
		}
		t.addEndpointRules(conn, choose, v, key, t.lookup(setServed, addrFamily{}), storeNextTurn(), key, loadNumber(regAfterIPv4+1), t.lookup(mapNodePorts, v))
	}
	t.addRule(conn, hold, key, t.lookup(setPaused, addrFamily{}), verdictExpr(expr.VerdictDrop, ""))
}

// matchTranslatedToTunnel matches connections whose destination was translated to another node.
func matchTranslatedToTunnel(tunnel string) []expr.Any {
	const destinationNAT = 32 // a conntrack status bit
	return append(matchIfname(expr.CmpOpEq, expr.MetaKeyOIFNAME, tunnel), matchCtBit(expr.CtKeySTATUS, destinationNAT, expr.CmpOpNeq)...)
}

// addOwnSourceRules returns from a chain for the packets from the subnet that meet the condition, which can be
// nil. Other nodes can route their source.
func (t *nodePortTable) addOwnSourceRules(conn *nftables.Conn, c *nftables.Chain, subnet cluster.Subnet, condition []expr.Any) {
	for _, p := range subnet.Prefixes() {
		v := familyOf(p.Addr())
		t.addRule(conn, c, condition, v.match(), v.source(reg1), applyMask(toIPNet(p).Mask...), matchEqual(p.Addr().AsSlice()...), verdictExpr(expr.VerdictReturn, ""))
	}
}

// addSourceRules translates the source of connections to backends on other nodes.
func (t *nodePortTable) addSourceRules(conn *nftables.Conn, subnet cluster.Subnet) {
	sources := t.addChain(conn, "sources", "", nil, nil)
	postrouting := t.addChain(conn, "postrouting", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, new(*nftables.ChainPriorityNATSource-10))
	t.addRule(conn, postrouting, matchTranslatedToTunnel(t.tunnel), verdictExpr(expr.VerdictJump, sources.Name))
	t.addOwnSourceRules(conn, sources, subnet, nil)
	fromHost := append(exprList(&expr.Fib{Register: reg1, FlagSADDR: true, ResultADDRTYPE: true}), matchEqual(binaryutil.NativeEndian.PutUint32(unix.RTN_LOCAL)...)...)
	t.addRule(conn, sources, fromHost, exprList(&expr.Masq{}))
	for _, a := range NodePortSources(subnet) {
		v := familyOf(a)
		t.addRule(conn, sources, v.match(), loadAddress(a), exprList(&expr.NAT{Type: expr.NATTypeSourceNAT, Family: uint32(v.protocol), RegAddrMin: reg1}))
	}
}

// addClientChecks applies the policies of backends on other nodes, which do not see the client's address.
func (t *nodePortTable) addClientChecks(conn *nftables.Conn, restricted []NodePort, subnet cluster.Subnet) {
	accept, drop := verdictExpr(expr.VerdictAccept, ""), verdictExpr(expr.VerdictDrop, "")
	clients := t.addChain(conn, "clients", "", nil, nil)
	forward := t.addChain(conn, "forward", nftables.ChainTypeFilter, nftables.ChainHookForward, new(*nftables.ChainPriorityFilter-3))
	t.addRule(conn, forward, matchKnownConnection(), accept)
	t.addRule(conn, forward, matchTranslatedToTunnel(t.tunnel), verdictExpr(expr.VerdictGoto, clients.Name))
	// The host's firewalls accept all traffic to the tunnel while there are node ports.
	for _, name := range localLinkPatterns(t.linkPrefix) {
		t.addRule(conn, forward, matchIfname(expr.CmpOpEq, expr.MetaKeyIIFNAME, name), accept)
	}
	t.addRule(conn, forward, matchIfname(expr.CmpOpEq, expr.MetaKeyOIFNAME, t.tunnel), drop)

	t.addOwnSourceRules(conn, clients, subnet, matchIfname(expr.CmpOpEq, expr.MetaKeyIIFNAME, t.linkPrefix+"*"))
	var lists [][][2]netip.Addr // backends with the same policy share a chain
	for _, p := range restricted {
		for _, b := range p.Backends {
			i := slices.IndexFunc(lists, func(list [][2]netip.Addr) bool { return slices.Equal(list, b.From) })
			if i < 0 {
				i, lists = len(lists), append(lists, b.From)
				allowed := t.addChain(conn, fmt.Sprint("allowed_", i), "", nil, nil)
				for _, r := range b.From {
					t.addRule(conn, allowed, matchAddrRange(r, addrFamily.source), accept)
				}
				t.addRule(conn, allowed, drop)
			}
			v := familyOf(b.Addr())
			t.addRule(conn, clients, v.match(), v.destination(reg1), matchEqual(b.Addr().AsSlice()...), matchPort(protocolNumber(p.TransportPort), destinationPort, b.Port()),
				verdictExpr(expr.VerdictGoto, fmt.Sprint("allowed_", i)))
		}
	}
}
