// This file implements a dry run of bridge networking in a temporary network namespace.

package network

import (
	"errors"
	"fmt"
	"net/netip"
	"os"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/container"
)

// InNamespace runs f on a thread in the given network namespace. Sockets that f opens stay in that
// namespace, whichever thread uses them later.
func InNamespace(namespace string, f func() error) error {
	file, err := os.Open(namespace)
	if err != nil {
		return err
	}
	defer file.Close()
	container.OnLockedThread(func() {
		if err = unix.Setns(int(file.Fd()), unix.CLONE_NEWNET); err != nil {
			err = fmt.Errorf("enter network namespace %s: %w", namespace, err)
			return
		}
		err = f()
	})
	return err
}

// DryRun lets f create and use networks without affecting the host. They live in a temporary
// namespace that has the address own. dir must not be used for anything else and is removed
// afterwards. The reconcile loop does not run meanwhile, so f must not depend on Run.
func DryRun(dir string, own netip.Addr, f func(*Networks) error) (err error) {
	if err := cleanUpDryRun(dir); err != nil {
		return err
	}
	container.OnLockedThread(func() {
		if err = unix.Unshare(unix.CLONE_NEWNET); err != nil {
			err = fmt.Errorf("create network namespace: %w", err)
			return
		}
		err = dryRun(dir, own, f)
	})
	return errors.Join(err, cleanUpDryRun(dir))
}

func dryRun(dir string, own netip.Addr, f func(*Networks) error) error {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return fmt.Errorf("open netlink socket: %w", err)
	}
	defer h.Close()
	lo, err := h.LinkByName("lo")
	if err == nil {
		err = errors.Join(h.LinkSetUp(lo), addAddress(h, lo, own, own.BitLen(), netlink.SCOPE_UNIVERSE))
	}
	if err != nil {
		return fmt.Errorf("set up test namespace: %w", err)
	}
	n, err := Open(Config{Dir: dir})
	if err != nil {
		return err
	}
	defer n.closeSockets()
	defer n.Known(func(cluster.ID) bool { return false })
	n.Assign(cluster.Subnet{AddressRange: cluster.AddressRange{IPv4: netip.MustParsePrefix("10.128.0.0/24")}})
	return f(n)
}

// cleanUpDryRun removes the files and namespaces of a dry run, including one that was killed.
func cleanUpDryRun(dir string) error {
	left, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	for _, entry := range left {
		if path := dir + "/" + entry.Name(); isNamespaceMount(path) {
			err = errors.Join(err, removeNamespace(path))
		}
	}
	return errors.Join(err, os.RemoveAll(dir))
}

// NftablesError returns the reason why this kernel cannot use nftables, or nil if no such failure has
// occurred.
func (n *Networks) NftablesError() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.nftablesErr
}
