package scheduler

import (
	"bytes"
	"crypto/sha256"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// imageHolderGrace is how long a node that is down counts as one that keeps its images: most come back, and copying takes time.
const imageHolderGrace = 5 * time.Minute

// ImageHomes are the nodes that can keep a pushed image now, the best first. Images of one repository have the same order, so that their layers are in few
// places, and it changes little when nodes come and go.
func ImageHomes(image *cluster.PushedImage, nodes []*cluster.Node) []*cluster.Node {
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

// ImageHolders are the nodes that are to keep a pushed image from now on: as many as there should be, each of those that have it before others. A node that
// has been away for long is replaced once another has the image; one that comes back later has a copy too many, and forgets it.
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
	if len(whole) == 0 { // nobody could copy it: it is lost only if those that are away do not come back
		return slices.Concat(coming, away)
	}
	next := slices.Concat(whole, coming)
	for _, n := range ImageHomes(image, nodes) {
		if len(next) >= cluster.ImageCopies {
			break
		}
		if !slices.ContainsFunc(next, func(h cluster.ImageHolder) bool { return h.NodeID == n.ID }) {
			next = append(next, cluster.ImageHolder{NodeID: n.ID})
		}
	}
	return slices.Concat(next, away)
}
