// This file probes the ports of other nodes.

package hostfacts

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/cluster/cluster/agent/tunnel"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
)

const (
	// A node probes at most this many servers and other nodes, so the number of probes grows
	// linearly with the cluster.
	maxServerPeers = 5
	maxRingPeers   = 4
	// A probe has probeTries attempts, each of which can take attemptTimeout.
	probeTries     = 3
	attemptTimeout = time.Second
	// A probe waits at most tunnelStartTimeout for a tunnel that is starting.
	tunnelStartTimeout = 5 * time.Second
	tunnelPollInterval = 200 * time.Millisecond
)

// isLivePeer reports whether a member should respond to this node's probes.
func isLivePeer(self cluster.ID, m cluster.Member) bool {
	return m.Node != self && m.State == cluster.MemberAlive && !m.Left && !m.Restarting && m.RPC != ""
}

// choosePeers returns the live servers, and the live nodes that follow self in the order of IDs.
// Every node is therefore probed by some others, and in a cluster of five by all.
func choosePeers(self cluster.ID, members []cluster.Member) (chosen []cluster.Member) {
	ring := slices.DeleteFunc(slices.Clone(members), func(m cluster.Member) bool { return !isLivePeer(self, m) })
	lists.Sort(ring, func(a, b cluster.Member) int { return a.Node.Compare(b.Node) })
	next, _ := slices.BinarySearchFunc(ring, self, func(m cluster.Member, id cluster.ID) int { return m.Node.Compare(id) })
	servers := 0
	for i, m := range slices.Concat(ring[next:], ring[:next]) {
		if m.Server {
			servers++
		}
		if i < maxRingPeers || m.Server && servers <= maxServerPeers {
			chosen = append(chosen, m)
		}
	}
	return chosen
}

func (c *Collector) probePeers(ctx context.Context) []api.PortFacts {
	chosen := choosePeers(c.cfg.Self, c.cfg.Directory.Members())
	kinds := []func(context.Context, cluster.Member) (api.PortFacts, bool){c.probeRPC, c.probeGossipTCP, c.probeGossipUDP, c.probeWireGuard}
	results := make([]api.PortFacts, len(chosen)*len(kinds))
	var probes sync.WaitGroup
	for i := range results {
		probes.Go(func() {
			peer := chosen[i/len(kinds)]
			if result, applies := kinds[i%len(kinds)](ctx, peer); applies {
				result.Node = peer.Node
				results[i] = result
			}
		})
	}
	probes.Wait()
	return slices.DeleteFunc(results, func(r api.PortFacts) bool { return r.Node.IsZero() })
}

// A node behind NAT accepts no connections, so only its own probes test its ports.

func (c *Collector) probeRPC(ctx context.Context, peer cluster.Member) (api.PortFacts, bool) {
	if peer.Behind.IsValid() {
		return api.PortFacts{}, false
	}
	ctx, cancel := context.WithTimeout(ctx, probeTries*attemptTimeout) // one attempt, as a handshake needs several round trips
	defer cancel()
	conn, err := c.cfg.Dialer.DialNode(ctx, peer.Node, link.ProtocolHTTP1)
	if err == nil {
		conn.Close()
	}
	return api.PortFacts{Purpose: "RPC", Protocol: "TCP", Port: portOf(peer.RPC), Error: errorText(shortError(err))}, true
}

func (c *Collector) probeGossipTCP(ctx context.Context, peer cluster.Member) (api.PortFacts, bool) {
	address := c.cfg.Directory.GossipAddress(peer.Node)
	if peer.Behind.IsValid() || address == "" {
		return api.PortFacts{}, false
	}
	conn, err := (&net.Dialer{Timeout: probeTries * attemptTimeout}).DialContext(ctx, "tcp", address)
	if err == nil {
		conn.Close()
	}
	return api.PortFacts{Purpose: "gossip", Protocol: "TCP", Port: portOf(address), Error: errorText(shortError(err))}, true
}

func (c *Collector) probeGossipUDP(ctx context.Context, peer cluster.Member) (api.PortFacts, bool) {
	address := c.cfg.Directory.GossipAddress(peer.Node)
	if peer.Behind.IsValid() || address == "" {
		return api.PortFacts{}, false
	}
	err := retry(ctx, func(context.Context) error {
		if _, err := c.cfg.Gossip.Ping(peer.Node); err != nil {
			return errNoResponse
		}
		return nil
	})
	return api.PortFacts{Purpose: "gossip", Protocol: "UDP", Port: portOf(address), Error: errorText(err)}, true
}

// probeWireGuard tests the tunnel to the peer if there is one, and otherwise the port that it would
// use.
func (c *Collector) probeWireGuard(ctx context.Context, peer cluster.Member) (api.PortFacts, bool) {
	if c.cfg.Tunnel == nil || !peer.Client || peer.Behind.IsValid() {
		return api.PortFacts{}, false
	}
	probe := func() (api.PortFacts, error) { return c.probeTunnelOrEcho(ctx, peer.Node) }
	return probeAfterTunnelStart(ctx, probe, c.hasSubnet)
}

// probeAfterTunnelStart repeats probe while the tunnel to a peer is starting: the peer's tunnel
// holds the port, and this node has a subnet but no tunnel to the peer yet. Neither kind of probe is
// possible in that state. It reports whether the port was tested.
func probeAfterTunnelStart(ctx context.Context, probe func() (api.PortFacts, error), hasSubnet func() bool) (api.PortFacts, bool) {
	ctx, cancel := context.WithTimeout(ctx, tunnelStartTimeout)
	defer cancel()
	for {
		facts, err := probe()
		if !errors.Is(err, errPortInUse) || !hasSubnet() || !timeutil.Sleep(ctx, tunnelPollInterval) {
			return facts, err == nil
		}
	}
}

func (c *Collector) hasSubnet() bool {
	state, _ := c.cfg.Tunnel.State() // the subnet is set on error too
	return state.Subnet != cluster.Subnet{}
}

// probeTunnelOrEcho makes one probe, by the current state of the tunnel. Its errors are those of
// probeEcho.
func (c *Collector) probeTunnelOrEcho(ctx context.Context, peer cluster.ID) (api.PortFacts, error) {
	state, _ := c.cfg.Tunnel.State() // on error there are no peers
	members := c.cfg.Directory.Members()
	i := slices.IndexFunc(state.Peers, func(p tunnel.Peer) bool { return p.Node == peer })
	j := slices.IndexFunc(members, func(m cluster.Member) bool { return m.Node == peer && m.Tunnel != nil })
	if i < 0 || j < 0 {
		return c.probeEcho(ctx, peer)
	}
	size, err := c.cfg.ProbeTunnel(ctx, state.Port, state.Peers[i])
	return wireGuardFacts(members[j].Tunnel.Port, size, state.Peers[i].Overhead(), err), nil
}

// wireGuardFacts returns the result of a probe after which packets of size bytes, without the
// overhead of the tunnel, are known to arrive.
func wireGuardFacts(port uint16, size, overhead int, err error) api.PortFacts {
	facts := api.PortFacts{Purpose: "WireGuard", Protocol: "UDP", Port: port, Error: errorText(err)}
	if err == nil && size < tunnel.MTU {
		facts.MTU, facts.WantedMTU = size+overhead, tunnel.MTU+overhead
	}
	return facts
}

// retry calls attempt until it succeeds, at most probeTries times.
func retry(ctx context.Context, attempt func(context.Context) error) (err error) {
	for range probeTries {
		attemptCtx, cancel := context.WithTimeout(ctx, attemptTimeout)
		err = attempt(attemptCtx)
		cancel()
		if err == nil || ctx.Err() != nil {
			break
		}
	}
	return shortError(err)
}

var errNoResponse = errors.New("no response")

// shortError reduces common network errors to words without addresses, so that equal failures of
// different nodes have equal texts.
func shortError(err error) error {
	netErr, isNetErr := errors.AsType[net.Error](err)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return errors.New("refused")
	case errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH):
		return errors.New("no route")
	case errors.Is(err, syscall.EPERM):
		return errors.New("dropped by the sender's firewall")
	case isNetErr && netErr.Timeout():
		return errNoResponse
	}
	return err
}

// portOf returns the port of host:port, or 0.
func portOf(address string) uint16 {
	_, text, _ := net.SplitHostPort(address)
	port, _ := strconv.ParseUint(text, 10, 16)
	return uint16(port)
}

// gossipIP returns the IP address at which a member receives UDP packets, or the zero Addr.
func (c *Collector) gossipIP(id cluster.ID) netip.Addr {
	at, _ := netip.ParseAddrPort(c.cfg.Directory.GossipAddress(id))
	return at.Addr().Unmap()
}
