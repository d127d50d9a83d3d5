// This file mounts a container's volumes, bind mounts and tmpfs mounts.

package container

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/files/treecopy"
	"github.com/cluster/cluster/internal/lists"
)

// prepareVolume applies the Fill and Unclaimed of a mount. source is its opened Source.
func (r rootFS) prepareVolume(m Mount, source int, creds credentials) error {
	if m.Tmpfs != nil {
		return nil
	}
	var st unix.Stat_t
	if err := unix.Fstat(source, &st); err != nil {
		return fmt.Errorf("mount %s in the container: %w", m.Source, err)
	}
	stillEmpty := true
	if m.Fill {
		var err error
		if stillEmpty, err = r.populateVolume(fdPath(source), m.Target); err != nil {
			return fmt.Errorf("populate volume %s from %s in the image: %w", m.Source, m.Target, err)
		}
	}
	if m.Unclaimed && stillEmpty && !m.ReadOnly && creds.uid != 0 && st.Uid == 0 {
		if err := os.Chown(fdPath(source), creds.uid, creds.gid); err != nil {
			return fmt.Errorf("change the owner of volume %s to the container's user: %w", m.Source, err)
		}
	}
	return nil
}

// mountAnonymousVolumes mounts the container's Volumes.
func (b *Spec) mountAnonymousVolumes(r rootFS) error {
	for i, target := range b.Volumes {
		if err := r.mountAnonymousVolume(filepath.Join(b.Scratch, scratchVolumes, strconv.Itoa(i)), target); err != nil {
			return fmt.Errorf("create volume %s of the image: %w", target, err)
		}
	}
	return nil
}

func (r rootFS) mountAnonymousVolume(dir, target string) error {
	fd, err := r.ensurePath(target, true)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	name, err := r.realPath(fd)
	if err != nil || name == "/" || !isDirectory(fd) {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if _, err := treecopy.CopyTreeUnsynced(context.Background(), fdPath(fd), dir); err != nil { // each start makes a new copy
		return err
	}
	if err := unix.Mount(dir, fdPath(fd), "", unix.MS_BIND, ""); err != nil {
		return err
	}
	return r.setMountAttr(name, r.noDevAttr(), false)
}

func isDirectory(fd int) bool {
	var st unix.Stat_t
	return unix.Fstat(fd, &st) == nil && st.Mode&unix.S_IFMT == unix.S_IFDIR
}

// procMountPoints are the files in /proc that a container may replace, for example with those of
// LXCFS. runc allows the same.
var procMountPoints = []string{
	"/proc/cpuinfo", "/proc/diskstats", "/proc/loadavg", "/proc/meminfo", "/proc/net/dev", "/proc/slabinfo", "/proc/stat", "/proc/swaps",
	"/proc/sys/crypto/fips_enabled", "/proc/sys/kernel/ns_last_pid", "/proc/uptime",
}

// mountVolumes mounts the task's Mounts from their opened sources. It returns the mount points below
// /proc, which the stub must move onto procfs.
func (v Isolation) mountVolumes(r rootFS, sources []int) (procMounts []string, err error) {
	order := make([]int, len(v.Mounts)) // parents before children
	for i := range order {
		order[i] = i
	}
	lists.SortStable(order, func(i, j int) int { return cmp.Compare(path.Clean(v.Mounts[i].Target), path.Clean(v.Mounts[j].Target)) })
	for _, i := range order {
		m := v.Mounts[i]
		if path.Clean(m.Target) == "/proc" && m.Tmpfs == nil && v.Box.MachinePIDs && isOnFilesystem(sources[i], unix.PROC_SUPER_MAGIC) {
			continue // the container's procfs shows the same
		}
		if v.Box.Root != "" { // its system directories are read-only mounts
			if err := r.makeMountPoint(m.Target, m.Tmpfs != nil || isDirectory(sources[i])); err != nil {
				return nil, err
			}
		}
		name, err := r.mountVolume(m, sources[i])
		if err != nil {
			return nil, err
		}
		if strings.HasPrefix(name, "/proc/") {
			procMounts = append(procMounts, name)
		}
	}
	return procMounts, nil
}

// mountVolume mounts one of the task's Mounts, and returns the real path of its mount point. source
// is its opened Source.
func (r rootFS) mountVolume(m Mount, source int) (string, error) {
	target, err := r.ensurePath(m.Target, m.Tmpfs != nil || isDirectory(source))
	if err != nil {
		return "", err
	}
	defer unix.Close(target)
	name, err := r.realPath(target)
	if err != nil {
		return "", fmt.Errorf("find %s in the container: %w", m.Target, err)
	}
	if strings.HasPrefix(name+"/", "/proc/") && !slices.Contains(procMountPoints, name) {
		return "", &unrunnableError{fmt.Errorf("mount %s in the container: procfs cannot be replaced at %s: use another target, such as /host%[2]s", m.Target, name)}
	}
	if m.Tmpfs != nil {
		return name, r.mountTmpfs(m)
	}
	if m.Propagation == "bidirectional" {
		err = unix.MoveMount(source, "", target, "", unix.MOVE_MOUNT_F_EMPTY_PATH|unix.MOVE_MOUNT_T_EMPTY_PATH)
	} else {
		err = unix.Mount(fdPath(source), fdPath(target), "", unix.MS_BIND|unix.MS_REC, "")
	}
	if err != nil {
		return "", fmt.Errorf("mount %s at %s in the container: %w", m.Source, m.Target, err)
	}
	attributes := r.noDevAttr()
	for flag, set := range map[uint64]bool{unix.MOUNT_ATTR_RDONLY: m.ReadOnly, unix.MOUNT_ATTR_NOEXEC: m.NoExec, unix.MOUNT_ATTR_NOSUID: m.NoSuid, unix.MOUNT_ATTR_NODEV: m.NoDev} {
		if set {
			attributes |= flag
		}
	}
	if err := r.setMountAttr(m.Target, attributes, true); err != nil {
		return "", err
	}
	if m.Propagation != "" && m.Propagation != "private" {
		return name, nil
	}
	at, err := r.open(m.Target, unix.O_PATH)
	if err != nil {
		return "", err
	}
	defer unix.Close(at)
	return name, unix.Mount("", fdPath(at), "", unix.MS_PRIVATE|unix.MS_REC, "")
}

func (r rootFS) mountTmpfs(m Mount) error {
	mode := cmp.Or(m.Tmpfs.Mode, 0o1777)
	options := fmt.Sprintf("mode=%o", uint32(mode&0o7777))
	if m.Tmpfs.Size > 0 {
		options += fmt.Sprintf(",size=%d", m.Tmpfs.Size)
	}
	if m.Tmpfs.UID != 0 || m.Tmpfs.GID != 0 {
		options += fmt.Sprintf(",uid=%d,gid=%d", m.Tmpfs.UID, m.Tmpfs.GID)
	}
	flags := uintptr(noSuidDevExec)
	if m.Tmpfs.Exec {
		flags &^= unix.MS_NOEXEC
	}
	if m.ReadOnly {
		flags |= unix.MS_RDONLY
	}
	return r.mount("tmpfs", m.Target, "tmpfs", flags, options, true)
}
