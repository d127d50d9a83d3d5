// This file finds allocations on other nodes that the scheduler counts as fine, but that need the lost
// node: for an image, for their storage, or for the quorum.

package impact

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/state"
)

// imagesBySoleHolder returns the pushed images that only one live node stores completely.
func imagesBySoleHolder(sn *state.Snapshot) map[cluster.ID][]*cluster.PushedImage {
	all := map[cluster.ID][]*cluster.PushedImage{}
	for image := range sn.Images(cluster.AllNamespaces) {
		if holders := lists.Filter(image.Holders, func(h cluster.ImageHolder) bool { return h.Whole && isAlive(sn, h.NodeID) }); len(holders) == 1 {
			all[holders[0].NodeID] = append(all[holders[0].NodeID], image)
		}
	}
	return all
}

// whyImageIsMissing explains a replacement whose node cannot get a pushed image, or returns nil. A
// drained node still serves its images.
func (s *scenario) whyImageIsMissing(next *cluster.Allocation) *explanation {
	for _, image := range s.soleImages[s.id] {
		if s.drain || !usesImage(next, image) {
			continue
		}
		hasCopy := slices.ContainsFunc(slices.Collect(s.Snapshot.AllocsByNode(next.NodeID)), func(a *cluster.Allocation) bool {
			return isRunning(s.Snapshot, a) && a.CreateTime >= image.PushTime && usesImage(a, image)
		})
		if !hasCopy {
			return &explanation{fmt.Sprintf("its image %q is stored only on this node", image.ShortName()),
				"Check that another node can store images, and wait for its copy", "cluster image list"}
		}
	}
	return nil
}

func usesImage(a *cluster.Allocation, image *cluster.PushedImage) bool {
	return image.UsedBy(&cluster.Job{Namespace: a.Namespace(), TaskGroups: []cluster.TaskGroup{*a.Group()}})
}

// whyStalled explains an allocation on another node that stops working all the same, or returns nil.
func (s *scenario) whyStalled(a *cluster.Allocation) *explanation {
	if s.drain {
		return nil
	}
	if d := a.Group().Disconnect; s.leaderless && d != nil && d.StopOnClientAfter > 0 {
		return &explanation{reason: "the servers lose their quorum, so its node stops it after its stop_on_client_after", remedy: noQuorum.remedy}
	}
	if len(a.Group().Volumes) == 0 {
		return nil
	}
	for _, name := range volumeNames(a) {
		v := s.managedVolumes[volumeName{a.Namespace(), name}]
		if _, configured := s.Snapshot.Node(a.NodeID).HostVolume(name); configured || v == nil {
			continue
		}
		if why := s.whyVolumeStalls(v, a.NodeID); why != nil {
			return why
		}
	}
	return nil
}

// whyVolumeStalls explains why another node can no longer use a replicated or shared volume, or returns nil.
func (s *scenario) whyVolumeStalls(v *cluster.Volume, user cluster.ID) *explanation {
	if r := v.Replication; r != nil {
		switch lost := r.On(s.id); {
		case r.DependsOn(s.id):
			return onlyReplica(v)
		case s.leaderless && lost != nil && lost.State == cluster.ReplicaCurrent: // the primary must exclude it in Raft
			return &explanation{reason: fmt.Sprintf("the servers lose their quorum, so its volume %q cannot continue without the replica on this node", v.Name),
				remedy: noQuorum.remedy}
		}
		return nil
	}
	if s.serves(v.Share) {
		return &explanation{reason: fmt.Sprintf("this node is the file server of its volume %q", v.Name), remedy: "Replicate the volume instead, or use another file server"}
	}
	if after, expires := v.ReleaseAfter(v.Sharing.ClaimOf(user)); s.leaderless && expires && after > 0 {
		return &explanation{reason: fmt.Sprintf("the servers lose their quorum, so its claim on the shared volume %q expires", v.Name), remedy: noQuorum.remedy}
	}
	return nil
}

// serves reports whether the share's server is the node, by its name or its main address.
func (s *scenario) serves(share *cluster.Share) bool {
	names := []string{s.name}
	if address := s.Members[s.id].Address; address.IsValid() {
		names = append(names, address.String())
	}
	return share.Server != "" && slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(name, share.Server) })
}
