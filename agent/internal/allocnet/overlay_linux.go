// This file runs the WireGuard overlay between nodes.

package allocnet

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync"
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
	// overlayPollInterval is the time between checks whether allocations have networks.
	overlayPollInterval = 5 * time.Second
	// subnetCheckInterval is the time between checks with the leader that the node still owns its
	// subnet.
	subnetCheckInterval = time.Minute
	// routeRemovalDelay is how much longer than its service backends a new agent keeps the route to a
	// node that gossip has not reported. Connection attempts move to other backends meanwhile, instead
	// of failing with "no route to host".
	routeRemovalDelay = time.Second
)

// tunnelInterface returns the name of the WireGuard interface.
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
	cfg       OverlayConfig
	networks  *Manager
	tunnel    *tunnel.Tunnel
	wakeRelay chan struct{}

	replicasMu     sync.Mutex // held while the replicas' network is joined or left
	replicasJoined bool
}

// NewOverlay prepares the tunnel. It creates nothing on the host until an allocation has a network.
func NewOverlay(c OverlayConfig) *Overlay {
	m := c.Networks
	t := tunnel.New(tunnel.Config{Self: m.self, Dir: c.Dir, Link: tunnelInterface(m.self), Port: c.Port, Services: serviceRange,
		Members: m.directory.Members, Changed: m.directory.Changed, Behind: c.PublicAddr, Log: m.log,
		Start: func(ctx context.Context, args []string) error {
			return daemon.Start(ctx, c.Supervisor, tunnelIDPrefix, c.Dir, append([]string{"tunnel"}, args...))
		}})
	if have := m.subnet.Load(); have != nil && m.restored { // the first gossip record must include the tunnel, or peers would remove it
		if err := t.SetSubnet(*have); err != nil {
			m.log.Warn("allocations on other nodes are unreachable", "err", err)
		} else if err := t.FailClosed(); err != nil {
			m.log.Warn("traffic for other nodes can leave unencrypted until the tunnel is up", "err", err)
		}
	}
	o := &Overlay{cfg: c, networks: m, tunnel: t, wakeRelay: make(chan struct{}, 1)}
	o.restoreReplicaHold()
	return o
}

// Tunnel returns the WireGuard tunnel, or nil if o is nil.
func (o *Overlay) Tunnel() *tunnel.Tunnel {
	if o == nil {
		return nil
	}
	return o.tunnel
}

// tunnelIDPrefix starts the supervisor's IDs of tunnel processes.
const tunnelIDPrefix = "tunnel/"

// Run maintains the tunnel while allocations have networks, until ctx is done. The tunnel stays up
// afterwards, unless RemoveOnExit reports true and the node has no replicas.
func (o *Overlay) Run(ctx context.Context) error {
	select {
	case <-o.networks.hasSubnet:
	case <-ctx.Done():
		return nil
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { o.discoverEndpoint(ctx); return nil })
	group.Go(func() error {
		if o.networks.restored { // do not drop the peers that gossip has not reported yet
			o.networks.directory.AwaitKnown(ctx, peers.StartupTimeout+routeRemovalDelay)
		}
		return o.tunnel.Run(ctx)
	})
	group.Go(func() error { o.syncSubnet(ctx); return nil })
	err := group.Wait()
	if o.cfg.RemoveOnExit() && !o.networks.hasReplicas.Load() { // replicas still need its firewall rules
		err = errors.Join(err, o.tunnel.Remove())
	}
	return err
}

// syncSubnet tells the tunnel which subnet is in use. Without networks, it passes the zero value.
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
		if err := o.tunnel.SetSubnet(subnet); err != nil {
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
