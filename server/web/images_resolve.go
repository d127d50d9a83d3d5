// This file selects the node that resolves an image name.

package web

import (
	"cmp"

	"github.com/cluster/cluster/cluster"
)

// nodeOfImageName returns the requested node, or for a pushed image a node that stores it: other
// nodes may not read it before they run an allocation of the namespace.
func (h *apiHandler) nodeOfImageName(r *request) (cluster.ID, error) {
	name := r.query.Get("image")
	if r.namespace != cmp.Or(r.query.Get("namespace"), cluster.DefaultNamespace) || r.namespace == cluster.AllNamespaces {
		return cluster.ID{}, cluster.Errorf(cluster.CodeInvalid, "resolve image %.400q: specify one namespace with ?namespace=", name)
	}
	sn := h.Core.Snapshot()
	image, err := sn.Image(r.namespace, cluster.QualifyImageName(name))
	if err != nil {
		return cluster.ID{}, err
	}
	if image == nil {
		node, err := h.nodeOfQuery(r)
		if err != nil {
			return node, err
		}
		return node, h.attachRegistryLogin(r, sn, node, name)
	}
	for _, holder := range image.Holders {
		if n := sn.Node(holder.NodeID); holder.Whole && n != nil && n.Alive() {
			return n.ID, nil
		}
	}
	return cluster.ID{}, cluster.Errorf(cluster.CodeUnavailable, "resolve image %q: it was pushed, but no live node has it: start a node that `cluster image list` names, or push it again", name)
}
