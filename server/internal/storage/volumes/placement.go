// This file decides on which node a new volume or a replacement is created.

package volumes

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/balance"
	"github.com/cluster/cluster/internal/project/colocate"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/state"
)

// chooseNode returns the best node for a volume, from the first set of candidates that has an eligible
// one. The error explains the last set.
func chooseNode(sn *state.Snapshot, v *cluster.Volume, candidates ...[]*cluster.Node) (target *cluster.Node, err error) {
	all := slices.Collect(sn.Volumes(cluster.AllNamespaces))
	place := scheduler.PlaceVolume
	if sn.SpreadsVolumes(v.NodePool) {
		place = scheduler.SpreadVolume
	}
	for _, nodes := range candidates {
		if target, err = place(v, nodes, all); err == nil {
			break
		}
	}
	return target, err
}

// NodeForJobs returns a node that can run each of the jobs and hold their new volume. It returns zero if
// no node can run them, and an error if only the volume is the obstacle.
func NodeForJobs(sn *state.Snapshot, jobs []*cluster.Job, c api.Colocation, dryRun colocate.DryRun) (_ cluster.ID, refusal error) {
	for id, err := range colocate.Candidates(jobs, c, dryRun) {
		node := sn.Node(id)
		switch {
		case err != nil:
			return cluster.ID{}, err
		case node == nil: // the preferred node is unknown
			continue
		case c.Volume != "":
			_, refusal = chooseNode(sn, &cluster.Volume{Namespace: jobs[0].Namespace, Name: c.Volume}, []*cluster.Node{node})
		}
		if refusal == nil {
			return id, nil
		}
	}
	return cluster.ID{}, refusal
}

// PairForJobs is like NodeForJobs for replicated volumes. The secondary can run the jobs too, unless
// only one node can.
func PairForJobs(sn *state.Snapshot, jobs []*cluster.Job, c api.Colocation, dryRun colocate.DryRun) (primary, secondary cluster.ID, refusal error) {
	v := &cluster.Volume{Namespace: jobs[0].Namespace, Name: c.Volume, ReplicationSpec: c.Replication, RequestedCapacityMinBytes: c.ReplicatedBytes}
	var feasible []*cluster.Node
	for id, err := range colocate.Candidates(jobs, c, dryRun) {
		if err != nil {
			return primary, secondary, err
		}
		if n := sn.Node(id); n != nil {
			feasible = append(feasible, n)
		}
		if a, b, err := replicas.ChoosePair(sn, v, feasible); err == nil {
			return a.ID, b.ID, nil
		}
	}
	for _, n := range feasible {
		v.NodeID = n.ID
		a, b, err := replicas.ChoosePair(sn, v, slices.Collect(sn.Nodes()))
		if err == nil {
			return a.ID, b.ID, nil
		}
		refusal = cmp.Or(refusal, fmt.Errorf("create volume %q: %w", v.Name, err))
	}
	return primary, secondary, refusal
}

// planPlacement returns the requested volume if it exists, even as pending. Otherwise it returns a
// new one on the best node, with the ID id unless the request has one.
func planPlacement(sn *state.Snapshot, want *cluster.Volume, id cluster.ID) (_ *cluster.Volume, exists bool, _ error) {
	all := slices.Collect(sn.Volumes(cluster.AllNamespaces))
	if v := sn.Volume(want.ID); v != nil {
		if err := checkIdentity(v, want); err != nil {
			return nil, false, err
		}
	}
	if v := findExistingVolume(want, all); v != nil {
		return v, true, checkReusable(v, want)
	}
	if sharesBackupNames(sn, want.ID, want.Name) {
		return nil, false, cluster.Errorf(cluster.CodeRejected, "create volume %q: "+
			"another volume has that name and an ID that starts with %s, so their backups would replace each other: "+
			"omit the ID, or change its first eight digits", want.Name, want.ID.Short())
	}
	// As a last resort, a node decides whether its old copy is an obstacle.
	target, err := chooseNode(sn, want, companionNodes(sn, want), nodesWithoutCopy(sn, want), slices.Collect(sn.Nodes()))
	if err != nil {
		return nil, false, err
	}
	v := *want
	v.ID = cmp.Or(want.ID, id) // a given ID can reclaim data that the state no longer lists
	v.NodeID, v.NodePool = target.ID, target.NodePool
	return &v, false, nil
}

// companionNodes returns the nodes that have another volume which a registered job mounts together with
// v. Spreading them would leave that job without a node. Volumes are often restored before their jobs,
// so a restored volume without a job joins the newest other one. With bin packing, the result is empty.
func companionNodes(sn *state.Snapshot, v *cluster.Volume) []*cluster.Node {
	if !sn.SpreadsVolumes(v.NodePool) {
		return nil
	}
	mounted, companions := map[string]bool{}, map[string]bool{}
	for job := range sn.Jobs(v.Namespace, "") {
		for names := range balance.MountedTogether(job) {
			for _, name := range names {
				mounted[name], companions[name] = true, companions[name] || slices.Contains(names, v.Name)
			}
		}
	}
	holders := map[cluster.ID]bool{}
	var newestUnused *cluster.Volume
	for other := range sn.Volumes(v.Namespace) {
		switch {
		case other.Share != nil:
		case companions[other.Name]:
			holders[other.NodeID] = true
		case !mounted[other.Name] && (newestUnused == nil || other.CreateIndex > newestUnused.CreateIndex):
			newestUnused = other
		}
	}
	if v.IsRestoreTarget() && !mounted[v.Name] && newestUnused != nil {
		holders[newestUnused.NodeID] = true
	}
	return slices.DeleteFunc(nodesWithoutCopy(sn, v), func(n *cluster.Node) bool { return !holders[n.ID] })
}

// sharesBackupNames reports whether another volume, in any namespace, has the same name and short ID.
// The file name of a backup has only these two. id is zero if the server chooses it.
func sharesBackupNames(sn *state.Snapshot, id cluster.ID, name string) bool {
	for other := range sn.Volumes(cluster.AllNamespaces) {
		if other.ID != id && other.Name == name && other.ID.Short() == id.Short() {
			return true
		}
	}
	return false
}

// findExistingVolume returns the volume with the request's namespace and name, and its ID and node
// if given; a replicated one can be on any node. It prefers a ready volume, and returns nil if there is none.
func findExistingVolume(want *cluster.Volume, all []*cluster.Volume) (same *cluster.Volume) {
	for _, v := range all {
		if !want.ID.IsZero() && v.ID != want.ID || v.Namespace != want.Namespace || v.Name != want.Name ||
			!want.NodeID.IsZero() && v.NodeID != want.NodeID && v.Replication == nil {
			continue
		}
		if same == nil || same.State != cluster.VolumeReady && v.State == cluster.VolumeReady {
			same = v
		}
	}
	return same
}

// checkReusable returns an error if the existing volume v cannot satisfy the request.
func checkReusable(v, want *cluster.Volume) error {
	switch {
	case v.State == cluster.VolumeUnavailable:
		return cluster.Errorf(cluster.CodeRejected, "create volume %q: volume %s has that name and is pending deletion: "+
			"delete it again first", v.Name, v.ID.Short())
	case want.HostPath != "" && v.HostPath != want.HostPath:
		return cluster.Errorf(cluster.CodeRejected, "register volume %q: its node already has a volume with that name at %s",
			v.Name, cmp.Or(v.HostPath, "a path that the node manages"))
	}
	return nil
}

// planReplacement returns the pending volume that replaces lost: one that an earlier attempt has
// left, or else a new one with the ID id. node is the operator's choice, or zero.
func planReplacement(sn *state.Snapshot, lost *cluster.Volume, node, id cluster.ID) (_ *cluster.Volume, exists bool, _ error) {
	if err := checkReplaceable(sn, lost); err != nil {
		return nil, false, err
	}
	for v := range sn.Volumes(lost.Namespace) {
		n := sn.Node(v.NodeID)
		if v.Name == lost.Name && v.State == cluster.VolumePending && v.IsRestoreTarget() &&
			n != nil && n.Alive() && (node.IsZero() || node == n.ID) {
			return v, true, nil
		}
	}
	v := blankReplacement(lost, node, id)
	target, err := replacementNode(sn, lost, &v)
	if err != nil {
		return nil, false, err
	}
	v.NodeID, v.NodePool = target.ID, target.NodePool
	return &v, false, nil
}

// blankReplacement returns a local restore target with the settings of lost.
func blankReplacement(lost *cluster.Volume, node, id cluster.ID) cluster.Volume {
	v := *lost
	v.ID, v.NodeID, v.State, v.PluginID, v.HostPath = id, node, cluster.VolumePending, cluster.VolumeFolder, ""
	v.Replication, v.ReplicationSpec, v.CapacityBytes, v.ModifyIndex = nil, nil, 0, 0
	v.Class, v.Share, v.Failover, v.Sharing, v.ClassMove, v.RequestedCapabilities = "", nil, "", nil, nil, lost.SingleNodeCapabilities()
	v.MarkRestoreTarget()
	if !node.IsZero() { // the operator's choice overrides rules that may only fit the lost node
		v.Constraints, v.NodePool = nil, ""
	}
	return v
}

// replacementNode is the node that v names, or else one that can run the allocations of lost. It
// prefers a node that has their other volumes, which may have been restored a moment ago, then a new
// node with the name to which they are pinned, and then one that continues the backups.
func replacementNode(sn *state.Snapshot, lost, v *cluster.Volume) (*cluster.Node, error) {
	volumes := slices.Collect(sn.Volumes(cluster.AllNamespaces))
	if !v.NodeID.IsZero() {
		return chooseNode(sn, v, slices.Collect(sn.Nodes()))
	}
	var rejection error // an example
	nodes, companions := nodesWithoutCopy(sn, v), map[string]bool{}
	nodes = slices.DeleteFunc(nodes, func(n *cluster.Node) bool { return lost.Replication.StoredOn(n.ID) })
	users := lastUsers(sn, lost)
	for _, a := range users {
		nodes = slices.DeleteFunc(nodes, func(n *cluster.Node) bool {
			obstacle := obstacleAfterRepin(a, n)
			if obstacle != "" && n.Ready() && n.ID != lost.NodeID {
				rejection = fmt.Errorf("node %s cannot run job %q: %s", n.Name, a.JobID(), obstacle)
			}
			return obstacle != ""
		})
		for _, request := range a.Group().Volumes {
			companions[request.SourceFor(int(a.Index))] = true
		}
	}
	preferred := slices.DeleteFunc(slices.Clone(nodes), func(n *cluster.Node) bool {
		return !slices.ContainsFunc(volumes, func(other *cluster.Volume) bool {
			return (other.NodeID == n.ID || other.Replication.StoredOn(n.ID)) && other.Namespace == v.Namespace && companions[other.Name]
		})
	})
	pinned := slices.DeleteFunc(slices.Clone(nodes), func(n *cluster.Node) bool {
		return !slices.ContainsFunc(users, func(a *cluster.Allocation) bool { return isPinnedTo(a.Job, n.Name) })
	})
	backedUp := slices.DeleteFunc(slices.Clone(nodes), func(n *cluster.Node) bool { return !backups.ContinuesOn(sn, v, n) })
	target, err := chooseNode(sn, v, preferred, pinned, backedUp, nodes)
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeRejected, "no other node suits the volume and its jobs, so nothing was "+
			"changed: add a node, or choose one with -node (%v)", cmp.Or(rejection, err))
	}
	return target, nil
}

// lastUsers are the allocations that had the volume and have no successor, of jobs that still run.
func lastUsers(sn *state.Snapshot, v *cluster.Volume) (users []*cluster.Allocation) {
	for job := range sn.Jobs(v.Namespace, "") {
		for a := range sn.AllocsByJob(job.Namespace, job.ID) {
			awaitsReplacement := a.ClientStatus == cluster.ClientLost || a.ClientStatus == cluster.ClientFailed && !a.ServerTerminal()
			if !job.Stop && a.Uses(v) && a.Details().NextAllocation.IsZero() && (a.Occupies() || awaitsReplacement) {
				users = append(users, a)
			}
		}
	}
	return users
}
