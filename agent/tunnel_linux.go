package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/agent/internal/daemon"
	"github.com/cluster/cluster/agent/internal/drivers"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/agent/tunnel"
	"github.com/cluster/cluster/cluster"
)

const (
	// usedInterval is between two looks at whether allocations have networks.
	usedInterval = 5 * time.Second
	// subnetInterval is between two questions to the leader whether this node's addresses are still its own.
	subnetInterval = time.Minute
)

// tunnelLink is what the interface to allocations of other nodes is called.
func tunnelLink(node cluster.ID) string { return fmt.Sprintf("clt%x", node[:2]) }

// openTunnel makes what leads to allocations of other nodes. Nothing of it is on the machine before some have networks.
func (r *running) openTunnel() *tunnel.Tunnel {
	p, ok := r.supervisor.(drivers.Supervisor)
	if !ok {
		return nil
	}
	t := tunnel.New(tunnel.Config{Self: r.id, Dir: r.dir.Tunnel(), Link: tunnelLink(r.id), Port: uint16(r.agent.Ports.Tunnel),
		Members: r.directory.Members, Changed: r.directory.Changed, Behind: r.reachability.PublicAddr, Log: r.logger,
		Start: func(ctx context.Context, arguments []string) error {
			return startTunnel(ctx, p.Client, r.dir.Tunnel(), arguments)
		}})
	if have := r.networks.subnet.Load(); have != nil && r.networks.before { // others hear it with the first word of this agent: else they would close the way
		if err := t.Use(*have); err != nil {
			r.logger.Warn("allocations on other nodes are unreachable", "err", err)
		}
	}
	return t
}

// tunnelTask begins the IDs of the tunnel's processes.
const tunnelTask = "tunnel/"

// startTunnel has the supervisor start this program as the tunnel's process.
func startTunnel(ctx context.Context, client *supervise.Client, dir string, arguments []string) error {
	return daemon.Start(ctx, client, tunnelTask, dir, append([]string{"tunnel"}, arguments...))
}

// runTunnel has the tunnel be there while allocations of this node have networks, until ctx ends. Then it goes on, unless tasks end with the agent or the node
// has left its cluster.
func (r *running) runTunnel(ctx context.Context) error {
	select {
	case <-r.networks.given:
	case <-ctx.Done():
		return nil
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { r.followSeen(ctx); return nil })
	group.Go(func() error {
		if r.networks.before { // those that are not heard of yet are no reason to close the way to them
			r.directory.AwaitKnown(ctx, peers.StartupTimeout)
		}
		return r.tunnel.Run(ctx)
	})
	group.Go(func() error { r.followNetworks(ctx); return nil })
	err := group.Wait()
	if r.agent.Dev || r.hasLeft() {
		err = errors.Join(err, r.tunnel.Remove())
	}
	return err
}

// followNetworks tells the tunnel which addresses are used.
func (r *running) followNetworks(ctx context.Context) {
	look := time.NewTicker(usedInterval)
	defer look.Stop()
	var asked time.Time
	for {
		var subnet cluster.Subnet
		if r.networks.Any() {
			if time.Since(asked) >= subnetInterval {
				asked = time.Now()
				r.networks.confirm(ctx)
			}
			subnet = *r.networks.subnet.Load()
		}
		if err := r.tunnel.Use(subnet); err != nil {
			r.logger.Warn("allocations on other nodes are unreachable", "err", err)
		}
		select {
		case <-look.C:
		case <-r.networks.joined:
		case <-ctx.Done():
			return
		}
	}
}

// confirm asks the leader whether this node still has its addresses: a cluster that went back to a backup may have given them to another.
func (n *allocNetworks) confirm(ctx context.Context) {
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
