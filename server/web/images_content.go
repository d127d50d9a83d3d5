// This file implements reading the content of pushed images from their holders.

package web

import (
	"cmp"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// downHolders returns the image's holders that are down, disconnected or no longer known.
func downHolders(sn *state.Snapshot, image *cluster.PushedImage) (down []cluster.ID) {
	for _, holder := range image.Holders {
		if n := sn.Node(holder.NodeID); n == nil || !n.Alive() {
			down = append(down, holder.NodeID)
		}
	}
	return down
}

// nodeOfImagePart returns the node to read a part from. The caller was authorized for the image in
// the path, so the digest must be one of that image's.
func (h *apiHandler) nodeOfImagePart(r *request) (cluster.ID, error) {
	if r.namespace != cmp.Or(r.query.Get("namespace"), cluster.DefaultNamespace) || r.namespace == cluster.AllNamespaces {
		return cluster.ID{}, cluster.Errorf(cluster.CodeInvalid, "read image %.400q: specify one namespace with ?namespace=", r.arg)
	}
	image, err := h.Core.Snapshot().Image(r.namespace, r.arg)
	if err != nil {
		return cluster.ID{}, err
	}
	if image == nil || !slices.ContainsFunc(image.Parts, func(p cluster.ImagePart) bool { return p.Digest == r.query.Get("digest") }) {
		return cluster.ID{}, cluster.Errorf(cluster.CodeNotFound, "read image %.400q: no pushed image of that name has the part %.80q; it may have been replaced or removed",
			r.arg, r.query.Get("digest"))
	}
	return h.nodeOfQuery(r)
}
