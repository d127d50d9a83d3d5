package hostaddr

import (
	"errors"
	"net/netip"

	"github.com/vishvananda/netlink"
)

func byInterface() (map[int][]netip.Prefix, error) {
	list, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) { // a container may start at any time
		return nil, err
	}
	all := map[int][]netip.Prefix{}
	for _, a := range list {
		all[a.LinkIndex] = appendPrefix(all[a.LinkIndex], a.IPNet)
	}
	return all, nil
}
