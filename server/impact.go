// This file connects the prediction of a node's loss or drain to the server.

package server

import (
	"context"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/impact"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// impactPauseFactor limits the CPU use while the state keeps changing: a prediction for all nodes is
// reused for that many times its own duration.
const impactPauseFactor = 3

// impactCache holds the latest prediction for all nodes, because all open UI pages request it at once.
type impactCache struct {
	mu    sync.Mutex // guards what follows, and is held during a prediction
	index uint64
	at    time.Time
	took  time.Duration
	list  []api.NodeImpact
}

// NodeImpacts predicts the loss or the drain of a node, or the loss of each node if the ID is zero. It
// changes nothing. The result must not be modified.
func (s *Server) NodeImpacts(ctx context.Context, sn *state.Snapshot, node cluster.ID, drain bool) ([]api.NodeImpact, error) {
	in, err := s.impactInput(sn)
	if err != nil {
		return nil, err
	}
	if !node.IsZero() {
		return impact.OfNode(ctx, in, node, drain)
	}
	c := &s.impacts
	c.mu.Lock()
	defer c.mu.Unlock()
	if age := time.Since(c.at); c.list == nil || age >= impactPauseFactor*c.took && (c.index < sn.Index() || age >= problemsTTL) {
		if in, err = s.impactInput(s.Snapshot()); err != nil { // the newest state also serves the requests that wait
			return nil, err
		}
		c.list, err = impact.OfAllNodes(ctx, in)
		c.index, c.at, c.took = in.Snapshot.Index(), time.Now(), time.Since(in.Now)
	}
	return c.list, err
}

// DrainMoves predicts where a drain would put each of the node's allocations. It changes nothing.
func (s *Server) DrainMoves(ctx context.Context, sn *state.Snapshot, node *cluster.Node) ([]cluster.Move, error) {
	in, err := s.impactInput(sn)
	if err != nil {
		return nil, err
	}
	return impact.DrainMoves(ctx, in, node)
}

func (s *Server) impactInput(sn *state.Snapshot) (impact.Input, error) {
	peers, err := s.RaftServers()
	if err != nil {
		return impact.Input{}, err
	}
	return impact.Input{Now: time.Now(), Snapshot: sn, Peers: peers.Servers, Members: s.nodes.membersByID(),
		Understood: s.CheckSupported, Open: (&vars.Keys{Safe: s}).Open, Logger: s.logger}, nil
}
