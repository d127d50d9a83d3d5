package serverclient

import (
	"context"
	"io"

	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// VolumeClient is the servers and other nodes, as the client part sees them about volumes.
type VolumeClient struct{ client *api.Client }

var _ work.Movers = VolumeClient{}

// MoveVolume says how far this node has come with a volume.
func (c VolumeClient) MoveVolume(ctx context.Context, node cluster.ID, v cluster.Volume, step cluster.VolumeStep) (*cluster.Volume, error) {
	return c.client.SelfVolume(ctx, node, api.SelfVolumeRequest{ID: v.ID, Step: step, HostPath: v.HostPath})
}

// FollowVolume reads what the node that has a volume has beyond the copy.
func (c VolumeClient) FollowVolume(ctx context.Context, node, id cluster.ID, copied string, last bool) (io.ReadCloser, error) {
	return c.client.FollowVolume(ctx, node, id, copied, last)
}
