// This file has the system calls of the checks.

package diskhealth

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/files/diskio"
)

// hostDisks implements disks.
type hostDisks struct {
	mounts sync.Map // the paths of targets without Mount that have been mount points
}

// absentName is the name of a directory and an attribute that do not exist.
const absentName = ".cluster-disk-check-7f3a9c1e"

func (h *hostDisks) inspect(t Target) (device uint64, _ error) {
	if _, found := h.mounts.Load(t.Path); found && t.Mount == "" {
		t.Mount = t.Path
	}
	if isUnmounted(t.Mount) {
		return 0, errUnmounted
	}
	usage, err := diskio.ReadUsage(t.Path)
	if err != nil {
		return 0, err
	}
	if t.Mount == "" && !t.Owned {
		if mounted, _ := isMountPoint(t.Path); mounted {
			h.mounts.Store(t.Path, true)
		}
	}
	// A file system that was shut down serves stat from its cache, but fails this call.
	if _, err := unix.Getxattr(t.Path, "user"+absentName, nil); errors.Is(err, unix.EIO) {
		return usage.Device, err
	}
	if t.Access == ReadOnly {
		return usage.Device, nil
	}
	if usage.ReadOnly || isEmergencyReadOnly(usage.Device) {
		return usage.Device, unix.EROFS
	}
	// The kernel takes write access before it looks up the name, so this blocks while the file system
	// is frozen.
	if err := unix.Rmdir(filepath.Join(t.Path, absentName)); diskio.IsDeviceError(err) {
		return usage.Device, err
	}
	return usage.Device, nil
}

// isUnmounted reports whether a former mount point is on the file system of its parent.
func isUnmounted(mount string) bool {
	mounted, known := isMountPoint(mount)
	return known && !mounted
}

func isMountPoint(path string) (mounted, known bool) {
	var own, parent unix.Stat_t
	known = len(path) > 1 && unix.Stat(path, &own) == nil && unix.Stat(filepath.Dir(filepath.Clean(path)), &parent) == nil
	return known && own.Dev != parent.Dev, known
}

func sysfsDir(device uint64) string {
	return fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(device), unix.Minor(device))
}

// isEmergencyReadOnly reports whether ext4 refuses writes after an error. Newer kernels do not show
// that in the mount flags.
func isEmergencyReadOnly(device uint64) bool {
	link, err := os.Readlink(sysfsDir(device))
	if err != nil {
		return false
	}
	options, _ := os.ReadFile("/proc/fs/ext4/" + filepath.Base(link) + "/options") // other file systems have none
	return bytes.Contains(options, []byte("emergency_ro"))
}

// probe returns only errors that concern the whole file system.
func (*hostDisks) probe(t Target) error {
	if err := writeBlock(t); errors.Is(err, unix.EROFS) || diskio.IsDeviceError(err) {
		return err
	}
	return nil
}

// probeName is the file that probes overwrite in a directory of the agent.
const probeName = ".disk-probe"

// writeBlock writes and syncs one block. In a directory of the agent it overwrites a file, because
// creating and removing one writes 80 kB to the file system's journal and tables. A volume gets a file without a
// name, which neither tasks nor backups can see. Where that is not supported, as on NFS, it is only synced.
func writeBlock(t Target) error {
	path, flags := t.Path, unix.O_TMPFILE
	if t.Owned {
		path, flags = filepath.Join(t.Path, probeName), os.O_CREATE|unix.O_NOFOLLOW
	}
	file, err := os.OpenFile(path, os.O_WRONLY|flags, 0o600)
	if errors.Is(err, unix.EOPNOTSUPP) {
		return atomicfile.SyncDir(t.Path)
	}
	if err != nil {
		return err
	}
	defer file.Close()
	if _, err := file.Write(make([]byte, 4096)); err != nil {
		return err
	}
	if t.Owned {
		return unix.Fdatasync(int(file.Fd()))
	}
	return file.Sync()
}

func (*hostDisks) completedWrites(device uint64) uint64 {
	const writesField = 4
	text, _ := os.ReadFile(sysfsDir(device) + "/stat") // only block devices have it
	fields := strings.Fields(string(text))
	if len(fields) <= writesField {
		return 0
	}
	count, _ := strconv.ParseUint(fields[writesField], 10, 64)
	return count
}
