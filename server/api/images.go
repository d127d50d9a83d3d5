package api

import (
	"context"
	"io"
	"net/url"
	"slices"
	"strconv"

	"github.com/cluster/cluster/cluster"
)

// The routes of images that people give the cluster, see cluster.PushedImage. Who may run a job in a namespace may give it images.
var (
	ImagesList  = Route{Method: "GET", Path: "/v1/images", Needs: ReadJob}
	ImagePush   = Route{Method: "PUT", Path: "/v1/image/{image}", Needs: SubmitJob, Kind: Write}
	ImageDelete = Route{Method: "DELETE", Path: "/v1/image/{image}", Needs: SubmitJob, Kind: Write}
	// ImagePartWrite takes a piece of a part: ?node_id says who keeps it, ?from where the piece begins, and ?size how large the whole is.
	ImagePartWrite = Route{Method: "PUT", Path: "/v1/client/image/{part}", Needs: SubmitJob, Kind: OnNode}
	// ImagePartRead returns the part ?digest of an image from the node ?node_id, compressed with zstd.
	ImagePartRead = Route{Method: "GET", Path: "/v1/client/image-content/{image}", Needs: SubmitJob, Kind: OnNode}
	// NodeImageParts tells a server how much of an image's parts a node has.
	NodeImageParts = Route{Method: "PUT", Path: "/v1/client/images", Needs: ActAsServer, Kind: OnNode, Global: true}
)

// The routes that a node calls for itself.
var (
	SelfImages    = Route{Method: "GET", Path: "/v1/internal/node/{node}/images", Needs: ActAsNode, Global: true}              // which it is to keep
	SelfImageNote = Route{Method: "PUT", Path: "/v1/internal/node/{node}/images", Needs: ActAsNode, Kind: Write, Global: true} // what it has of one
	SelfImage     = Route{Method: "GET", Path: "/v1/internal/node/{node}/image", Needs: ActAsNode, Global: true}               // what a name means
	SelfImageUse  = Route{Method: "GET", Path: "/v1/internal/node/{node}/image-use", Needs: ActAsNode, Global: true}           // may another have it?
	SelfImageLike = Route{Method: "GET", Path: "/v1/internal/node/{node}/image-like", Needs: ActAsNode, Global: true}          // what a name may be meant for
)

func imageRoutes() []Route {
	return []Route{ImagesList, ImagePush, ImageDelete, ImagePartWrite, ImagePartRead, NodeImageParts, SelfImages, SelfImageNote, SelfImage, SelfImageUse, SelfImageLike}
}

// MaxImagePiece is how many bytes of content a piece may have, unpacked, and about as many packed.
const MaxImagePiece = 8 << 20

// ImagePushRequest says what is to be pushed.
type ImagePushRequest struct {
	Image  cluster.PushedImage // its namespace is the request's
	NodeID cluster.ID          // that an earlier answer named; zero: none did
}

// ImagePushResponse says what is missing, or that nothing is.
type ImagePushResponse struct {
	Image    *cluster.PushedImage // as it is kept from now on; nil while parts are missing
	NodeID   cluster.ID           // who takes the parts
	NodeName string
	Have     []int64  // how much of each part's content is there
	Older    []string `json:",omitempty"` // jobs that run with what the name meant before, and go on with it until they are restarted
}

// SelfImagesResponse is what a node is to keep.
type SelfImagesResponse struct {
	Epoch  uint64 `json:",omitzero"` // of the state: indexes of two epochs cannot be compared
	Index  uint64
	Images []cluster.PushedImage
}

// SelfImageRequest is what a node has of an image that it is to keep.
type SelfImageRequest struct {
	Namespace, Name, ID string
	Whole               bool
}

// SelfImageUseResponse says whether a node may have the images of a namespace.
type SelfImageUseResponse struct{ May bool }

// Images lists what was pushed for a namespace, or for all.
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

// PushImage gives the cluster an image, or learns what is missing of it: send that with PushImagePart, and call it again.
func (c *Client) PushImage(ctx context.Context, namespace string, req ImagePushRequest) (*ImagePushResponse, error) {
	var out ImagePushResponse
	_, err := c.Put(ctx, ImagePush.URL(req.Image.Name), Query{Namespace: namespace}, req, &out)
	return &out, err
}

// PushImagePart sends a piece of a part, the content from that byte on as frames of zstd, and returns how much is there then. The same piece again does no harm.
func (c *Client) PushImagePart(ctx context.Context, namespace string, node cluster.ID, part cluster.ImagePart, from int64, piece io.Reader) (have int64, err error) {
	q := Query{Namespace: namespace, Params: url.Values{"node_id": {node.String()}, "from": {strconv.FormatInt(from, 10)}, "size": {strconv.FormatInt(part.Size, 10)}}}
	_, err = c.Put(ctx, ImagePartWrite.URL(part.Digest), q, piece, &have)
	return have, err
}

// DeleteImage forgets a pushed image. What runs goes on, and nothing new starts with it: one that a job names is refused unless force is set.
func (c *Client) DeleteImage(ctx context.Context, namespace, name string, force bool) error {
	q := Query{Namespace: namespace}
	if force {
		q = q.with("force", "true")
	}
	_, err := c.Delete(ctx, ImageDelete.URL(name), q, nil)
	return err
}

// OwnImages are those that the calling node is to keep. It blocks until that may have changed after q.Index. The parameter epoch is that of the answer which q.Index is from.
func (c *Client) OwnImages(ctx context.Context, node cluster.ID, q Query) (*SelfImagesResponse, error) {
	out, _, err := read[*SelfImagesResponse](ctx, c, SelfImages.URL(node.String()), q)
	return out, err
}

// NoteImage says for the calling node what it has of an image.
func (c *Client) NoteImage(ctx context.Context, node cluster.ID, req SelfImageRequest) error {
	_, err := c.Put(ctx, SelfImageNote.URL(node.String()), Query{}, req, nil)
	return err
}

// ImageFor is what jobs of a namespace on the calling node mean by a complete name; nil if nobody pushed such an image.
func (c *Client) ImageFor(ctx context.Context, node cluster.ID, namespace, name string) (*cluster.PushedImage, error) {
	out, _, err := read[*cluster.PushedImage](ctx, c, SelfImage.URL(node.String()), Query{Params: url.Values{"of": {namespace}, "image": {name}}})
	return out, err
}

// ImagesLike are those that jobs of a namespace on the calling node may mean by a complete name that nobody pushed, see cluster.ImagesLike.
func (c *Client) ImagesLike(ctx context.Context, node cluster.ID, namespace, name string) ([]string, error) {
	out, _, err := read[[]string](ctx, c, SelfImageLike.URL(node.String()), Query{Params: url.Values{"of": {namespace}, "image": {name}}})
	return out, err
}

// MayHaveImages asks for the calling node whether another may have the images of a namespace.
func (c *Client) MayHaveImages(ctx context.Context, node, other cluster.ID, namespace string) (bool, error) {
	out, _, err := read[SelfImageUseResponse](ctx, c, SelfImageUse.URL(node.String()), Query{Params: url.Values{"of": {namespace}, "for": {other.String()}}})
	return out.May, err
}
