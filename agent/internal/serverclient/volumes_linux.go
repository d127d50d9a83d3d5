package serverclient

import (
	"context"
	"io"

	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// VolumeClient implements [work.VolumeMigrator], the requests that volume migration needs.
type VolumeClient struct{ client *api.Client }

var _ work.VolumeMigrator = VolumeClient{}

// MoveVolume reports this node's progress with a volume.
func (c VolumeClient) MoveVolume(ctx context.Context, node cluster.ID, v cluster.Volume, step cluster.VolumeStep) (*cluster.Volume, error) {
	return c.client.SelfVolume(ctx, node, api.SelfVolumeRequest{ID: v.ID, Step: step, HostPath: v.HostPath})
}

// FollowVolume streams the changes that the volume's source node has beyond the given copy.
func (c VolumeClient) FollowVolume(ctx context.Context, node, id cluster.ID, copied string, last bool) (io.ReadCloser, error) {
	return c.client.FollowVolume(ctx, node, id, copied, last)
}
