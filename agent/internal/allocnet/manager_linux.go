// This file manages the node's subnet, service load balancing and DNS for allocation networks.

package allocnet

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/agent/dns"
	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/jobservices"
	"github.com/cluster/cluster/agent/internal/netaliases"
	"github.com/cluster/cluster/agent/internal/nodedns"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/agent/tunnel"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
	"github.com/cluster/cluster/server/api"
)

// Config configures a [Manager].
type Config struct {
	Self      cluster.ID
	Dir       datadir.Dir
	API       *api.Client // authenticated as this node
	Directory *peers.Directory
	Endpoints func() []cluster.Endpoint // the service endpoints on this node
	Sockets   *nodedns.Sockets          // nil if no supervisor holds sockets across restarts
	Logger    *slog.Logger

	Readiness func(alloc cluster.ID) cluster.NetworkReadiness // of a member of named networks
	Changed   chan<- struct{}                                 // signaled without blocking when the members of NetworkEndpoints, or Faults, change
	Phase     func(alloc cluster.ID) (standby, stopping bool) // see work.Node.NetworkPhase
	// PortUser names the part of the agent or the allocation that has a port of this node, or returns "".
	PortUser func(cluster.TransportPort) string
}

// Manager connects the networks of this node's allocations to the rest of the agent. It requests a
// subnet from the leader when the first network is needed, and runs a DNS server inside the
// networks. Until then it changes nothing on the host.
type Manager struct {
	*network.Networks
	self       cluster.ID
	client     *api.Client
	file       string      // caches the subnet
	dnsServer  *dns.Server // nil if DNS is disabled
	dnsSockets *nodedns.Sockets
	upstreams  func() []string // resolvers for names outside the cluster
	directory  *peers.Directory
	serviceIPs *serviceIPAllocator
	declared   *jobservices.Watcher
	policy     *policyEnforcer
	catalog    atomic.Pointer[cluster.Catalog] // with virtual IPs, as allocations see it
	log        *slog.Logger

	probes        atomic.Pointer[[2]cluster.ID] // the doctor's test allocations; nil if none
	relay         atomic.Pointer[cluster.ID]    // the relay's pseudo-allocation; nil unless this node relays
	hasReplicas   atomic.Bool                   // see Overlay.HoldForReplicas
	probeRequests chan probeRequest
	stopped       chan struct{} // closed when syncLoop returns

	addressesMu sync.Mutex // held while addresses or attached is replaced
	addresses   atomic.Pointer[map[netip.Addr]cluster.ID]
	attached    atomic.Pointer[[]network.Attached] // the allocations with named networks

	aliases       atomic.Pointer[netaliases.Table] // nil before the first sync
	readiness     func(cluster.ID) cluster.NetworkReadiness
	phase         func(cluster.ID) (standby, stopping bool)
	recordChanged chan<- struct{}

	portUser       func(cluster.TransportPort) string
	hasNodePorts   atomic.Bool
	nodePortsAdded chan struct{} // signaled when hasNodePorts becomes true
	faults         atomic.Pointer[[]cluster.NodeFault]

	restored    bool // a previous agent left networks
	dnsDraining bool // dnsServer also has that agent's sockets on port 53; set before Run

	virtual atomic.Pointer[[]network.ServiceVIP] // the services in the kernel; nil before the first sync

	subnetLock chan struct{} // holds a token while the subnet is requested
	joined     chan struct{} // signaled when an allocation joins a network

	subnetChecked time.Time // last check before a first network; guarded by subnetLock
	subnet        atomic.Pointer[cluster.Subnet]
	hasSubnet     chan struct{}       // closed once there is a subnet
	once          sync.Once           // closes hasSubnet
	servicesReady chan struct{}       // closed after the first sync of services
	servicesMu    sync.Mutex          // held while assigning virtual IPs and updating the kernel and DNS
	probeService  *network.ServiceVIP // the doctor's test service, or nil; guarded by servicesMu

	// These are guarded by servicesMu too.
	nodePorts        []netaliases.NodePort // including those that are not open
	listeners        listenerScan
	nodePortProblems map[string]bool

	mu           sync.Mutex
	dnsListening bool // dnsServer listens on the gateway
}

var _ work.NetworkDNS = (*Manager)(nil)

// LinkPrefix returns the start of the names of a node's interfaces and nftables tables.
func LinkPrefix(node cluster.ID) string { return fmt.Sprintf("cl%x-", node[:2]) }

// Open restores the networks of previous agents and creates none. It returns nil and no error if
// the host does not support network namespaces.
func Open(c Config) (*Manager, error) {
	if err := network.CheckSupport(); err != nil {
		c.Logger.Debug("this node does not support network mode \"bridge\" or \"none\"", "err", err)
		return nil, nil
	}
	networks, err := network.Open(network.Config{Dir: c.Dir.Networks(), Prefix: LinkPrefix(c.Self), Tunnel: tunnelInterface(c.Self), MTU: tunnel.MTU, Services: serviceRange, Log: c.Logger})
	if err != nil {
		return nil, err
	}
	m := &Manager{Networks: networks, self: c.Self, client: c.API, file: c.Dir.Subnet(), log: c.Logger, dnsSockets: c.Sockets, readiness: c.Readiness, recordChanged: c.Changed,
		phase: c.Phase, portUser: c.PortUser, nodePortsAdded: make(chan struct{}, 1),
		upstreams: nodedns.Upstreams(), directory: c.Directory, serviceIPs: newServiceIPAllocator(c.Dir.ServiceIPs(), c.Logger),
		policy:        newPolicyEnforcer(&policyEnforcer{self: c.Self, client: c.API, file: c.Dir.NetworkPolicy(), networks: networks, members: c.Directory.Members, endpoints: c.Endpoints, log: c.Logger}),
		probeRequests: make(chan probeRequest), stopped: make(chan struct{}), restored: networks.Any(), subnetLock: make(chan struct{}, 1), joined: make(chan struct{}, 1), hasSubnet: make(chan struct{}), servicesReady: make(chan struct{})}
	m.indexAddresses()
	m.indexAttached()
	if m.restored {
		relay := relayAllocID(c.Self)
		m.relay.Store(&relay)
	}
	if have, err := m.loadSubnet(); err != nil {
		c.Logger.Warn("cannot read this node's cached subnet; fetching it from the servers", "err", err)
	} else if len(have.Prefixes()) > 0 {
		m.useSubnet(have)
	}
	return m, nil
}

// loadSubnet returns the cached subnet, or the zero value if there is none.
func (m *Manager) loadSubnet() (have cluster.Subnet, err error) {
	err = atomicfile.ReadJSON(m.file, &have)
	if os.IsNotExist(err) {
		return have, nil
	}
	return have, err
}

func (m *Manager) useSubnet(subnet cluster.Subnet) {
	m.subnet.Store(&subnet)
	m.Assign(subnet)
	m.once.Do(func() { close(m.hasSubnet) })
}

// Join implements work.Networks.
func (m *Manager) Join(ctx context.Context, s network.Spec) (network.Network, error) {
	if !s.Closed {
		if err := m.ensureSubnet(ctx); err != nil {
			return network.Network{}, fmt.Errorf("get the node's subnet: %w", err)
		}
	}
	if err := m.assignUpstreamIPs(s.Upstreams); err != nil {
		return network.Network{}, err
	}
	isNew := !m.isAttached(s.Alloc)
	made, err := m.Networks.Join(ctx, s)
	if err != nil || s.Closed {
		return made, err
	}
	m.indexAddresses()
	m.indexAttached()
	wakeup.Send(m.joined)
	m.listenDNS()
	select {
	case <-m.servicesReady: // a task may call a service as soon as it starts
	case <-ctx.Done():
		return made, ctx.Err()
	}
	if len(s.Upstreams) > 0 { // new upstreams may have no instances: refuse their connections instead of hanging
		m.syncServices()
	}
	m.policy.awaitRules(ctx)
	if s.Membership != nil {
		return made, m.prepareAttached(ctx, s, isNew)
	}
	return made, ctx.Err()
}

// indexAddresses updates the result of AllocAt. The address of a removed network stays in it until the
// next network is created, which is before the address is used again.
func (m *Manager) indexAddresses() {
	m.addressesMu.Lock()
	defer m.addressesMu.Unlock()
	addresses := m.AllocsByAddress()
	m.addresses.Store(&addresses)
}

// AllocAt returns the allocation that has the address in its network. It does not block.
func (m *Manager) AllocAt(address netip.Addr) (alloc cluster.ID, found bool) {
	alloc, found = (*m.addresses.Load())[address]
	return alloc, found
}

// SetDeclared sets the source of the service names in registered jobs. It must be called before Run.
func (m *Manager) SetDeclared(w *jobservices.Watcher) { m.declared = w }

// AwaitServiceNames implements work.NetworkDNS.
func (m *Manager) AwaitServiceNames(ctx context.Context, jobIndex uint64) {
	m.declared.Await(ctx, jobIndex)
}

// HostDNS implements work.NetworkDNS.
func (m *Manager) HostDNS() cluster.DNSConfig { return nodedns.HostSettings() }

// Offers implements work.Networks.
func (m *Manager) Offers(alloc cluster.ID, endpoints []cluster.Endpoint) {
	m.policy.addStarting(alloc, endpoints)
}

// Leave implements work.Networks.
func (m *Manager) Leave(ctx context.Context, alloc cluster.ID) error {
	m.policy.forget(func(id cluster.ID) bool { return id == alloc })
	defer m.indexAttached()
	return m.Networks.Leave(ctx, alloc)
}

// Known implements work.Networks. It also keeps the networks of the doctor, the relay and volume
// replicas while they are in use.
func (m *Manager) Known(allocs func(cluster.ID) bool) {
	m.policy.forget(func(id cluster.ID) bool { return !allocs(id) })
	m.Networks.Known(func(id cluster.ID) bool {
		probes, relay := m.probes.Load(), m.relay.Load()
		return allocs(id) || probes != nil && slices.Contains(probes[:], id) || relay != nil && *relay == id ||
			m.hasReplicas.Load() && id == replicasAllocID(m.self)
	})
	m.indexAttached()
}

// probeRequest sets or, with a nil service, removes the doctor's test service.
type probeRequest struct {
	service *network.ServiceVIP
	done    chan struct{} // closed once the change is applied
}

// SetProbeService adds a test service to the kernel's rules. Nil removes it.
func (m *Manager) SetProbeService(ctx context.Context, service *network.ServiceVIP) error {
	o := probeRequest{service, make(chan struct{})}
	select {
	case m.probeRequests <- o:
	case <-m.stopped:
		return errors.New("the agent is shutting down")
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case <-o.done:
		return nil
	case <-m.stopped:
		return errors.New("the agent is shutting down")
	}
}

// assignUpstreamIPs sets the target of each upstream to its service's virtual IP on this node.
func (m *Manager) assignUpstreamIPs(upstreams []network.Upstream) error {
	if len(upstreams) == 0 {
		return nil
	}
	m.servicesMu.Lock()
	defer m.servicesMu.Unlock()
	addresses := m.serviceIPs.assign(withUpstreams(m.directory.Catalog().VIPServices(m.self), append(m.Upstreams(), upstreams...)))
	for i, u := range upstreams {
		address, ok := addresses[u.ServiceName]
		if !ok {
			return fmt.Errorf("reach upstream %s: this node has run out of virtual IPs for services", u.Service)
		}
		upstreams[i].To = netip.AddrPortFrom(address, 80)
	}
	return nil
}

// withUpstreams appends the services that are known only as upstreams.
func withUpstreams(all []cluster.VIPService, upstreams []network.Upstream) []cluster.VIPService {
	if len(upstreams) == 0 {
		return all
	}
	known := make(map[cluster.ServiceName]bool, len(all))
	for _, s := range all {
		known[s.ServiceName] = true
	}
	for _, u := range upstreams {
		if !known[u.ServiceName] {
			known[u.ServiceName] = true
			all = append(all, cluster.VIPService{ServiceName: u.ServiceName, Ports: []uint16{80}})
		}
	}
	return all
}

// ensureSubnet requests a subnet from the leader if the node has none.
func (m *Manager) ensureSubnet(ctx context.Context) error {
	select {
	case m.subnetLock <- struct{}{}:
		defer func() { <-m.subnetLock }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if m.subnet.Load() != nil {
		if !m.Any() && time.Since(m.subnetChecked) >= subnetCheckInterval { // the assignment may have changed while there were no networks
			m.subnetChecked = time.Now()
			m.verifySubnet(ctx)
		}
		return nil
	}
	routes, err := network.Routes()
	if err != nil {
		return err
	}
	assigned, err := m.client.Subnet(ctx, m.self, cluster.SubnetRequest{Routes: routes})
	if err != nil {
		return err
	}
	return m.saveSubnet(assigned)
}

// saveSubnet caches a subnet and starts to use it.
func (m *Manager) saveSubnet(assigned cluster.Subnet) error {
	if err := atomicfile.WriteJSONConcurrent(m.file, assigned, atomicfile.SyncFile); err != nil {
		return err
	}
	m.useSubnet(assigned)
	return nil
}

// isLocalAlloc reports whether the address is in this node's subnet.
func (m *Manager) isLocalAlloc(a netip.Addr) bool {
	subnet := m.subnet.Load()
	return subnet != nil && (subnet.IPv4.Contains(a) || subnet.IPv6.Contains(a))
}

// Routes returns the host's routes, except those to its allocations. It ignores errors, because the
// caller polls.
func (m *Manager) Routes() []netip.Prefix {
	all, err := network.Routes()
	if subnet := m.subnet.Load(); err == nil && subnet != nil {
		return RoutesOutside(all, subnet.Prefixes())
	}
	return all
}

// RoutesOutside removes, in place, the routes that lie within one of the networks.
func RoutesOutside(routes, networks []netip.Prefix) []netip.Prefix {
	return slices.DeleteFunc(routes, func(r netip.Prefix) bool {
		return slices.ContainsFunc(networks, func(p netip.Prefix) bool { return p.Bits() <= r.Bits() && p.Contains(r.Addr()) })
	})
}

// Run maintains the networks and their service rules until ctx is done.
func (m *Manager) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return m.Networks.Run(ctx) })
	group.Go(func() error { m.syncLoop(ctx); return nil })
	if m.dnsServer != nil {
		group.Go(func() error { return m.runDNS(ctx) })
	}
	return group.Wait()
}

// serviceSyncDelay is the minimum time between service updates, so that changes are batched.
const serviceSyncDelay = 50 * time.Millisecond

// syncLoop keeps the services in the kernel and in DNS up to date, from the time the node has a
// subnet.
func (m *Manager) syncLoop(ctx context.Context) {
	defer close(m.stopped)
	select {
	case <-m.hasSubnet:
	case <-ctx.Done():
		return
	}
	group := new(sync.WaitGroup)
	defer group.Wait()
	group.Go(func() { m.policy.watch(ctx) })
	group.Go(func() { m.recheckNodePorts(ctx) })
	if m.restored { // keep the previous agent's rules: incomplete ones would cut tasks off
		m.directory.AwaitKnown(ctx, peers.StartupTimeout)
	}
	m.declared.Follow(m.syncServices) // not earlier, because it syncs the services
	var probe probeRequest
	var lost []netip.Prefix
	for {
		changed := m.directory.Changed()
		m.policy.apply()
		m.syncServices()
		lost = m.resetLostConns(lost)
		if probe.done != nil {
			close(probe.done)
			probe.done = nil
		}
		select {
		case <-changed:
		case probe = <-m.probeRequests:
			m.servicesMu.Lock()
			m.probeService = probe.service
			m.servicesMu.Unlock()
			continue
		case <-ctx.Done():
			return
		}
		if !timeutil.Sleep(ctx, serviceSyncDelay) {
			return
		}
	}
}

// syncServices updates the kernel and the DNS catalog once.
func (m *Manager) syncServices() {
	m.servicesMu.Lock()
	defer m.servicesMu.Unlock()
	catalog := m.directory.Catalog().WithDeclared(m.declared.Names())
	all := withUpstreams(catalog.VIPServices(m.self), m.Upstreams())
	known := netaliases.Input{Self: m.self, Catalog: catalog, Local: m.NetworkEndpoints(), Declared: m.declared.Aliases(), DeclaredBlocks: m.declared.AliasBlocks()}
	table := netaliases.New(known)
	addresses := m.serviceIPs.assign(withAliases(all, table))
	virtual := make([]network.ServiceVIP, 0, len(all))
	if m.NftablesError() == nil {
		virtual = append(virtual, aliasVIPs(table, addresses)...)
	}
	ports := make(map[cluster.ServiceName]netip.AddrPort, len(all))
	for _, s := range all {
		address, ok := addresses[s.ServiceName]
		if !ok {
			continue
		}
		virtual = append(virtual, network.ServiceVIP{Address: address, Name: s.Namespace + "/" + s.Service, Ports: s.Ports, Endpoints: s.Endpoints, ByPort: s.ByPort})
		port := s.Ports[0]
		if _, secondary := s.ByPort[port]; secondary {
			port = 80
		}
		ports[s.ServiceName] = netip.AddrPortFrom(address, port)
	}
	if m.probeService != nil {
		virtual = append(virtual, *m.probeService)
	}
	m.SetPeers(networkPeers(table, m.directory.Members()))
	m.SetServices(virtual)
	m.nodePorts = netaliases.NodePorts(known)
	m.syncNodePortsLocked(m.nodePorts)
	m.virtual.Store(&virtual)
	m.aliases.Store(table)
	if m.catalog.Swap(catalog.WithVIPs(func(name cluster.ServiceName) netip.AddrPort { return ports[name] })) == nil {
		close(m.servicesReady)
	}
}

// verifySubnet asks the leader whether this node still owns its subnet. After a restore from
// backup, it may belong to another node.
func (m *Manager) verifySubnet(ctx context.Context) {
	have := *m.subnet.Load()
	routes, err := network.Routes()
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, overlayPollInterval)
	defer cancel()
	assigned, err := m.client.Subnet(ctx, m.self, cluster.SubnetRequest{Have: have, Routes: routes})
	if err != nil || assigned == have {
		return // an error is retried at the next check
	}
	if err := m.saveSubnet(assigned); err != nil {
		m.log.Warn("cannot save this node's new subnet", "err", err)
		return
	}
	m.log.Warn(fmt.Sprintf("this node's subnet changed to %s because another node has %s; restart the allocations in bridge mode on this node", assigned, have))
}

// Subnet returns the node's subnet, or nil if it has none yet.
func (m *Manager) Subnet() *cluster.Subnet { return m.subnet.Load() }

// SetProbes protects the networks of two test allocations from garbage collection. Nil ends the
// protection.
func (m *Manager) SetProbes(allocs *[2]cluster.ID) { m.probes.Store(allocs) }
