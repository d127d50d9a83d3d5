// This file defines the routes that list and change the files in a volume.

package api

import (
	"context"
	"io"
	"net/url"
	"strconv"

	"github.com/cluster/cluster/cluster"
)

// VolumeFilesWrite extracts a tar archive over a volume's content. The state determines the node.
var VolumeFilesWrite = Route{Method: "PUT", Path: "/v1/client/volume/{volume}/files", Needs: WriteVolume, Kind: OnNode, Global: true}

// The routes of `cluster compose up --reseed`, which servers and nodes up to 0.3.0 lack. Those would
// take any path below /v1/client/volume/ for NodeVolumeMake.
var (
	// VolumeFilesList lists a volume's files, or the digests of those in Names.
	VolumeFilesList = Route{Method: "PUT", Path: "/v1/client/volume-files/{volume}/listing", Needs: WriteVolume, Kind: OnNode, Global: true}
	// VolumeFilesPatch removes, replaces and changes the owners of files. Its body is a JSON object that
	// names them, and then a backup stream with the new ones.
	VolumeFilesPatch = Route{Method: "PUT", Path: "/v1/client/volume-files/{volume}/patch", Needs: WriteVolume, Kind: OnNode, Global: true}
)

// CopyToVolume extracts an uncompressed tar archive over the content of a dynamic volume, like
// `docker cp`, also while tasks use it. Other files stay, and existing regular files are rewritten
// in place. An entry "./" sets the mode and owner of the volume's top directory. A truncated archive
// changes nothing. archive is not read after CopyToVolume returns.
func (c *Client) CopyToVolume(ctx context.Context, namespace string, id cluster.ID, archive io.Reader) error {
	body := &detachableReader{reader: archive}
	defer body.detach()
	return c.write(ctx, VolumeFilesWrite.URL(id.String()), Query{Namespace: namespace}, body)
}

// HeldLock identifies a variable's lock that the sender of an upload to a volume holds. Servers after
// 0.4.0 abort the upload if the variable changes, as it does when the lock expires.
type HeldLock struct {
	Path  string // of the variable, in the request's namespace; "" for no lock
	Index uint64 // its ModifyIndex
}

// Params returns the query parameters for the upload. They are never nil.
func (l HeldLock) Params() url.Values {
	if l.Path == "" {
		return url.Values{}
	}
	return url.Values{"lock": {l.Path}, "lock_index": {strconv.FormatUint(l.Index, 10)}}
}
