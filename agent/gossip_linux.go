// This file wires up gossip and publishes the node's gossip record.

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
	"github.com/cluster/cluster/agent/internal/faults"
	"github.com/cluster/cluster/agent/internal/nodecreds"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/agent/internal/reachability"
	"github.com/cluster/cluster/agent/internal/systemd"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// gossipRegistration is the first part of the version of a node's gossip record. It is constant,
// because a node that lost its data directory rejoins with a new ID.
const gossipRegistration = 1

// openGossip opens the gossip port and the reachability monitor.
func (a *agent) openGossip() error {
	c := a.cfg
	if err := os.MkdirAll(a.dir.Gossip(), 0o700); err != nil {
		return fmt.Errorf("create gossip directory: %w", err)
	}
	g, err := gossip.Open(gossip.Config{
		ID: a.id, Cluster: a.identity.Cluster().String(), Keys: nodecreds.GossipKeys(a.identity),
		Bind: c.SerfAddress(), Advertise: a.advertised.Gossip, Transport: a.gossipTransport,
		Hint: a.advertised.RPC, Registration: gossipRegistration, Sign: a.identity.Sign, Certificate: func() []byte { return a.identity.Leaf().Raw },
		Verify: func(node cluster.ID, certificate, digest, signature []byte) error {
			return a.directory.Verify(a.identity, node, certificate, digest, signature)
		},
		Fetch: func(ctx context.Context, from cluster.ID, request []byte) ([]byte, error) {
			return peers.FetchGossip(ctx, a.transport, from, request)
		},
		Near: advertise.IsOnLink, Peers: a.directory.Peers, Dir: a.dir.Gossip(), Logger: a.logger,
	})
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("listen for gossip on %s: the port is in use: stop the process that uses it, or choose another port with `ports { serf = … }`", c.SerfAddress())
	case err != nil:
		return fmt.Errorf("listen for gossip on %s: %w", c.SerfAddress(), err)
	}
	a.gossip = g
	a.reachability = reachability.New(reachability.Config{
		Self: a.id, NATFile: a.dir.NATState(), Gossip: g, Directory: a.directory, Dialer: a.dialer, Port: a.rpcPort,
		Record: a.gossipRecord, Changed: a.recordChanged, Logger: a.logger,
	})
	a.closers = append(a.closers, closerFunc(func() {
		canceled, cancel := context.WithCancel(context.Background())
		cancel()
		g.Run(canceled)
	}))
	return nil
}

// publishRecord gossips this node's record whenever it changes, until ctx is done or the node
// leaves.
func (a *agent) publishRecord(ctx context.Context) error {
	var parts cluster.RecordParts
	var endpointsChanged <-chan struct{}
	if a.client != nil {
		endpointsChanged = a.client.EndpointsChanged()
	}
	omitted := 0
	for ctx.Err() == nil {
		changed := make(chan struct{})
		timeoutCtx, cancel := context.WithCancel(ctx)
		var tunnelChanged <-chan struct{}
		if a.overlay != nil {
			tunnelChanged = a.overlay.Tunnel().Changed()
		}
		record := a.gossipRecord()
		if err := a.gossip.Publish(parts.Update(record)); err != nil {
			a.logger.Error("cannot publish this node's services", "err", err)
		}
		if parts.Omitted() > omitted {
			a.logger.Warn("service tags are too long for DNS and are omitted from it", "dropped", parts.Omitted())
		}
		omitted = parts.Omitted()
		go func() {
			defer close(changed)
			if a.server != nil {
				a.server.Store().Wait(timeoutCtx, record.Index, state.TableKey(state.Nodes))
			} else {
				<-timeoutCtx.Done()
			}
		}()
		select {
		case <-changed:
		case <-endpointsChanged:
		case <-a.recordChanged:
		case <-tunnelChanged:
		case <-a.leaving:
			cancel()
			<-changed
			return a.publishLeaving(&parts)
		case <-ctx.Done():
		}
		cancel()
		<-changed
	}
	if a.displaced.Load() {
		return nil // other nodes would attribute the record to the host with the same ID
	}
	if systemd.IsShuttingDown() {
		return nil // the tasks stop too, so other nodes should not wait for a restart
	}
	return a.publishRestarting(&parts)
}

// publishLeaving announces that the node is leaving permanently, so that it loses its Raft
// membership and gets no more allocations.
func (a *agent) publishLeaving(parts *cluster.RecordParts) error {
	record := a.gossipRecord()
	record.Left, record.Endpoints, record.NetworkEndpoints = true, nil, nil
	if err := a.gossip.Publish(parts.Update(record)); err != nil {
		a.logger.Warn("cannot announce that this node is leaving", "err", err)
	}
	return nil
}

// gossipFlushTimeout limits the wait for the final record to spread. It is three gossip rounds.
const gossipFlushTimeout = 300 * time.Millisecond

// publishRestarting announces that the agent will be back soon, so that its silence is not taken
// for a failure.
func (a *agent) publishRestarting(parts *cluster.RecordParts) error {
	record := a.gossipRecord()
	record.Restarting = true
	if err := a.gossip.Publish(parts.Update(record)); err != nil {
		a.logger.Warn("cannot announce the restart", "err", err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), gossipFlushTimeout)
	defer cancel()
	_ = a.gossip.Flush(ctx) // nodes that received it pass it on
	return nil
}

// gossipRecord returns this node's current gossip record.
func (a *agent) gossipRecord() cluster.Record {
	record := cluster.Record{
		Node: a.id, Name: a.cfg.Name, Datacenter: a.cfg.Datacenter, Address: a.nodeAddress(), RPC: a.advertised.RPC,
		Server: a.server != nil, Client: a.client != nil, Version: a.version, Faults: a.currentFaults(),
	}
	if a.cfg.Remote() {
		record.HTTP, record.TLS = a.advertised.HTTP, true
	}
	record.Unreached, record.Unheard = a.reachability.Status()
	record.Behind = a.reachability.PublicAddr()
	record.Ingress = a.ingressAddress()
	vip := a.ingress.Controller().VirtualIP()
	record.HoldsVirtualIP, record.YieldsVirtualIP = vip.Holds, vip.Yields
	if a.client != nil {
		record.Endpoints = a.client.Endpoints()
	}
	if a.client != nil && a.networks != nil {
		record.NetworkEndpoints = a.networks.NetworkEndpoints()
	}
	if a.overlay != nil {
		record.Tunnel = a.overlay.Tunnel().Record()
	}
	if a.server != nil {
		snapshot := a.server.Snapshot()
		record.Commands, record.Index, record.Epoch = state.NewestKind, snapshot.TableIndex(state.Nodes), a.server.Epoch()
		for node := range snapshot.Nodes() {
			if !node.Alive() {
				record.Down = append(record.Down, node.ID)
			}
		}
	}
	return record
}

// watchFaults keeps the faults in this node's gossip record current, until ctx is done.
func (a *agent) watchFaults(ctx context.Context) error {
	c := faults.Config{Dirs: []string{string(a.dir), a.dir.Server(), a.dir.Allocs(), a.dir.Volumes()}, Backups: &a.backups, Changed: a.recordChanged}
	if a.server != nil {
		c.Rejoin = a.server.RejoinError
		c.RaftLog = func() error { return a.server.Leadership().Trouble }
	}
	if a.client != nil {
		c.Volumes, c.Memory = a.client.WritableVolumes, true
	}
	if a.replicas != nil {
		c.Replicated = a.replicas.Mounted
	}
	return a.faults.Run(ctx, c)
}

// nodeAddress returns the address to which this node's DNS name resolves.
func (a *agent) nodeAddress() netip.Addr {
	if a.client != nil {
		if address, err := netip.ParseAddr(a.client.Self().Address()); err == nil {
			return address
		}
	}
	host, _, _ := net.SplitHostPort(a.advertised.RPC)
	address, _ := netip.ParseAddr(host)
	return address
}
