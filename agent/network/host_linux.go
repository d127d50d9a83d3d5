// This file configures the host for allocation networks (IP forwarding, NAT, port proxies) and
// restores it afterwards.

package network

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// listLinksLocked returns all host interfaces.
func (n *Networks) listLinksLocked() ([]netlink.Link, error) {
	h, err := n.handleLocked()
	if err != nil {
		return nil, err
	}
	links, err := retryDump(h.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list interfaces: %w", err)
	}
	return links, nil
}

// retryDump repeats a netlink dump that was interrupted by a concurrent change.
func retryDump[T any](list func() ([]T, error)) (all []T, err error) {
	for range 20 {
		if all, err = list(); !errors.Is(err, netlink.ErrDumpInterrupted) {
			break
		}
	}
	return all, err
}

// ensureForwardingLocked sets up IP forwarding, unless that is done.
func (n *Networks) ensureForwardingLocked() error {
	if n.forwardingReady {
		return nil
	}
	links, err := n.listLinksLocked()
	if err == nil {
		err = n.enableForwardingLocked(links)
	}
	n.forwardingReady = err == nil
	return err
}

// enableForwardingLocked enables IP forwarding for allocations and adds accept rules to other
// firewalls. It persists each sysctl change before making it.
func (n *Networks) enableForwardingLocked(links []netlink.Link) error {
	var devices []hostLink
	for _, l := range links { // the interfaces on which external traffic can arrive
		a := l.Attrs()
		if a.Flags&net.FlagLoopback == 0 && a.MasterIndex == 0 && (!strings.HasPrefix(a.Name, n.config.Prefix) || a.Name == n.config.Tunnel) {
			devices = append(devices, hostLink{a.Name, l.Type() == "bridge"})
		}
	}
	missing := forwardingSysctls(devices, slices.ContainsFunc(n.prefixes, func(p netip.Prefix) bool { return p.Addr().Is6() }), readSysctl)
	unsaved := slices.DeleteFunc(slices.Clone(missing), func(s sysctl) bool { return slices.Contains(n.changedSysctls, s) })
	if len(unsaved) > 0 || !n.hostModified {
		changed := append(slices.Clip(n.changedSysctls), unsaved...)
		if err := saveJSON(n.statePath(sysctlsFile), changed); err != nil {
			return err
		}
		n.changedSysctls, n.hostModified = changed, true
	}
	for _, s := range missing {
		if err := writeSysctl(s.Path, s.After); err != nil && !errors.Is(err, fs.ErrNotExist) { // the interface was removed
			return fmt.Errorf("enable IP forwarding for allocations: %w", err)
		}
	}
	restored, err := n.restoreVethSysctlsLocked(links)
	if err != nil {
		return fmt.Errorf("enable IP forwarding for allocations: %w", err)
	}
	if restored || len(unsaved) < len(missing) {
		n.config.Log.Info("IP forwarding for allocations was disabled; enabled it again")
	}
	n.sentinelSysctl = ""
	for _, l := range links {
		if path := "ipv6/conf/" + l.Attrs().Name + "/force_forwarding"; readSysctl(path) == "1" {
			n.sentinelSysctl = path
			break
		}
	}
	n.isolatedLinks = isolationElements(devices, n.changedSysctls, readSysctl)
	return n.syncFirewallLocked(false)
}

// restoreVethSysctlsLocked reapplies the sysctls of our veths and reports whether any was lost.
// Writing a host-wide sysctl overwrites the value on every interface.
func (n *Networks) restoreVethSysctlsLocked(links []netlink.Link) (restored bool, err error) {
	own := map[string]bool{n.serviceProxyLink(): true}
	for id := range n.records {
		own[linkName(n.config.Prefix, id)] = true
	}
	for _, l := range links {
		if own[l.Attrs().Name] {
			changed, opErr := applyVethSysctls(l.Attrs().Name)
			restored, err = restored || changed, cmp.Or(err, opErr)
		}
	}
	return restored, err
}

// sentinelPollInterval is how often the sentinel sysctl is read.
const sentinelPollInterval = 2 * time.Second

// checkSentinel triggers a reconcile if IPv6 forwarding was disabled, and reports whether to keep
// polling. Writing 0 to the host-wide sysctl, as `sysctl --system` can, disables forwarding on
// every interface, and the kernel sends no notification if that value was already 0.
func (n *Networks) checkSentinel() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.sentinelSysctl != "" && readSysctl(n.sentinelSysctl) != "1" {
		n.sentinelSysctl = ""
		wakeup.Send(n.reconcileCh)
	}
	return n.sentinelSysctl != ""
}

// syncNATLocked updates the NAT table to match the records. Without networks it restores the host.
func (n *Networks) syncNATLocked() error {
	want := n.natElementsLocked()
	if len(want) == 0 {
		return n.restoreHostLocked()
	}
	if n.nftablesErr != nil {
		return nil
	}
	err := n.nat.apply(want)
	if isUnsupported(err) {
		n.nftablesErr = err
		n.config.Log.Warn("this kernel lacks nftables with NAT; published ports are proxied by the agent and stop with it, and allocations in bridge mode cannot reach the internet", "err", err)
		return n.syncPortProxiesLocked(cluster.ID{})
	}
	return err
}

// natElementsLocked returns the contents of the NAT table. There are none without a bridge network.
func (n *Networks) natElementsLocked() map[elementKey]elementValue {
	all := natElements(n.records)
	if len(all) > 0 {
		maps.Copy(all, n.isolatedLinks)
	}
	return all
}

// isUnsupported reports whether err means that the kernel lacks a required nftables feature.
func isUnsupported(err error) bool {
	return slices.ContainsFunc([]error{unix.EOPNOTSUPP, unix.EPROTONOSUPPORT, unix.EAFNOSUPPORT, unix.ENOENT}, func(e error) bool { return errors.Is(err, e) })
}

// restoreHostLocked restores the host to its state before the first network.
func (n *Networks) restoreHostLocked() error {
	if !n.hostModified {
		return nil
	}
	n.forwardingReady, n.sentinelSysctl, n.isolatedLinks, n.nat.written = false, "", nil, nil
	n.closeSpareNamespace()
	var errs []error
	errs = append(errs, n.closeServiceProxyLocked(), n.nodePorts.clear(), n.syncFirewallLocked(true))
	if n.nftablesErr == nil {
		errs = append(errs, n.nat.remove(), n.services.clear(), n.policy.clear())
	}
	for _, s := range sysctlsToRestore(n.changedSysctls, readSysctl) {
		if err := writeSysctl(s.Path, s.After); !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("restore the host's network settings: %w", err)
	}
	n.changedSysctls, n.hostModified = nil, false
	if err := os.Remove(n.statePath(sysctlsFile)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// syncPortProxiesLocked opens and closes port proxies to match the records. It fails only if a port
// of alloc is in use; Run retries the others.
func (n *Networks) syncPortProxiesLocked(alloc cluster.ID) error {
	want := proxyTargets(n.records, n.nftablesErr == nil)
	for at, f := range n.portProxies {
		if _, ok := want[at]; !ok {
			f.closeListeners()
			f.closeConns(cluster.ID{})
			delete(n.portProxies, at)
		}
	}
	var errs []error
	n.listenPending = false
	if n.stopped { // the next agent opens them
		return nil
	}
	for at, to := range want {
		if f := n.portProxies[at]; f != nil {
			f.to.Store(&to)
			f.membership.Store(n.records[to.Alloc].Membership)
			continue
		}
		f, err := newPortProxy(at, to)
		if errors.Is(err, unix.EAFNOSUPPORT) || errors.Is(err, unix.EADDRNOTAVAIL) { // no IPv6, or the address is not configured yet
			n.listenPending = n.listenPending || errors.Is(err, unix.EADDRNOTAVAIL)
			continue
		}
		if err != nil {
			n.listenPending = true
			if to.Alloc == alloc {
				errs = append(errs, err)
			}
			continue
		}
		f.membership.Store(n.records[to.Alloc].Membership)
		n.portProxies[at] = f
	}
	return errors.Join(errs...)
}
