// This file declares the routes of anonymous volumes.

package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes of anonymous volumes.
var (
	AnonymousVolumesList  = Route{Method: "GET", Path: "/v1/volumes/anonymous", Needs: ReadVolume}
	AnonymousVolumeDelete = Route{Method: "DELETE", Path: "/v1/client/anonymous-volume/{id}", Needs: DeleteVolume, Kind: OnNode}
)

// AnonymousVolume is an anonymous volume that has data, with its node.
type AnonymousVolume struct {
	cluster.AnonymousVolume
	NodeID   cluster.ID
	NodeName string
	InUse    bool // its allocation has not finished
	NodeLost bool // its node is down
}

// AnonymousVolumes lists the anonymous volumes that have data.
func (c *Client) AnonymousVolumes(ctx context.Context, q Query) ([]AnonymousVolume, Meta, error) {
	return read[[]AnonymousVolume](ctx, c, AnonymousVolumesList.Path, q)
}

// DeleteAnonymousVolume deletes an anonymous volume with its data. Its node refuses while it is in use.
func (c *Client) DeleteAnonymousVolume(ctx context.Context, namespace string, id cluster.ID) error {
	return c.remove(ctx, AnonymousVolumeDelete.URL(id.String()), Query{Namespace: namespace})
}
