// This file finds backups that would be lost together with their volumes.

package backups

import (
	"path"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

func countNodes(sn *state.Snapshot) int { return len(slices.Collect(sn.Nodes())) }

// DiskWarning returns the warning for a node that has the directory on that disk, or "".
func DiskWarning(sn *state.Snapshot, disk cluster.BackupDisk, dir string) string {
	if !disk.IsAtRisk(countNodes(sn)) {
		return ""
	}
	risk := " is on a local disk, so backups there are lost with the node"
	if disk == cluster.BackupOnVolumeDisk {
		risk = " is on the same file system as the volumes, so backups there are lost with them"
	}
	return dir + risk + ": mount network storage there, or use a bucket"
}

// LocalDirectory is a directory that has the newest backups of volumes of its own node.
type LocalDirectory struct {
	Node        cluster.ID
	Path        string
	Destination string // its name, or "" for the node's backup block
	Volumes     int    // their number
	OwnDisk     bool   // one of them is on the directory's file system
}

// FindLocalDirectories returns the directories to which scheduled backups go, and that are at risk.
func FindLocalDirectories(sn *state.Snapshot) (found []LocalDirectory) {
	nodes, locations := countNodes(sn), map[string]string{}
	for _, d := range storedDestinations(sn) {
		locations[d.name] = d.Location
	}
	for v := range sn.Volumes(cluster.AllNamespaces) {
		h := v.History()
		if h.Newest == nil || h.NodeID != v.Holder() || !h.Newest.Disk.IsAtRisk(nodes) {
			continue
		}
		ownDisk := h.Newest.Disk == cluster.BackupOnVolumeDisk
		p, source := PolicyOf(sn, v)
		dir := path.Clean(locations[p.Destination])
		if source == cluster.PolicyOfNode {
			dir = path.Clean(sn.Node(h.NodeID).BackupBlock().To)
		}
		// A shared volume's data is not on the node. The policy can have changed since the backup.
		if v.Share != nil && !ownDisk || p.Off || !strings.HasPrefix(h.Newest.Place, dir+"/") {
			continue
		}
		i := slices.IndexFunc(found, func(d LocalDirectory) bool { return d.Node == h.NodeID && d.Path == dir })
		if i < 0 {
			i, found = len(found), append(found, LocalDirectory{Node: h.NodeID, Path: dir, Destination: p.Destination})
		}
		found[i].Volumes++
		found[i].OwnDisk = found[i].OwnDisk || ownDisk
	}
	return found
}
