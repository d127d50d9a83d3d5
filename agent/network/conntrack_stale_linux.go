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

// conntrackFlow is what the kernel remembers of a connection or of datagrams between two ports: the rules that held when it began hold for as long.
type conntrackFlow struct {
	protocol uint8
	from, to netip.AddrPort // as the first packet had them
	replySrc netip.AddrPort // who answers in fact
	localDst bool           // to is an address of this machine
}

// isStale reports whether it goes another way than it would if it began now, after these networks came or went: to or from an allocation that is no more, or
// past one that has the port now. That is only asked of datagrams: connections notice by themselves.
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
			return p.Port == f.to.Port() && (!p.Address.IsValid() || p.Address == f.to.Addr())
		}) {
			return true
		}
	}
	return false
}

// acceptGracePeriod is for how long an instance that a service has no longer may take to accept a connection that began before.
const acceptGracePeriod = 300 * time.Millisecond

// flushStaleFlows lets the kernel forget what is misled, so that the next packets meet the rules of now: datagrams, and connections that an instance does not
// accept, as its machine is lost, find another when they are tried again. It returns when there will be more to do, 0: when something changes.
func (n *Networks) flushStaleFlows() (retryAfter time.Duration, err error) {
	n.mu.Lock()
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
	if err != nil { // as if nobody had looked
		n.mu.Lock()
		defer n.mu.Unlock()
		n.pendingFlush = append(changed, n.pendingFlush...)
		for at, since := range gone {
			if n.removedBackends[at].IsZero() {
				n.removedBackends[at] = since
			}
		}
		return maxRetryDelay, err
	}
	return retryAfter, nil
}

// deleteStaleFlows lets the kernel forget what networks that came or went mislead, and instances that services have no longer, each since a time.
func deleteStaleFlows(h *netlink.Handle, records map[cluster.ID]networkRecord, changed []networkRecord, gone map[serviceBackend]time.Time, now time.Time) error {
	own, err := retryDump(func() ([]netlink.Addr, error) { return h.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return fmt.Errorf("list host addresses: %w", err)
	}
	localAddrs := map[netip.Addr]bool{}
	for _, a := range own {
		localAddrs[toAddr(a.IP)] = true
	}
	for s := range staleFlowFilters(records, changed, gone) {
		var stale []conntrackEntry
		err := dumpConntrack(s, func(r conntrackEntry) {
			r.localDst = localAddrs[r.to.Addr()]
			since, left := gone[serviceBackend{r.to.Addr(), r.replySrc}]
			connecting := r.protocol == unix.IPPROTO_TCP && !r.established
			if r.isStale(records, changed) || left && (r.protocol == unix.IPPROTO_UDP || connecting && now.Sub(since) >= acceptGracePeriod) {
				stale = append(stale, r)
			}
		})
		for _, r := range stale {
			err = errors.Join(err, r.delete(s.family))
		}
		if err != nil && !isUnsupported(err) && !errors.Is(err, unix.EINVAL) { // a kernel that does not tell
			return fmt.Errorf("delete conntrack entries: %w", err)
		}
	}
	return nil
}

// staleFlowFilters have all that these changes may mislead. To find some the kernel looks at all, so that where there are few it had better tell them at once.
func staleFlowFilters(records map[cluster.ID]networkRecord, changed []networkRecord, gone map[serviceBackend]time.Time) map[conntrackFilter]bool {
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
	}
	count, _ := strconv.Atoi(readSysctl("netfilter/nf_conntrack_count"))
	if count < 1000*len(all) {
		return map[conntrackFilter]bool{{family: unix.AF_INET}: true, {family: unix.AF_INET6}: true}
	}
	return all
}

func toAddr(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip)
	return a.Unmap()
}
