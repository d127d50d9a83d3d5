// This file serves the requests of nodes about shared volumes, and tests shares on them.

package volumes

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/shares"
	"github.com/cluster/cluster/server/state"
)

// ServeNode applies a node's request. A repeated one is harmless.
func (m *Manager) ServeNode(ctx context.Context, node cluster.ID, req api.SelfShareRequest) (response api.SelfShareResponse, index uint64, _ error) {
	done, err := m.EditShared(ctx, req.VolumeID, "", func(c *shares.Change) error {
		switch {
		case req.Grant != nil:
			refusal := c.Grant(node, *req.Grant, time.Now())
			response.Refusal, response.Wait = refusal.Reason, refusal.Wait
		case req.Lower != nil:
			c.Lower(node, *req.Lower)
		case req.Content != nil:
			return c.SetContent(node, *req.Content)
		case req.Move != nil:
			return c.AdvanceMove(node, *req.Move)
		}
		return nil
	})
	if cluster.CodeOf(err) == cluster.CodeNotFound && m.core.Snapshot().Volume(req.VolumeID) == nil {
		return api.SelfShareResponse{Refusal: "it was deleted"}, 0, nil
	}
	if err != nil {
		return response, 0, err
	}
	v, sn := done.Volume, m.core.Snapshot()
	if response.Volume = v; !req.WantsCredentials {
		return response, done.Index, nil
	}
	if !shares.Concerns(sn, v, node) {
		response.Refusal = "the servers have given up its allocations on this node"
		return response, done.Index, nil
	}
	if v.Share != nil {
		response.Credentials, err = shares.Credentials(sn, m.sealer(), v.Class, v.ID)
	}
	if move := v.ClassMove; err == nil && move.Active() && move.Share != nil && v.NodeID == node {
		class, _ := shares.FindClass(sn, move.Class) // Credentials reports the error
		response.MoveMarker = class.Marker
		response.MoveCredentials, err = shares.Credentials(sn, m.sealer(), move.Class, v.ID)
	}
	return response, done.Index, err
}

// maxTestNodes limits the nodes that test a share.
const maxTestNodes = 32

// TestShare has nodes mount the share of a class, look for its marker, and write to it. With mark, one of
// them creates the marker first. It fails only if no node can try.
func (m *Manager) TestShare(ctx context.Context, op api.ShareOperation, mark bool) ([]api.ShareTestResult, error) {
	nodes, err := shares.NodesFor(m.core.Snapshot(), &cluster.Volume{Share: op.Share})
	if err != nil {
		return nil, err
	}
	nodes = nodes[:min(len(nodes), maxTestNodes)]
	if op.Action = api.ShareTest; !mark {
		return m.onNodes(ctx, nodes, op), nil
	}
	unmarked := op
	unmarked.Marker = ""
	results := m.onNodes(ctx, nodes, unmarked)
	nodes = slices.DeleteFunc(nodes, func(n *cluster.Node) bool { return !slices.Contains(results, api.ShareTestResult{Node: n.Name}) })
	if len(nodes) == 0 {
		return results, nil
	}
	marking := op
	marking.Action = api.ShareMark
	if _, err := m.nodes.Share(ctx, nodes[0].ID, marking); err != nil {
		return nil, fmt.Errorf("node %s: %w", nodes[0].Name, err)
	}
	results = slices.DeleteFunc(results, func(r api.ShareTestResult) bool { return r.Error == "" })
	return sortResults(append(results, m.onNodes(ctx, nodes[1:], op)...), api.ShareTestResult{Node: nodes[0].Name}), nil
}

// onNodes runs an operation on all the nodes at once.
func (m *Manager) onNodes(ctx context.Context, nodes []*cluster.Node, op api.ShareOperation) []api.ShareTestResult {
	results := make([]api.ShareTestResult, len(nodes))
	var requests sync.WaitGroup
	for i, n := range nodes {
		results[i].Node = n.Name
		requests.Go(func() {
			if _, err := m.nodes.Share(ctx, n.ID, op); err != nil {
				results[i].Error = err.Error()
			}
		})
	}
	requests.Wait()
	return sortResults(results)
}

func sortResults(results []api.ShareTestResult, more ...api.ShareTestResult) []api.ShareTestResult {
	results = append(results, more...)
	lists.SortStable(results, func(a, b api.ShareTestResult) int { return strings.Compare(a.Node, b.Node) })
	return results
}

// failureWait is how long the nodes may take to register that they cannot reach a share.
const failureWait = 10 * time.Second

// CheckShared implements api.Client.CheckVolume.
func (m *Manager) CheckShared(ctx context.Context, v *cluster.Volume) ([]api.ShareTestResult, error) {
	if v.Share == nil || v.State != cluster.VolumeReady {
		return nil, cluster.Errorf(cluster.CodeInvalid, "it is not a shared volume that is ready")
	}
	sn := m.core.Snapshot()
	nodes, err := shares.NodesFor(sn, v)
	if err != nil {
		return nil, err
	}
	op := api.ShareOperation{Action: api.ShareProbe, Volume: v}
	if op.Credentials, err = shares.Credentials(sn, m.sealer(), v.Class, v.ID); err != nil {
		return nil, err
	}
	results := m.onNodes(ctx, nodes[:min(len(nodes), maxShareAttempts)], op)
	if reachedBy(results) != "" {
		return results, nil
	}
	ctx, cancel := context.WithTimeout(ctx, failureWait)
	defer cancel()
	for sn = m.core.Snapshot(); ctx.Err() == nil; sn = m.core.Snapshot() {
		unreported := slices.ContainsFunc(nodes[:len(results)], func(n *cluster.Node) bool { return v.ShareFailure(sn.Node(n.ID)) == nil })
		if now := sn.Volume(v.ID); now == nil || !unreported && now.Lost(sn.Node(now.NodeID)) {
			break
		}
		m.core.Store().Wait(ctx, sn.Index(), state.TableKey(state.Nodes), state.VolumeKey(v.ID))
	}
	return results, nil
}

// reachedBy returns the name of a node whose test has passed, or "".
func reachedBy(results []api.ShareTestResult) string {
	if i := slices.IndexFunc(results, func(r api.ShareTestResult) bool { return r.Error == "" }); i >= 0 {
		return results[i].Node
	}
	return ""
}

// checkShareLost refuses to give up a shared volume whose data some node still reaches.
func (m *Manager) checkShareLost(ctx context.Context, v *cluster.Volume) error {
	results, err := m.CheckShared(ctx, v)
	if node := reachedBy(results); node != "" {
		return cluster.Errorf(cluster.CodeRejected, "node %s reaches its data, so nothing was changed: "+
			"drain the nodes that do not, and reboot them if they keep a claim", node)
	}
	return err
}

// MoveToClass starts or cancels a move between classes; see shares.Change.BeginMove.
func (m *Manager) MoveToClass(ctx context.Context, id cluster.ID, class string, node cluster.ID, requestID string) (Result, error) {
	if err := m.CheckSharing(); err != nil {
		return Result{}, err
	}
	m.placementMu.Lock()
	defer m.placementMu.Unlock()
	return m.EditShared(ctx, id, requestID, func(c *shares.Change) error { return c.BeginMove(class, node, newID(), time.Now()) })
}
