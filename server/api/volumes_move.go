package api

import (
	"context"
	"io"
	"net/url"

	"github.com/cluster/cluster/cluster"
)

// The routes by which volumes go from one node to another, see cluster.VolumeMove, and by which others say what became of backups.
var (
	VolumeMove     = Route{Method: "PUT", Path: "/v1/volume/host/{volume}/move", Needs: WriteVolume, Kind: Write} // ?node_id says where to
	VolumeNote     = Route{Method: "PUT", Path: "/v1/volume/host/{volume}/backup", Needs: WriteVolume, Kind: Write}
	VolumeProgress = Route{Method: "GET", Path: "/v1/client/volume/{volume}/progress", Needs: ReadVolume, Kind: OnNode, Global: true}
	// VolumeFollow answers the node that the volume of ?volume goes to. Other nodes hear that there is none.
	VolumeFollow = Route{Method: "GET", Path: "/v1/client/follow/{node}", Needs: ActAsNode, Kind: OnNode, Global: true}
	SelfVolume   = Route{Method: "PUT", Path: "/v1/internal/node/{node}/volume", Needs: ActAsNode, Kind: Write, Global: true}
)

// SelfVolumeRequest is what a node says of a volume.
type SelfVolumeRequest struct {
	ID   cluster.ID
	Step cluster.VolumeStep `json:",omitempty"`
	// HostPath is where the node has it, or will.
	HostPath string                `json:",omitempty"`
	Backup   *cluster.VolumeBackup `json:",omitempty"` // what became of one
}

// MoveVolume has a volume go to the node. It returns when that has begun: the volume's Move says how far it is, and is nil when it is there.
func (c *Client) MoveVolume(ctx context.Context, id, node cluster.ID) (*VolumeResponse, error) {
	var out VolumeResponse
	_, err := c.Put(ctx, VolumeMove.URL(id.String()), Query{}.with("node_id", node.String()), nil, &out)
	return &out, err
}

// VolumeProgress is how much has come of a volume that goes to another node.
func (c *Client) VolumeProgress(ctx context.Context, id cluster.ID) (cluster.VolumeProgress, error) {
	out, _, err := read[cluster.VolumeProgress](ctx, c, VolumeProgress.URL(id.String()), Query{})
	return out, err
}

// NoteVolumeBackup says what became of a backup of a volume.
func (c *Client) NoteVolumeBackup(ctx context.Context, id cluster.ID, b cluster.VolumeBackup) error {
	return c.NoteVolumeBackupOn(ctx, id, b, "")
}

// NoteVolumeBackupOn is NoteVolumeBackup with the hostname of the machine that holds the backup
// file, or "" if that is not known. Older servers ignore the hostname.
func (c *Client) NoteVolumeBackupOn(ctx context.Context, id cluster.ID, b cluster.VolumeBackup, hostname string) error {
	var q Query
	if hostname != "" {
		q.Params = url.Values{"hostname": {hostname}}
	}
	_, err := c.Put(ctx, VolumeNote.URL(id.String()), q, b, nil)
	return err
}

// SelfVolume says for the calling node what it does with a volume, and returns how that stands; nil if there is none.
func (c *Client) SelfVolume(ctx context.Context, node cluster.ID, req SelfVolumeRequest) (*cluster.Volume, error) {
	var out VolumeResponse
	_, err := c.Put(ctx, SelfVolume.URL(node.String()), Query{}, req, &out)
	return out.Volume, err
}

// FollowVolume reads for the calling node that a volume goes to what it does not have yet, beyond the copy that it has. With last the tasks that have the volume
// must have ended, which CodeConflict denies, and none begins with it there any more.
func (c *Client) FollowVolume(ctx context.Context, node, id cluster.ID, copied string, last bool) (io.ReadCloser, error) {
	q := Query{}.with("volume", id.String()).with("has", copied)
	if last {
		q = q.with("last", "true")
	}
	return c.Stream(ctx, VolumeFollow.URL(node.String()), q)
}
