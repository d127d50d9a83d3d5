package api

import (
	"context"
	"io"
	"net/url"
	"slices"
	"strconv"

	"github.com/cluster/cluster/cluster"
)

// The routes of pushed images; see cluster.PushedImage. Callers that may submit jobs in a namespace
// may push images to it.
var (
	ImagesList  = Route{Method: "GET", Path: "/v1/images", Needs: ReadJob}
	ImagePush   = Route{Method: "PUT", Path: "/v1/image/{image}", Needs: SubmitJob, Kind: Write}
	ImageDelete = Route{Method: "DELETE", Path: "/v1/image/{image}", Needs: SubmitJob, Kind: Write}
	// ImagePartWrite uploads a chunk of a part. ?node_id is the holder, ?from the chunk's offset,
	// and ?size the part's size.
	ImagePartWrite = Route{Method: "PUT", Path: "/v1/client/image/{part}", Needs: SubmitJob, Kind: OnNode}
	// ImagePartRead returns the part ?digest of an image from the node ?node_id, compressed with zstd.
	ImagePartRead = Route{Method: "GET", Path: "/v1/client/image-content/{image}", Needs: SubmitJob, Kind: OnNode}
	// NodeImageParts tells a server how much of an image's parts a node has.
	NodeImageParts = Route{Method: "PUT", Path: "/v1/client/images", Needs: ActAsServer, Kind: OnNode, Global: true}
)

// The routes that a node calls for itself.
var (
	SelfImages    = Route{Method: "GET", Path: "/v1/internal/node/{node}/images", Needs: ActAsNode, Global: true}              // the images that it must store
	SelfImageNote = Route{Method: "PUT", Path: "/v1/internal/node/{node}/images", Needs: ActAsNode, Kind: Write, Global: true} // whether it has one completely
	SelfImage     = Route{Method: "GET", Path: "/v1/internal/node/{node}/image", Needs: ActAsNode, Global: true}               // resolves a name
	SelfImageUse  = Route{Method: "GET", Path: "/v1/internal/node/{node}/image-use", Needs: ActAsNode, Global: true}           // checks another node's access
	SelfImageLike = Route{Method: "GET", Path: "/v1/internal/node/{node}/image-like", Needs: ActAsNode, Global: true}          // lists similar names
)

func imageRoutes() []Route {
	return []Route{ImagesList, ImagePush, ImageDelete, ImagePartWrite, ImagePartRead, ImageResolve, ImageBuildCreate, ImageBuildRead, ImageBuildDelete, ImageBuildAttach,
		ImageUsageRead, ImagePrune, NodeImageParts, SelfImages, SelfImageNote, SelfImage, SelfImageUse, SelfImageLike,
		NodeStandbyImages, SelfServiceImage, RegistriesList, RegistryLogin, RegistryLogout, SelfRegistryLogin, NodeRegistryCheck}
}

// MaxImagePiece limits a chunk's uncompressed size in bytes, and roughly its compressed size.
const MaxImagePiece = 8 << 20

// ImagePushRequest describes the image to push.
type ImagePushRequest struct {
	Image  cluster.PushedImage // its namespace is the request's
	NodeID cluster.ID          // from an earlier response, or zero
}

// ImagePushResponse reports the missing parts, or the stored image.
type ImagePushResponse struct {
	Image    *cluster.PushedImage // nil while parts are missing
	NodeID   cluster.ID           // the node that receives the parts
	NodeName string
	Have     []int64  // bytes received of each part
	Older    []string `json:",omitempty"` // jobs that keep running the previous image until they restart
	Removed  string   `json:",omitempty"` // the unused tag that has made room for this one
}

// SelfImagesResponse lists the images that a node must store.
type SelfImagesResponse struct {
	Epoch  uint64 `json:",omitzero"` // indexes of different epochs are not comparable
	Index  uint64
	Images []cluster.PushedImage
}

// SelfImageRequest reports whether a node has a complete copy of an image.
type SelfImageRequest struct {
	Namespace, Name, ID string
	Whole               bool
}

// SelfImageUseResponse reports whether a node may read a namespace's images.
type SelfImageUseResponse struct{ May bool }

// Images lists the pushed images of one namespace or all.
func (c *Client) Images(ctx context.Context, q Query) ([]cluster.PushedImage, Meta, error) {
	return read[[]cluster.PushedImage](ctx, c, ImagesList.Path, q)
}

// ImageListStub is a pushed image as ImagesList returns it.
type ImageListStub struct {
	cluster.PushedImage
	DownHolders []cluster.ID `json:",omitempty"` // holders that are down; older servers report none
}

// Available reports whether a live node has the whole image.
func (i *ImageListStub) Available() bool {
	return slices.ContainsFunc(i.Holders, func(h cluster.ImageHolder) bool { return h.Whole && !slices.Contains(i.DownHolders, h.NodeID) })
}

// ImageList is Images with the status of the holders.
func (c *Client) ImageList(ctx context.Context, q Query) ([]ImageListStub, Meta, error) {
	return read[[]ImageListStub](ctx, c, ImagesList.Path, q)
}

// ReadImagePart streams a compressed part of the image from one of its holders.
func (c *Client) ReadImagePart(ctx context.Context, image *cluster.PushedImage, node cluster.ID, part cluster.ImagePart) (io.ReadCloser, error) {
	q := Query{Namespace: image.Namespace, Params: url.Values{"node_id": {node.String()}, "digest": {part.Digest}}}
	return c.Stream(ctx, ImagePartRead.URL(image.Name), q)
}

// PushImage records an image, or reports its missing parts. Upload those with PushImagePart and
// call it again.
func (c *Client) PushImage(ctx context.Context, namespace string, req ImagePushRequest) (*ImagePushResponse, error) {
	return put[ImagePushResponse](ctx, c, ImagePush.URL(req.Image.Name), Query{Namespace: namespace}, req)
}

// PushImagePart uploads a part's content from the given offset as zstd frames, and returns how many
// bytes the node has. It is idempotent.
func (c *Client) PushImagePart(ctx context.Context, namespace string, node cluster.ID, part cluster.ImagePart, from int64, piece io.Reader) (have int64, err error) {
	q := Query{Namespace: namespace, Params: url.Values{"node_id": {node.String()}, "from": {strconv.FormatInt(from, 10)}, "size": {strconv.FormatInt(part.Size, 10)}}}
	_, err = c.Put(ctx, ImagePartWrite.URL(part.Digest), q, piece, &have)
	return have, err
}

// DeleteImage removes a pushed image. Running tasks continue, but no new task can use it. An image
// that a job uses requires force.
func (c *Client) DeleteImage(ctx context.Context, namespace, name string, force bool) error {
	q := Query{Namespace: namespace}.withFlag("force", force)
	return c.remove(ctx, ImageDelete.URL(name), q)
}

// OwnImages returns the images that the calling node must store. It blocks until they may have
// changed after q.Index. Pass that index's epoch in the epoch parameter.
func (c *Client) OwnImages(ctx context.Context, node cluster.ID, q Query) (*SelfImagesResponse, error) {
	out, _, err := read[*SelfImagesResponse](ctx, c, SelfImages.URL(node.String()), q)
	return out, err
}

// NoteImage reports whether the calling node has a complete copy of an image.
func (c *Client) NoteImage(ctx context.Context, node cluster.ID, req SelfImageRequest) error {
	return c.write(ctx, SelfImageNote.URL(node.String()), Query{}, req)
}

// ImageFor resolves a fully qualified image name for the calling node's tasks. It returns nil if no
// such image was pushed.
func (c *Client) ImageFor(ctx context.Context, node cluster.ID, namespace, name string) (*cluster.PushedImage, error) {
	out, _, err := read[*cluster.PushedImage](ctx, c, SelfImage.URL(node.String()), Query{Params: url.Values{"of": {namespace}, "image": {name}}})
	return out, err
}

// ImagesLike lists pushed images whose names resemble a fully qualified name; see
// cluster.ImagesLike.
func (c *Client) ImagesLike(ctx context.Context, node cluster.ID, namespace, name string) ([]string, error) {
	out, _, err := read[[]string](ctx, c, SelfImageLike.URL(node.String()), Query{Params: url.Values{"of": {namespace}, "image": {name}}})
	return out, err
}

// MayHaveImages asks, as node, whether the other node may read a namespace's images.
func (c *Client) MayHaveImages(ctx context.Context, node, other cluster.ID, namespace string) (bool, error) {
	out, _, err := read[SelfImageUseResponse](ctx, c, SelfImageUse.URL(node.String()), Query{Params: url.Values{"of": {namespace}, "for": {other.String()}}})
	return out.May, err
}
