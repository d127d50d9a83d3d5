// This file defines what the servers remember of a volume's stored backups.

package cluster

// BackupHistory leads to the backups that nodes have written of a volume. Only servers set it. It
// follows the volume through moves, and passes to the replacement of a lost volume.
type BackupHistory struct {
	// Newest is nil if no node has reported a backup. Unlike Volume.Backup, it is never a file that a
	// user has downloaded.
	Newest *VolumeBackup `json:",omitempty"`
	// NodeID is the node that wrote Newest, and Source is the policy that applied there, if any.
	NodeID ID                 `json:",omitzero"`
	Source BackupPolicySource `json:",omitempty"`
	Epoch  uint64             `json:",omitempty"` // the cluster's epoch when Newest was recorded
	// Locations are the directories and buckets that were written to, the most recent first.
	Locations    []string            `json:",omitempty"`
	Predecessors []VolumePredecessor `json:",omitempty"` // oldest first

	Tests BackupTests `json:",omitzero"`
	// TestOf is set only in the scratch volume of a test restore, which the leader deletes. It is the tested
	// volume.
	TestOf ID `json:",omitzero"`
}

// VolumePredecessor is a lost volume that a restore has replaced. Its backups have its ID in their
// names. Those after ReplaceTime were made of abandoned data.
type VolumePredecessor struct {
	ID                      ID
	CreateTime, ReplaceTime int64 // unix nanoseconds
	// Epoch is that of its newest recorded backup. A cluster with another epoch may be a copy that was
	// restored from a snapshot, and so never deletes its backups.
	Epoch uint64 `json:",omitempty"`
}

// History returns a shallow copy of BackupHistory, or the zero value.
func (v *Volume) History() BackupHistory {
	if v.BackupHistory == nil {
		return BackupHistory{}
	}
	return *v.BackupHistory
}
