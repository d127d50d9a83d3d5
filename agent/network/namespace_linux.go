// This file creates and removes network namespaces.

package network

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/driver/container"
)

// ensureNamespace creates a network namespace and bind-mounts it at path, unless one is already
// mounted there. If spare is not nil, it uses that namespace instead of a new one.
func ensureNamespace(path string, spare *os.File) error {
	if isNamespaceMount(path) {
		return nil
	}
	err := ensureMountPoint(path)
	if err != nil {
		return err
	}
	if spare == nil {
		if spare, err = newNamespace(); err != nil {
			return err
		}
		defer spare.Close()
	}
	if err := unix.Mount(fmt.Sprintf("/proc/self/fd/%d", spare.Fd()), path, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("mount network namespace: %w", err)
	}
	return nil
}

// ensureMountPoint creates an empty file. If that exists, it needs no write access to the disk.
func ensureMountPoint(path string) error {
	if _, err := os.Lstat(path); err == nil {
		return nil
	}
	return os.WriteFile(path, nil, 0o444)
}

// newNamespace creates a network namespace that lives until the file is closed.
func newNamespace() (made *os.File, err error) {
	container.OnLockedThread(func() {
		if err = unix.Unshare(unix.CLONE_NEWNET); err != nil {
			err = fmt.Errorf("create network namespace: %w", err)
			return
		}
		// As in containers, any user may ping and bind any port, because the namespace is private.
		_ = os.WriteFile("/proc/sys/net/ipv4/ip_unprivileged_port_start", []byte("0"), 0o644)
		_ = os.WriteFile("/proc/sys/net/ipv4/ping_group_range", []byte(container.PingGroupRange()), 0o644)
		made, err = os.Open("/proc/thread-self/ns/net")
	})
	return made, err
}

// prepareSpareNamespace creates the next network's namespace in advance, as long as any network
// exists. Only Run may call it.
func (n *Networks) prepareSpareNamespace() error {
	if n.spare.Load() != nil || !n.Any() {
		return nil
	}
	made, err := newNamespace()
	if err != nil {
		return err
	}
	n.spare.Store(made)
	if !n.Any() { // the last network was removed in the meantime
		n.closeSpareNamespace()
	}
	return nil
}

func (n *Networks) closeSpareNamespace() {
	if spare := n.spare.Swap(nil); spare != nil {
		spare.Close()
	}
}

// removeNamespace unmounts a namespace. The kernel destroys it, with its interfaces, once no
// process uses it. A missing namespace is not an error.
func removeNamespace(path string) error {
	for isNamespaceMount(path) {
		if err := unix.Unmount(path, unix.MNT_DETACH); err != nil {
			return fmt.Errorf("unmount %s: %w", path, err)
		}
	}
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// isNamespaceMount reports whether a namespace is mounted at path.
func isNamespaceMount(path string) bool {
	var s unix.Statfs_t
	return unix.Statfs(path, &s) == nil && s.Type == unix.NSFS_MAGIC
}
