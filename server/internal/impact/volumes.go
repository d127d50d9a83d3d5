// This file finds the data that would be lost with a node.

package impact

import (
	"cmp"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/policy/containerpolicy"
	"github.com/cluster/cluster/server/api"
)

// lostVolumes returns the volumes whose only current copy is on the node, by namespace and name.
func (in Input) lostVolumes(h host) (all []api.VolumeImpact) {
	node := in.Snapshot.Node(h.id)
	if node == nil {
		return nil
	}
	for v := range in.Snapshot.Volumes(cluster.AllNamespaces) {
		local := v.Replication == nil && v.Share == nil && v.NodeID == h.id
		if v.State == cluster.VolumeReady && !v.IsBackupTest() && (local || v.Replication != nil && v.Replication.DependsOn(h.id)) {
			all = append(all, in.volumeImpact(v, h))
		}
	}
	for _, v := range node.AnonymousVolumes {
		all = append(all, api.VolumeImpact{Namespace: v.Namespace, Name: cluster.AllocationName(v.JobID, v.TaskGroup, int(v.Index)) + ":" + v.Path,
			Reason: "it is an anonymous volume, which is never backed up", Remedy: "Mount a named volume at that path"})
	}
	for a := range in.Snapshot.AllocsByNode(h.id) {
		if !a.Terminal() {
			all = append(all, unmanagedData(a, node)...)
		}
	}
	lists.SortStable(all, func(a, b api.VolumeImpact) int {
		return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
	})
	return slices.Compact(all)
}

// unmanagedData returns the data that an allocation keeps on its node, outside dynamic volumes.
func unmanagedData(a *cluster.Allocation, node *cluster.Node) (all []api.VolumeImpact) {
	add := func(name, kind string) {
		all = append(all, api.VolumeImpact{Namespace: a.Namespace(), Name: name,
			Reason: "it is " + kind + ", which the cluster does not back up", Remedy: "Move its data to a dynamic volume"})
	}
	g := a.Group()
	for _, request := range g.Volumes {
		name := request.SourceFor(int(a.Index))
		if _, configured := node.HostVolume(name); configured && !request.ReadOnly {
			add(name, "a host_volume of the node's configuration")
		}
	}
	for i := range g.Tasks {
		for _, source := range g.Tasks[i].WrittenHostPaths() {
			if source != "" && !containerpolicy.BelongsToHost(path.Clean(source)) { // the node reports anonymous volumes
				add(source, "a host path or Docker volume")
			}
		}
	}
	if g.EphemeralDisk.Inherits() {
		add(a.ContainerName("")+":/alloc/data", "a sticky ephemeral disk")
	}
	return all
}

// volumeImpact adds the last backup that outlives the node. The state has the time of only the newest one.
func (in Input) volumeImpact(v *cluster.Volume, h host) api.VolumeImpact {
	out := api.VolumeImpact{Namespace: v.Namespace, Name: v.Name, ID: v.ID,
		Remedy: "Schedule backups to a bucket or to network storage", Command: "cluster backup policy set -destination NAME"}
	switch history := v.History(); {
	case history.Newest == nil && v.Backup != nil && v.Backup.At != 0:
		out.Reason = "the cluster does not know where its last backup is stored"
	case history.Newest == nil:
	case history.Newest.Disk != "" && history.NodeID == h.id:
		out.Reason = "its last backup is in a directory on this node"
	case history.Newest.Disk != "" && !isAlive(in.Snapshot, history.NodeID):
		out.Reason = "its last backup is in a directory on a node that is down or was removed"
	default:
		out.BackedUpAt, out.Remedy, out.Command = time.Unix(0, history.Newest.At).UTC(), "", ""
	}
	if v.Replication != nil {
		out.Reason = strings.TrimSuffix("it has no other current replica; "+out.Reason, "; ")
		out.Remedy, out.Command = onlyReplica(v).remedy, onlyReplica(v).command
	}
	return out
}
