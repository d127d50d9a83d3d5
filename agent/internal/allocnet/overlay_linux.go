package allocnet

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/agent/internal/daemon"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/agent/tunnel"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
)

const (
	// overlayPollInterval is between two looks at whether allocations have networks.
	overlayPollInterval = 5 * time.Second
	// subnetCheckInterval is between two questions to the leader whether this node's addresses are still its own.
	subnetCheckInterval = time.Minute
)

// tunnelInterface is what the interface to allocations of other nodes is called.
func tunnelInterface(node cluster.ID) string { return fmt.Sprintf("clt%x", node[:2]) }

// OverlayConfig configures an [Overlay].
type OverlayConfig struct {
	Networks   *Manager
	Dir        string            // for the tunnel's key and log
	Port       uint16            // UDP
	Supervisor *supervise.Client // runs the userspace tunnel process
	Dialer     *link.Dialer
	// PublicAddr returns the node's public address if it is behind NAT, and otherwise the zero Addr.
	PublicAddr func() netip.Addr
	// IngressNeedsOverlay reports whether the ingress has backends with only an overlay address.
	IngressNeedsOverlay func() bool
	// RemoveOnExit reports whether the tunnel and the relay network must not outlive the agent.
	RemoveOnExit func() bool
}

// Overlay manages the WireGuard tunnel between this node's allocations and those of other nodes.
type Overlay struct {
	cfg      OverlayConfig
	networks *Manager
	tunnel   *tunnel.Tunnel
}

// openTunnel makes what leads to allocations of other nodes. Nothing of it is on the machine before some have networks.
func NewOverlay(c OverlayConfig) *Overlay {
	m := c.Networks
	t := tunnel.New(tunnel.Config{Self: m.self, Dir: c.Dir, Link: tunnelInterface(m.self), Port: c.Port,
		Members: m.directory.Members, Changed: m.directory.Changed, Behind: c.PublicAddr, Log: m.log,
		Start: func(ctx context.Context, args []string) error {
			return daemon.Start(ctx, c.Supervisor, tunnelIDPrefix, c.Dir, append([]string{"tunnel"}, args...))
		}})
	if have := m.subnet.Load(); have != nil && m.restored { // others hear it with the first word of this agent: else they would close the way
		if err := t.Use(*have); err != nil {
			m.log.Warn("allocations on other nodes are unreachable", "err", err)
		}
	}
	return &Overlay{cfg: c, networks: m, tunnel: t}
}

// Tunnel returns the WireGuard tunnel, or nil if o is nil.
func (o *Overlay) Tunnel() *tunnel.Tunnel {
	if o == nil {
		return nil
	}
	return o.tunnel
}

// tunnelIDPrefix begins the IDs of the tunnel's processes.
const tunnelIDPrefix = "tunnel/"

// runTunnel has the tunnel be there while allocations of this node have networks, until ctx ends. Then it goes on, unless tasks end with the agent or the node
// has left its cluster.
func (o *Overlay) Run(ctx context.Context) error {
	select {
	case <-o.networks.hasSubnet:
	case <-ctx.Done():
		return nil
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { o.discoverEndpoint(ctx); return nil })
	group.Go(func() error {
		if o.networks.restored { // those that are not heard of yet are no reason to close the way to them
			o.networks.directory.AwaitKnown(ctx, peers.StartupTimeout)
		}
		return o.tunnel.Run(ctx)
	})
	group.Go(func() error { o.syncSubnet(ctx); return nil })
	err := group.Wait()
	if o.cfg.RemoveOnExit() {
		err = errors.Join(err, o.tunnel.Remove())
	}
	return err
}

// syncSubnet tells the tunnel which addresses are used.
func (o *Overlay) syncSubnet(ctx context.Context) {
	ticker := time.NewTicker(overlayPollInterval)
	defer ticker.Stop()
	var lastCheck time.Time
	for {
		var subnet cluster.Subnet
		if o.networks.Any() {
			if time.Since(lastCheck) >= subnetCheckInterval {
				lastCheck = time.Now()
				o.networks.verifySubnet(ctx)
			}
			subnet = *o.networks.subnet.Load()
		}
		if err := o.tunnel.Use(subnet); err != nil {
			o.networks.log.Warn("allocations on other nodes are unreachable", "err", err)
		}
		select {
		case <-ticker.C:
		case <-o.networks.joined:
		case <-ctx.Done():
			return
		}
	}
}
