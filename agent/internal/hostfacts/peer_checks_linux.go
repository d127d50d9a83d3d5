// This file has the periodic checks of the paths to other nodes. Each run probes a few peers in turn,
// so a node's traffic does not grow with the cluster.

package hostfacts

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/cluster/cluster/agent/internal/faultwatch"
	"github.com/cluster/cluster/agent/internal/firewall"
	"github.com/cluster/cluster/agent/tunnel"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

const (
	// tunnelPeersPerRun and rpcPeersPerRun are the numbers of healthy peers that a run probes. An RPC
	// probe costs a TLS handshake, and package reachability finds a node that no peer can reach.
	tunnelPeersPerRun, rpcPeersPerRun = 4, 1
	// maxPeerFaults limits the faults of one check, which share the gossip record with all others.
	maxPeerFaults = 4
)

// rotation takes turns among peers, in the order of their IDs.
type rotation struct{ last cluster.ID }

// next returns the peers that had a fault, and the next n others.
func (r *rotation) next(peers []cluster.ID, previous []cluster.NodeFault, n int) (chosen []cluster.ID) {
	for _, fault := range previous {
		if slices.Contains(peers, fault.Peer) {
			chosen = append(chosen, fault.Peer)
		}
	}
	ring := lists.Sorted(slices.Values(peers), cluster.ID.Compare)
	start := max(0, slices.IndexFunc(ring, func(id cluster.ID) bool { return id.Compare(r.last) > 0 }))
	for _, id := range slices.Concat(ring[start:], ring[:start]) {
		if n > 0 && !slices.Contains(chosen, id) {
			chosen, r.last, n = append(chosen, id), id, n-1
		}
	}
	return chosen
}

// peerFaults probes the peers concurrently. probe returns why a peer cannot be reached, or "".
func peerFaults(kind cluster.NodeFaultKind, peers []cluster.ID, probe func(cluster.ID) string) []cluster.NodeFault {
	faults := make([]cluster.NodeFault, len(peers))
	var probes sync.WaitGroup
	for i, id := range peers {
		probes.Go(func() { faults[i] = cluster.NodeFault{Kind: kind, Critical: true, Peer: id, Text: probe(id)} })
	}
	probes.Wait()
	faults = slices.DeleteFunc(faults, func(f cluster.NodeFault) bool { return f.Text == "" })
	return faults[:min(len(faults), maxPeerFaults)]
}

func (c *Collector) rpcCheck() faultwatch.Check {
	turn := rotation{c.cfg.Self}
	return func(ctx context.Context, previous []cluster.NodeFault) []cluster.NodeFault {
		members := map[cluster.ID]cluster.Member{}
		for _, m := range c.cfg.Directory.Members() {
			if isLivePeer(c.cfg.Self, m) {
				members[m.Node] = m
			}
		}
		return peerFaults(cluster.FaultRPC, turn.next(slices.Collect(maps.Keys(members)), previous, rpcPeersPerRun), func(id cluster.ID) string {
			if facts, _ := c.probeRPC(ctx, members[id]); facts.Error != "" {
				return fmt.Sprintf("%s (TCP port %d)", facts.Error, facts.Port)
			}
			return ""
		})
	}
}

// tunnelCheck pings peers through the tunnel. Nodes without bridge networks have none.
func (c *Collector) tunnelCheck() faultwatch.Check {
	turn := rotation{c.cfg.Self}
	return func(ctx context.Context, previous []cluster.NodeFault) []cluster.NodeFault {
		if c.cfg.Tunnel == nil || c.cfg.Tunnel.Record() == nil {
			return nil
		}
		state, err := c.cfg.Tunnel.State()
		if problem := cmp.Or(state.Problem, errorText(err)); problem != "" {
			return []cluster.NodeFault{{Kind: cluster.FaultTunnel, Critical: true, Text: problem}}
		}
		ports, peers := map[cluster.ID]uint16{}, map[cluster.ID]tunnel.Peer{}
		for _, m := range c.cfg.Directory.Members() {
			if isLivePeer(c.cfg.Self, m) && m.Tunnel != nil {
				ports[m.Node] = m.Tunnel.Port
			}
		}
		for _, p := range state.Peers {
			if ports[p.Node] != 0 {
				p.MTU = tunnel.MinMTU // the tunnel adapts to any larger one
				peers[p.Node] = p
			}
		}
		faults := peerFaults(cluster.FaultTunnel, turn.next(slices.Collect(maps.Keys(peers)), previous, tunnelPeersPerRun), func(id cluster.ID) string {
			switch size, err := c.cfg.ProbeTunnel(ctx, state.Port, peers[id]); {
			case err != nil:
				return fmt.Sprintf("%v (UDP port %d)", shortError(err), ports[id])
			case size < tunnel.MinMTU:
				return fmt.Sprintf("the network drops UDP packets of %d bytes", tunnel.MinMTU+peers[id].Overhead())
			}
			return ""
		})
		if len(faults) > 0 {
			packet := firewall.Packet{IPv6: peers[faults[0].Peer].Endpoint.Addr().Is6(), UDP: true, Port: state.Port}
			for _, b := range firewall.InputBlocks(packet) {
				if !b.Partial {
					faults[0].Command = b.Command
				}
			}
		}
		return faults
	}
}
