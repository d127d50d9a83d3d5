// This file writes the nftables rules for load balancing of service virtual IPs.

package network

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// serviceTable is the nftables table for service virtual IPs. It is separate from the NAT table, so
// that it stays unchanged while a new agent does not know the services yet.
type serviceTable struct {
	nftTable
	linkPrefix string                    // name prefix of allocation interfaces
	salt       string                    // specific to this node, and constant
	written    map[netip.Addr]ServiceVIP // current kernel contents; nil if unknown
	allPorts   bool                      // the table has the rules for ServiceVIP.AllPorts and Mapped
	sticky     bool                      // it has those for ServiceVIP.Sticky
}

// SetServices replaces the set of services that this node's allocations reach by virtual IP. It applies
// only differences, so it can be called with thousands of services whenever one changes; keep
// endpoints in a stable order. Addresses must be unique. The caller must not modify the slices
// afterwards.
func (n *Networks) SetServices(all []ServiceVIP) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.wantedServices = all; all == nil {
		n.wantedServices = []ServiceVIP{}
	}
	if err := n.syncServicesLocked(); err != nil {
		n.config.Log.Warn("cannot update service virtual IPs; the previous backends stay in effect", "err", err)
		wakeup.Send(n.reconcileCh)
	}
}

// syncServicesLocked writes the wanted services to the kernel. Without networks there are no
// clients, so it does nothing.
func (n *Networks) syncServicesLocked() error {
	s := &n.services
	if n.wantedServices == nil || !n.forwardingReady {
		return nil
	}
	if n.nftablesErr != nil {
		return n.syncServiceProxyLocked()
	}
	if s.salt == "" {
		s.salt = fmt.Sprint(n.prefixes)
	}
	if !s.allPorts && slices.ContainsFunc(n.wantedServices, func(v ServiceVIP) bool { return v.AllPorts || v.Mapped != nil }) {
		s.allPorts, s.written = true, nil
	}
	if !s.sticky && slices.ContainsFunc(n.wantedServices, func(v ServiceVIP) bool { return len(v.Sticky) > 0 }) {
		if n.canStickLocked() {
			s.sticky, s.written = true, nil
		} else {
			n.wantedServices = slices.Clone(n.wantedServices)
			for i := range n.wantedServices {
				n.wantedServices[i].Sticky = nil
			}
		}
	}
	changed := diffServices(s.written, n.wantedServices)
	for _, c := range changed {
		for _, e := range c[1].allEndpoints() { // a backend that has returned keeps its flows
			delete(n.removedBackends, serviceBackend{c[1].Address, e})
		}
	}
	if s.written != nil {
		if err := s.pause(emptiedServices(changed)); err != nil {
			n.config.Log.Warn("cannot hold connections to a service that has no backend; they are refused", "err", err)
		}
		if s.update(diffElements(changed, s.salt)) == nil {
			applyChanges(s.written, changed)
			if gone := removedBackends(changed); len(gone) > 0 {
				for at := range gone {
					n.removedBackends[at] = time.Now()
				}
				n.wake()
			}
			return nil
		}
		s.written, changed = nil, diffServices(nil, n.wantedServices)
	}
	if err := s.write(changed); err != nil {
		return fmt.Errorf("write service rules: %w", err)
	}
	s.written = make(map[netip.Addr]ServiceVIP, len(n.wantedServices))
	applyChanges(s.written, changed)
	n.backendsUnknown = true
	n.wake()
	return nil
}

// write rewrites the whole table. All given services must be additions.
func (s *serviceTable) write(all [][2]ServiceVIP) error {
	_, want := diffElements(all, s.salt)
	conn, err := s.replace()
	if err != nil {
		return err
	}
	for _, v := range []addrFamily{v4, v6} {
		both := nftables.MustConcatSetType(v.addrType, nftables.TypeInetService)
		for _, set := range []nftables.Set{
			{Name: setVIPs + v.suffix, KeyType: v.addrType},
			{Name: setPaused + v.suffix, KeyType: v.addrType, HasTimeout: true, Timeout: noBackendGracePeriod},
			{Name: mapBackends + v.suffix, KeyType: nftables.MustConcatSetType(v.addrType, nftables.TypeInetService, numberType), DataType: both, IsMap: true, Concatenation: true},
		} {
			if err := s.addSet(conn, set); err != nil {
				return err
			}
		}
	}
	if s.allPorts {
		for _, set := range []nftables.Set{
			{Name: mapMembers + v4.suffix, KeyType: nftables.MustConcatSetType(v4.addrType, numberType), DataType: v4.addrType, IsMap: true, Concatenation: true},
			{Name: mapMapped + v4.suffix, KeyType: nftables.MustConcatSetType(v4.addrType, nftables.TypeInetService, nftables.TypeInetProto, numberType),
				DataType: nftables.MustConcatSetType(v4.addrType, nftables.TypeInetService), IsMap: true, Concatenation: true},
			{Name: setStarting + v4.suffix, KeyType: v4.addrType, HasTimeout: true, Timeout: noBackendGracePeriod},
		} {
			if err := s.addSet(conn, set); err != nil {
				return err
			}
		}
	}
	if s.sticky {
		key := nftables.MustConcatSetType(v4.addrType, nftables.TypeInetService, nftables.TypeInetProto)
		if err := s.addSet(conn, nftables.Set{Name: setSticky + v4.suffix, KeyType: key, Concatenation: true}); err != nil {
			return err
		}
	}
	s.addRules(conn)
	return s.commit(conn, want)
}

// pause makes connections to these addresses wait for noBackendGracePeriod instead of being
// refused.
func (s *serviceTable) pause(addresses []netip.Addr) error {
	return s.addExpiring(setPaused, addresses)
}

// holdCaller does the same for an allocation's connections to any virtual IP without a backend.
func (s *serviceTable) holdCaller(addresses []netip.Addr) error {
	if s.written == nil || !s.allPorts {
		return nil
	}
	return s.addExpiring(setStarting, slices.DeleteFunc(slices.Clone(addresses), netip.Addr.Is6))
}

// addExpiring adds addresses to a set that has a timeout.
func (s *serviceTable) addExpiring(set string, addresses []netip.Addr) error {
	if len(addresses) == 0 {
		return nil
	}
	conn, err := nftables.New()
	if err != nil {
		return err
	}
	elements := map[elementKey]elementValue{}
	for _, a := range addresses {
		elements[elementKey{familySet(set, a), addrBytes(a)}] = elementValue{}
	}
	return s.commit(conn, elements)
}

func (s *serviceTable) addRules(conn *nftables.Conn) {
	// Run before the published ports, and before firewalls that would drop silently.
	prerouting := s.addChain(conn, "prerouting", nftables.ChainTypeNAT, nftables.ChainHookPrerouting, new(*nftables.ChainPriorityNATDest-10))
	// Run after DNAT to a backend but before routing, which would report a missing route to the
	// client.
	unserved := s.addChain(conn, "unserved", nftables.ChainTypeFilter, nftables.ChainHookPrerouting, new(*nftables.ChainPriorityNATDest+10))
	forward := s.addChain(conn, "forward", nftables.ChainTypeFilter, nftables.ChainHookForward, new(*nftables.ChainPriorityFilter-10))
	choose := s.addChain(conn, "choose", "", nil, nil)
	for _, protocol := range []byte{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
		s.addRule(conn, prerouting, matchIfname(expr.CmpOpEq, expr.MetaKeyIIFNAME, allocLinkPattern(s.linkPrefix)), matchL4Proto(protocol), verdictExpr(expr.VerdictJump, choose.Name))
	}
	toVIP := func(v addrFamily) []expr.Any { // starts the key with the virtual IP
		return slices.Concat(v.destination(reg1), s.lookup(setVIPs, v), storeNextTurn(), v.destination(reg1))
	}
	for _, v := range []addrFamily{v4, v6} {
		s.addEndpointRules(conn, choose, v, toVIP(v), loadDstPort(v.portReg), loadNumber(v.thirdReg), s.lookup(mapBackends, v))
	}
	if s.sticky {
		key := slices.Concat(v4.destination(reg1), loadDstPort(v4.portReg), loadL4Proto(v4.thirdReg))
		s.addEndpointRules(conn, choose, v4, key, s.lookup(setSticky, v4), storeClientTurn(v4), key, loadNumber(v4.thirdReg+1), s.lookup(mapMapped, v4))
	}
	if s.allPorts {
		s.addEndpointRules(conn, choose, v4, toVIP(v4), loadDstPort(v4.portReg), loadL4Proto(v4.thirdReg), loadNumber(v4.thirdReg+1), s.lookup(mapMapped, v4))
		member := exprList(&expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(v4.protocol), RegAddrMin: reg1})
		s.addRule(conn, prerouting, matchIfname(expr.CmpOpEq, expr.MetaKeyIIFNAME, allocLinkPattern(s.linkPrefix)), v4.match(),
			toVIP(v4), loadNumber(v4.portReg), s.lookup(mapMembers, v4), member)
		s.addRule(conn, unserved, v4.match(), v4.source(reg1), s.lookup(setStarting, v4), v4.destination(reg1), s.lookup(setVIPs, v4), verdictExpr(expr.VerdictDrop, ""))
	}
	for _, v := range []addrFamily{v4, v6} { // no backend matched
		s.addRule(conn, unserved, v.match(), v.destination(reg1), s.lookup(setPaused, v), verdictExpr(expr.VerdictDrop, ""))
		s.addRule(conn, forward, v.match(), v.destination(reg1), s.lookup(setVIPs, v), matchL4Proto(unix.IPPROTO_TCP), exprList(&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}))
		s.addRule(conn, forward, v.match(), v.destination(reg1), s.lookup(setVIPs, v), exprList(&expr.Reject{Type: unix.NFT_REJECT_ICMPX_UNREACH, Code: unix.NFT_REJECT_ICMPX_PORT_UNREACH}))
	}
}

// clear removes the table along with the last network, even if a previous agent wrote it.
func (s *serviceTable) clear() error {
	s.written, s.allPorts, s.sticky = nil, false, false
	return s.remove()
}
