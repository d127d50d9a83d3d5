// This file defines the routes between servers and nodes for backup destinations.

package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
)

// SelfBackups returns the calling node's [BackupAssignments].
var SelfBackups = Route{Method: "GET", Path: "/v1/internal/node/{node}/backups", Needs: ActAsNode, Global: true}

// The routes by which the leader has a node access a destination. Their body is an [ArchiveRequest].
var (
	NodeArchiveTest = Route{Method: "PUT", Path: "/v1/client/archive/test", Needs: ActAsServer, Kind: OnNode, Global: true}
	NodeArchiveList = Route{Method: "PUT", Path: "/v1/client/archive/list", Needs: ActAsServer, Kind: OnNode, Global: true}
	// NodeArchiveVerify streams a VolumeOperation per line. The last one is finished.
	NodeArchiveVerify = Route{Method: "PUT", Path: "/v1/client/archive/verify", Needs: ActAsServer, Kind: OnNode, Global: true}
	// NodeArchiveRead streams a backup in the format of VolumeDataWrite. One of restic is inside the frames of
	// package backupstream, because the node downloads it first.
	NodeArchiveRead = Route{Method: "PUT", Path: "/v1/client/archive/read", Needs: ActAsServer, Kind: OnNode, Global: true}

	// Nodes up to 0.4.0 lack the following routes, and would ignore ByName and Path on the others.

	// NodeArchiveFind is NodeArchiveList for a request with ByName.
	NodeArchiveFind = Route{Method: "PUT", Path: "/v1/client/archive/find", Needs: ActAsServer, Kind: OnNode, Global: true}
	// NodeArchiveFiles streams a JSON array of the files in Path, in the frames of package backupstream.
	NodeArchiveFiles = Route{Method: "PUT", Path: "/v1/client/archive/files", Needs: ActAsServer, Kind: OnNode, Global: true}
	// NodeArchiveExtract streams a tar archive of Path, in the same frames.
	NodeArchiveExtract = Route{Method: "PUT", Path: "/v1/client/archive/extract", Needs: ActAsServer, Kind: OnNode, Global: true}
	// NodeResticVolumes returns a ResticVolume for each volume with Volume's name and namespace that has a
	// repository in a restic destination, oldest first.
	NodeResticVolumes = Route{Method: "PUT", Path: "/v1/client/archive/restic-volumes", Needs: ActAsServer, Kind: OnNode, Global: true}
)

func backupNodeRoutes() []Route {
	return []Route{SelfBackups, NodeArchiveTest, NodeArchiveList, NodeArchiveVerify, NodeArchiveRead,
		NodeArchiveFind, NodeArchiveFiles, NodeArchiveExtract, NodeResticVolumes}
}

// ArchiveRequest names a destination and, depending on the route, a volume and one of its backups.
type ArchiveRequest struct {
	Destination *DestinationConfig `json:",omitempty"` // nil selects the node's backup block
	Volume      cluster.Volume
	Epoch       uint64 `json:",omitempty"` // the cluster's current one
	Backup      string `json:",omitempty"` // a file name
	Identity    string `json:",omitempty"` // age private keys

	Path    filetree.Name `json:",omitempty"` // in the backup; "" is the top directory
	Cluster cluster.ID    `json:",omitzero"`  // this cluster
	// ByName selects the backups of all volumes that had Volume's name and namespace, for deleted volumes of
	// which the servers have no record.
	ByName bool `json:",omitempty"`
	// Operator also allows backups that do not record that this cluster made them.
	Operator bool `json:",omitempty"`
	// Replacements are volumes that have replaced Volume or a predecessor, but that the servers have
	// forgotten in the restore of a snapshot. Only restic needs them.
	Replacements []ResticVolume `json:",omitempty"`
}

// ResticVolume is a volume that has a repository in a restic destination.
type ResticVolume struct {
	ID       cluster.ID
	Replaces []cluster.ID `json:",omitempty"` // its predecessors
}

// BackupAssignments has an entry for each volume that a node holds, by volume ID.
type BackupAssignments map[cluster.ID]BackupAssignment

// BackupAssignment tells a node how to back up one volume.
type BackupAssignment struct {
	// Policy is nil if the node's own configuration decides.
	Policy      *cluster.BackupPolicy `json:",omitempty"`
	Destination *DestinationConfig    `json:",omitempty"` // of Policy, unless that is off or Error is set
	Error       string                `json:",omitempty"` // why the destination cannot be used
	Failed      bool                  `json:",omitempty"` // the servers have recorded a failed backup
	// Predecessors are those of the volume's history. Epoch is the cluster's current one.
	Predecessors []cluster.VolumePredecessor `json:",omitempty"`
	Epoch        uint64                      `json:",omitempty"`
}

// SelfBackups reads the calling node's assignments. They are nil if the servers are too old to have any.
func (c *Client) SelfBackups(ctx context.Context, node cluster.ID) (BackupAssignments, error) {
	out, _, err := read[BackupAssignments](ctx, c, SelfBackups.URL(node.String()), Query{})
	if isMissingRoute(err) {
		return nil, nil
	}
	return out, err
}
