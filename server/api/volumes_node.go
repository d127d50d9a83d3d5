package api

import (
	"context"
	"io"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
)

// The routes by which servers have the node ?node_id create and remove volumes. They do not change
// the state; see cluster.Volume.
var (
	NodeVolumeMake   = Route{Method: "PUT", Path: "/v1/client/volume/{volume}", Needs: ActAsServer, Kind: OnNode, Global: true}
	NodeVolumeRemove = Route{Method: "DELETE", Path: "/v1/client/volume/{volume}", Needs: ActAsServer, Kind: OnNode, Global: true}
)

// The routes of a volume's content: a tar stream of unlimited length that ends with its checksum.
// The state determines the node.
var (
	VolumeDataRead  = Route{Method: "GET", Path: "/v1/client/volume/{volume}/data", Needs: ReadFS, Kind: OnNode, Global: true}
	VolumeDataWrite = Route{Method: "PUT", Path: "/v1/client/volume/{volume}/data", Needs: WriteVolume, Kind: OnNode, Global: true}
)

func nodeVolumeRoutes() []Route {
	return append(storedBackupRoutes(), NodeVolumeMake, NodeVolumeRemove, VolumeDataRead, VolumeDataWrite, VolumeFilesWrite,
		VolumeFilesList, VolumeFilesPatch, VolumeDirRead, VolumeFileRead, VolumeMove, VolumeNote, VolumeProgress, VolumeFollow, SelfVolume)
}

// Streams reports whether the route's request body has unlimited length and is not buffered.
func (r Route) Streams() bool {
	return r == VolumeDataWrite || r == VolumeFilesWrite || r == VolumeFilesPatch
}

// VolumeData streams a consistent copy of a volume. Tasks that write to it are paused while it is
// copied. The caller closes the stream.
func (c *Client) VolumeData(ctx context.Context, id cluster.ID) (io.ReadCloser, error) {
	return c.BackUpVolume(ctx, id, 0)
}

// BackUpVolume is like VolumeData, and fails instead of pausing tasks for longer than maxPause. 0
// selects the default. Any other limit needs the permission to write the volume.
func (c *Client) BackUpVolume(ctx context.Context, id cluster.ID, maxPause time.Duration) (io.ReadCloser, error) {
	q := Query{}
	if maxPause != 0 {
		q = q.with("max_pause", maxPause.String())
	}
	return c.Stream(ctx, VolumeDataRead.URL(id.String()), q)
}

// FillVolume restores a volume from a stream. It fails while a task uses the volume, and without
// replace, unless the volume is empty. After an error the volume is unchanged. from is not read
// after FillVolume returns.
func (c *Client) FillVolume(ctx context.Context, id cluster.ID, from io.Reader, replace bool) error {
	_, err := c.RestoreVolume(ctx, id, from, replace)
	return err
}

// RestoreVolume is like FillVolume, and also returns a warning about files that the node did not
// restore, or "".
func (c *Client) RestoreVolume(ctx context.Context, id cluster.ID, from io.Reader, replace bool) (warning string, err error) {
	q := Query{}.withFlag("replace", replace)
	body := &detachableReader{reader: from}
	defer body.detach()
	var result struct{ Warning string }
	_, err = c.Put(ctx, VolumeDataWrite.URL(id.String()), q, body, &result)
	return result.Warning, err
}

// detachableReader shields the caller's reader from a transport that keeps reading after an early
// response.
type detachableReader struct {
	mu     sync.Mutex // guards reader, and is held during reads
	reader io.Reader  // nil once detached
}

// Read reads from the underlying reader, and fails once it is detached.
func (d *detachableReader) Read(p []byte) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.reader == nil {
		return 0, io.ErrClosedPipe
	}
	return d.reader.Read(p)
}

// detach waits for a read in progress and blocks further reads.
func (d *detachableReader) detach() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.reader = nil
}

// MakeVolume has the node create a volume, or adopt the directory at its HostPath, and returns it
// with HostPath and CapacityBytes. It is idempotent. A volume in the ready state is only looked up,
// and fails with CodeNotFound if the node lacks it.
func (c *Client) MakeVolume(ctx context.Context, node cluster.ID, v cluster.Volume) (made cluster.Volume, err error) {
	_, err = c.Put(ctx, NodeVolumeMake.URL(v.ID.String()), Query{}.with("node_id", node.String()), v, &made)
	return made, err
}

// RemoveVolume has the node delete a volume and its data; a registered directory is kept. It fails
// while a task uses the volume. A missing volume is not an error.
func (c *Client) RemoveVolume(ctx context.Context, node, id cluster.ID) error {
	return c.remove(ctx, NodeVolumeRemove.URL(id.String()), Query{}.with("node_id", node.String()))
}
