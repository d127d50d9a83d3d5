// This file implements the lifecycle of allocation networks: creation, recovery and removal.

package network

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// CheckSupport returns an error if this host does not support bridge networking. The result is cached.
func CheckSupport() error { return checkSupport() }

var checkSupport = sync.OnceValue(func() (err error) {
	container.OnLockedThread(func() { err = unix.Unshare(unix.CLONE_NEWNET) })
	if err != nil {
		return fmt.Errorf("bridge networking is unavailable: the agent may not create network namespaces: run it as root and not in a container: %w", err)
	}
	return nil
})

// Networks manages the allocation networks of this host. It is safe for concurrent use.
type Networks struct {
	config   Config
	assigned chan struct{} // closed once prefixes is set

	// recordsMu is held while a network is added, updated or removed. It is locked before mu.
	recordsMu sync.Mutex

	mu              sync.Mutex // guards the fields below, and is held while the host is modified
	prefixes        []netip.Prefix
	clusterRange    cluster.AddressRange // the overlay range of the whole cluster
	subnet          cluster.Subnet       // has both
	lastHostNumber  uint32               // the most recently allocated
	reservedUpTo    uint32               // the content of reservedFile; guarded by recordsMu
	formerAddrs     []netip.Addr         // of the networks that a reboot has removed; other nodes may still send to them
	records         map[cluster.ID]networkRecord
	hostModified    bool // host sysctls or rules may have been changed
	forwardingReady bool // IP forwarding is set up
	changedSysctls  []sysctl
	// an IPv6 forwarding sysctl that is polled to detect a reset of all; "" if none
	sentinelSysctl        string
	isolatedLinks         map[elementKey]elementValue // interfaces between which the NAT table blocks forwarding
	nat                   natTable
	nftablesErr           error           // why the kernel cannot hold our tables; nil if it can
	hashProbed, lacksHash bool            // see canStickLocked
	pendingFlush          []networkRecord // added or removed networks that may have stale conntrack entries
	portProxies           map[proxySocket]*portProxy
	runningProxies        map[*portProxy]bool // all kinds, including closed listeners with open connections
	listenPending         bool                // a listener is missing because its port is in use
	stopped               bool                // Run has returned; no proxies are opened
	exposeServers         map[exposedPort]*exposeServer
	exposeWarned          map[exposedPort]bool // ports already logged as in use
	upstreamProxies       map[upstreamKey]*portProxy
	handle                *netlink.Handle // nil before the first use

	services       serviceTable
	wantedServices []ServiceVIP   // nil until SetServices is first called
	serviceProxy   userspaceProxy // used only without nftables
	isolation      isolationTable
	fixed          fixedAddressTable
	groupPolicy    groupPolicyTable
	nodePorts      nodePortTable
	policy         policyTable
	wantedPolicy   *cluster.NetworkPolicy
	policyKnown    bool // Guard has been called
	policyWarned   bool // the lack of enforcement was logged

	removedBackends map[serviceBackend]time.Time // with removal times; conntrack may still point to them
	backendsUnknown bool                         // the service table was rewritten, so removedBackends may be incomplete
	firewallWarned  map[foreignChain]bool        // foreign chains that were already logged
	orphans         map[string]bool              // interfaces without a network at the previous reconcile

	spare         atomic.Pointer[os.File] // a namespace for the next network
	firewallBlock atomic.Pointer[string]  // see FirewallWarning
	replication   atomic.Bool             // see SetReplication

	wakeCh      chan struct{} // wakes Run to start proxies or flush conntrack entries
	reconcileCh chan struct{} // triggers a reconcile
}

// Open loads the networks that previous agents created. It does not change the host's
// configuration.
func Open(config Config) (*Networks, error) {
	config.Prefix = cmp.Or(config.Prefix, "cl-")
	if len(config.Prefix) > 7 {
		return nil, fmt.Errorf("open networks: the interface prefix %q is longer than 7 bytes", config.Prefix)
	}
	if config.Log == nil {
		config.Log = slog.New(slog.DiscardHandler)
	}
	n := &Networks{
		config: config, assigned: make(chan struct{}),
		nat:      natTable{nftTable: nftTable{name: config.Prefix + "networks"}, linkPrefix: config.Prefix, tunnel: config.Tunnel},
		services: serviceTable{nftTable: nftTable{name: config.Prefix + "services"}, linkPrefix: config.Prefix}, removedBackends: map[serviceBackend]time.Time{},
		isolation:   isolationTable{linkPrefix: config.Prefix},
		fixed:       fixedAddressTable{linkPrefix: config.Prefix},
		policy:      policyTable{nftTable: nftTable{name: config.Prefix + "access"}, linkPrefix: config.Prefix},
		groupPolicy: groupPolicyTable{linkPrefix: config.Prefix},
		nodePorts:   nodePortTable{nftTable: nftTable{name: config.Prefix + "nodeports"}, linkPrefix: config.Prefix, tunnel: config.Tunnel, proxies: map[proxySocket]*nodePortProxy{}},
		portProxies: map[proxySocket]*portProxy{}, runningProxies: map[*portProxy]bool{}, exposeServers: map[exposedPort]*exposeServer{}, exposeWarned: map[exposedPort]bool{}, upstreamProxies: map[upstreamKey]*portProxy{},
		wakeCh: make(chan struct{}, 1), reconcileCh: make(chan struct{}, 1),
	}
	n.isolation.name, n.fixed.name, n.groupPolicy.name = config.Prefix+"isolation", config.Prefix+"addresses", config.Prefix+"policies"
	var err error
	if n.records, err = loadRecords(config.Dir); err != nil {
		return nil, fmt.Errorf("open networks: %w", err)
	}
	for id, r := range n.records {
		if !isNamespaceMount(n.namespacePath(r)) { // the host rebooted, or a driver's namespace was removed
			delete(n.records, id)
			n.formerAddrs = append(n.formerAddrs, r.Addresses...)
			err = errors.Join(err, removeNamespace(n.statePath(id.String())), os.Remove(n.statePath(id.String()+".json")))
		}
	}
	if err != nil {
		return nil, fmt.Errorf("open networks: %w", err)
	}
	if atomicfile.ReadJSON(n.statePath(reservedFile), &n.reservedUpTo) == nil {
		n.lastHostNumber = n.reservedUpTo
	}
	switch err := atomicfile.ReadJSON(n.statePath(sysctlsFile), &n.changedSysctls); {
	case err == nil:
		n.hostModified = true
	case !errors.Is(err, fs.ErrNotExist):
		n.hostModified = true
		config.Log.Warn("cannot read which host network settings were changed; they will not be restored", "err", err)
	}
	if n.findTablesLocked(); n.hostModified || len(n.records) > 0 {
		n.wake()
	}
	return n, nil
}

func (n *Networks) statePath(name string) string { return filepath.Join(n.config.Dir, name) }

func (n *Networks) namespacePath(r networkRecord) string { return n.statePath(r.Alloc.String()) }

// wake notifies Run that a network or proxy was added or removed.
func (n *Networks) wake() { wakeup.Send(n.wakeCh) }

// Assign sets this node's subnet. Join blocks until it has been called. Existing networks keep
// their addresses.
func (n *Networks) Assign(subnet cluster.Subnet) {
	prefixes := subnet.Prefixes()
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(prefixes) > 0 && n.prefixes == nil {
		close(n.assigned)
	}
	if len(prefixes) > 0 {
		n.prefixes, n.clusterRange, n.subnet = prefixes, subnet.Range, subnet
	}
}

// Join creates an allocation's network, or updates it if it exists. The addresses stay the same for
// the network's lifetime. Join waits for Assign until ctx is done. After a failure, another Join
// completes the network, or Leave removes it.
func (n *Networks) Join(ctx context.Context, s Spec) (Network, error) {
	made, err := n.join(ctx, s)
	if err != nil {
		return Network{}, fmt.Errorf("create network for allocation %s: %w", s.Alloc.Short(), err)
	}
	return made, nil
}

func (n *Networks) join(ctx context.Context, s Spec) (Network, error) {
	if !s.Closed {
		select {
		case <-n.assigned:
		case <-ctx.Done():
			return Network{}, fmt.Errorf("no server has assigned a subnet to this node yet: %w", context.Cause(ctx))
		}
	}
	n.recordsMu.Lock()
	defer n.recordsMu.Unlock()
	n.mu.Lock()
	defer n.mu.Unlock()
	r, err := n.saveRecordLocked(s)
	if err != nil {
		return Network{}, err
	}
	if err := n.createLocked(r); err != nil {
		return Network{}, err
	}
	if !s.Closed {
		if err := n.activateLocked(r); err != nil {
			return Network{}, err
		}
		n.wake()
	}
	return Network{n.namespacePath(r), r.Addresses}, nil
}

// saveRecordLocked persists the desired state before anything is created.
func (n *Networks) saveRecordLocked(s Spec) (networkRecord, error) {
	s.Ports = slices.Clone(s.Ports)
	for i, p := range s.Ports {
		if p.Address = p.Address.Unmap(); p.Address.IsValid() && p.Address.IsUnspecified() {
			p.Address = netip.Addr{}
		}
		s.Ports[i] = p
	}
	old, known := n.records[s.Alloc]
	r := networkRecord{Spec: s, Since: old.Since, Addresses: old.Addresses}
	if r.Since == 0 {
		r.Since = time.Now().UnixNano()
	}
	switch {
	case s.Closed:
		r.Addresses = nil
	case len(r.Addresses) == 0:
		var err error
		if r.Addresses, err = n.allocateAddrsLocked(); err != nil {
			return r, err
		}
	}
	if known && equalRecords(r, old) {
		return r, nil
	}
	if !known {
		if err := n.checkPortsFreeLocked(r); err != nil {
			return r, err
		}
	}
	if err := n.changeFilesLocked(func() error { return n.writeFiles(r) }); err != nil {
		return r, err
	}
	n.records[s.Alloc] = r
	err := n.syncPortProxiesLocked(s.Alloc)
	if err != nil && !known { // another process has the port and must keep it
		return r, errors.Join(err, n.leaveLocked(r))
	}
	if n.listenPending { // an exiting agent may still have the port
		wakeup.Send(n.reconcileCh)
	}
	return r, nil
}

// changeFilesLocked releases mu while change waits for the disk, so that the other networks still get
// updates if it hangs. The caller also holds recordsMu, which keeps the records as they are.
func (n *Networks) changeFilesLocked(change func() error) error {
	n.mu.Unlock()
	defer n.mu.Lock()
	return change()
}

// writeFiles writes a network's record, and creates the mount point of its namespace.
func (n *Networks) writeFiles(r networkRecord) error {
	if err := os.MkdirAll(n.config.Dir, 0o700); err != nil {
		return err
	}
	if err := n.reserveHostNumbers(); err != nil {
		return err
	}
	if err := saveJSON(n.statePath(r.Alloc.String()+".json"), r); err != nil {
		return err
	}
	return ensureMountPoint(n.namespacePath(r))
}

// reserveHostNumbers saves where to continue after a reboot, since a power loss takes the latest records
// with it. It skips ahead, so that few allocations wait for the disk. The caller holds recordsMu.
func (n *Networks) reserveHostNumbers() error {
	const ahead = 8
	if n.lastHostNumber <= n.reservedUpTo && n.reservedUpTo <= n.lastHostNumber+ahead {
		return nil
	}
	err := atomicfile.WriteJSON(n.statePath(reservedFile), n.lastHostNumber+ahead, atomicfile.SyncAll)
	if err == nil {
		n.reservedUpTo = n.lastHostNumber + ahead
	}
	return err
}

// checkPortsFreeLocked fails if a process listens on a specific node address that the NAT table is
// about to redirect to the allocation, which would make that process unreachable. Proxied addresses
// need no check, because binding them fails.
func (n *Networks) checkPortsFreeLocked(r networkRecord) error {
	if n.nftablesErr != nil || r.Closed {
		return nil
	}
	for _, p := range r.Ports {
		if !p.Address.IsValid() || len(proxyListenAddrs(p.Address, r.Addresses, true)) > 0 {
			continue
		}
		at := netip.AddrPortFrom(p.Address.Unmap(), p.Port)
		if inUse, err := isPortInUse(at, p.Protocol); err != nil || inUse {
			return cmp.Or(err, fmt.Errorf("listen on %s: %w", at, unix.EADDRINUSE))
		}
	}
	return nil
}

func equalRecords(a, b networkRecord) bool {
	return a.Closed == b.Closed && a.Since == b.Since && slices.Equal(a.Ports, b.Ports) && slices.Equal(a.Addresses, b.Addresses) &&
		slices.Equal(a.Upstreams, b.Upstreams) && slices.Equal(a.Proxied, b.Proxied) && slices.Equal(a.Exposed, b.Exposed) &&
		reflect.DeepEqual(a.Membership, b.Membership)
}

// usablePrefixesLocked returns the node's prefixes, without IPv6 if the kernel has it disabled.
func (n *Networks) usablePrefixesLocked() []netip.Prefix {
	if readSysctl("ipv6/conf/all/disable_ipv6") == "0" {
		return n.prefixes
	}
	return slices.DeleteFunc(slices.Clone(n.prefixes), func(p netip.Prefix) bool { return p.Addr().Is6() })
}

// allocateAddrsLocked takes an address from before the reboot only if no other is free. A connection
// attempt that has waited for the host would otherwise reach another service.
func (n *Networks) allocateAddrsLocked() (addrs []netip.Addr, err error) {
	prefixes, last := n.usablePrefixesLocked(), n.lastHostNumber
	isUsedOrFormer := func(a netip.Addr) bool { return n.isAddrUsedLocked(a) || slices.Contains(n.formerAddrs, a) }
	if addrs, n.lastHostNumber, err = allocateAddrs(prefixes, last, isUsedOrFormer); err != nil {
		addrs, n.lastHostNumber, err = allocateAddrs(prefixes, last, n.isAddrUsedLocked)
	}
	return addrs, err
}

func (n *Networks) isAddrUsedLocked(a netip.Addr) bool {
	for _, r := range n.records {
		if slices.Contains(r.Addresses, a) {
			return true
		}
	}
	return false
}

// createLocked creates the namespace and its veth pair.
func (n *Networks) createLocked(r networkRecord) error {
	var spare *os.File
	if !isNamespaceMount(n.namespacePath(r)) {
		if spare = n.spare.Swap(nil); spare != nil {
			defer spare.Close()
		}
	}
	if err := ensureNamespace(n.namespacePath(r), spare); err != nil {
		return err
	}
	if r.Closed {
		h, err := netlinkHandleAt(n.namespacePath(r))
		if err != nil {
			return err
		}
		defer h.Close()
		return loopbackUp(h)
	}
	h, err := n.handleLocked()
	if err != nil {
		return err
	}
	if err := setupVeth(h, linkName(n.config.Prefix, r.Alloc), n.namespacePath(r), r, n.tunnelMTUsLocked(r)); err != nil {
		return err
	}
	if err := writeOwnFixedAddresses(n.namespacePath(r), r); err != nil {
		return err
	}
	return writeUpstreamRules(n.namespacePath(r), r.Spec)
}

// tunnelMTUsLocked maps the ranges that can be behind the tunnel to its MTU, or to 0 if that is
// unknown. Without it, an allocation would lose its first large datagram to each destination.
func (n *Networks) tunnelMTUsLocked(r networkRecord) map[netip.Prefix]int {
	all := map[netip.Prefix]int{}
	for _, p := range slices.Concat(n.clusterRange.Prefixes(), r.Membership.subnets(), []netip.Prefix{n.config.Services}) {
		if p.IsValid() {
			all[p] = n.config.MTU
		}
	}
	return all
}

func (n *Networks) handleLocked() (*netlink.Handle, error) {
	if n.handle == nil {
		h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
		if err != nil {
			return nil, fmt.Errorf("open netlink socket: %w", err)
		}
		n.handle = h
	}
	return n.handle, nil
}

// activateLocked sets up the forwarding, rules and proxies that connect a network.
func (n *Networks) activateLocked(r networkRecord) error {
	if err := n.ensureForwardingLocked(); err != nil {
		return err
	}
	n.pendingFlush = append(n.pendingFlush, r)
	err := errors.Join(n.syncNATLocked(), n.syncPolicyLocked(), n.syncNamedNetworksLocked(), n.syncServicesLocked(), n.syncNodePortsLocked())
	n.syncExposedLocked()
	if err := n.syncUpstreamProxiesLocked(); err != nil { // an exiting agent may still have the port
		n.config.Log.Warn("upstreams are not reachable yet", "alloc", r.Alloc, "err", err)
		wakeup.Send(n.reconcileCh)
	}
	return err
}

// Leave removes an allocation's network. A missing network is not an error.
func (n *Networks) Leave(ctx context.Context, alloc cluster.ID) error {
	n.recordsMu.Lock()
	defer n.recordsMu.Unlock()
	n.mu.Lock()
	defer n.mu.Unlock()
	r, known := n.records[alloc]
	if !known {
		return nil
	}
	if err := n.leaveLocked(r); err != nil {
		return fmt.Errorf("remove network of allocation %s: %w", alloc.Short(), err)
	}
	return nil
}

func (n *Networks) leaveLocked(r networkRecord) error {
	others := maps.Clone(n.records)
	delete(others, r.Alloc)
	n.records = others
	err := n.teardownLocked(r)
	if err == nil {
		err = n.changeFilesLocked(func() error { return os.Remove(n.statePath(r.Alloc.String() + ".json")) })
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		n.records[r.Alloc] = r // so that Leave can be retried
		return err
	}
	if len(others) == 0 {
		n.reservedUpTo = 0
		_ = n.changeFilesLocked(func() error { return os.Remove(n.statePath(reservedFile)) }) // harmless if it stays
	}
	n.wake()
	return nil
}

// teardownLocked removes everything that was created for a network except its record file. The
// network must already be absent from n.records.
func (n *Networks) teardownLocked(r networkRecord) error {
	errs := []error{n.syncNATLocked(), n.syncNamedNetworksLocked(), n.syncPortProxiesLocked(cluster.ID{}), n.syncUpstreamProxiesLocked()}
	n.syncExposedLocked()
	for _, f := range n.portProxies {
		f.closeConns(r.Alloc)
	}
	if !r.Closed {
		n.pendingFlush = append(n.pendingFlush, r)
	}
	errs = append(errs, n.changeFilesLocked(func() error { return removeNamespace(n.namespacePath(r)) }))
	return errors.Join(errs...)
}

// Any reports whether any allocation network exists or is being created.
func (n *Networks) Any() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.records) > 0
}

// Known removes the networks, complete or partial, of all allocations for which allocs returns
// false.
func (n *Networks) Known(allocs func(cluster.ID) bool) {
	n.recordsMu.Lock()
	defer n.recordsMu.Unlock()
	n.mu.Lock()
	defer n.mu.Unlock()
	for id, r := range n.records {
		if !allocs(id) {
			if err := n.leaveLocked(r); err != nil {
				n.config.Log.Warn("cannot remove the network of a deleted allocation", "alloc", id, "err", err)
			}
		}
	}
	n.wake()
}
