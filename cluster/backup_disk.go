// This file describes whether a backup directory outlives the volumes that are backed up to it.

package cluster

// BackupDisk is where a backup directory is, as seen from the node that writes to it. It is "" for
// storage elsewhere, such as a bucket or an NFS mount, and if it is unknown.
type BackupDisk string

// The disks that can be lost together with a volume.
const (
	BackupOnVolumeDisk BackupDisk = "volume" // the volume's own file system
	BackupOnLocalDisk  BackupDisk = "local"  // another file system of the same node
)

// BackupCopyMarker is the name of the file by which an operator declares that another program copies
// its directory to a different host.
const BackupCopyMarker = ".copied-elsewhere"

// IsAtRisk reports whether the place is a problem in a cluster with that many nodes. With only one,
// a second disk is accepted.
func (d BackupDisk) IsAtRisk(nodes int) bool {
	return d == BackupOnVolumeDisk || d == BackupOnLocalDisk && nodes > 1
}
