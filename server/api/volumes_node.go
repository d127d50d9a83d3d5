package api

import (
	"context"
	"io"
	"sync"

	"github.com/cluster/cluster/cluster"
)

// The routes by which servers have a node make and remove volumes; ?node_id says which node. What the state says of a volume changes by other routes:
// see cluster.Volume.
var (
	NodeVolumeMake   = Route{Method: "PUT", Path: "/v1/client/volume/{volume}", Needs: ActAsServer, Kind: OnNode, Global: true}
	NodeVolumeRemove = Route{Method: "DELETE", Path: "/v1/client/volume/{volume}", Needs: ActAsServer, Kind: OnNode, Global: true}
)

// The routes of a volume's content, a stream of any length: a tar that ends with its sum. The state says which node has the volume.
var (
	VolumeDataRead  = Route{Method: "GET", Path: "/v1/client/volume/{volume}/data", Needs: ReadFS, Kind: OnNode, Global: true}
	VolumeDataWrite = Route{Method: "PUT", Path: "/v1/client/volume/{volume}/data", Needs: WriteVolume, Kind: OnNode, Global: true}
)

func nodeVolumeRoutes() []Route {
	return []Route{NodeVolumeMake, NodeVolumeRemove, VolumeDataRead, VolumeDataWrite, VolumeMove, VolumeNote, VolumeProgress, VolumeFollow, SelfVolume}
}

// Streams reports whether requests of the route have a body of any length, which nobody on the way keeps.
func (r Route) Streams() bool { return r == VolumeDataWrite }

// VolumeData reads what a volume has, as it is at one moment: tasks that write to it stand still while that is copied. The caller closes the stream.
func (c *Client) VolumeData(ctx context.Context, id cluster.ID) (io.ReadCloser, error) {
	return c.Stream(ctx, VolumeDataRead.URL(id.String()), Query{})
}

// FillVolume gives a volume the content of a stream. It is refused while a task has the volume and, without replace, unless the volume is empty. It is
// whole when this returns nil, and as it was after an error. Once it has returned, from is read no more.
func (c *Client) FillVolume(ctx context.Context, id cluster.ID, from io.Reader, replace bool) error {
	q := Query{}
	if replace {
		q = q.with("replace", "true")
	}
	body := &detachableReader{reader: from}
	defer body.detach()
	_, err := c.Put(ctx, VolumeDataWrite.URL(id.String()), q, body, nil)
	return err
}

// detachableReader is a caller's reader in the hands of a transport, which goes on sending when the answer has come early.
type detachableReader struct {
	mu     sync.Mutex // guards from, and is held while that is read
	reader io.Reader  // nil: it was taken back
}

// Read reads the next piece.
func (d *detachableReader) Read(p []byte) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.reader == nil {
		return 0, io.ErrClosedPipe
	}
	return d.reader.Read(p)
}

// detach waits for a read that is under way, and allows no other.
func (d *detachableReader) detach() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.reader = nil
}

// MakeVolume has the node make a volume, or take the folder at its HostPath, and returns it as it is there, with HostPath and CapacityBytes. The same ID
// again does no harm. One whose State is ready was made before, and is CodeNotFound if the node does not have it any more.
func (c *Client) MakeVolume(ctx context.Context, node cluster.ID, v cluster.Volume) (made cluster.Volume, err error) {
	_, err = c.Put(ctx, NodeVolumeMake.URL(v.ID.String()), Query{}.with("node_id", node.String()), v, &made)
	return made, err
}

// RemoveVolume has the node remove a volume with its data; a folder that was there before stays. It is refused while a task has the volume. One that the
// node does not have is no error.
func (c *Client) RemoveVolume(ctx context.Context, node, id cluster.ID) error {
	_, err := c.Delete(ctx, NodeVolumeRemove.URL(id.String()), Query{}.with("node_id", node.String()), nil)
	return err
}
