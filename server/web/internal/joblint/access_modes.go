// This file warns of access modes that a volume cannot provide.

package joblint

import (
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// LocalMultiNodeVolumes warns of a multi-node access mode on a volume that is local to a node.
func LocalMultiNodeVolumes(sn *state.Snapshot, job *cluster.Job) (found cluster.Problems) {
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for _, name := range slices.Sorted(maps.Keys(g.Volumes)) {
			r := g.Volumes[name]
			if !cluster.IsMultiNode(r.AccessMode) {
				continue
			}
			if remedy := sharingRemedy(sn, job.Namespace, r.SourceFor(0)); remedy != "" {
				found = append(found, cluster.Problem{Path: cluster.Path("").Label("group", g.Name).Label("volume", name).Field("access_mode"),
					Text: fmt.Sprintf("volume %.100q is local to a node, so %s applies only on that node, and other nodes do not see its files; %s",
						r.SourceFor(0), r.AccessMode, remedy)})
			}
		}
	}
	return found
}

// sharingRemedy returns how to share the volume, or "" if it is shared or does not exist.
func sharingRemedy(sn *state.Snapshot, namespace, name string) string {
	for v := range sn.Volumes(namespace) {
		if v.Name == name && v.Share == nil {
			return "share it with `cluster volume move -class`"
		}
	}
	for n := range sn.Nodes() {
		if _, configured := n.HostVolume(name); configured {
			return "if the hosts mount the same storage there, replace the host_volume blocks with `cluster volume register -share`"
		}
	}
	return ""
}

// ReadOnlyShares warns of a request for write access to a share that is mounted read-only.
func ReadOnlyShares(sn *state.Snapshot, job *cluster.Job) (found cluster.Problems) {
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for _, name := range slices.Sorted(maps.Keys(g.Volumes)) {
			for v := range sn.Volumes(job.Namespace) {
				if r := g.Volumes[name]; !r.ReadOnly && v.Share.ReadOnly() && v.Name == r.SourceFor(0) {
					found = append(found, cluster.Problem{Path: cluster.Path("").Label("group", g.Name).Label("volume", name),
						Text: fmt.Sprintf("volume %q is mounted read-only, so the tasks cannot write to it; set read_only = true", v.Name)})
				}
			}
		}
	}
	return found
}
