// This file keeps the overlay up for volume replicas. They hold a network like an allocation, which
// gives the node a subnet, a tunnel and rules in the host's firewall. Like DRBD's devices, that
// network outlives the agent but not a reboot.

package allocnet

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/cluster"
)

var errNoOverlay = errors.New("replication needs the overlay network: run the agent as root and not in a container")

// replicasAllocID returns the pseudo-allocation that owns the replicas' network.
func replicasAllocID(node cluster.ID) cluster.ID { return cluster.IDFrom([16]byte(node), 2) }

// ReplicationSupport returns an error with a remedy if the overlay cannot carry replication. It
// changes nothing on the host. Like the other methods for replicas, it accepts a nil Overlay.
func (o *Overlay) ReplicationSupport() error {
	if o == nil {
		return errNoOverlay
	}
	return o.tunnel.ReplicationSupport()
}

// restoreReplicaHold continues a previous agent's hold.
func (o *Overlay) restoreReplicaHold() {
	for _, alloc := range o.networks.AllocsByAddress() {
		if alloc == replicasAllocID(o.networks.self) {
			o.setReplication(true)
		}
	}
}

func (o *Overlay) setReplication(enabled bool) {
	o.networks.hasReplicas.Store(enabled)
	o.networks.SetReplication(enabled)
	o.tunnel.SetReplication(enabled)
}

// HoldForReplicas keeps the tunnel up until ReleaseReplicas or a reboot. It returns the address at
// which replicas can listen, once the interface exists and the ports are protected. Repeated calls
// are cheap.
func (o *Overlay) HoldForReplicas(ctx context.Context) (netip.Addr, error) {
	if o == nil {
		return netip.Addr{}, errNoOverlay
	}
	if err := o.joinForReplicas(ctx); err != nil {
		return netip.Addr{}, fmt.Errorf("join the overlay network: %w", err)
	}
	return o.tunnel.AwaitReplication(ctx)
}

func (o *Overlay) joinForReplicas(ctx context.Context) error {
	o.replicasMu.Lock()
	defer o.replicasMu.Unlock()
	if o.replicasJoined {
		return nil
	}
	o.setReplication(true)
	_, err := o.networks.Join(ctx, network.Spec{Alloc: replicasAllocID(o.networks.self)})
	o.replicasJoined = err == nil
	return err
}

// ReleaseReplicas ends the hold, if there is one. No replica may listen any more.
func (o *Overlay) ReleaseReplicas() error {
	if o == nil || !o.networks.hasReplicas.Load() {
		return nil
	}
	o.replicasMu.Lock()
	defer o.replicasMu.Unlock()
	o.replicasJoined = false
	if err := o.networks.Leave(context.Background(), replicasAllocID(o.networks.self)); err != nil {
		return fmt.Errorf("leave the overlay network: %w", err)
	}
	o.setReplication(false)
	return nil
}

// PeerAddress returns the address at which another node's replicas listen. It is unknown until both
// nodes hold the tunnel, and briefly while the other node's agent starts.
func (o *Overlay) PeerAddress(node cluster.ID) (address netip.Addr, known bool) {
	if o == nil {
		return netip.Addr{}, false
	}
	return o.tunnel.ReplicaAddress(node)
}
