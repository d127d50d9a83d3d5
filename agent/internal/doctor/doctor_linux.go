package doctor

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/internal/allocnet"
	"github.com/cluster/cluster/agent/internal/nodedns"
	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/agent/tunnel"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

// Config configures a [Doctor].
type Config struct {
	Self       cluster.ID
	Name       string            // of this node
	IsClient   bool              // the node runs allocations
	ScratchDir string            // created and removed by a dry run
	Networks   *allocnet.Manager // nil if the host does not support bridge networks
	Tunnel     *tunnel.Tunnel    // nil if the node has none
	Members    func() []cluster.Member
	TaskAddr   netip.Addr        // where the ports of tasks are published
	PublicAddr func() netip.Addr // returns the zero Addr unless the node is behind NAT
	DNSAddress string            // host:port of the node's DNS server
	TunnelPort int
	Logger     *slog.Logger
}

// Doctor tries the way of packets from and to allocations with networks of their own, with real packets: two allocations that are there for that alone
// send them. It tries once at a time.
type Doctor struct {
	cfg  Config
	busy chan struct{} // holds a token while it tries
}

// New returns a doctor for the node that c describes.
func New(c Config) *Doctor { return &Doctor{cfg: c, busy: make(chan struct{}, 1)} }

// Register answers api.NetworkTry.
func (d *Doctor) Register(mux *http.ServeMux) {
	mux.HandleFunc("GET "+api.NetworkTry.Path, func(w http.ResponseWriter, request *http.Request) {
		select {
		case d.busy <- struct{}{}:
			defer func() { <-d.busy }()
		case <-request.Context().Done():
			return
		}
		if !d.cfg.IsClient {
			web.Refuse(w, cluster.Errorf(cluster.CodeNotFound, "No path to node %s: it runs no allocations", d.cfg.Self))
			return
		}
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(d.try(request.Context())) // the caller has gone if this fails
	})
}

// findings are the steps that were tried.
type findings []api.NetworkStep

func (f *findings) add(name, result, found, advice string) {
	*f = append(*f, api.NetworkStep{Name: name, Result: result, Found: found, Advice: advice})
}

func (f *findings) works(name, format string, args ...any) {
	f.add(name, api.StepWorks, fmt.Sprintf(format, args...), "")
}

// notes is works for what people should know.
func (f *findings) notes(name, format string, args ...any) {
	*f = append(*f, api.NetworkStep{Name: name, Result: api.StepWorks, Found: fmt.Sprintf(format, args...), Note: true})
}

func (f *findings) fails(name string, err error, advice string) {
	f.add(name, api.StepFails, err.Error(), advice)
}

func (f *findings) untried(name, why string) { f.add(name, api.StepUntried, why, "") }

// The steps, in the order of a packet's way. Behind them comes each other node.
const (
	stepNamespaces = "namespaces"
	stepAddresses  = "addresses"
	stepInstance   = "instance"
	stepRules      = "packet rules"
	stepNeighbours = "neighbours"
	stepPorts      = "ports"
	stepNames      = "names"
	stepServices   = "services"
	stepBeyond     = "other machines"
	stepTunnel     = "tunnel"
	stepRouter     = "router"
)

// adviceRoot is for machines where no namespace can be made.
const adviceRoot = "run the agent as root and not in a container"

func (d *Doctor) try(ctx context.Context) api.NetworkReport {
	report := api.NetworkReport{NodeID: d.cfg.Self, NodeName: d.cfg.Name, Wanted: d.cfg.Networks != nil && d.cfg.Networks.Any() && d.cfg.Networks.Subnet() != nil}
	var f findings
	if report.Wanted {
		d.examine(ctx, &f)
	} else {
		d.rehearse(ctx, &f)
	}
	report.Steps = f
	report.Works = !report.Wanted || !slices.ContainsFunc(f, func(s api.NetworkStep) bool { return s.Result == api.StepFails })
	return report
}

// examine tries the networks that there are.
func (d *Doctor) examine(ctx context.Context, f *findings) {
	n := d.cfg.Networks
	f.works(stepNamespaces, "the agent creates network namespaces")
	routes, err := network.Routes()
	subnet := *n.Subnet()
	if inTheWay := collisions(routes, subnet); err != nil {
		f.fails(stepAddresses, err, "")
	} else if len(inTheWay) > 0 {
		f.fails(stepAddresses, fmt.Errorf("this host has routes to %s, which take precedence: allocations on other nodes with these addresses are unreachable", list(inTheWay)),
			"use `cluster operator network set` to choose a range that no host has a route to")
	} else {
		f.works(stepAddresses, "this node has %s, and no other route overlaps %s", subnet.AddressRange, subnet.Range)
	}

	stage, leave, err := d.stage(ctx)
	defer leave()
	if err != nil {
		f.fails(stepInstance, err, "see the agent's log for details")
		for _, name := range []string{stepRules, stepNeighbours, stepPorts, stepNames, stepServices, stepBeyond} {
			f.untried(name, "no test allocation is available")
		}
	} else {
		f.works(stepInstance, "a test allocation has %s", addressList(stage.one.Addresses))
		d.rules(f, n.Lacks())
		stage.neighbours(ctx, f)
		stage.ports(ctx, f)
		d.names(ctx, f, stage)
		d.services(ctx, f, stage)
		d.beyond(ctx, f, stage)
	}
	d.tunnel(ctx, f, stage)
}

func (d *Doctor) rules(f *findings, lacks error) {
	if lacks != nil {
		f.fails(stepRules, fmt.Errorf("this kernel lacks nftables with NAT: the agent proxies published ports, and allocations cannot reach the internet: %w", lacks),
			"use a kernel with nftables and NAT, or load its modules: nf_tables, nft_nat, nft_masq")
		return
	}
	f.works(stepRules, "nftables forwards packets")
}

// collisions are routes of the machine to addresses of the cluster's range, but for its own part. What leads everywhere is none of them.
func collisions(routes []netip.Prefix, subnet cluster.Subnet) (all []netip.Prefix) {
	for _, route := range allocnet.RoutesOutside(routes, subnet.Prefixes()) {
		if !cluster.LeadsEverywhere(route) && slices.ContainsFunc(subnet.Range.Prefixes(), route.Overlaps) {
			all = append(all, route)
		}
	}
	return all
}

func list[T fmt.Stringer](all []T) string {
	texts := make([]string, len(all))
	for i, one := range all {
		texts[i] = one.String()
	}
	return strings.Join(texts, ", ")
}

func addressList(all []netip.Addr) string { return list(all) }

// stage is two allocations that are there for the doctor alone, on a machine.
type stage struct {
	one, other network.Made
	answering  *answerer // in the other
	machine    netip.Addr
	port       uint16 // of the machine, which leads to the other
	obstacles  func() ([]string, error)
}

// insidePort is where the other answers.
const insidePort = 8080

// stage makes the two on this machine. What there is of them goes with leave, also after an error.
func (d *Doctor) stage(ctx context.Context) (s *stage, leave func(), err error) {
	n := d.cfg.Networks
	var ids [2]cluster.ID
	var seed [16]byte
	rand.Read(seed[:])
	for i := range ids {
		ids[i] = cluster.IDFrom(seed, uint32(i))
	}
	n.SetProbes(&ids)
	var answering *answerer
	leave = func() {
		if answering != nil {
			answering.close()
		}
		for _, id := range ids {
			if err := n.Leave(context.WithoutCancel(ctx), id); err != nil {
				d.cfg.Logger.Warn("cannot remove a test network", "alloc", id, "err", err)
			}
		}
		n.SetProbes(nil)
	}
	s = &stage{machine: d.cfg.TaskAddr, obstacles: n.Obstacles}
	if s.port, err = freePort(); err != nil {
		return s, leave, err
	}
	within, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if s.one, err = n.Join(within, network.Spec{Alloc: ids[0]}); err != nil {
		return s, leave, err
	}
	if s.other, err = n.Join(within, network.Spec{Alloc: ids[1], Ports: []network.Port{{Port: s.port, To: insidePort}}}); err != nil {
		return s, leave, err
	}
	answering, err = answer(s.other.Namespace, insidePort)
	s.answering = answering
	return s, leave, err
}

// freePort is one that nobody has at this moment.
func freePort() (uint16, error) {
	l, err := net.Listen("tcp", ":0")
	if err != nil {
		return 0, fmt.Errorf("find a free port: %w", err)
	}
	defer l.Close()
	return uint16(l.Addr().(*net.TCPAddr).Port), nil
}

// neighbours has one allocation call the other.
func (s *stage) neighbours(ctx context.Context, f *findings) {
	for _, to := range s.other.Addresses {
		if err := s.answering.reached(ctx, s.one.Namespace, netip.AddrPortFrom(to, insidePort)); err != nil {
			f.fails(stepNeighbours, fmt.Errorf("allocations on this node cannot reach each other at %s: %w", to, err), s.firewall())
			return
		}
	}
	f.works(stepNeighbours, "allocations can reach each other")
}

// firewall is what to do where packets are dropped on the way.
func (s *stage) firewall() string {
	return s.remedy("a firewall drops or rejects forwarded packets: find the rule with `nft list ruleset`")
}

// remedy is what to do about firewalls that may be the reason; otherwise if there are none.
func (s *stage) remedy(otherwise string) string {
	all, err := s.obstacles()
	if err != nil || len(all) == 0 {
		return otherwise
	}
	return strings.Join(all, "; ")
}

// ports has one allocation call the other by a port of the machine.
func (s *stage) ports(ctx context.Context, f *findings) {
	if !s.machine.IsValid() || !slices.ContainsFunc(s.other.Addresses, func(a netip.Addr) bool { return a.Is4() == s.machine.Is4() }) {
		f.untried(stepPorts, "the host and the allocations use different address families")
		return
	}
	at := netip.AddrPortFrom(s.machine, s.port)
	from := s.one.Namespace
	if s.machine.IsLoopback() { // which means something else to instances
		from = here
	}
	if err := s.answering.reached(ctx, from, at); err != nil {
		f.fails(stepPorts, fmt.Errorf("a published port does not reach its allocation at %s: %w", at, err), s.firewall())
		return
	}
	f.works(stepPorts, "a published port reaches its allocation")
}

// names asks the node's name server, as allocations do.
func (d *Doctor) names(ctx context.Context, f *findings, s *stage) {
	const advice = "leave UDP and TCP port 53 on " + network.Gateway + " to the agent: exclude this address from any DNS server that listens on all addresses, and allow it in the firewall"
	if asked := d.cfg.Networks.Resolvers(); !slices.Contains(asked, netip.MustParseAddr(network.Gateway)) {
		f.fails(stepNames, errors.New("another process listens on port 53 on all addresses: allocations cannot resolve service names"), advice)
		return
	}
	if err := resolves(ctx, s.one.Namespace, allocnet.GatewayDNS); err != nil {
		f.fails(stepNames, fmt.Errorf("allocations get no DNS response from %s: %w", allocnet.GatewayDNS, err), s.remedy(advice))
		return
	}
	f.works(stepNames, "%s responds", allocnet.GatewayDNS)
}

// triedService is the address of a service that is tried: the last of the range, which no other gets.
var triedService = netip.MustParseAddr("169.254.127.255")

// services has one allocation call the other as a service.
func (d *Doctor) services(ctx context.Context, f *findings, s *stage) {
	i := slices.IndexFunc(s.other.Addresses, netip.Addr.Is4)
	if i < 0 {
		f.untried(stepServices, "service virtual IPs require IPv4, and the cluster has no IPv4 range")
		return
	}
	v := network.Virtual{Address: triedService, Name: "doctor", Ports: []uint16{80}, Endpoints: []netip.AddrPort{netip.AddrPortFrom(s.other.Addresses[i], insidePort)}}
	err := d.cfg.Networks.SetProbeService(ctx, &v)
	defer d.cfg.Networks.SetProbeService(context.WithoutCancel(ctx), nil)
	if err == nil {
		err = s.answering.reached(ctx, s.one.Namespace, netip.AddrPortFrom(triedService, 80))
	}
	if err != nil {
		f.fails(stepServices, fmt.Errorf("a service's virtual IP does not reach its allocation: %w", err), s.firewall())
		return
	}
	f.works(stepServices, "a service's virtual IP reaches its allocation")
}

// beyond has an allocation call another node's port 4647, which this machine reaches itself.
func (d *Doctor) beyond(ctx context.Context, f *findings, s *stage) {
	tries := 3
	for _, m := range d.cfg.Members() {
		at, err := netip.ParseAddrPort(m.RPC)
		if err != nil || m.Node == d.cfg.Self || m.State != cluster.MemberAlive || at.Addr().IsLoopback() || at.Addr() == d.cfg.TaskAddr ||
			!slices.ContainsFunc(s.one.Addresses, func(a netip.Addr) bool { return a.Is4() == at.Addr().Is4() }) {
			continue
		}
		if c, err := dialInside(ctx, here, "tcp", at.String()); err != nil {
			if tries--; tries == 0 {
				break
			}
			continue // it is no fault of the networks
		} else {
			c.Close()
		}
		c, err := dialInside(ctx, s.one.Namespace, "tcp", at.String())
		if err != nil {
			advice := s.firewall()
			if d.cfg.Networks.Lacks() != nil {
				advice = "allocations need nftables rules: see above"
			}
			f.fails(stepBeyond, fmt.Errorf("this host can reach %s, but allocations cannot: %w", at, err), advice)
			return
		}
		c.Close()
		f.works(stepBeyond, "allocations reach %s through NAT, from the node's address", at)
		return
	}
	f.untried(stepBeyond, "the cluster has no other node to connect to")
}

// tunnel looks at the way to other nodes, and sends packets to each.
func (d *Doctor) tunnel(ctx context.Context, f *findings, s *stage) {
	if d.cfg.Tunnel == nil {
		f.untried(stepTunnel, "this agent has no tunnel")
		return
	}
	state, err := d.cfg.Tunnel.State()
	if err == nil && state.Problem != "" {
		err = errors.New(state.Problem)
	}
	switch {
	case err != nil:
		f.fails(stepTunnel, err, fmt.Sprintf("UDP port %d must be free for the agent, and the kernel must support WireGuard or TUN; the agent retries automatically", state.Port))
		return
	case !state.There:
		f.untried(stepTunnel, "no other node has allocations in bridge mode")
		return
	case state.Kernel:
		f.works(stepTunnel, "kernel WireGuard on UDP port %d", state.Port)
	default:
		f.works(stepTunnel, "userspace WireGuard on UDP port %d", state.Port)
	}
	if address := d.cfg.PublicAddr(); address.IsValid() {
		f.notes(stepRouter, "this node is behind NAT, with the public address %s: it makes outbound connections only", address)
	}
	steps := make([]findings, len(state.Peers))
	var all sync.WaitGroup
	for i, p := range state.Peers {
		all.Go(func() { d.peer(ctx, &steps[i], s, state, p) })
	}
	all.Wait()
	*f = append(*f, slices.Concat(steps...)...)
}

// peer sends packets to another node, small and as large as they may be.
func (d *Doctor) peer(ctx context.Context, f *findings, s *stage, state tunnel.State, p tunnel.Peer) {
	name := "node " + cmp.Or(p.Name, p.Node.Short())
	from, to := here, p.Address()
	if len(s.one.Addresses) > 0 {
		from = s.one.Namespace
	}
	took, err := echo(ctx, from, to, smallEcho)
	if err == nil {
		d.answering(ctx, f, name, from, p, took.Round(10*time.Microsecond))
		return
	}
	notInstances := fmt.Errorf("the node responds to this host, but not to its allocations: %w", err)
	if from != here {
		if _, second := echo(ctx, here, to, smallEcho); second == nil {
			f.fails(name, notInstances, s.firewall())
			return
		}
	}
	if port := netip.AddrPortFrom(to, state.Port); p.Alive(time.Now()) && knocks(ctx, here, port) {
		if !knocks(ctx, from, port) {
			f.fails(name, notInstances, s.firewall())
			return
		}
		f.notes(name, "responds, but not to pings, so a low path MTU cannot be detected. Allow pings on its interface clt…: "+
			"set net.ipv4.icmp_echo_ignore_all=0, or allow them in its firewall")
		return
	}
	ports := fmt.Sprintf("allow UDP port %d between %s and this host, in both directions", p.Endpoint.Port(), p.Endpoint.Addr())
	switch {
	case p.Via != "":
		f.fails(name, fmt.Errorf("no response through the relay node %s (both nodes are behind NAT): %w", p.Via, err), "run `cluster doctor network "+p.Via+"`")
	case p.Hidden && d.cfg.PublicAddr().IsValid() && !p.Alive(time.Now()):
		f.fails(name, errors.New("both nodes are behind NAT, and no third node that both can reach is available as a relay"),
			fmt.Sprintf("add a client node that runs as root and is reachable on UDP port %d, or forward that port on a router: see docs/concepts/networking.md", state.Port))
	case p.Hidden && p.Heard.IsZero():
		f.fails(name, errors.New("the node is behind NAT and has not connected to this one"), fmt.Sprintf("allow inbound UDP port %d on this host", state.Port))
	case !p.Endpoint.IsValid():
		f.fails(name, errors.New("the node's endpoint is unknown: it advertises no address"), "start its agent with -advertise")
	case p.Heard.IsZero():
		f.fails(name, fmt.Errorf("no response from %s", p.Endpoint), ports)
	case !p.Alive(time.Now()):
		f.fails(name, fmt.Errorf("no response from %s for %s", p.Endpoint, time.Since(p.Heard).Round(time.Second)), ports+"; or check that its agent and tunnel are running")
	default:
		f.fails(name, fmt.Errorf("the node responded %s ago, but does not now: %w", time.Since(p.Heard).Round(time.Second), err), ports+"; or check whether its firewall drops traffic on the interface clt…")
	}
}

// answering tells of a node that has answered a small packet after that time, and tries the largest that are sent to it.
func (d *Doctor) answering(ctx context.Context, f *findings, name, from string, p tunnel.Peer, took time.Duration) {
	if _, err := echo(ctx, from, p.Address(), p.MTU); err != nil {
		most := largestEcho(ctx, from, p.Address(), p.MTU)
		advice := fmt.Sprintf("allow packets of %d bytes between the two hosts: a router, VPN or switch on the path drops them", tunnel.MTU+p.Overhead())
		if most >= tunnel.LeastMTU {
			advice = "try again in ten seconds, after the node has detected this and lowered its MTU. If the problem persists, " + advice
		}
		f.fails(name, fmt.Errorf("the path MTU is about %d bytes, and larger packets are dropped: small requests work, but downloads stall", most+p.Overhead()), advice)
		return
	}
	var how []string
	switch {
	case p.Via != "":
		how = append(how, fmt.Sprintf("relayed by node %s because both nodes are behind NAT", p.Via))
	case p.Hidden && d.cfg.PublicAddr().IsValid():
		how = append(how, "directly, through NAT on both sides")
	}
	if p.MTU < tunnel.MTU {
		how = append(how, fmt.Sprintf("with an MTU of %d because the path drops packets larger than %d bytes", p.MTU, p.MTU+p.Overhead()))
	}
	if len(how) == 0 {
		f.works(name, "responds in %s, including to large packets", took)
		return
	}
	f.notes(name, "responds in %s, %s", took, strings.Join(how, "; "))
}

// rehearse finds out what this machine could do, without changing anything there.
func (d *Doctor) rehearse(ctx context.Context, f *findings) {
	if err := network.Able(); err != nil {
		f.fails(stepNamespaces, err, adviceRoot)
		return
	}
	f.works(stepNamespaces, "the agent can create network namespaces")
	machine := netip.MustParseAddr("192.0.2.1")
	var kernel bool
	var tunnelErr error
	err := network.Rehearse(d.cfg.ScratchDir, machine, func(n *network.Networks) error {
		s := &stage{machine: machine, port: 20000, obstacles: n.Obstacles}
		var err error
		if s.one, err = n.Join(ctx, network.Spec{Alloc: cluster.ID{1}}); err == nil {
			s.other, err = n.Join(ctx, network.Spec{Alloc: cluster.ID{2}, Ports: []network.Port{{Port: s.port, To: insidePort}}})
		}
		if err != nil {
			return err
		}
		if s.answering, err = answer(s.other.Namespace, insidePort); err != nil {
			return err
		}
		defer s.answering.close()
		f.works(stepInstance, "an allocation can have a bridge network")
		d.rules(f, n.Lacks())
		s.neighbours(ctx, f)
		s.ports(ctx, f)
		kernel, tunnelErr = tunnel.Rehearse()
		return nil
	})
	if err != nil {
		f.fails(stepInstance, err, "")
	}
	if obstacles, err := d.obstacles(); err == nil && len(obstacles) > 0 {
		f.fails("firewall", errors.New("the firewall would drop traffic to and from allocations"), strings.Join(obstacles, "; "))
	}
	if nodedns.Covers(d.cfg.DNSAddress, allocnet.GatewayDNS) || d.cfg.Networks != nil && slices.Contains(d.cfg.Networks.Resolvers(), netip.MustParseAddr(network.Gateway)) {
		f.works(stepNames, "the agent listens on port 53")
	} else if err := portFree(allocnet.GatewayDNS); err != nil {
		f.fails(stepNames, err, "configure that process not to listen on "+network.Gateway+", or allocations cannot resolve service names")
	} else {
		f.works(stepNames, "port 53 is free for allocation DNS")
	}
	if tunnelErr == nil && d.cfg.TunnelPort != 0 {
		tunnelErr = tunnel.Free(uint16(d.cfg.TunnelPort))
	}
	switch {
	case tunnelErr != nil:
		f.fails(stepTunnel, tunnelErr, "stop that process, or choose another port with `ports { tunnel = … }`")
	case kernel:
		f.works(stepTunnel, "kernel WireGuard is available on UDP port %d", d.cfg.TunnelPort)
	default:
		f.works(stepTunnel, "userspace WireGuard is available on UDP port %d", d.cfg.TunnelPort)
	}
}

// obstacles are the firewalls of people on this machine.
func (d *Doctor) obstacles() ([]string, error) {
	if d.cfg.Networks == nil {
		return nil, nil
	}
	return d.cfg.Networks.Obstacles()
}

// portFree reports whether the port could be taken once the machine has the address.
func portFree(address string) error {
	config := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		var refused error
		err := c.Control(func(fd uintptr) { refused = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_FREEBIND, 1) })
		return errors.Join(err, refused)
	}}
	conn, err := config.ListenPacket(context.Background(), "udp4", address)
	if errors.Is(err, syscall.EADDRINUSE) {
		return errors.New("another process listens on port 53 on all addresses")
	}
	if err != nil {
		return err
	}
	return conn.Close()
}
