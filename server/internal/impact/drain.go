// This file lists the moves of a drain, one for each allocation.

package impact

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// DrainMoves predicts where a drain would put each of the node's allocations, also those of batch jobs and
// those that have not started. The node must be in the snapshot.
func DrainMoves(ctx context.Context, in Input, node *cluster.Node) ([]cluster.Move, error) {
	s := &scenario{predictor: newPredictor(in), host: host{node.ID, node.Name}, drain: true}
	if err := s.simulate(ctx); err != nil {
		return nil, fmt.Errorf("predict the drain of node %s: %w", node.Name, err)
	}
	moves := []cluster.Move{}
	for a := range in.Snapshot.AllocsByNode(node.ID) {
		job := in.Snapshot.Job(a.Namespace(), a.JobID())
		if a.Terminal() || job == nil {
			continue
		}
		move := cluster.Move{Namespace: job.Namespace, JobID: job.ID, TaskGroup: a.TaskGroup, Name: a.Name(), AllocID: a.ID, FromID: node.ID, From: node.Name}
		if job.ProjectName() != "" {
			move.ContainerName = a.ContainerName("")
		}
		switch next := s.successorOf(a); {
		case next != nil:
			move.ToID, move.To = next.NodeID, next.NodeName
		case a.Job.IsSystem():
			move.Why = "it runs on every node"
		case s.placementFailure(a) != nil || s.after.IsEvalBrokerPaused():
			move.Stays, move.Why = true, s.whyNotReplaced(a).reason
		default:
			move.Why = "it stops without a replacement"
		}
		moves = append(moves, move)
	}
	lists.Sort(moves, func(a, b cluster.Move) int {
		return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.JobID, b.JobID), len(a.Name)-len(b.Name), strings.Compare(a.Name, b.Name))
	})
	return moves, nil
}
