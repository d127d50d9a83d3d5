package allocnet

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/agent/dns"
	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/nodedns"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/agent/tunnel"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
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
}

// Manager are the networks that allocations of this node have of their own, joined with its other parts: the leader gives the addresses when the
// first network is wanted, and the node's name server answers inside. Before that nothing of it is there.
type Manager struct {
	*network.Networks
	self      cluster.ID
	client    *api.Client
	file      string      // where the subnet is kept
	names     *dns.Server // nil: it does not answer
	held      *nodedns.Sockets
	upstreams func() []string // whom it asks for other names
	directory *peers.Directory
	services  *serviceAddresses
	guard     *callGuard
	seen      atomic.Pointer[cluster.Catalog] // as allocations see it
	log       *slog.Logger

	tried  atomic.Pointer[[2]cluster.ID] // allocations that are there for the doctor alone; nil: there are none
	relay  atomic.Pointer[cluster.ID]    // whose network this node has as a relay; nil: it is none
	offers chan offered
	ended  chan struct{} // closed when nobody takes offers any more

	before bool // an earlier process made networks

	virtual atomic.Pointer[[]network.Virtual] // the services as the kernel has them; nil: nobody has told it

	asking chan struct{} // holds a token while the leader is asked
	joined chan struct{} // has a token when a network came

	confirmed time.Time // when the leader was asked whether the subnet still counts, before a first network; of whoever asks
	subnet    atomic.Pointer[cluster.Subnet]
	given     chan struct{}    // closed once there is a subnet
	once      sync.Once        // closes given
	served    chan struct{}    // closed once services are known
	telling   sync.Mutex       // held while the kernel and the name server are told of services, and services get addresses
	beside    *network.Virtual // one more than there are, nil if there is none; guarded by telling

	mu      sync.Mutex
	answers bool // the name server does, inside
}

// openNetworks makes none; it finds those of earlier processes. It is nil where the machine can have none.
func Open(c Config) (*Manager, error) {
	if err := network.Able(); err != nil {
		c.Logger.Debug("this node does not support network mode \"bridge\" or \"none\"", "err", err)
		return nil, nil
	}
	found, err := network.Open(network.Config{Dir: c.Dir.Networks(), Prefix: fmt.Sprintf("cl%x-", c.Self[:2]), Tunnel: tunnelLink(c.Self), MTU: tunnel.MTU, Services: serviceRange, Log: c.Logger})
	if err != nil {
		return nil, err
	}
	n := &Manager{Networks: found, self: c.Self, client: c.API, file: c.Dir.Subnet(), log: c.Logger, held: c.Sockets,
		upstreams: nodedns.Upstreams(), directory: c.Directory, services: openServiceAddresses(c.Dir.ServiceIPs(), c.Logger),
		guard:  openCallGuard(&callGuard{self: c.Self, client: c.API, file: c.Dir.NetworkPolicy(), networks: found, members: c.Directory.Members, endpoints: c.Endpoints, log: c.Logger}),
		offers: make(chan offered), ended: make(chan struct{}), before: found.Any(), asking: make(chan struct{}, 1), joined: make(chan struct{}, 1), given: make(chan struct{}), served: make(chan struct{})}
	if n.before {
		relay := relayAlloc(c.Self)
		n.relay.Store(&relay)
	}
	if have, err := n.kept(); err != nil {
		c.Logger.Warn("cannot read this node's cached subnet; fetching it from the servers", "err", err)
	} else if len(have.Prefixes()) > 0 {
		n.use(have)
	}
	return n, nil
}

// kept is the subnet that earlier processes used, zero if there was none.
func (n *Manager) kept() (have cluster.Subnet, err error) {
	text, err := os.ReadFile(n.file)
	if os.IsNotExist(err) {
		return have, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &have)
	}
	return have, err
}

func (n *Manager) use(subnet cluster.Subnet) {
	n.subnet.Store(&subnet)
	n.Assign(subnet)
	n.once.Do(func() { close(n.given) })
}

// Join implements work.Networks.
func (n *Manager) Join(ctx context.Context, s network.Spec) (network.Made, error) {
	if !s.Closed {
		if err := n.ask(ctx); err != nil {
			return network.Made{}, fmt.Errorf("get the node's subnet: %w", err)
		}
	}
	if err := n.locate(s.Upstreams); err != nil {
		return network.Made{}, err
	}
	made, err := n.Networks.Join(ctx, s)
	if err != nil || s.Closed {
		return made, err
	}
	select {
	case n.joined <- struct{}{}:
	default:
	}
	n.answer()
	select {
	case <-n.served: // a task may ask for a service with its first breath
	case <-ctx.Done():
		return made, ctx.Err()
	}
	if len(s.Upstreams) > 0 { // of which some may be nobody's yet: who calls them is refused, and does not wait
		n.tell()
	}
	n.guard.wait(ctx)
	return made, ctx.Err()
}

// Offers implements work.Networks.
func (n *Manager) Offers(alloc cluster.ID, endpoints []cluster.Endpoint) {
	n.guard.expect(alloc, endpoints)
}

// Leave implements work.Networks.
func (n *Manager) Leave(ctx context.Context, alloc cluster.ID) error {
	n.guard.forget(func(id cluster.ID) bool { return id == alloc })
	return n.Networks.Leave(ctx, alloc)
}

// Known implements work.Networks. Allocations of the doctor are known as long as it works, and a relay's as long as it is one.
func (n *Manager) Known(allocs func(cluster.ID) bool) {
	n.guard.forget(func(id cluster.ID) bool { return !allocs(id) })
	n.Networks.Known(func(id cluster.ID) bool {
		tried, relay := n.tried.Load(), n.relay.Load()
		return allocs(id) || tried != nil && slices.Contains(tried[:], id) || relay != nil && *relay == id
	})
}

// offered is a service beside those that there are, none if it is nil.
type offered struct {
	service *network.Virtual
	done    chan struct{} // closed once it is served
}

// SetProbeService has one service more be served, until it is called with nil.
func (n *Manager) SetProbeService(ctx context.Context, service *network.Virtual) error {
	o := offered{service, make(chan struct{})}
	select {
	case n.offers <- o:
	case <-n.ended:
		return errors.New("the agent is shutting down")
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case <-o.done:
		return nil
	case <-n.ended:
		return errors.New("the agent is shutting down")
	}
}

// locate gives the services that an allocation calls their addresses on this node.
func (n *Manager) locate(upstreams []network.Upstream) error {
	if len(upstreams) == 0 {
		return nil
	}
	n.telling.Lock()
	defer n.telling.Unlock()
	addresses := n.services.of(listed(n.directory.Catalog().Within(n.self), append(n.Upstreams(), upstreams...)))
	for i, u := range upstreams {
		address, ok := addresses[u.ServiceName]
		if !ok {
			return fmt.Errorf("reach upstream %s: this node has run out of virtual IPs for services", u.Service)
		}
		upstreams[i].To = netip.AddrPortFrom(address, 80)
	}
	return nil
}

// listed are the services and those that only somebody who calls them knows.
func listed(all []cluster.ServiceWithin, upstreams []network.Upstream) []cluster.ServiceWithin {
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
			all = append(all, cluster.ServiceWithin{ServiceName: u.ServiceName, Ports: []uint16{80}})
		}
	}
	return all
}

// ask has the leader give this node its part of the cluster's addresses, if it has none.
func (n *Manager) ask(ctx context.Context) error {
	select {
	case n.asking <- struct{}{}:
		defer func() { <-n.asking }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if n.subnet.Load() != nil {
		if !n.Any() && time.Since(n.confirmed) >= subnetInterval { // while there was none, others may have been chosen
			n.confirmed = time.Now()
			n.confirm(ctx)
		}
		return nil
	}
	routes, err := network.Routes()
	if err != nil {
		return err
	}
	given, err := n.client.Subnet(ctx, n.self, cluster.SubnetAsk{Routes: routes})
	if err != nil {
		return err
	}
	return n.keep(given)
}

// keep remembers which addresses this node gives from now on.
func (n *Manager) keep(given cluster.Subnet) error {
	text, err := json.Marshal(given)
	if err != nil {
		return err
	}
	if err := link.WriteFile(n.file, text); err != nil {
		return err
	}
	n.use(given)
	return nil
}

// GatewayDNS is where allocations with a network of their own ask for names.
var GatewayDNS = netip.AddrPortFrom(netip.MustParseAddr(network.Gateway), 53).String()

// OpenDNS makes the name server for them. It answers once the first network is there, and with it its address. take gives what listens there already.
func (n *Manager) OpenDNS(take func(address string) (net.Listener, []net.PacketConn)) (err error) {
	n.names, err = dns.Open(dns.Config{Node: n.self, Catalog: n.seen.Load, Upstreams: n.upstreams, Near: n.inside,
		Left: take, Listens: n.held.Sync})
	if err == nil {
		n.held.Add(n.names)
	}
	if err != nil || n.subnet.Load() == nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.answers = n.names.Listen(GatewayDNS) == nil // else the last network has gone, or Join will say why
	return nil
}

func (n *Manager) answer() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.answers || n.names == nil {
		return
	}
	if err := n.names.Listen(GatewayDNS); err != nil {
		n.log.Warn("allocations in bridge mode cannot resolve cluster DNS names", "err", err)
		return
	}
	n.answers = true
}

// Resolvers are whom such allocations ask: this node or, where it does not answer, whom the machine asks.
func (n *Manager) Resolvers() (all []netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.answers {
		return []netip.Addr{netip.MustParseAddr(network.Gateway)}
	}
	for _, text := range n.upstreams() {
		if at, err := netip.ParseAddrPort(text); err == nil && at.Port() == 53 && !at.Addr().IsLoopback() {
			all = append(all, at.Addr())
		}
	}
	return all
}

// inside reports whether the address is of an allocation of this node.
func (n *Manager) inside(a netip.Addr) bool {
	subnet := n.subnet.Load()
	return subnet != nil && (subnet.IPv4.Contains(a) || subnet.IPv6.Contains(a))
}

// Routes are this machine's, but for those to its allocations. What cannot be read is told at the next look.
func (n *Manager) Routes() []netip.Prefix {
	all, err := network.Routes()
	if subnet := n.subnet.Load(); err == nil && subnet != nil {
		return RoutesOutside(all, subnet.Prefixes())
	}
	return all
}

// RoutesOutside are the routes that lead to none of the networks alone.
func RoutesOutside(routes, networks []netip.Prefix) []netip.Prefix {
	return slices.DeleteFunc(routes, func(r netip.Prefix) bool {
		return slices.ContainsFunc(networks, func(p netip.Prefix) bool { return p.Bits() <= r.Bits() && p.Contains(r.Addr()) })
	})
}

// Run keeps the networks, and tells them of the services, until ctx ends.
func (n *Manager) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return n.Networks.Run(ctx) })
	group.Go(func() error { n.follow(ctx); return nil })
	if n.names != nil {
		group.Go(func() error {
			select { // who asks before is answered then
			case <-n.served:
			case <-ctx.Done():
			}
			if err := n.names.Run(ctx); err != nil {
				return fmt.Errorf("run allocation DNS: %w", err)
			}
			return nil
		})
	}
	return group.Wait()
}

// servicesPause is between two changes of services: many that come at once are one.
const servicesPause = 50 * time.Millisecond

// follow tells the kernel where services are, and the name server where allocations find them, as soon as there is a network that could ask.
func (n *Manager) follow(ctx context.Context) {
	defer close(n.ended)
	select {
	case <-n.given:
	case <-ctx.Done():
		return
	}
	group := new(sync.WaitGroup)
	defer group.Wait()
	group.Go(func() { n.guard.follow(ctx) })
	if n.before { // the kernel goes on with what an earlier process knew: less would cut tasks off
		n.directory.AwaitKnown(ctx, peers.StartupTimeout)
	}
	var beside offered
	var lost []netip.Prefix
	for {
		changed := n.directory.Changed()
		n.guard.apply()
		n.tell()
		lost = n.lose(lost)
		if beside.done != nil {
			close(beside.done)
			beside.done = nil
		}
		select {
		case <-changed:
		case beside = <-n.offers:
			n.telling.Lock()
			n.beside = beside.service
			n.telling.Unlock()
			continue
		case <-ctx.Done():
			return
		}
		select {
		case <-time.After(servicesPause):
		case <-ctx.Done():
			return
		}
	}
}

// tell does it once.
func (n *Manager) tell() {
	n.telling.Lock()
	defer n.telling.Unlock()
	catalog := n.directory.Catalog()
	all := listed(catalog.Within(n.self), n.Upstreams())
	addresses := n.services.of(all)
	virtual := make([]network.Virtual, 0, len(all))
	ports := make(map[cluster.ServiceName]netip.AddrPort, len(all))
	for _, s := range all {
		address, ok := addresses[s.ServiceName]
		if !ok {
			continue
		}
		virtual = append(virtual, network.Virtual{Address: address, Name: s.Namespace + "/" + s.Service, Ports: s.Ports, Endpoints: s.Endpoints, ByPort: s.ByPort})
		port := s.Ports[0]
		if _, secondary := s.ByPort[port]; secondary {
			port = 80
		}
		ports[s.ServiceName] = netip.AddrPortFrom(address, port)
	}
	if n.beside != nil {
		virtual = append(virtual, *n.beside)
	}
	n.Serve(virtual)
	n.virtual.Store(&virtual)
	if n.seen.Swap(catalog.At(func(name cluster.ServiceName) netip.AddrPort { return ports[name] })) == nil {
		close(n.served)
	}
}

// confirm asks the leader whether this node still has its addresses: a cluster that went back to a backup may have given them to another.
func (n *Manager) confirm(ctx context.Context) {
	have := *n.subnet.Load()
	routes, err := network.Routes()
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, usedInterval)
	defer cancel()
	given, err := n.client.Subnet(ctx, n.self, cluster.SubnetAsk{Have: have, Routes: routes})
	if err != nil || given == have {
		return // the next question may reach a leader
	}
	if err := n.keep(given); err != nil {
		n.log.Warn("cannot save this node's new subnet", "err", err)
		return
	}
	n.log.Warn(fmt.Sprintf("this node's subnet changed to %s because another node has %s; restart the allocations in bridge mode on this node", given, have))
}

// Subnet returns the node's subnet, or nil if it has none yet.
func (n *Manager) Subnet() *cluster.Subnet { return n.subnet.Load() }

// SetProbes protects the networks of two test allocations from garbage collection. Nil ends the
// protection.
func (n *Manager) SetProbes(allocs *[2]cluster.ID) { n.tried.Store(allocs) }
