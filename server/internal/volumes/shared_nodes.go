// This file serves the requests of nodes about shared volumes, and tests shares on them.

package volumes

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/shares"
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
		response.MoveCredentials, err = shares.Credentials(sn, m.sealer(), move.Class, v.ID)
	}
	return response, done.Index, err
}

// maxTestNodes limits the nodes that test a share.
const maxTestNodes = 32

// TestShare has nodes mount a share and write to it. It fails only if no node can try.
func (m *Manager) TestShare(ctx context.Context, share *cluster.Share, credentials api.ShareCredentials) ([]api.ShareTestResult, error) {
	nodes, err := shares.NodesFor(m.core.Snapshot(), &cluster.Volume{Share: share})
	if err != nil {
		return nil, err
	}
	results := make([]api.ShareTestResult, min(len(nodes), maxTestNodes))
	var requests sync.WaitGroup
	for i := range results {
		results[i].Node = nodes[i].Name
		requests.Go(func() {
			if _, err := m.nodes.Share(ctx, nodes[i].ID, api.ShareOperation{Action: api.ShareTest, Share: share, Credentials: credentials}); err != nil {
				results[i].Error = err.Error()
			}
		})
	}
	requests.Wait()
	slices.SortStableFunc(results, func(a, b api.ShareTestResult) int { return strings.Compare(a.Node, b.Node) })
	return results, nil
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
