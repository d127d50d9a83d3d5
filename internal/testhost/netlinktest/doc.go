// Package netlinktest hides a netlink protocol from code under test and the processes that it starts.
package netlinktest

// Protocol is a netlink protocol, the third argument of socket(2).
type Protocol uint32

const (
	Route     Protocol = 0  // network interfaces, addresses and routes
	Netfilter Protocol = 12 // nftables and connection tracking
)
