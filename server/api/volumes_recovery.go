package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes for recovering from the loss of a volume's node. The routes of one old copy need its
// namespace in ?namespace, and take ?node_id if several nodes have it.
var (
	VolumeReplace    = Route{Method: "PUT", Path: "/v1/volume/host/{volume}/replace", Needs: DeleteVolume, Kind: Write} // ?node_id chooses the node
	VolumeCopiesList = Route{Method: "GET", Path: "/v1/volumes/copies", Needs: ReadVolume}
	VolumeCopyDelete = Route{Method: "DELETE", Path: "/v1/volumes/copy/{copy}", Needs: DeleteVolume, Kind: Write}
	VolumeCopyAdopt  = Route{Method: "PUT", Path: "/v1/volumes/copy/{copy}", Needs: CreateVolume, Kind: Write} // ?name renames it
)

// ReplaceVolume gives up a volume whose node is lost, stops its allocations, and creates a volume
// with the same settings on another node. No task can open that volume before FillVolume succeeds.
// With a zero node the servers choose one.
func (c *Client) ReplaceVolume(ctx context.Context, id, node cluster.ID) (*VolumeResponse, error) {
	return c.changeVolume(ctx, VolumeReplace, id, node)
}

// OldVolumeCopies lists the data that live nodes still have of volumes that no longer exist.
func (c *Client) OldVolumeCopies(ctx context.Context, q Query) ([]cluster.VolumeCopy, Meta, error) {
	return read[[]cluster.VolumeCopy](ctx, c, VolumeCopiesList.Path, q)
}

// DeleteVolumeCopy deletes an old copy from its node. A registered directory keeps its content.
func (c *Client) DeleteVolumeCopy(ctx context.Context, old cluster.VolumeCopy) error {
	return c.remove(ctx, VolumeCopyDelete.URL(old.ID.String()), copyQuery(old))
}

// AdoptVolumeCopy makes an old copy a volume again. An empty name keeps the one that it had.
func (c *Client) AdoptVolumeCopy(ctx context.Context, old cluster.VolumeCopy, name string) (*VolumeResponse, error) {
	return put[VolumeResponse](ctx, c, VolumeCopyAdopt.URL(old.ID.String()), copyQuery(old).with("name", name), nil)
}

func copyQuery(old cluster.VolumeCopy) Query {
	q := Query{Namespace: old.Namespace}
	if old.NodeID.IsZero() {
		return q
	}
	return q.with("node_id", old.NodeID.String())
}
