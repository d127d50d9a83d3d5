// This file lets replicated volumes use the tunnel.

package tunnel

import (
	"context"
	"fmt"
	"net/netip"

	"github.com/cluster/cluster/cluster"
)

// replicationState is guarded by Tunnel.mu.
type replicationState struct {
	enabled bool
	address netip.Addr // valid while the interface and the firewall rules are in place
	err     error      // why they are not; nil until Run has tried
}

// SetReplication sets whether the node has volume replicas. If so, Run creates the interface even
// without peers, and reserves the replication ports for the kernels of nodes with replicas.
func (t *Tunnel) SetReplication(enabled bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.replication.enabled != enabled {
		t.replication = replicationState{enabled: enabled}
		t.notifyLocked()
	}
}

// AwaitReplication waits until Run has applied SetReplication(true), and returns the address at
// which replicas can listen. Run retries after an error.
func (t *Tunnel) AwaitReplication(ctx context.Context) (netip.Addr, error) {
	for {
		t.mu.Lock()
		state, changed := t.replication, t.changed
		t.mu.Unlock()
		if state.address.IsValid() || state.err != nil {
			return state.address, state.err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return netip.Addr{}, fmt.Errorf("wait for the tunnel: %w", ctx.Err())
		}
	}
}

// ReplicaAddress returns the address at which another node's replicas listen. It is unknown until
// gossip reports that the node's AwaitReplication has succeeded.
func (t *Tunnel) ReplicaAddress(node cluster.ID) (address netip.Addr, known bool) {
	t.mu.Lock()
	subnet := t.subnet
	t.mu.Unlock()
	for _, p := range peersOf(t.config.Self, subnet, t.config.Members()) {
		if p.node == node && p.replicates {
			return addressOf(p.subnet), true
		}
	}
	return netip.Addr{}, false
}
