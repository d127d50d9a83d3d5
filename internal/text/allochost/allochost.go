// Package allochost derives the default host name of an allocation. The client, the built-in runtime
// and the DNS server must agree on it.
package allochost

import (
	"strings"

	"github.com/cluster/cluster/cluster"
)

// Name returns the host name of an allocation whose job sets none: its short ID. If that has only
// digits, it gets the prefix "a", because resolvers read such a name as an IPv4 address.
func Name(alloc cluster.ID) string {
	short := alloc.Short()
	if short != "" && strings.Trim(short, "0123456789") == "" {
		return "a" + short
	}
	return short
}
