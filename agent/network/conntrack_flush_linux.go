package network

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
)

// FlushConntrack deletes the conntrack entries of connections that go through service virtual IPs
// to the given addresses. Call it when their nodes are lost and the allocations were rescheduled.
// The next packet on such a connection reaches another backend, which resets it, so the client does
// not wait for a timeout.
func (n *Networks) FlushConntrack(addresses []netip.Prefix) error {
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
		var all []conntrackEntry
		err := dumpConntrack(conntrackFilter{family: family}, func(r conntrackEntry) {
			if r.to != r.replySrc && slices.ContainsFunc(addresses, func(p netip.Prefix) bool { return p.Contains(r.replySrc.Addr()) }) {
				all = append(all, r)
			}
		})
		for _, r := range all {
			err = errors.Join(err, r.delete(family))
		}
		if err != nil && !errors.Is(err, unix.EOPNOTSUPP) && !errors.Is(err, unix.EINVAL) { // the kernel does not support conntrack dumps
			return fmt.Errorf("delete conntrack entries for lost nodes: %w", err)
		}
	}
	return nil
}
