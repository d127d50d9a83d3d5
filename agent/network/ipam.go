package network

import (
	"errors"
	"net/netip"
)

// firstHostNumber is the lowest that an allocation gets: 0 is the network itself, 1 the node.
const firstHostNumber = 2

// allocateAddrs picks one address of each prefix, with the same number in all of them. It goes on behind the last number that was drawn, so that an address rests
// as long as possible before another allocation has it.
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
	if end--; end <= firstHostNumber { // the last is for broadcasts
		return nil, 0, errors.New("this node's subnet is too small")
	}
	size := end - firstHostNumber
	for i := range size {
		number := firstHostNumber + (max(last, firstHostNumber-1)-firstHostNumber+1+i)%size
		all, free := make([]netip.Addr, 0, len(prefixes)), true
		for _, p := range prefixes {
			a := nthAddr(p, number)
			all, free = append(all, a), free && !used(a)
		}
		if free {
			return all, number, nil
		}
	}
	return nil, 0, errors.New("all addresses in this node's subnet are in use")
}

// nthAddr is an address of a prefix. The number has 16 bits.
func nthAddr(p netip.Prefix, number uint32) netip.Addr {
	b := p.Masked().Addr().AsSlice()
	b[len(b)-1] |= byte(number)
	b[len(b)-2] |= byte(number >> 8)
	a, _ := netip.AddrFromSlice(b)
	return a
}
