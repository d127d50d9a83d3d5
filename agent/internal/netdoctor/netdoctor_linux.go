// This file runs the steps of `cluster doctor network`.

package netdoctor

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
	"github.com/cluster/cluster/agent/internal/rawfd"
	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/agent/tunnel"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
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

// Doctor tests the packet path to and from allocations in bridge mode, using two temporary
// allocations. It runs one diagnosis at a time.
type Doctor struct {
	cfg  Config
	busy chan struct{} // holds a token during a diagnosis
}

// New returns a doctor for the node that c describes.
func New(c Config) *Doctor { return &Doctor{cfg: c, busy: make(chan struct{}, 1)} }

// Register adds the route [api.NetworkTry].
func (d *Doctor) Register(mux *http.ServeMux) {
	mux.HandleFunc("GET "+api.NetworkTry.Path, func(w http.ResponseWriter, request *http.Request) {
		select {
		case d.busy <- struct{}{}:
			defer func() { <-d.busy }()
		case <-request.Context().Done():
			return
		}
		if !d.cfg.IsClient {
			web.WriteError(w, cluster.Errorf(cluster.CodeNotFound, "No path to node %s: it runs no allocations", d.cfg.Self))
			return
		}
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(d.diagnose(request.Context())) // fails only if the caller has disconnected
	})
}

// results collects the outcome of each step.
type results []api.NetworkStep

func (res *results) add(name, result, found, advice string) {
	*res = append(*res, api.NetworkStep{Name: name, Result: result, Found: found, Advice: advice})
}

func (res *results) pass(name, format string, args ...any) {
	res.add(name, api.StepWorks, fmt.Sprintf(format, args...), "")
}

// note records a step that passed with a remark that the operator should see.
func (res *results) note(name, format string, args ...any) {
	*res = append(*res, api.NetworkStep{Name: name, Result: api.StepWorks, Found: fmt.Sprintf(format, args...), Note: true})
}

func (res *results) fail(name string, err error, advice string) {
	res.add(name, api.StepFails, err.Error(), advice)
}

func (res *results) skip(name, why string) { res.add(name, api.StepUntried, why, "") }

// The steps, in the order of a packet's path. One step per other node follows them.
const (
	stepNamespaces = "namespaces"
	stepAddresses  = "addresses"
	stepAllocation = "instance"
	stepRules      = "packet rules"
	stepNeighbours = "neighbours"
	stepPorts      = "ports"
	stepDNS        = "names"
	stepServices   = "services"
	stepOutbound   = "other machines"
	stepTunnel     = "tunnel"
	stepNAT        = "router"
)

// adviceRoot is the remedy when the agent cannot create network namespaces.
const adviceRoot = "run the agent as root and not in a container"

func (d *Doctor) diagnose(ctx context.Context) api.NetworkReport {
	report := api.NetworkReport{NodeID: d.cfg.Self, NodeName: d.cfg.Name, Wanted: d.cfg.Networks != nil && d.cfg.Networks.Any() && d.cfg.Networks.Subnet() != nil}
	var res results
	if report.Wanted {
		d.checkLive(ctx, &res)
	} else {
		d.dryRun(ctx, &res)
	}
	report.Steps = res
	report.Works = !report.Wanted || !slices.ContainsFunc(res, func(pair api.NetworkStep) bool { return pair.Result == api.StepFails })
	return report
}

// checkLive tests the node's existing networks.
func (d *Doctor) checkLive(ctx context.Context, res *results) {
	n := d.cfg.Networks
	res.pass(stepNamespaces, "the agent creates network namespaces")
	routes, err := network.Routes()
	subnet := *n.Subnet()
	if conflicts := conflictingRoutes(routes, subnet); err != nil {
		res.fail(stepAddresses, err, "")
	} else if len(conflicts) > 0 {
		res.fail(stepAddresses, fmt.Errorf("this host has routes to %s, which take precedence: allocations on other nodes with these addresses are unreachable", joinStrings(conflicts)),
			"use `cluster operator network set` to choose a range that no host has a route to")
	} else {
		res.pass(stepAddresses, "this node has %s, and no other route overlaps %s", subnet.AddressRange, subnet.Range)
	}

	pair, cleanup, err := d.newProbePair(ctx)
	defer cleanup()
	if err != nil {
		res.fail(stepAllocation, err, "see the agent's log for details")
		for _, name := range []string{stepRules, stepNeighbours, stepPorts, stepDNS, stepServices, stepOutbound} {
			res.skip(name, "no test allocation is available")
		}
	} else {
		res.pass(stepAllocation, "a test allocation has %s", joinStrings(pair.caller.Addresses))
		d.checkRules(res, n.NftablesError())
		pair.checkNeighbours(ctx, res)
		pair.checkPorts(ctx, res)
		d.checkDNS(ctx, res, pair)
		d.checkServices(ctx, res, pair)
		d.checkOutbound(ctx, res, pair)
	}
	d.checkTunnel(ctx, res, pair)
}

func (d *Doctor) checkRules(res *results, missing error) {
	if missing != nil {
		res.fail(stepRules, fmt.Errorf("this kernel lacks nftables with NAT: the agent proxies published ports, and allocations cannot reach the internet: %w", missing),
			"use a kernel with nftables and NAT, or load its modules: nf_tables, nft_nat, nft_masq")
		return
	}
	res.pass(stepRules, "nftables forwards packets")
}

// conflictingRoutes returns the host routes that overlap the cluster's address range, except for
// the node's own subnet and default routes.
func conflictingRoutes(routes []netip.Prefix, subnet cluster.Subnet) []netip.Prefix {
	return lists.Filter(allocnet.RoutesOutside(routes, subnet.Prefixes()), func(route netip.Prefix) bool {
		return !cluster.IsDefaultRoute(route) && slices.ContainsFunc(subnet.Range.Prefixes(), route.Overlaps)
	})
}

func joinStrings[T fmt.Stringer](all []T) string {
	return strings.Join(lists.Strings(all), ", ")
}

// probePair is a pair of test allocations on one host.
type probePair struct {
	caller, target network.Network
	server         *tokenServer // runs in target
	hostAddr       netip.Addr
	port           uint16 // host port that is published for target
	obstacles      func() ([]string, error)
}

// targetPort is the port on which the target listens.
const targetPort = 8080

// newProbePair creates the test allocations. The caller must call cleanup, even after an error.
func (d *Doctor) newProbePair(ctx context.Context) (pair *probePair, cleanup func(), err error) {
	n := d.cfg.Networks
	var ids [2]cluster.ID
	var seed [16]byte
	rand.Read(seed[:])
	for i := range ids {
		ids[i] = cluster.IDFrom(seed, uint32(i))
	}
	n.SetProbes(&ids)
	var srv *tokenServer
	cleanup = func() {
		if srv != nil {
			srv.close()
		}
		for _, id := range ids {
			if err := n.Leave(context.WithoutCancel(ctx), id); err != nil {
				d.cfg.Logger.Warn("cannot remove a test network", "alloc", id, "err", err)
			}
		}
		n.SetProbes(nil)
	}
	pair = &probePair{hostAddr: d.cfg.TaskAddr, obstacles: n.FirewallProblems}
	if pair.port, err = freePort(); err != nil {
		return pair, cleanup, err
	}
	timeoutCtx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if pair.caller, err = n.Join(timeoutCtx, network.Spec{Alloc: ids[0]}); err != nil {
		return pair, cleanup, err
	}
	if pair.target, err = n.Join(timeoutCtx, network.Spec{Alloc: ids[1], Ports: []network.Port{{Port: pair.port, To: targetPort}}}); err != nil {
		return pair, cleanup, err
	}
	srv, err = startTokenServer(pair.target.Namespace, targetPort)
	pair.server = srv
	return pair, cleanup, err
}

// freePort returns a TCP port that is currently unused.
func freePort() (uint16, error) {
	l, err := net.Listen("tcp", ":0")
	if err != nil {
		return 0, fmt.Errorf("find a free port: %w", err)
	}
	defer l.Close()
	return uint16(l.Addr().(*net.TCPAddr).Port), nil
}

// checkNeighbours connects from one test allocation to the other.
func (pair *probePair) checkNeighbours(ctx context.Context, res *results) {
	for _, to := range pair.target.Addresses {
		if err := pair.server.checkReachable(ctx, pair.caller.Namespace, netip.AddrPortFrom(to, targetPort)); err != nil {
			res.fail(stepNeighbours, fmt.Errorf("allocations on this node cannot reach each other at %s: %w", to, err), pair.firewallAdvice())
			return
		}
	}
	res.pass(stepNeighbours, "allocations can reach each other")
}

// firewallAdvice returns the remedy for dropped packets.
func (pair *probePair) firewallAdvice() string {
	return pair.adviceOr("a firewall drops or rejects forwarded packets: find the rule with `nft list ruleset`")
}

// adviceOr returns the remedies for detected firewalls, or fallback if there are none.
func (pair *probePair) adviceOr(fallback string) string {
	all, err := pair.obstacles()
	if err != nil || len(all) == 0 {
		return fallback
	}
	return strings.Join(all, "; ")
}

// checkPorts connects to the target through its published port.
func (pair *probePair) checkPorts(ctx context.Context, res *results) {
	if !pair.hostAddr.IsValid() || !slices.ContainsFunc(pair.target.Addresses, func(a netip.Addr) bool { return a.Is4() == pair.hostAddr.Is4() }) {
		res.skip(stepPorts, "the host and the allocations use different address families")
		return
	}
	at := netip.AddrPortFrom(pair.hostAddr, pair.port)
	from := pair.caller.Namespace
	if pair.hostAddr.IsLoopback() { // inside an allocation, loopback is not the host
		from = hostNetns
	}
	if err := pair.server.checkReachable(ctx, from, at); err != nil {
		res.fail(stepPorts, fmt.Errorf("a published port does not reach its allocation at %s: %w", at, err), pair.firewallAdvice())
		return
	}
	res.pass(stepPorts, "a published port reaches its allocation")
}

// adviceDNSPort applies where the agent cannot redirect queries, and therefore needs port 53 itself.
const adviceDNSPort = "configure that process not to listen on " + network.Gateway + ", or allocations cannot resolve service names"

// checkDNS queries the node's DNS server from a test allocation.
func (d *Doctor) checkDNS(ctx context.Context, res *results, pair *probePair) {
	const advice = "allow UDP and TCP port 53 on " + network.Gateway + " in the firewall"
	if resolvers := d.cfg.Networks.Resolvers(); !slices.Contains(resolvers, netip.MustParseAddr(network.Gateway)) {
		res.fail(stepDNS, errors.New("another process listens on port 53 on all addresses: allocations cannot resolve service names"), adviceDNSPort)
		return
	}
	if err := checkResolver(ctx, pair.caller.Namespace, allocnet.GatewayDNS); err != nil {
		res.fail(stepDNS, fmt.Errorf("allocations get no DNS response from %s: %w", allocnet.GatewayDNS, err), pair.adviceOr(advice))
		return
	}
	res.pass(stepDNS, "%s responds", allocnet.GatewayDNS)
}

// probeServiceIP is the virtual IP of the test service. It is the last of the range, which is never
// assigned.
var probeServiceIP = netip.MustParseAddr("169.254.127.255")

// checkServices connects to the target through a service virtual IP.
func (d *Doctor) checkServices(ctx context.Context, res *results, pair *probePair) {
	i := slices.IndexFunc(pair.target.Addresses, netip.Addr.Is4)
	if i < 0 {
		res.skip(stepServices, "service virtual IPs require IPv4, and the cluster has no IPv4 range")
		return
	}
	v := network.ServiceVIP{Address: probeServiceIP, Name: "doctor", Ports: []uint16{80}, Endpoints: []netip.AddrPort{netip.AddrPortFrom(pair.target.Addresses[i], targetPort)}}
	err := d.cfg.Networks.SetProbeService(ctx, &v)
	defer d.cfg.Networks.SetProbeService(context.WithoutCancel(ctx), nil)
	if err == nil {
		err = pair.server.checkReachable(ctx, pair.caller.Namespace, netip.AddrPortFrom(probeServiceIP, 80))
	}
	if err != nil {
		res.fail(stepServices, fmt.Errorf("a service's virtual IP does not reach its allocation: %w", err), pair.firewallAdvice())
		return
	}
	res.pass(stepServices, "a service's virtual IP reaches its allocation")
}

// checkOutbound connects from a test allocation to the RPC port of a node that the host can reach.
func (d *Doctor) checkOutbound(ctx context.Context, res *results, pair *probePair) {
	tries := 3
	for _, m := range d.cfg.Members() {
		at, err := netip.ParseAddrPort(m.RPC)
		if err != nil || m.Node == d.cfg.Self || m.State != cluster.MemberAlive || at.Addr().IsLoopback() || at.Addr() == d.cfg.TaskAddr ||
			!slices.ContainsFunc(pair.caller.Addresses, func(a netip.Addr) bool { return a.Is4() == at.Addr().Is4() }) {
			continue
		}
		if c, err := dialFrom(ctx, hostNetns, "tcp", at.String()); err != nil {
			if tries--; tries == 0 {
				break
			}
			continue // the host cannot reach it either
		} else {
			c.Close()
		}
		c, err := dialFrom(ctx, pair.caller.Namespace, "tcp", at.String())
		if err != nil {
			advice := pair.firewallAdvice()
			if d.cfg.Networks.NftablesError() != nil {
				advice = "allocations need nftables rules: see above"
			}
			res.fail(stepOutbound, fmt.Errorf("this host can reach %s, but allocations cannot: %w", at, err), advice)
			return
		}
		c.Close()
		res.pass(stepOutbound, "allocations reach %s through NAT, from the node's address", at)
		return
	}
	res.skip(stepOutbound, "the cluster has no other node to connect to")
}

// checkTunnel checks the WireGuard tunnel and pings each peer.
func (d *Doctor) checkTunnel(ctx context.Context, res *results, pair *probePair) {
	if d.cfg.Tunnel == nil {
		res.skip(stepTunnel, "this agent has no tunnel")
		return
	}
	state, err := d.cfg.Tunnel.State()
	if err == nil && state.Problem != "" {
		err = errors.New(state.Problem)
	}
	switch {
	case err != nil:
		res.fail(stepTunnel, err, fmt.Sprintf("UDP port %d must be free for the agent, and the kernel must support WireGuard or TUN; the agent retries automatically", state.Port))
		return
	case !state.There:
		res.skip(stepTunnel, "no other node has allocations in bridge mode")
		return
	case state.Kernel:
		res.pass(stepTunnel, "kernel WireGuard on UDP port %d", state.Port)
	default:
		res.pass(stepTunnel, "userspace WireGuard on UDP port %d", state.Port)
	}
	if address := d.cfg.PublicAddr(); address.IsValid() {
		res.note(stepNAT, "this node is behind NAT, with the public address %s: it makes outbound connections only", address)
	}
	steps := make([]results, len(state.Peers))
	var all sync.WaitGroup
	for i, peer := range state.Peers {
		all.Go(func() { d.checkPeer(ctx, &steps[i], pair, state, peer) })
	}
	all.Wait()
	*res = append(*res, slices.Concat(steps...)...)
}

// checkPeer pings another node, with small packets and then with the full MTU.
func (d *Doctor) checkPeer(ctx context.Context, res *results, pair *probePair, state tunnel.State, p tunnel.Peer) {
	name := "node " + cmp.Or(p.Name, p.Node.Short())
	from, to := hostNetns, p.Address()
	if len(pair.caller.Addresses) > 0 {
		from = pair.caller.Namespace
	}
	rtt, err := ping(ctx, from, to, smallPingSize)
	if err == nil {
		d.checkMTU(ctx, res, name, from, p, rtt.Round(10*time.Microsecond))
		return
	}
	allocErr := fmt.Errorf("the node responds to this host, but not to its allocations: %w", err)
	if from != hostNetns {
		if _, second := ping(ctx, hostNetns, to, smallPingSize); second == nil {
			res.fail(name, allocErr, pair.firewallAdvice())
			return
		}
	}
	if port := netip.AddrPortFrom(to, state.Port); p.Alive(time.Now()) && respondsToTCP(ctx, hostNetns, port) {
		if !respondsToTCP(ctx, from, port) {
			res.fail(name, allocErr, pair.firewallAdvice())
			return
		}
		res.note(name, "responds, but not to pings, so a low path MTU cannot be detected. Allow pings on its interface clt…: "+
			"set net.ipv4.icmp_echo_ignore_all=0, or allow them in its firewall")
		return
	}
	advice := fmt.Sprintf("allow UDP port %d between %s and this host, in both directions", p.Endpoint.Port(), p.Endpoint.Addr())
	switch {
	case p.Via != "":
		res.fail(name, fmt.Errorf("no response through the relay node %s (both nodes are behind NAT): %w", p.Via, err), "run `cluster doctor network "+p.Via+"`")
	case p.Hidden && d.cfg.PublicAddr().IsValid() && !p.Alive(time.Now()):
		res.fail(name, errors.New("both nodes are behind NAT, and no third node that both can reach is available as a relay"),
			fmt.Sprintf("add a client node that runs as root and is reachable on UDP port %d, or forward that port on a router: see docs/concepts/networking.md", state.Port))
	case p.Hidden && p.Heard.IsZero():
		res.fail(name, errors.New("the node is behind NAT and has not connected to this one"), fmt.Sprintf("allow inbound UDP port %d on this host", state.Port))
	case !p.Endpoint.IsValid():
		res.fail(name, errors.New("the node's endpoint is unknown: it advertises no address"), "start its agent with -advertise")
	case p.Heard.IsZero():
		res.fail(name, fmt.Errorf("no response from %s", p.Endpoint), advice)
	case !p.Alive(time.Now()):
		res.fail(name, fmt.Errorf("no response from %s for %s", p.Endpoint, time.Since(p.Heard).Round(time.Second)), advice+"; or check that its agent and tunnel are running")
	default:
		res.fail(name, fmt.Errorf("the node responded %s ago, but does not now: %w", time.Since(p.Heard).Round(time.Second), err), advice+"; or check whether its firewall drops traffic on the interface clt…")
	}
}

// checkMTU sends the largest allowed packet to a node that answered a small ping after rtt.
func (d *Doctor) checkMTU(ctx context.Context, res *results, name, from string, p tunnel.Peer, rtt time.Duration) {
	if _, err := ping(ctx, from, p.Address(), p.MTU); err != nil {
		size := maxPingSize(ctx, from, p.Address(), p.MTU)
		advice := fmt.Sprintf("allow packets of %d bytes between the two hosts: a router, VPN or switch on the path drops them", tunnel.MTU+p.Overhead())
		if size >= tunnel.MinMTU {
			advice = "try again in ten seconds, after the node has detected this and lowered its MTU. If the problem persists, " + advice
		}
		res.fail(name, fmt.Errorf("the path MTU is about %d bytes, and larger packets are dropped: small requests work, but downloads stall", size+p.Overhead()), advice)
		return
	}
	var details []string
	switch {
	case p.Via != "":
		details = append(details, fmt.Sprintf("relayed by node %s because both nodes are behind NAT", p.Via))
	case p.Hidden && d.cfg.PublicAddr().IsValid():
		details = append(details, "directly, through NAT on both sides")
	}
	if p.MTU < tunnel.MTU {
		details = append(details, fmt.Sprintf("with an MTU of %d because the path drops packets larger than %d bytes", p.MTU, p.MTU+p.Overhead()))
	}
	if len(details) == 0 {
		res.pass(name, "responds in %s, including to large packets", rtt)
		return
	}
	res.note(name, "responds in %s, %s", rtt, strings.Join(details, "; "))
}

// dryRun tests what the host supports, without changing its network.
func (d *Doctor) dryRun(ctx context.Context, res *results) {
	if err := network.CheckSupport(); err != nil {
		res.fail(stepNamespaces, err, adviceRoot)
		return
	}
	res.pass(stepNamespaces, "the agent can create network namespaces")
	hostAddr := netip.MustParseAddr("192.0.2.1")
	var kernel, redirectsDNS bool
	var tunnelErr error
	err := network.DryRun(d.cfg.ScratchDir, hostAddr, func(n *network.Networks) error {
		pair := &probePair{hostAddr: hostAddr, port: 20000, obstacles: n.FirewallProblems}
		var err error
		if pair.caller, err = n.Join(ctx, network.Spec{Alloc: cluster.ID{1}}); err == nil {
			pair.target, err = n.Join(ctx, network.Spec{Alloc: cluster.ID{2}, Ports: []network.Port{{Port: pair.port, To: targetPort}}})
		}
		if err != nil {
			return err
		}
		if pair.server, err = startTokenServer(pair.target.Namespace, targetPort); err != nil {
			return err
		}
		defer pair.server.close()
		res.pass(stepAllocation, "an allocation can have a bridge network")
		d.checkRules(res, n.NftablesError())
		pair.checkNeighbours(ctx, res)
		pair.checkPorts(ctx, res)
		redirectsDNS = n.RedirectDNS() == nil
		kernel, tunnelErr = tunnel.DryRun()
		return nil
	})
	if err != nil {
		res.fail(stepAllocation, err, "")
	}
	if obstacles, err := d.obstacles(); err == nil && len(obstacles) > 0 {
		res.fail("firewall", errors.New("the firewall would drop traffic to and from allocations"), strings.Join(obstacles, "; "))
	}
	if nodedns.Covers(d.cfg.DNSAddress, allocnet.GatewayDNS) || d.cfg.Networks != nil && slices.Contains(d.cfg.Networks.Resolvers(), netip.MustParseAddr(network.Gateway)) {
		res.pass(stepDNS, "the agent responds on port 53")
	} else if redirectsDNS && checkPortFree(allocnet.RedirectedDNS) == nil {
		res.pass(stepDNS, "allocation DNS does not need the host's port 53")
	} else if err := checkPortFree(allocnet.GatewayDNS); err != nil {
		res.fail(stepDNS, err, adviceDNSPort)
	} else {
		res.pass(stepDNS, "port 53 is free for allocation DNS")
	}
	if tunnelErr == nil && d.cfg.TunnelPort != 0 {
		tunnelErr = tunnel.CheckPortFree(uint16(d.cfg.TunnelPort))
	}
	switch {
	case tunnelErr != nil:
		res.fail(stepTunnel, tunnelErr, "stop that process, or choose another port with `ports { tunnel = … }`")
	case kernel:
		res.pass(stepTunnel, "kernel WireGuard is available on UDP port %d", d.cfg.TunnelPort)
	default:
		res.pass(stepTunnel, "userspace WireGuard is available on UDP port %d", d.cfg.TunnelPort)
	}
}

// obstacles returns remedies for the host's firewalls that would drop allocation traffic.
func (d *Doctor) obstacles() ([]string, error) {
	if d.cfg.Networks == nil {
		return nil, nil
	}
	return d.cfg.Networks.FirewallProblems()
}

// checkPortFree returns an error if the UDP port could not be bound once the host has the address.
func checkPortFree(address string) error {
	config := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		return rawfd.Control(c, func(fd int) error { return unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_FREEBIND, 1) })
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
