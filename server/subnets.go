// This file assigns bridge network subnets to nodes.

package server

import (
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// maxSubnetAttempts limits the attempts to assign a subnet while others are assigned concurrently.
const maxSubnetAttempts = 20

// AssignSubnet returns the subnet for a node's allocations, and assigns one on the node's first
// request. It must be called on the leader.
func (s *Server) AssignSubnet(ctx context.Context, node cluster.ID, request cluster.SubnetRequest) (given cluster.Subnet, err error) {
	if err := s.CheckAuthSupported(); err != nil { // an older server that became the leader could not answer these requests
		return given, cluster.Errorf(cluster.CodeUnavailable, "assign node subnet: %w", err)
	}
	for range maxSubnetAttempts {
		now := time.Now().UnixNano()
		var swaps []state.MetaSwap
		given, swaps, err = s.Snapshot().AssignSubnet(node, request, s.subnetsInUse(node), s.networkSeed(), now)
		if err != nil || len(swaps) == 0 {
			return given, err
		}
		if _, err = s.Apply(ctx, &state.SwapMeta{At: now, Swaps: swaps}); cluster.CodeOf(err) != cluster.CodeConflict {
			break
		}
	}
	if err != nil {
		return given, fmt.Errorf("assign node subnet: %w", err)
	}
	s.logger.Info("assigned node subnet "+given.String(), "node", node)
	return given, nil
}

// networkSeed returns the seed for choosing the address range. It is the same after a restore.
func (s *Server) networkSeed() [32]byte { return sha256.Sum256(s.Snapshot().Meta(metakey.Cluster)) }

// subnetsInUse returns the subnets that other members announce by gossip, including those that the
// state no longer has.
func (s *Server) subnetsInUse(except cluster.ID) map[cluster.ID]cluster.Subnet {
	all := map[cluster.ID]cluster.Subnet{}
	for id, m := range s.nodes.membersByID() {
		if id != except && m.Tunnel != nil && !m.Left && m.State != cluster.MemberLeft {
			all[id] = m.Tunnel.Subnet
		}
	}
	return all
}
