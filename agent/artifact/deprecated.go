package artifact

import "net/netip"

// Place is the former name of [Destination].
//
// Deprecated: Use [Destination].
type Place = Destination

// Reachable is the former name of [CheckAddress].
//
// Deprecated: Use [CheckAddress].
func Reachable(a netip.Addr) error {
	return CheckAddress(a)
}
