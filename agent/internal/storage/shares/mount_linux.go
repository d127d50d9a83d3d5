// This file mounts, flushes and unmounts shares. It runs in the helper process.

package shares

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/lists"
)

var mountFlags = map[string]uintptr{"ro": unix.MS_RDONLY, "nosuid": unix.MS_NOSUID, "nodev": unix.MS_NODEV, "noexec": unix.MS_NOEXEC,
	"sync": unix.MS_SYNCHRONOUS, "dirsync": unix.MS_DIRSYNC, "noatime": unix.MS_NOATIME, "nodiratime": unix.MS_NODIRATIME,
	"relatime": unix.MS_RELATIME, "strictatime": unix.MS_STRICTATIME}

// mountEntry is a line of /proc/self/mountinfo. Reading that never waits for a file server.
type mountEntry struct{ id, point, filesystem string }

func readMounts() (all []mountEntry, err error) {
	text, err := os.ReadFile("/proc/self/mountinfo")
	for line := range strings.Lines(string(text)) {
		head, tail, _ := strings.Cut(line, " - ")
		if fields := strings.Fields(head); len(fields) > 4 {
			filesystem, _, _ := strings.Cut(tail, " ")
			all = append(all, mountEntry{fields[0], fields[4], filesystem})
		}
	}
	return all, err
}

func isMounted(point string) (bool, error) {
	all, err := readMounts()
	return slices.ContainsFunc(all, func(m mountEntry) bool { return m.point == point }), err
}

// mountOf returns the mount that has an open file.
func mountOf(f *os.File) (mountEntry, error) {
	info, err := os.ReadFile(fmt.Sprintf("/proc/self/fdinfo/%d", f.Fd()))
	if err != nil {
		return mountEntry{}, err
	}
	all, err := readMounts()
	if i := slices.IndexFunc(all, func(m mountEntry) bool { return strings.Contains(string(info), "mnt_id:\t"+m.id+"\n") }); i >= 0 {
		return all[i], nil
	}
	return mountEntry{}, errors.Join(errors.New("its mount is not listed"), err)
}

// mount mounts the share at the request's mount point, unless something is mounted there.
func (r *request) mount(ctx context.Context) error {
	if mounted, err := isMounted(r.MountPoint); mounted || err != nil {
		return err
	}
	if r.Credentials == nil {
		return errNotMounted
	}
	addresses, err := net.DefaultResolver.LookupNetIP(ctx, "ip", r.Share.Server)
	if err != nil {
		return fmt.Errorf("the name %s does not resolve", r.Share.Server)
	}
	if err := os.MkdirAll(r.MountPoint, 0o700); err != nil {
		return err
	}
	lists.SortStable(addresses, func(a, b netip.Addr) int { return a.Unmap().BitLen() - b.Unmap().BitLen() })
	_, noStatd := os.Stat("/run/rpc.statd.pid")
	var failure error
	for _, address := range addresses {
		for _, call := range mountCalls(r.Share, *r.Credentials, address.Unmap(), noStatd == nil) {
			var flags uintptr
			for _, name := range call.flags {
				flags |= mountFlags[name]
			}
			err := fstree.RetryInterrupted(func() error {
				return unix.Mount(call.source, r.MountPoint, call.filesystem, flags, call.data)
			})
			if err == nil {
				return nil
			}
			if failure == nil || failure == unix.EPROTONOSUPPORT {
				failure = err
			}
			if !slices.Contains([]error{unix.EPROTONOSUPPORT, unix.ENOENT, unix.EPERM, unix.EACCES, unix.EINVAL}, err) {
				break // another version would fail too
			}
		}
	}
	_ = os.Remove(r.MountPoint)
	return errors.New(explainMountError(r.Share.Type, failure))
}

// explainMountError returns a clause with the likely cause. The kernel logs the details.
func explainMountError(kind cluster.ShareType, err error) string {
	smb := kind == cluster.ShareSMB
	switch {
	case err == unix.ENODEV && smb:
		return "the kernel has no SMB client: install its module cifs"
	case err == unix.ENODEV:
		return "the kernel has no NFS client: install its module nfs"
	case (err == unix.EACCES || err == unix.EKEYEXPIRED || err == unix.ENOKEY) && smb:
		return "the server refuses the user or password"
	case err == unix.EACCES:
		return "the server refuses this node: allow its address in the export"
	case err == unix.EPERM:
		return "the server refuses this node, or the agent may not mount file systems, as in an unprivileged container"
	case (err == unix.ENOENT || err == unix.ENXIO) && smb:
		return "the server has no such share or directory: `smbclient -L` lists its shares"
	case err == unix.ENOENT || err == unix.ENXIO:
		return "the server has no such export, or does not offer it to this node: check the path, and the clients that the export allows"
	case err == unix.EINVAL:
		return "the kernel refuses a mount option: `dmesg` on the node names it"
	case err == unix.EPROTONOSUPPORT || err == unix.EOPNOTSUPP:
		return "the server does not support this protocol version: set the mount option vers"
	case slices.Contains([]error{unix.ETIMEDOUT, unix.EHOSTDOWN, unix.EHOSTUNREACH, unix.ENETUNREACH, unix.ECONNREFUSED, unix.EINPROGRESS, unix.EAGAIN}, err):
		return errNoResponse.Error()
	}
	return fmt.Sprintf("mount: %v", err)
}

// unmount detaches the mount point and removes it. Force aborts the requests that wait for the server.
func (r *request) unmount() error {
	flags := unix.MNT_DETACH | unix.UMOUNT_NOFOLLOW
	if r.Force {
		flags |= unix.MNT_FORCE
	}
	mounted, err := isMounted(r.MountPoint)
	if mounted {
		err = fstree.RetryInterrupted(func() error { return unix.Unmount(r.MountPoint, flags) })
	}
	if err != nil {
		return fmt.Errorf("unmount %s: %w", r.MountPoint, err)
	}
	if err := os.Remove(r.MountPoint); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// flush returns nil once this host has no cached writes for the share. Writes that the server has
// refused are gone too.
func (r *request) flush() error {
	path := r.Share.Path
	if r.Share.Type != cluster.SharePath {
		path = r.MountPoint
		if mounted, err := isMounted(path); !mounted {
			return errors.Join(err, errDetached)
		}
	}
	dir, err := fstree.Open(path)
	if errors.Is(err, unix.ESTALE) || errors.Is(err, fs.ErrPermission) {
		unix.Sync() // needs no open file, but also waits for all other file systems
		return nil
	}
	if err != nil {
		return err
	}
	defer dir.Close()
	if m, err := mountOf(dir); r.Share.Type == cluster.SharePath && (err != nil || filesystemOf(m) != r.Identity.Filesystem) {
		return errors.Join(err, errDetached)
	}
	switch err := fstree.RetryInterrupted(func() error { return unix.Syncfs(int(dir.Fd())) }); err {
	case nil, unix.ESTALE, unix.ENOSPC, unix.EDQUOT, unix.EROFS, unix.EACCES:
		return nil
	default: // the kernel reports a failed write once, so the next attempt can succeed
		return fmt.Errorf("flush %s: %w", path, err)
	}
}

// errDetached is the result of flushing a share that was unmounted by hand. A lazy unmount keeps the cache.
var errDetached = errors.New("it was unmounted while it was in use: mount it again, or reboot the node")

// filesystemOf returns the same name for all versions of a protocol.
func filesystemOf(m mountEntry) string {
	return strings.NewReplacer("nfs4", "nfs", "smb3", "cifs").Replace(m.filesystem)
}
