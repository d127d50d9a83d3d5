// This file finds out whether a backup directory is on the node's own disks.

package autobackup

import (
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/diskio"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

// remoteFileSystems are the types whose files can outlive the node. FUSE is among them because of
// rclone, SSHFS, GlusterFS and virtiofs.
var remoteFileSystems = []uint32{unix.NFS_SUPER_MAGIC, unix.CIFS_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC,
	unix.CEPH_SUPER_MAGIC, unix.FUSE_SUPER_MAGIC, unix.V9FS_MAGIC, unix.AFS_FS_MAGIC, unix.AFS_SUPER_MAGIC,
	unix.OCFS2_SUPER_MAGIC, 0x01161970 /* GFS2 */, 0x0bd00bd0 /* Lustre */, 0x47504653 /* GPFS */}

// diskOf returns the disk of a destination, or of a backup in it, for the volume at volumePath. If place
// does not exist, its nearest parent counts. diskOf does not wait long for a disk that hangs.
func diskOf(place, volumePath string) cluster.BackupDisk {
	if !path.IsAbs(place) {
		return ""
	}
	disk, _ := diskio.Read(new(diskio.Queue), func() (cluster.BackupDisk, error) {
		return readDisk(path.Clean(place), volumePath), nil
	})
	return disk
}

func readDisk(place, volumePath string) cluster.BackupDisk {
	var file, volume unix.Stat_t
	err := unix.Stat(place, &file)
	if err == unix.ENOENT {
		return readDisk(path.Dir(place), volumePath)
	}
	var fs unix.Statfs_t
	switch {
	case err != nil, isCopiedElsewhere(place), unix.Statfs(place, &fs) != nil:
		return ""
	case unix.Stat(volumePath, &volume) == nil && volume.Dev == file.Dev:
		return cluster.BackupOnVolumeDisk
	case slices.Contains(remoteFileSystems, uint32(fs.Type)):
		return ""
	}
	return cluster.BackupOnLocalDisk
}

// isCopiedElsewhere reports whether the directory or one above it has the marker file.
func isCopiedElsewhere(dir string) bool {
	_, err := os.Lstat(path.Join(dir, cluster.BackupCopyMarker))
	return err == nil || dir != "/" && isCopiedElsewhere(path.Dir(dir))
}

// RegisterDiskProbe adds [api.NodeArchiveDisk] to mux. New volumes are created below dataDir. The
// caller is responsible for authorization.
func RegisterDiskProbe(mux *http.ServeMux, dataDir string) {
	mux.HandleFunc(api.NodeArchiveDisk.Method+" "+api.NodeArchiveDisk.Path, func(w http.ResponseWriter, r *http.Request) {
		var req api.ArchiveRequest
		if json.NewDecoder(io.LimitReader(r.Body, api.MaxBody)).Decode(&req) != nil || req.Destination == nil {
			web.WriteError(w, cluster.Errorf(cluster.CodeInvalid, "read request: it is malformed or has no destination"))
			return
		}
		_ = json.NewEncoder(w).Encode(diskOf(req.Destination.Location, dataDir)) // the caller has gone
	})
}
