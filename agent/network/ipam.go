// This file implements IP address management (IPAM) within the node's subnet.

package network

import (
	"errors"
	"net/netip"

	"github.com/cluster/cluster/agent/internal/firewall"
)

// firstHostNumber is the lowest host number for allocations: 0 is the network address and 1 is the
// node.
const firstHostNumber = 2

// allocateAddrs picks one free address from each prefix, all with the same host number. It
// continues after the last allocated number, so that an address is reused as late as possible.
func allocateAddrs(prefixes []netip.Prefix, last uint32, used func(netip.Addr) bool) ([]netip.Addr, uint32, error) {
	if len(prefixes) == 0 {
		return nil, 0, errors.New("this node has no subnet yet")
	}
	end := uint32(1 << 16)
	for _, p := range prefixes {
		if free := p.Addr().BitLen() - p.Bits(); free < 16 {
			end = min(end, 1<<free)
		}
	}
	if end--; end <= firstHostNumber { // the last address is the broadcast address
		return nil, 0, errors.New("this node's subnet is too small")
	}
	size := end - firstHostNumber
	for i := range size {
		number := firstHostNumber + (max(last, firstHostNumber-1)-firstHostNumber+1+i)%size
		all, free := make([]netip.Addr, 0, len(prefixes)), true
		for _, p := range prefixes {
			a := nthAddr(p, number)
			all, free = append(all, a), free && !used(a) && a != firewall.DockerSource(p)
		}
		if free {
			return all, number, nil
		}
	}
	return nil, 0, errors.New("all addresses in this node's subnet are in use")
}

// nthAddr returns the address in p with the given 16-bit host number.
func nthAddr(p netip.Prefix, number uint32) netip.Addr {
	b := p.Masked().Addr().AsSlice()
	b[len(b)-1] |= byte(number)
	b[len(b)-2] |= byte(number >> 8)
	a, _ := netip.AddrFromSlice(b)
	return a
}
