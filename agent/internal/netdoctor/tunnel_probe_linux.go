// This file probes one tunnel peer for `cluster doctor`.

package netdoctor

import (
	"context"
	"net/netip"

	"github.com/cluster/cluster/agent/tunnel"
)

// ProbeTunnel returns the size of the largest packet that reaches a peer through the tunnel, up to
// the peer's MTU. For a peer that ignores pings but responds to TCP at port, that is its MTU.
func ProbeTunnel(ctx context.Context, port uint16, peer tunnel.Peer) (int, error) {
	to := peer.Address()
	if _, err := ping(ctx, hostNetns, to, smallPingSize); err != nil {
		if respondsToTCP(ctx, hostNetns, netip.AddrPortFrom(to, port)) {
			return peer.MTU, nil
		}
		return 0, err
	}
	if _, err := ping(ctx, hostNetns, to, peer.MTU); err != nil {
		return maxPingSize(ctx, hostNetns, to, peer.MTU), nil
	}
	return peer.MTU, nil
}
