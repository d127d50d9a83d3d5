package network

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
)

// This file implements upstreams. NAT rules in an allocation's namespace redirect an upstream's
// local address to the service's virtual IP. The rules live as long as the namespace, so they work
// while no agent runs. Backend changes are handled on the host.

// upstreamTableName names the nftables table in each namespace that needs one.
const upstreamTableName = "cluster"

// writeUpstreamRules atomically writes the rules in an allocation's namespace.
func writeUpstreamRules(namespace string, s Spec) error {
	if len(s.Upstreams)+len(s.Proxied) == 0 && s.Membership == nil {
		return nil
	}
	err := InNamespace(namespace, func() error {
		// The kernel routes loopback addresses over other interfaces only with route_localnet. That
		// is safe here, because only the node is at the other end.
		settings := []sysctl{{Path: "ipv4/conf/" + Interface + "/route_localnet", After: "1"}}
		for _, u := range s.Upstreams {
			if u.At.Addr().IsUnspecified() { // other allocations may use it too
				settings = append(settings, sysctl{Path: "ipv4/conf/" + Interface + "/forwarding", After: "1"})
				break
			}
		}
		for _, to := range settings {
			if err := writeSysctl(to.Path, to.After); err != nil {
				return err
			}
		}
		r := nftTable{name: upstreamTableName}
		conn, err := r.replace()
		if err != nil {
			return err
		}
		r.addUpstreamRules(conn, s)
		return conn.Flush()
	})
	if err != nil && !isUnsupported(err) { // without nftables, upstream proxies take over
		return fmt.Errorf("route to services from the allocation's namespace: %w", err)
	}
	return nil
}

// upstreamKey identifies an address in an allocation's namespace at which a proxy serves an
// upstream, on kernels without nftables.
type upstreamKey struct {
	alloc cluster.ID
	at    netip.AddrPort
}

// syncUpstreamProxiesLocked opens and closes upstream proxies to match the records. They stop when
// this process exits.
func (n *Networks) syncUpstreamProxiesLocked() error {
	want := map[upstreamKey]netip.AddrPort{}
	if n.nftablesErr != nil {
		for id, r := range n.records {
			for _, u := range r.Upstreams {
				want[upstreamKey{id, u.At}] = u.To
			}
		}
	}
	for at, f := range n.upstreamProxies {
		if _, ok := want[at]; !ok {
			f.closeListeners()
			f.closeConns(cluster.ID{})
			delete(n.upstreamProxies, at)
		}
	}
	var errs []error
	for at, to := range want {
		if n.upstreamProxies[at] != nil || n.stopped {
			continue
		}
		namespace := n.statePath(at.alloc.String())
		err := InNamespace(namespace, func() error {
			f, err := newPortProxy(proxySocket{AddrPort: at.at}, proxyTarget{To: to, Alloc: at.alloc})
			if err == nil {
				f.dialNamespace = namespace
				n.upstreamProxies[at] = f
			}
			return err
		})
		if err != nil {
			n.listenPending = true
			errs = append(errs, fmt.Errorf("set up upstreams in the allocation's namespace: %w", err))
		}
	}
	if len(want) > 0 {
		n.wake()
	}
	return errors.Join(errs...)
}

// addUpstreamRules adds the DNAT rules for upstreams and proxied ports.
func (t *nftTable) addUpstreamRules(conn *nftables.Conn, s Spec) {
	prerouting := t.addChain(conn, "prerouting", nftables.ChainTypeNAT, nftables.ChainHookPrerouting, nftables.ChainPriorityNATDest)
	output := t.addChain(conn, "output", nftables.ChainTypeNAT, nftables.ChainHookOutput, nftables.ChainPriorityNATDest)
	postrouting := t.addChain(conn, "postrouting", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, nftables.ChainPriorityNATSource)
	upstreams := s.Upstreams
	if s.Membership != nil {
		resolver := Upstream{To: netip.AddrPortFrom(gateway, 53)}
		resolver.At = netip.AddrPortFrom(netip.MustParseAddr(DockerResolver), 53)
		upstreams = append([]Upstream{resolver}, upstreams...)
	}
	for _, u := range upstreams {
		for _, protocol := range []byte{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
			at := [][]expr.Any{v4.match(), matchL4Proto(protocol), loadDstPort(reg1), matchEqual([]byte(portBytes(u.At.Port()))...)}
			if u.At.Addr().IsUnspecified() {
				t.addRule(conn, prerouting, append(at, matchLocalDst(), dnatTo(u.To))...)
				t.addRule(conn, output, append(at, matchLocalDst(), dnatTo(u.To))...)
				continue
			}
			t.addRule(conn, output, append(at, v4.destination(reg1), matchEqual(u.At.Addr().AsSlice()...), dnatTo(u.To))...)
		}
	}
	for _, p := range s.Proxied {
		t.addRule(conn, prerouting, v4.match(), matchL4Proto(unix.IPPROTO_TCP), loadDstPort(reg1), matchEqual([]byte(portBytes(p.Port))...), dnatTo(p.To))
	}
	// Traffic from loopback or from other allocations needs a source address that replies can
	// reach.
	t.addRule(conn, postrouting, v4.match(), matchIfname(expr.CmpOpEq, expr.MetaKeyOIFNAME, Interface), matchDNAT(), exprList(&expr.Masq{}))
}

// dnatTo rewrites a packet's destination.
func dnatTo(at netip.AddrPort) []expr.Any {
	return []expr.Any{
		&expr.Immediate{Register: reg1, Data: at.Addr().AsSlice()},
		&expr.Immediate{Register: v4.portReg, Data: []byte(portBytes(at.Port()))},
		&expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(v4.protocol), RegAddrMin: reg1, RegProtoMin: v4.portReg},
	}
}

// matchDNAT matches packets of connections whose destination was rewritten.
func matchDNAT() []expr.Any {
	const dstNAT = 32
	return matchCtBit(expr.CtKeySTATUS, dstNAT, expr.CmpOpNeq)
}

// Upstreams returns the upstreams of all networks.
func (n *Networks) Upstreams() (all []Upstream) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, r := range n.records {
		all = append(all, r.Upstreams...)
	}
	return all
}
