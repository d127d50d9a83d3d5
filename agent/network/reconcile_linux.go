// This file implements the reconcile loop, which serves the proxies and repairs drift.

package network

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/internal/netwatch"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

// Run serves the userspace proxies and restores interfaces and rules that other programs removed.
// It is idle until the first network exists. It returns when ctx is done; the networks keep
// working, except for proxied ports such as those on loopback. Only one Run may be active at a
// time.
func (n *Networks) Run(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-n.wakeCh:
	}
	n.mu.Lock()
	n.stopped = false
	n.mu.Unlock()
	rules, err := netwatch.Subscribe(unix.NETLINK_NETFILTER, unix.NFNLGRP_NFTABLES)
	if err != nil {
		n.config.Log.Warn("cannot watch firewall rules; they will not be restored after a flush", "err", err)
	}
	links, err := netwatch.Subscribe(unix.NETLINK_ROUTE, unix.RTNLGRP_LINK, unix.RTNLGRP_IPV4_NETCONF, unix.RTNLGRP_IPV6_NETCONF,
		unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV6_ROUTE)
	if err != nil {
		return errors.Join(fmt.Errorf("watch interfaces: %w", err), closeAll(rules))
	}

	var all sync.WaitGroup
	all.Go(func() { n.reconcileLoop(ctx) })
	all.Go(func() { n.watch(links, unix.NETLINK_ROUTE) })
	if rules != nil {
		all.Go(func() { n.watch(rules, unix.NETLINK_NETFILTER) })
	}
	for {
		n.startProxies(&all)
		retryAfter, err := n.flushStaleFlows()
		if err != nil {
			n.config.Log.Warn("cannot delete stale conntrack entries; continuous UDP flows may still go to a port's previous destination", "err", err)
		}
		if err := n.prepareSpareNamespace(); err != nil {
			n.config.Log.Debug("cannot create a spare network namespace; the next allocation will wait for one", "err", err)
		}
		if n.checkSentinel() && (retryAfter == 0 || retryAfter > sentinelPollInterval) {
			retryAfter = sentinelPollInterval
		}
		if waitOrWake(ctx, retryAfter, n.wakeCh); ctx.Err() == nil {
			continue
		}
		err = closeAll(links, rules)
		n.closeSockets()
		n.closeSpareNamespace()
		all.Wait()
		return err
	}
}

func closeAll(conns ...*netlink.Conn) error {
	var errs []error
	for _, c := range conns {
		if c != nil {
			errs = append(errs, c.Close())
		}
	}
	return errors.Join(errs...)
}

// startProxies starts the proxies that are not running yet.
func (n *Networks) startProxies(all *sync.WaitGroup) {
	n.mu.Lock()
	defer n.mu.Unlock()
	start := func(f *portProxy) {
		if f.started {
			return
		}
		f.started, n.runningProxies[f] = true, true
		all.Go(func() {
			f.serve()
			n.mu.Lock()
			defer n.mu.Unlock()
			delete(n.runningProxies, f)
		})
	}
	for _, f := range n.portProxies {
		start(f)
	}
	for _, f := range n.serviceProxy.ports {
		start(f)
	}
	for _, p := range n.nodePorts.proxies {
		start(p.portProxy)
	}
	for _, f := range n.upstreamProxies {
		start(f)
	}
	for _, e := range n.exposeServers {
		if !e.started {
			e.started = true
			all.Go(e.serve)
		}
	}
}

// closeSockets stops all proxies, closes the netlink sockets and prevents new proxies from being
// opened.
func (n *Networks) closeSockets() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.stopped = true
	for f := range n.runningProxies {
		f.closeConns(cluster.ID{})
	}
	for at, f := range n.portProxies {
		f.closeListeners()
		delete(n.portProxies, at)
	}
	if err := n.closeServiceProxyLocked(); err != nil {
		n.config.Log.Warn("cannot remove the service proxy", "err", err)
	}
	for at, f := range n.upstreamProxies {
		f.closeListeners()
		delete(n.upstreamProxies, at)
	}
	for at, e := range n.exposeServers {
		e.close()
		delete(n.exposeServers, at)
	}
	n.nodePorts.closeProxies(func(proxySocket) bool { return true })
	n.nodePorts.closeConn()
	n.groupPolicy.closeConn()
	n.nat.closeConn()
	n.services.closeConn()
	n.policy.closeConn()
	n.isolation.closeConn()
	n.fixed.closeConn()
	if n.handle != nil {
		n.handle.Close()
		n.handle = nil
	}
}

// watch triggers a reconcile on relevant netlink notifications until the connection is closed.
func (n *Networks) watch(c *netlink.Conn, family int) {
	netwatch.Watch(c, func(m netlink.Message) bool { return needsReconcile(family, m, n.config.Prefix) }, n.reconcileCh)
}

const minReconcileInterval = 200 * time.Millisecond // other programs change rules in bursts

// retryBackoff is the delay after a reconciliation fails.
var retryBackoff = timeutil.Backoff{Min: minReconcileInterval, Max: 30 * time.Second}

// reconcileLoop reconciles immediately and then on every trigger. It retries incomplete work with
// backoff.
func (n *Networks) reconcileLoop(ctx context.Context) {
	wait := minReconcileInterval
	for {
		done, err := n.reconcile()
		if err != nil {
			n.config.Log.Warn("cannot repair allocation networks", "err", err)
		}
		waitOrWake(ctx, minReconcileInterval, nil)
		if done {
			wait = minReconcileInterval
			waitOrWake(ctx, 0, n.reconcileCh)
		} else {
			wait = retryBackoff.Next(wait)
			waitOrWake(ctx, wait, n.reconcileCh)
		}
		if ctx.Err() != nil {
			return
		}
	}
}

// waitOrWake waits until the timeout expires, wake receives or ctx is done. A timeout of 0 never
// expires.
func waitOrWake(ctx context.Context, timeout time.Duration, wake <-chan struct{}) {
	var expired <-chan time.Time
	if timeout > 0 {
		timer := time.NewTimer(timeout)
		defer timer.Stop()
		expired = timer.C
	}
	select {
	case <-ctx.Done():
	case <-wake:
	case <-expired:
	}
}

// findTablesLocked notes which of our tables exist, so that they are removed unless they are needed. A
// previous agent may have written them, or an administrator may have loaded a saved ruleset.
func (n *Networks) findTablesLocked() {
	tables, _ := new(nftables.Conn).ListTablesOfFamily(nftables.TableFamilyINet) // none without nftables or root
	for _, t := range tables {
		switch t.Name {
		case n.nat.name, n.services.name:
		case n.policy.name:
			n.policy.absent = false
		case n.isolation.name:
			n.isolation.mayExist = true
		case n.fixed.name:
			n.fixed.mayExist = true
		case n.groupPolicy.name:
			n.groupPolicy.mayExist = true
		case n.nodePorts.name:
			n.nodePorts.mayExist.Store(true)
		default:
			continue
		}
		n.hostModified = true
	}
}

// reconcile recreates what other programs removed and deletes orphaned interfaces. It reports
// whether no work remains.
func (n *Networks) reconcile() (done bool, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	links, err := n.listLinksLocked()
	if err != nil {
		return false, err
	}
	present, orphans := map[string]bool{}, map[string]bool{}
	for _, l := range links {
		present[l.Attrs().Name] = true
		if strings.HasPrefix(l.Attrs().Name, n.config.Prefix) {
			orphans[l.Attrs().Name] = true
		}
	}
	var errs []error
	open := false
	for id, r := range n.records {
		name := linkName(n.config.Prefix, id)
		delete(orphans, name)
		open = open || !r.Closed
		if !r.Closed && !present[name] && isNamespaceMount(n.namespacePath(r)) {
			n.config.Log.Info("recreating the missing interface of an allocation", "alloc", id)
			errs = append(errs, n.createLocked(r))
		}
	}
	for name := range orphans {
		if n.orphans[name] && name != n.config.Tunnel && name != n.serviceProxyLink() { // seen twice: a process that outlived its allocation holds the namespace
			errs = append(errs, removeLink(n.handle, name))
			delete(orphans, name)
		}
	}
	n.orphans = orphans
	n.findTablesLocked()
	if open {
		errs = append(errs, n.enableForwardingLocked(links), n.restoreRoutesLocked(links))
		if n.nat.written != nil && !n.nat.isIntact() {
			n.config.Log.Info("restored the missing firewall rules of allocations")
			n.nat.written = nil
		}
		if n.services.written != nil && !n.services.isIntact() {
			n.services.written = nil
		}
		if n.policy.written != nil && !n.policy.isIntact() {
			n.policy.written = nil
		}
		if n.isolation.written != nil && !n.isolation.isIntact() {
			n.isolation.written = nil
		}
		if n.fixed.written != nil && !n.fixed.isIntact() {
			n.fixed.written = nil
		}
		if n.groupPolicy.written != nil && !n.groupPolicy.isIntact() {
			n.groupPolicy.written = nil
		}
		if n.nodePorts.written != nil && !n.nodePorts.isIntact() {
			n.nodePorts.written = nil
		}
	}
	errs = append(errs, n.syncNATLocked())
	n.forwardingReady = open
	errs = append(errs, n.syncPolicyLocked(), n.syncNamedNetworksLocked(), n.syncServicesLocked(), n.syncPortProxiesLocked(cluster.ID{}), n.syncNodePortsLocked())
	n.syncExposedLocked()
	errs = append(errs, n.syncUpstreamProxiesLocked())
	n.wake()
	err = errors.Join(errs...)
	return err == nil && len(orphans) == 0 && !n.listenPending, err
}
