// This file implements the disk usage and pruning of a node's images and build cache.

package api

import (
	"context"
	"strconv"

	"github.com/cluster/cluster/cluster"
)

// The routes of a node's image storage, which all namespaces share. ?node_id selects the node.
var (
	ImageUsageRead = Route{Method: "GET", Path: "/v1/client/image-usage", Needs: ReadNode, Kind: OnNode, Global: true}
	// ImagePrune removes the data of replaced and removed images. With ?all=true, it also removes
	// the rest of the build cache, and the unpacked images that no task uses.
	ImagePrune = Route{Method: "PUT", Path: "/v1/client/image-prune", Needs: WriteNode, Kind: OnNode, Global: true}
)

// ImageUsage is the disk space that images take on a node, in bytes. It excludes Docker Engine's.
type ImageUsage struct {
	Stored       int64 // the compressed layers of pushed and built images
	Unreferenced int64 // such layers that no image has any more
	Unpacked     int64 // the images of the built-in runtime, and the base images of builds
	BuildCache   int64
	DiskFree     int64
}

// Total returns the bytes in use.
func (u ImageUsage) Total() int64 { return u.Stored + u.Unreferenced + u.Unpacked + u.BuildCache }

// ImagePruneResponse is the result of ImagePrune.
type ImagePruneResponse struct {
	Reclaimed int64 // bytes
}

// ImageUsage returns the disk space that images take on a node.
func (c *Client) ImageUsage(ctx context.Context, node cluster.ID) (ImageUsage, error) {
	out, _, err := read[ImageUsage](ctx, c, ImageUsageRead.Path, Query{}.with("node_id", node.String()))
	return out, explainMissingRoute(err, "image usage reports")
}

// PruneImages removes unused image data from a node; see ImagePrune.
func (c *Client) PruneImages(ctx context.Context, node cluster.ID, all bool) (out ImagePruneResponse, err error) {
	_, err = c.Put(ctx, ImagePrune.Path, Query{}.with("node_id", node.String()).with("all", strconv.FormatBool(all)), nil, &out)
	return out, explainMissingRoute(err, "image pruning")
}
