package network

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
)

// Lose says that the machines with these addresses are lost, and what ran there runs elsewhere. Connections to them by services' addresses are forgotten: what
// is sent on one comes to another instance, which does not know it and says so at once. Else who asked would wait until he gives up.
func (n *Networks) Lose(addresses []netip.Prefix) error {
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
		if err != nil && !errors.Is(err, unix.EOPNOTSUPP) && !errors.Is(err, unix.EINVAL) { // a kernel that does not tell
			return fmt.Errorf("delete conntrack entries for lost nodes: %w", err)
		}
	}
	return nil
}
