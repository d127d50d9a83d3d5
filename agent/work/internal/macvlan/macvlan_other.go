//go:build !linux

package macvlan

import (
	"errors"
	"net/netip"

	"github.com/cluster/cluster/cluster"
)

// Attach fails: macvlan requires Linux.
func Attach(string, netip.Addr, []cluster.Macvlan) error { return errors.ErrUnsupported }

// Detach does nothing.
func Detach(string, []cluster.Macvlan) error { return nil }
