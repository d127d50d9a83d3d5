package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"

	"github.com/cluster/cluster/agent/gossip"
	"github.com/cluster/cluster/agent/internal/advertise"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/agent/internal/reachability"
	"github.com/cluster/cluster/agent/internal/systemd"
	"github.com/cluster/cluster/agent/internal/trust"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// registration is the first half of the versions of what a node says of itself. A node that lost its directory gets a new ID
// when it joins again, so that all are of the first registration.
const registration = 1

// openGossip takes port 4648.
func (r *running) openGossip() error {
	c := r.agent
	if err := os.MkdirAll(r.dir.Gossip(), 0o700); err != nil {
		return fmt.Errorf("create gossip directory: %w", err)
	}
	g, err := gossip.Open(gossip.Config{
		ID: r.id, Cluster: r.who.Cluster().String(), Keys: trust.GossipKeys(r.who),
		Bind: c.SerfAddress(), Advertise: r.told.Gossip, Transport: r.packets,
		Hint: r.told.RPC, Registration: registration, Sign: r.who.Sign, Certificate: func() []byte { return r.who.Leaf().Raw },
		Verify: func(node cluster.ID, certificate, digest, signature []byte) error {
			return r.directory.Verify(r.who, node, certificate, digest, signature)
		},
		Fetch: func(ctx context.Context, from cluster.ID, request []byte) ([]byte, error) {
			return peers.FetchGossip(ctx, r.transport, from, request)
		},
		Near: advertise.IsOnLink, Peers: r.directory.Peers, Dir: r.dir.Gossip(), Logger: r.logger,
	})
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("listen for gossip on %s: the port is in use: stop the process that uses it, or choose another port with `ports { serf = … }`", c.SerfAddress())
	case err != nil:
		return fmt.Errorf("listen for gossip on %s: %w", c.SerfAddress(), err)
	}
	r.gossip = g
	r.reachability = reachability.New(reachability.Config{
		Self: r.id, NATFile: r.dir.NATState(), Gossip: g, Directory: r.directory, Dialer: r.dialer, Port: r.port,
		Record: r.record, Changed: r.reachNews, Logger: r.logger,
	})
	r.open = append(r.open, closing(func() {
		ended, end := context.WithCancel(context.Background())
		end()
		g.Run(ended)
	}))
	return nil
}

// announce tells the others what this node is and offers, as often as that changes, until ctx ends.
func (r *running) announce(ctx context.Context) error {
	var parts cluster.RecordParts
	var offers <-chan struct{}
	if r.client != nil {
		offers = r.client.Offers()
	}
	omitted := 0
	for ctx.Err() == nil {
		changed := make(chan struct{})
		limited, cancel := context.WithCancel(ctx)
		var tunneled <-chan struct{}
		if r.overlay != nil {
			tunneled = r.overlay.Tunnel().Changed()
		}
		record := r.record()
		if err := r.gossip.Publish(parts.Update(record)); err != nil {
			r.logger.Error("cannot publish this node's services", "err", err)
		}
		if parts.Omitted() > omitted {
			r.logger.Warn("service tags are too long for DNS and are omitted from it", "dropped", parts.Omitted())
		}
		omitted = parts.Omitted()
		go func() {
			defer close(changed)
			if r.server != nil {
				r.server.Store().Wait(limited, record.Index, state.TableKey(state.Nodes))
			} else {
				<-limited.Done()
			}
		}()
		select {
		case <-changed:
		case <-offers:
		case <-r.reachNews:
		case <-tunneled:
		case <-r.leaving:
			cancel()
			<-changed
			return r.announceEnd(&parts)
		case <-ctx.Done():
		}
		cancel()
		<-changed
	}
	if r.ousted.Load() {
		return nil // what it said would be taken for the word of the other with its ID
	}
	if systemd.IsShuttingDown() {
		return nil // its tasks end too: the others need not wait
	}
	return r.announceRestart(&parts)
}

// announceEnd says that this node leaves for good, so that it loses its seat and gets no more work.
func (r *running) announceEnd(parts *cluster.RecordParts) error {
	record := r.record()
	record.Left, record.Endpoints = true, nil
	if err := r.gossip.Publish(parts.Update(record)); err != nil {
		r.logger.Warn("cannot announce that this node is leaving", "err", err)
	}
	return nil
}

// spreading is how long the last word of an agent has at most before its gossip ends: three rounds.
const spreading = 300 * time.Millisecond

// announceRestart says that this node will be back soon, so that nobody takes its silence for its end.
func (r *running) announceRestart(parts *cluster.RecordParts) error {
	record := r.record()
	record.Restarting = true
	if err := r.gossip.Publish(parts.Update(record)); err != nil {
		r.logger.Warn("cannot announce the restart", "err", err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), spreading)
	defer cancel()
	_ = r.gossip.Flush(ctx) // the others pass on what some of them have heard
	return nil
}

// record is what this node says of itself now.
func (r *running) record() cluster.Record {
	record := cluster.Record{
		Node: r.id, Name: r.agent.Name, Datacenter: r.agent.Datacenter, Address: r.nodeAddress(), RPC: r.told.RPC,
		Server: r.server != nil, Client: r.client != nil, Version: r.version,
	}
	if r.agent.Remote() {
		record.HTTP, record.TLS = r.told.HTTP, true
	}
	record.Unreached, record.Unheard = r.reachability.Status()
	record.Behind = r.reachability.PublicAddr()
	record.Ingress = r.ingressAddress()
	vip := r.wayIn.Load().VirtualIP()
	record.HoldsVirtualIP, record.YieldsVirtualIP = vip.Holds, vip.Yields
	if r.client != nil {
		record.Endpoints = r.client.Endpoints()
	}
	if r.overlay != nil {
		record.Tunnel = r.overlay.Tunnel().Record()
	}
	if r.server != nil {
		snapshot := r.server.Snapshot()
		record.Commands, record.Index, record.Epoch = state.NewestKind, snapshot.TableIndex(state.Nodes), r.server.Epoch()
		for node := range snapshot.Nodes() {
			if !node.Alive() {
				record.Down = append(record.Down, node.ID)
			}
		}
	}
	return record
}

// nodeAddress is the address that this node's name means.
func (r *running) nodeAddress() netip.Addr {
	if r.client != nil {
		if address, err := netip.ParseAddr(r.client.Self().Address()); err == nil {
			return address
		}
	}
	host, _, _ := net.SplitHostPort(r.told.RPC)
	address, _ := netip.ParseAddr(host)
	return address
}
