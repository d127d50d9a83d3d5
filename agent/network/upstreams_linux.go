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

// Rules in an allocation's own network carry what its tasks send to an upstream's address to the address that the node has for that service. They belong to
// the network and go with it, so they hold while no agent runs. What changes behind a service is the node's to know.

// upstreamTableName is the table's name. There is one in each network that needs it.
const upstreamTableName = "cluster"

// writeUpstreamRules writes the rules of an allocation's own network, all of them in one step.
func writeUpstreamRules(namespace string, s Spec) error {
	if len(s.Upstreams)+len(s.Proxied) == 0 {
		return nil
	}
	err := Inside(namespace, func() error {
		// The kernel lets nothing from or to a loopback address pass another interface unless it is told to. Only the node is at the other end of this one.
		settings := []sysctl{{Path: "ipv4/conf/" + Interface + "/route_localnet", After: "1"}}
		for _, u := range s.Upstreams {
			if u.At.Addr().IsUnspecified() { // others may call it, too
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
		conn, err := r.replace(0)
		if err != nil {
			return err
		}
		r.addUpstreamRules(conn, s)
		return conn.Flush()
	})
	if err != nil && !isUnsupported(err) { // then relays do it
		return fmt.Errorf("route to services from the allocation's namespace: %w", err)
	}
	return nil
}

// upstreamKey is an address inside an allocation's network at which a forwarder takes what is for a service, as the kernel has no rules for that.
type upstreamKey struct {
	alloc cluster.ID
	at    netip.AddrPort
}

// syncUpstreamProxiesLocked brings these forwarders to what the records want. They end with this process.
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
		err := Inside(namespace, func() error {
			f, err := newPortProxy(at.at, proxyTarget{To: to, Alloc: at.alloc})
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

// addUpstreamRules writes what each address and port inside leads to.
func (t *nftTable) addUpstreamRules(conn *nftables.Conn, s Spec) {
	prerouting := t.addChain(conn, "prerouting", nftables.ChainTypeNAT, nftables.ChainHookPrerouting, nftables.ChainPriorityNATDest)
	output := t.addChain(conn, "output", nftables.ChainTypeNAT, nftables.ChainHookOutput, nftables.ChainPriorityNATDest)
	postrouting := t.addChain(conn, "postrouting", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, nftables.ChainPriorityNATSource)
	for _, u := range s.Upstreams {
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
	// What began at loopback, or was sent here by others, needs an address that answers find back to.
	t.addRule(conn, postrouting, v4.match(), matchIfname(expr.CmpOpEq, expr.MetaKeyOIFNAME, Interface), matchDNAT(), exprList(&expr.Masq{}))
}

// dnatTo sends a packet elsewhere.
func dnatTo(at netip.AddrPort) []expr.Any {
	return []expr.Any{
		&expr.Immediate{Register: reg1, Data: at.Addr().AsSlice()},
		&expr.Immediate{Register: v4.portReg, Data: []byte(portBytes(at.Port()))},
		&expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(v4.protocol), RegAddrMin: reg1, RegProtoMin: v4.portReg},
	}
}

// matchDNAT lets only packets of connections go on that were sent elsewhere than their beginning said.
func matchDNAT() []expr.Any {
	const dstNAT = 32
	return matchCtBit(expr.CtKeySTATUS, dstNAT, expr.CmpOpNeq)
}

// Upstreams are those of all networks.
func (n *Networks) Upstreams() (all []Upstream) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, r := range n.records {
		all = append(all, r.Upstreams...)
	}
	return all
}
