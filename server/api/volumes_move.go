package api

import (
	"context"
	"io"
	"net/url"

	"github.com/cluster/cluster/cluster"
)

// The routes that move volumes between nodes (see cluster.VolumeMove) and record backup results.
var (
	VolumeMove     = Route{Method: "PUT", Path: "/v1/volume/host/{volume}/move", Needs: WriteVolume, Kind: Write} // ?node_id is the destination
	VolumeNote     = Route{Method: "PUT", Path: "/v1/volume/host/{volume}/backup", Needs: WriteVolume, Kind: Write}
	VolumeProgress = Route{Method: "GET", Path: "/v1/client/volume/{volume}/progress", Needs: ReadVolume, Kind: OnNode, Global: true}
	// VolumeFollow streams the moving volume ?volume to its destination node. Other nodes get a
	// not-found error.
	VolumeFollow = Route{Method: "GET", Path: "/v1/client/follow/{node}", Needs: ActAsNode, Kind: OnNode, Global: true}
	SelfVolume   = Route{Method: "PUT", Path: "/v1/internal/node/{node}/volume", Needs: ActAsNode, Kind: Write, Global: true}
)

// SelfVolumeRequest is a node's report about a volume.
type SelfVolumeRequest struct {
	ID   cluster.ID
	Step cluster.VolumeStep `json:",omitempty"`
	// HostPath is the volume's current or future path on the node.
	HostPath string                `json:",omitempty"`
	Backup   *cluster.VolumeBackup `json:",omitempty"` // the result of a backup
	// Recipients are the age public keys of that backup, if it is encrypted.
	Recipients []string `json:",omitempty"`
}

// MoveVolume starts moving a volume to the node. The volume's Move field is set until the move is
// done, or for a replicated volume Replication.MoveTo.
func (c *Client) MoveVolume(ctx context.Context, id, node cluster.ID) (*VolumeResponse, error) {
	return c.changeVolume(ctx, VolumeMove, id, node)
}

// VolumeProgress returns how much of a moving volume has been transferred.
func (c *Client) VolumeProgress(ctx context.Context, id cluster.ID) (cluster.VolumeProgress, error) {
	out, _, err := read[cluster.VolumeProgress](ctx, c, VolumeProgress.URL(id.String()), Query{})
	return out, err
}

// NoteVolumeBackup records the result of a volume backup.
func (c *Client) NoteVolumeBackup(ctx context.Context, id cluster.ID, b cluster.VolumeBackup) error {
	return c.NoteVolumeBackupOn(ctx, id, b, "")
}

// NoteVolumeBackupOn is NoteVolumeBackup with the hostname of the machine that holds the backup
// file, or "" if that is not known, and the age public keys of an encrypted backup. Older servers
// ignore both.
func (c *Client) NoteVolumeBackupOn(ctx context.Context, id cluster.ID, b cluster.VolumeBackup, hostname string, recipients ...string) error {
	q := Query{Params: url.Values{"recipient": recipients}}
	if hostname != "" {
		q = q.with("hostname", hostname)
	}
	return c.write(ctx, VolumeNote.URL(id.String()), q, b)
}

// SelfVolume sends the calling node's report about a volume, and returns the current volume, or nil
// if it does not exist.
func (c *Client) SelfVolume(ctx context.Context, node cluster.ID, req SelfVolumeRequest) (*cluster.Volume, error) {
	out, err := put[VolumeResponse](ctx, c, SelfVolume.URL(node.String()), Query{}, req)
	return out.Volume, err
}

// FollowVolume streams to the destination node the changes of a moving volume since its copy. With
// last, the volume's tasks must have stopped, or it fails with CodeConflict; afterwards no task can
// start on the source.
func (c *Client) FollowVolume(ctx context.Context, node, id cluster.ID, copied string, last bool) (io.ReadCloser, error) {
	q := Query{}.with("volume", id.String()).with("has", copied).withFlag("last", last)
	return c.Stream(ctx, VolumeFollow.URL(node.String()), q)
}
