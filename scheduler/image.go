// This file chooses the nodes that store pushed images.

package scheduler

import (
	"bytes"
	"crypto/sha256"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// imageHolderGrace is how long a down node still counts as a holder of its images. Most nodes
// return, and copying takes time.
const imageHolderGrace = 5 * time.Minute

// ImageCandidates returns the nodes that can store a pushed image now, best first. All images of a
// repository get the same order, which keeps their layers on few nodes. The order changes little
// when nodes join or leave.
func ImageCandidates(image *cluster.PushedImage, nodes []*cluster.Node) []*cluster.Node {
	rank := map[cluster.ID][sha256.Size]byte{}
	var able []*cluster.Node
	for _, n := range nodes {
		if n.Status == cluster.NodeStatusReady && n.Attributes[cluster.AttributeImages] != "" && n.DrainStrategy == nil {
			able = append(able, n)
			rank[n.ID] = sha256.Sum256([]byte(n.ID.String() + "\x00" + image.Namespace + "\x00" + image.Repository()))
		}
	}
	slices.SortFunc(able, func(a, b *cluster.Node) int {
		x, y := rank[a.ID], rank[b.ID]
		return bytes.Compare(x[:], y[:])
	})
	return able
}

// ImageHolders returns the nodes that should store a pushed image, preferring those that have it. A
// node that has been down for long is replaced once another has the image. If it returns later, it
// deletes its surplus copy.
func ImageHolders(image *cluster.PushedImage, nodes []*cluster.Node, now time.Time) []cluster.ImageHolder {
	byID := map[cluster.ID]*cluster.Node{}
	for _, n := range nodes {
		byID[n.ID] = n
	}
	var whole, coming, away []cluster.ImageHolder
	for _, h := range image.Holders {
		n := byID[h.NodeID]
		switch {
		case n == nil:
		case n.Status == cluster.NodeStatusDown && now.Sub(time.Unix(n.StatusUpdatedAt, 0)) > imageHolderGrace:
			if h.Whole {
				away = append(away, h)
			}
		case h.Whole:
			whole = append(whole, h)
		default:
			coming = append(coming, h)
		}
	}
	if len(whole) >= cluster.ImageCopies {
		return whole[:cluster.ImageCopies]
	}
	if len(whole) == 0 { // there is no source to copy from; the image survives only if a down node returns
		return slices.Concat(coming, away)
	}
	next := slices.Concat(whole, coming)
	for _, n := range ImageCandidates(image, nodes) {
		if len(next) >= cluster.ImageCopies {
			break
		}
		if !slices.ContainsFunc(next, func(h cluster.ImageHolder) bool { return h.NodeID == n.ID }) {
			next = append(next, cluster.ImageHolder{NodeID: n.ID})
		}
	}
	return slices.Concat(next, away)
}
