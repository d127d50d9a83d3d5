//go:build !linux

package hostaddr

import (
	"net"
	"net/netip"
)

func byInterface() (map[int][]netip.Prefix, error) {
	interfaces, err := net.Interfaces()
	all := map[int][]netip.Prefix{}
	for _, i := range interfaces {
		addresses, _ := i.Addrs() // the interface may be gone by now
		for _, a := range addresses {
			network, _ := a.(*net.IPNet)
			all[i.Index] = appendPrefix(all[i.Index], network)
		}
	}
	return all, err
}
