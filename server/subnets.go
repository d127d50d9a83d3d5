package server

import (
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// maxSubnetAttempts is how often a subnet is decided anew while others are given.
const maxSubnetAttempts = 20

// GiveSubnet tells a node which addresses its allocations have, and decides it when the node asks for the first time. For the leader.
func (s *Server) GiveSubnet(ctx context.Context, node cluster.ID, request cluster.SubnetAsk) (given cluster.Subnet, err error) {
	if err := s.MayClose(); err != nil { // an older one that leads later would answer no node
		return given, cluster.Errorf(cluster.CodeUnavailable, "assign node subnet: %w", err)
	}
	for range maxSubnetAttempts {
		now := time.Now().UnixNano()
		var swaps []state.MetaSwap
		given, swaps, err = s.Snapshot().GiveSubnet(node, request, s.subnetsInUse(node), s.networkSeed(), now)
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

// networkSeed is where the cluster begins to look for addresses: the same after it went back to a backup.
func (s *Server) networkSeed() [32]byte { return sha256.Sum256(s.Snapshot().Meta(metaCluster)) }

// subnetsInUse are those that other members say they have, also those that the state has forgotten since.
func (s *Server) subnetsInUse(except cluster.ID) map[cluster.ID]cluster.Subnet {
	all := map[cluster.ID]cluster.Subnet{}
	for id, m := range s.membersByID() {
		if id != except && m.Tunnel != nil && !m.Left && m.State != cluster.MemberLeft {
			all[id] = m.Tunnel.Subnet
		}
	}
	return all
}
