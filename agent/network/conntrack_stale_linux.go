// This file deletes conntrack entries that became stale when a network or a service backend
// changed.

package network

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
)

// conntrackFlow describes a tracked TCP connection or UDP flow. The NAT decision for its first
// packet applies for its whole lifetime.
type conntrackFlow struct {
	protocol uint8
	from, to netip.AddrPort // as in the first packet
	replySrc netip.AddrPort // the actual destination, after NAT
	replyDst netip.AddrPort // the source that the destination sees, after NAT
	localDst bool           // to is an address of this host
}

// isStale reports whether the flow would be routed differently now that the changed networks were
// added or removed. That is so if it involves a removed allocation, or bypasses the allocation that
// now has the port. The second case applies only to UDP: TCP connections notice by themselves.
func (f conntrackFlow) isStale(records map[cluster.ID]networkRecord, changed []networkRecord) bool {
	for _, r := range changed {
		inside := slices.Contains(r.Addresses, f.replySrc.Addr())
		if _, known := records[r.Alloc]; !known {
			if inside || slices.Contains(r.Addresses, f.from.Addr()) {
				return true
			}
			continue
		}
		if f.protocol == unix.IPPROTO_UDP && f.localDst && !inside && slices.ContainsFunc(r.Ports, func(p Port) bool {
			return p.Port == f.to.Port() && p.Protocol != "tcp" && (!p.Address.IsValid() || p.Address == f.to.Addr())
		}) {
			return true
		}
	}
	return false
}

// acceptGracePeriod is how long a removed service backend has to accept a connection that started
// before its removal.
const acceptGracePeriod = 300 * time.Millisecond

// flushStaleFlows deletes stale conntrack entries, so that the next packets see the current rules.
// UDP flows, and connection attempts to a backend on a lost node, then reach another backend when
// they are retried. It returns the delay until the next call is due, or 0 if none is due before the
// next change.
func (n *Networks) flushStaleFlows() (retryAfter time.Duration, err error) {
	n.mu.Lock()
	if err := errors.Join(n.findRemovedBackendsLocked(), n.findFormerHoldersLocked(), n.findStaleNodePortFlowsLocked()); err != nil {
		n.mu.Unlock()
		return retryBackoff.Max, err
	}
	changed, records, gone := n.pendingFlush, maps.Clone(n.records), n.removedBackends
	n.pendingFlush, n.removedBackends = nil, map[serviceBackend]time.Time{}
	h, err := n.handleLocked()
	now := time.Now()
	for at, since := range gone {
		if now.Sub(since) < acceptGracePeriod {
			n.removedBackends[at], retryAfter = since, acceptGracePeriod
		}
	}
	n.mu.Unlock()
	if err == nil && len(changed)+len(gone) > 0 {
		err = deleteStaleFlows(h, records, changed, gone, now)
	}
	if err != nil { // put the work back for the retry
		n.mu.Lock()
		defer n.mu.Unlock()
		n.pendingFlush = append(changed, n.pendingFlush...)
		for at, since := range gone {
			if n.removedBackends[at].IsZero() {
				n.removedBackends[at] = since
			}
		}
		return retryBackoff.Max, err
	}
	return retryAfter, nil
}

// isConntrackFailure excludes the errors of a kernel that does not support conntrack dumps.
func isConntrackFailure(err error) bool {
	return err != nil && !isUnsupported(err) && !errors.Is(err, unix.EINVAL)
}

// findRemovedBackendsLocked completes removedBackends after the service table was rewritten. A new
// agent does not know the previous agent's backends, so it looks for them in conntrack.
func (n *Networks) findRemovedBackendsLocked() error {
	if !n.backendsUnknown || len(n.services.written) == 0 {
		return nil
	}
	used := map[serviceBackend]bool{}
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
		err := dumpConntrack(conntrackFilter{family: family}, func(r conntrackEntry) {
			if v, ok := n.services.written[r.to.Addr()]; ok {
				if _, isMapped := v.Mapped[cluster.TransportPort{Port: r.to.Port(), UDP: r.protocol == unix.IPPROTO_UDP}]; v.AllPorts && !isMapped {
					r.replySrc = netip.AddrPortFrom(r.replySrc.Addr(), 0)
				}
				used[serviceBackend{v.Address, r.replySrc}] = true
			}
		})
		if isConntrackFailure(err) {
			return fmt.Errorf("read conntrack entries: %w", err)
		}
	}
	for b := range used {
		if v := n.services.written[b.service]; !slices.Contains(v.allEndpoints(), b.at) && n.removedBackends[b].IsZero() {
			n.removedBackends[b] = time.Now()
		}
	}
	n.backendsUnknown = false
	return nil
}

// findFormerHoldersLocked does the same for fixed addresses, which can move while no agent runs.
func (n *Networks) findFormerHoldersLocked() error {
	if !n.fixed.rewritten {
		return nil
	}
	err := dumpConntrack(conntrackFilter{family: unix.AF_INET}, func(r conntrackEntry) {
		if b, ok := n.fixed.formerHolder(r.conntrackFlow); ok && n.removedBackends[b].IsZero() {
			n.removedBackends[b] = time.Now()
		}
	})
	if isConntrackFailure(err) {
		return fmt.Errorf("read conntrack entries: %w", err)
	}
	n.fixed.rewritten = false
	return nil
}

// deleteStaleFlows deletes the conntrack entries of changed networks and removed service backends.
// gone holds the time at which each backend was removed.
func deleteStaleFlows(h *netlink.Handle, records map[cluster.ID]networkRecord, changed []networkRecord, gone map[serviceBackend]time.Time, now time.Time) error {
	own, err := retryDump(func() ([]netlink.Addr, error) { return h.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return fmt.Errorf("list host addresses: %w", err)
	}
	localAddrs := map[netip.Addr]bool{}
	for _, a := range own {
		localAddrs[toAddr(a.IP)] = true
	}
	tableSize, _ := strconv.Atoi(readSysctl("netfilter/nf_conntrack_count"))
	for s := range staleFlowFilters(records, changed, gone, tableSize) {
		var stale []conntrackEntry
		err := dumpConntrack(s, func(r conntrackEntry) {
			r.localDst = localAddrs[r.to.Addr()]
			since, left := gone[serviceBackend{r.to.Addr(), r.replySrc}]
			if !left { // see ServiceVIP.AllPorts
				since, left = gone[serviceBackend{r.to.Addr(), netip.AddrPortFrom(r.replySrc.Addr(), 0)}]
			}
			if !left && r.protocol == unix.IPPROTO_UDP { // started by the former holder of a fixed address
				since, left = gone[serviceBackend{r.replyDst.Addr(), netip.AddrPortFrom(r.from.Addr(), 0)}]
			}
			if !left && r.localDst {
				since, left = gone[nodePortBackend(r.replySrc)]
			}
			connecting := r.protocol == unix.IPPROTO_TCP && !r.established
			if r.isStale(records, changed) || left && (r.protocol == unix.IPPROTO_UDP || r.protocol == unix.IPPROTO_ICMP || connecting && now.Sub(since) >= acceptGracePeriod) {
				stale = append(stale, r)
			}
		})
		for _, r := range stale {
			err = errors.Join(err, r.delete(s.family))
		}
		if isConntrackFailure(err) {
			return fmt.Errorf("delete conntrack entries: %w", err)
		}
	}
	return nil
}

// staleFlowFilters returns filters that cover all entries that the changes can make stale. Each
// filtered dump scans the whole table, so a small table is dumped once per family instead.
func staleFlowFilters(records map[cluster.ID]networkRecord, changed []networkRecord, gone map[serviceBackend]time.Time, tableSize int) map[conntrackFilter]bool {
	all := map[conntrackFilter]bool{}
	add := func(a netip.Addr, s conntrackFilter) {
		if s.family = unix.AF_INET; a.Is6() {
			s = conntrackFilter{family: unix.AF_INET6}
		}
		all[s] = true
	}
	for _, r := range changed {
		if _, known := records[r.Alloc]; known {
			for _, p := range r.Ports {
				all[conntrackFilter{family: unix.AF_INET, udpDstPort: p.Port}], all[conntrackFilter{family: unix.AF_INET6, udpDstPort: p.Port}] = true, true
			}
			continue
		}
		for _, a := range r.Addresses {
			add(a, conntrackFilter{origSrc: a})
			add(a, conntrackFilter{replySrc: a})
		}
	}
	for i := range gone {
		add(i.at.Addr(), conntrackFilter{replySrc: i.at.Addr()})
		if i.at.Port() == 0 { // it may have had a fixed address
			add(i.at.Addr(), conntrackFilter{origSrc: i.at.Addr()})
		}
	}
	if tableSize < 1000*len(all) {
		return map[conntrackFilter]bool{{family: unix.AF_INET}: true, {family: unix.AF_INET6}: true}
	}
	return all
}

func toAddr(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip)
	return a.Unmap()
}
