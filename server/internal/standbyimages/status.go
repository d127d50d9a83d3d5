// This file decides which nodes may get a service's image, where from, and how long they keep it.

package standbyimages

import (
	"cmp"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// Status returns the status of an image on a node. Only Need depends on the task and the image name.
func (v *View) Status(node cluster.ID, image api.ServiceImage) api.ServiceImageStatus {
	status := api.ServiceImageStatus{Need: api.ImageUnused}
	job := v.sn.Job(image.Namespace, image.JobID)
	if job == nil || job.IsBatch() {
		return status
	}
	if g := job.Group(image.Group); job.Stop || g != nil && g.Count == 0 {
		if imageOf(g, image.Task) == image.Image {
			status.Need = api.ImageStopped
		}
		return status
	}
	var allocs []*cluster.Allocation // of the group
	for a := range v.sn.AllocsByJob(job.Namespace, job.ID) {
		status.Allowed = status.Allowed || a.NodeID == node && !a.Terminal()
		if a.TaskGroup == image.Group && a.Group() != nil {
			allocs = append(allocs, a)
		}
	}
	status.Need = v.need(job.Group(image.Group), allocs, image)
	assigned := map[cluster.ID][]api.StandbyImage{}
	v.assign(job, assigned)
	for _, standby := range assigned[node] {
		status.Allowed = status.Allowed || standby.Group == image.Group
		if standby.ServiceImage == image {
			status.Need = api.ImageRequired
		}
	}
	if status.Allowed && len(allocs) > 0 {
		status.Holders = v.holders(allocs, node)
	}
	return status
}

// need returns the need for a copy on a node that is not the standby node. g may be nil.
func (v *View) need(g *cluster.TaskGroup, allocs []*cluster.Allocation, image api.ServiceImage) api.ImageNeed {
	if g == nil {
		return api.ImageUnused
	}
	running, current, recent := 0, imageOf(g, image.Task) == image.Image, false
	for _, a := range allocs {
		uses := imageOf(a.Group(), image.Task) == image.Image
		if recent = recent || uses; v.isLive(a) && a.ClientStatus == cluster.ClientRunning {
			running, current = running+1, current || uses
		}
	}
	switch {
	case running < g.Count && (current || recent):
		return api.ImageRequired
	case current:
		return api.ImageSpare
	}
	return api.ImageUnused
}

// maxHoldersPerKind limits how many running, former and standby nodes a node asks for an image.
const maxHoldersPerKind = 4

// holders returns the nodes that may have the images of a group's allocations, which it sorts. After
// a node loss nothing is assigned, so it includes the nodes that were likely to be chosen.
func (v *View) holders(allocs []*cluster.Allocation, except cluster.ID) (all []cluster.ID) {
	isNew := func(n *cluster.Node) bool { return takesPart(n) && n.ID != except && !slices.Contains(all, n.ID) }
	addNodesOf := func(match func(*cluster.Allocation) bool) {
		limit := len(all) + maxHoldersPerKind
		for _, a := range allocs {
			if len(all) < limit && match(a) && isNew(v.sn.Node(a.NodeID)) {
				all = append(all, a.NodeID)
			}
		}
	}
	lists.SortStable(allocs, func(a, b *cluster.Allocation) int { return cmp.Compare(b.CreateIndex, a.CreateIndex) })
	addNodesOf(func(a *cluster.Allocation) bool { return a.ClientStatus == cluster.ClientRunning })
	couldRun := v.couldRun(allocs[0])
	all = append(all, v.rank(allocs[0], maxHoldersPerKind, func(n *cluster.Node) bool {
		return isNew(n) && n.Ready() && !v.isFilling(n.ID) && couldRun(n)
	})...)
	all = append(all, v.rank(allocs[0], maxHoldersPerKind, func(n *cluster.Node) bool { return isNew(n) && couldRun(n) })...)
	addNodesOf((*cluster.Allocation).HasStarted)
	return all
}
