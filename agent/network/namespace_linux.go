package network

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/driver/container"
)

// ensureNamespace makes a network namespace that stays while its file is mounted, or finds it. It may be one that was made before, else spare is nil.
func ensureNamespace(path string, spare *os.File) error {
	if isNamespaceMount(path) {
		return nil
	}
	file, err := os.OpenFile(path, os.O_CREATE|os.O_RDONLY, 0o444)
	if err != nil {
		return err // names the file
	}
	file.Close()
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

// newNamespace makes one that goes when the file is closed.
func newNamespace() (made *os.File, err error) {
	container.Apart(func() {
		if err = unix.Unshare(unix.CLONE_NEWNET); err != nil {
			err = fmt.Errorf("create network namespace: %w", err)
			return
		}
		// As in containers: every user may ask for echoes and listen on every port, as there is nobody else here.
		_ = os.WriteFile("/proc/sys/net/ipv4/ip_unprivileged_port_start", []byte("0"), 0o644)
		_ = os.WriteFile("/proc/sys/net/ipv4/ping_group_range", []byte("0 2147483647"), 0o644)
		made, err = os.Open("/proc/thread-self/ns/net")
	})
	return made, err
}

// prepareSpareNamespace makes the next network's namespace before somebody waits for it, while there are others. It is for Run alone.
func (n *Networks) prepareSpareNamespace() error {
	if n.spare.Load() != nil || !n.Any() {
		return nil
	}
	made, err := newNamespace()
	if err != nil {
		return err
	}
	n.spare.Store(made)
	if !n.Any() { // the last one went meanwhile
		n.closeSpareNamespace()
	}
	return nil
}

// closeSpareNamespace lets it go.
func (n *Networks) closeSpareNamespace() {
	if spare := n.spare.Swap(nil); spare != nil {
		spare.Close()
	}
}

// removeNamespace lets a namespace go, with its interfaces, as soon as nothing runs there. One that is not there is no error.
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

// isNamespaceMount reports whether the file is a namespace.
func isNamespaceMount(path string) bool {
	var s unix.Statfs_t
	return unix.Statfs(path, &s) == nil && s.Type == unix.NSFS_MAGIC
}
