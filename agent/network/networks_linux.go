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
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/container"
)

// Able says why this machine cannot have such networks, nil if it can. It is asked once.
func Able() error { return checkSupport() }

var checkSupport = sync.OnceValue(func() (err error) {
	container.Apart(func() { err = unix.Unshare(unix.CLONE_NEWNET) })
	if err != nil {
		return fmt.Errorf("bridge networking is unavailable: the agent may not create network namespaces: run it as root and not in a container: %w", err)
	}
	return nil
})

// Networks are the allocations' on this machine. Its methods may be called concurrently.
type Networks struct {
	config   Config
	assigned chan struct{} // closed once there are prefixes

	mu              sync.Mutex // guards what follows, and is held while something changes on the machine
	prefixes        []netip.Prefix
	clusterRange    cluster.AddressRange // of the cluster
	lastHostNumber  uint32               // the number that an allocation got
	records         map[cluster.ID]networkRecord
	hostModified    bool // the machine's own settings or rules may be others than without networks: sysctlsFile is there
	forwardingReady bool // the machine forwards
	changedSysctls  []sysctl
	sentinelSysctl  string                      // a setting by which an interface forwards IPv6, and which is lost with all others of its kind; "": there is none
	isolatedLinks   map[elementKey]elementValue // interfaces between which nothing passes, for the table
	nat             natTable
	nftablesErr     error           // why this kernel has none
	pendingFlush    []networkRecord // networks that came or went: the kernel may remember another way for what is sent to them
	portProxies     map[netip.AddrPort]*portProxy
	runningProxies  map[*portProxy]bool // of all kinds, also those whose port was given back and whose connections go on
	listenPending   bool                // a forwarder is missing: its port is taken
	stopped         bool                // nobody serves forwarders any more: none are opened
	exposeServers   map[exposedPort]*exposeServer
	exposeWarned    map[exposedPort]bool // whose port is taken, and that was told
	upstreamProxies map[upstreamKey]*portProxy
	handle          *netlink.Handle // nil before the first use

	services       serviceTable
	wantedServices []Virtual      // the services; nil: nobody has said
	serviceProxy   userspaceProxy // of services, without a table
	policy         policyTable
	wantedPolicy   *cluster.Calls // that are refused
	policyKnown    bool           // somebody has said which
	policyWarned   bool           // that the kernel cannot refuse them was said

	removedBackends map[serviceBackend]time.Time // of services, and since when: the kernel may still send there what had begun
	firewallWarned  map[foreignChain]bool        // what was said of others' firewalls
	orphans         map[string]bool              // interfaces of no network, which were there the last time, too

	spare atomic.Pointer[os.File] // a namespace for the next network

	wakeCh      chan struct{} // there is something to serve or to forget
	reconcileCh chan struct{} // there may be something to mend
}

// Open finds what earlier processes made. It changes nothing.
func Open(config Config) (*Networks, error) {
	if config.Prefix == "" {
		config.Prefix = "cl-"
	}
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
		policy:      policyTable{nftTable: nftTable{name: config.Prefix + "access"}, linkPrefix: config.Prefix},
		portProxies: map[netip.AddrPort]*portProxy{}, runningProxies: map[*portProxy]bool{}, exposeServers: map[exposedPort]*exposeServer{}, exposeWarned: map[exposedPort]bool{}, upstreamProxies: map[upstreamKey]*portProxy{},
		wakeCh: make(chan struct{}, 1), reconcileCh: make(chan struct{}, 1),
	}
	var err error
	if n.records, err = loadRecords(config.Dir); err != nil {
		return nil, fmt.Errorf("open networks: %w", err)
	}
	for id, r := range n.records {
		if !isNamespaceMount(n.namespacePath(r)) { // the machine was turned off, or a driver's namespace went
			delete(n.records, id)
			err = errors.Join(err, removeNamespace(n.statePath(id.String())), os.Remove(n.statePath(id.String()+".json")))
		}
	}
	if err != nil {
		return nil, fmt.Errorf("open networks: %w", err)
	}
	switch err := loadJSON(n.statePath(sysctlsFile), &n.changedSysctls); {
	case err == nil:
		n.hostModified = true
	case !errors.Is(err, fs.ErrNotExist):
		n.hostModified = true
		config.Log.Warn("cannot read which host network settings were changed; they will not be restored", "err", err)
	}
	if n.hostModified || len(n.records) > 0 {
		n.wake()
	}
	return n, nil
}

func (n *Networks) statePath(name string) string { return filepath.Join(n.config.Dir, name) }

// namespacePath is the file of a network's namespace.
func (n *Networks) namespacePath(r networkRecord) string { return n.statePath(r.Alloc.String()) }

// wake tells Run that something came or went.
func (n *Networks) wake() { notify(n.wakeCh) }

func notify(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Assign tells this node's part of the cluster's range. Until then Join waits. Networks that are there keep their addresses.
func (n *Networks) Assign(subnet cluster.Subnet) {
	prefixes := subnet.Prefixes()
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(prefixes) > 0 && n.prefixes == nil {
		close(n.assigned)
	}
	if len(prefixes) > 0 {
		n.prefixes, n.clusterRange = prefixes, subnet.Range
	}
}

// Join makes an allocation's network, or finds it, or corrects it. The addresses stay the same for as long as the network is there. It waits for Assign
// until ctx ends. What a call that failed has made is completed by the next one, or removed by Leave.
func (n *Networks) Join(ctx context.Context, s Spec) (Made, error) {
	made, err := n.join(ctx, s)
	if err != nil {
		return Made{}, fmt.Errorf("create network for allocation %s: %w", s.Alloc.Short(), err)
	}
	return made, nil
}

func (n *Networks) join(ctx context.Context, s Spec) (Made, error) {
	if !s.Closed {
		select {
		case <-n.assigned:
		case <-ctx.Done():
			return Made{}, fmt.Errorf("no server has assigned a subnet to this node yet: %w", context.Cause(ctx))
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	r, err := n.saveRecordLocked(s)
	if err != nil {
		return Made{}, err
	}
	if err := n.createLocked(r); err != nil {
		return Made{}, err
	}
	if !s.Closed {
		if err := n.activateLocked(r); err != nil {
			return Made{}, err
		}
		n.wake()
	}
	return Made{n.namespacePath(r), r.Addresses}, nil
}

// saveRecordLocked notes what is wanted, before anything is made.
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
		if r.Addresses, n.lastHostNumber, err = allocateAddrs(n.usablePrefixesLocked(), n.lastHostNumber, n.isAddrUsedLocked); err != nil {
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
	if err := os.MkdirAll(n.config.Dir, 0o700); err != nil {
		return r, err
	}
	if err := saveJSON(n.statePath(s.Alloc.String()+".json"), r); err != nil {
		return r, err
	}
	n.records[s.Alloc] = r
	err := n.syncPortProxiesLocked(s.Alloc)
	if err != nil && !known { // another program has the port, and is to keep it
		return r, errors.Join(err, n.leaveLocked(r))
	}
	if n.listenPending { // an agent that is about to end may have it
		notify(n.reconcileCh)
	}
	return r, nil
}

// checkPortsFreeLocked fails if a program listens at just that address of the node from which the table is about to lead to the allocation: nothing would reach it
// any more.
// Where a forwarder listens that finds out by itself.
func (n *Networks) checkPortsFreeLocked(r networkRecord) error {
	if n.nftablesErr != nil || r.Closed {
		return nil
	}
	for _, p := range r.Ports {
		if !p.Address.IsValid() || len(proxyListenAddrs(p.Address, r.Addresses, true)) > 0 {
			continue
		}
		at := netip.AddrPortFrom(p.Address.Unmap(), p.Port)
		if inUse, err := isPortInUse(at); err != nil || inUse {
			return cmp.Or(err, fmt.Errorf("listen on %s: %w", at, unix.EADDRINUSE))
		}
	}
	return nil
}

func equalRecords(a, b networkRecord) bool {
	return a.Closed == b.Closed && a.Since == b.Since && slices.Equal(a.Ports, b.Ports) && slices.Equal(a.Addresses, b.Addresses) &&
		slices.Equal(a.Upstreams, b.Upstreams) && slices.Equal(a.Proxied, b.Proxied) && slices.Equal(a.Exposed, b.Exposed)
}

// usablePrefixesLocked are the prefixes that this machine can use: a kernel may have no IPv6.
func (n *Networks) usablePrefixesLocked() []netip.Prefix {
	if readSysctl("ipv6/conf/all/disable_ipv6") == "0" {
		return n.prefixes
	}
	return slices.DeleteFunc(slices.Clone(n.prefixes), func(p netip.Prefix) bool { return p.Addr().Is6() })
}

func (n *Networks) isAddrUsedLocked(a netip.Addr) bool {
	for _, r := range n.records {
		if slices.Contains(r.Addresses, a) {
			return true
		}
	}
	return false
}

// createLocked makes the namespace, and the interfaces that lead there.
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
	if err := setupVeth(h, linkName(n.config.Prefix, r.Alloc), n.namespacePath(r), r, n.tunnelMTUsLocked()); err != nil {
		return err
	}
	return writeUpstreamRules(n.namespacePath(r), r.Spec)
}

// tunnelMTUsLocked are the addresses that may be behind the tunnel, with its MTU. An allocation that does not know it loses the first large datagram to each.
func (n *Networks) tunnelMTUsLocked() map[netip.Prefix]int {
	all := map[netip.Prefix]int{}
	for _, p := range append(n.clusterRange.Prefixes(), n.config.Services) {
		if p.IsValid() && n.config.MTU > 0 {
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

// activateLocked lets the network be reached and reach others.
func (n *Networks) activateLocked(r networkRecord) error {
	if !n.forwardingReady {
		links, err := n.listLinksLocked()
		if err == nil {
			err = n.enableForwardingLocked(links)
		}
		if err != nil {
			return err
		}
		n.forwardingReady = true
	}
	n.pendingFlush = append(n.pendingFlush, r)
	err := errors.Join(n.syncNATLocked(), n.syncPolicyLocked(), n.syncServicesLocked())
	n.syncExposedLocked()
	if err := n.syncUpstreamProxiesLocked(); err != nil { // an agent that is about to end may have the port
		n.config.Log.Warn("upstreams are not reachable yet", "alloc", r.Alloc, "err", err)
		notify(n.reconcileCh)
	}
	return err
}

// Leave removes an allocation's network. One that is not there is no error.
func (n *Networks) Leave(ctx context.Context, alloc cluster.ID) error {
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
		err = os.Remove(n.statePath(r.Alloc.String() + ".json"))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		n.records[r.Alloc] = r // Leave may be called again
		return err
	}
	n.wake()
	return nil
}

// teardownLocked takes away what was made for a network, the record excepted, which is no longer among those that are wanted.
func (n *Networks) teardownLocked(r networkRecord) error {
	errs := []error{n.syncNATLocked(), n.syncPortProxiesLocked(cluster.ID{}), n.syncUpstreamProxiesLocked()}
	n.syncExposedLocked()
	for _, f := range n.portProxies {
		f.closeConns(r.Alloc)
	}
	if !r.Closed {
		n.pendingFlush = append(n.pendingFlush, r)
	}
	return errors.Join(append(errs, removeNamespace(n.namespacePath(r)))...)
}

// Any reports whether an allocation has a network, or is about to get one.
func (n *Networks) Any() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.records) > 0
}

// Known removes the networks of allocations that are not known, whatever is left of them.
func (n *Networks) Known(allocs func(cluster.ID) bool) {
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
