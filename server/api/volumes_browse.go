// This file defines the routes that list a volume's directories and read its files.

package api

import (
	"context"
	"io"
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
)

// These routes read ?path in a volume, whether or not tasks use it. They pause no task, and follow no
// symbolic link out of the volume. Servers and nodes up to 0.4.0 lack them.
var (
	// VolumeDirRead returns a [filetree.Directory] that starts at the entry ?offset.
	VolumeDirRead = Route{Method: "GET", Path: "/v1/client/volume-files/{volume}/directory", Needs: ReadFS, Kind: OnNode, Global: true}
	// VolumeFileRead returns the content of a regular file, as an attachment.
	VolumeFileRead = Route{Method: "GET", Path: "/v1/client/volume-files/{volume}/file", Needs: ReadFS, Kind: OnNode, Global: true}
)

const featureVolumeFiles = "browsing the files of a volume"

// VolumeDirectory lists a directory of a volume, without its first offset entries.
func (c *Client) VolumeDirectory(ctx context.Context, id cluster.ID, path string, offset int) (filetree.Directory, error) {
	q := Query{}.with("path", path).with("offset", strconv.Itoa(offset))
	out, _, err := read[filetree.Directory](ctx, c, VolumeDirRead.URL(id.String()), q)
	return out, explainMissingRoute(err, featureVolumeFiles)
}

// VolumeFile streams a regular file of a volume. A task may change it meanwhile. The caller closes it.
func (c *Client) VolumeFile(ctx context.Context, id cluster.ID, path string) (io.ReadCloser, error) {
	body, err := c.Stream(ctx, VolumeFileRead.URL(id.String()), Query{}.with("path", path))
	return body, explainMissingRoute(err, featureVolumeFiles)
}
