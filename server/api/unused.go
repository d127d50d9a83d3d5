// This file declares the routes of `cluster prune`.

package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes that report what can be pruned.
var (
	UnusedList = Route{Method: "GET", Path: "/v1/unused", Needs: ReadJob}
	// VolumeSizeRead measures a local volume, an anonymous volume or an old copy on the node ?node_id.
	VolumeSizeRead = Route{Method: "GET", Path: "/v1/client/volume-size/{id}", Needs: ReadVolume, Kind: OnNode}
)

func unusedRoutes() []Route { return []Route{UnusedList, VolumeSizeRead} }

// UnusedKind is the kind of an Unused object.
type UnusedKind string

// The kinds of unused objects.
const (
	UnusedImage           UnusedKind = "image"
	UnusedVolume          UnusedKind = "volume"
	UnusedAnonymousVolume UnusedKind = "anonymous-volume"
	UnusedOldCopy         UnusedKind = "old-copy"
	UnusedProject         UnusedKind = "project-record" // Name has the prefix "kube." for Kubernetes manifests
)

// Unused is an object that no job or project uses.
type Unused struct {
	Kind            UnusedKind
	Namespace, Name string
	// ID and the node are set for volumes and old copies.
	ID       cluster.ID `json:",omitzero"`
	NodeID   cluster.ID `json:",omitzero"`
	NodeName string     `json:",omitempty"`
	PushTime int64      `json:",omitempty"` // of an image, in unix nanoseconds
	// Size is in bytes, or nil if it is unknown; see Client.VolumeSize. An image's is uncompressed, and
	// includes the layers that it shares. A replicated volume's is that of one replica.
	Size *int64
	// Requires has the kinds of the listed objects that must be removed before a project's record.
	Requires []UnusedKind `json:",omitempty"`
	// Forbidden is set if the caller may not prune the object.
	Forbidden bool `json:",omitempty"`
}

// Unused lists the unused objects of one namespace or all, as far as the caller may read them.
func (c *Client) Unused(ctx context.Context, q Query) ([]Unused, Meta, error) {
	all, meta, err := read[[]Unused](ctx, c, UnusedList.Path, q)
	return all, meta, explainMissingRoute(err, "`cluster prune`")
}

// VolumeSize returns the disk space that a volume's files take on a node, in bytes; see VolumeSizeRead.
func (c *Client) VolumeSize(ctx context.Context, namespace string, node, id cluster.ID) (int64, error) {
	size, _, err := read[int64](ctx, c, VolumeSizeRead.URL(id.String()), Query{Namespace: namespace}.with("node_id", node.String()))
	return size, explainMissingRoute(err, "volume sizes")
}
