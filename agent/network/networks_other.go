//go:build !linux

package network

import (
	"context"
	"errors"
	"net/netip"

	"github.com/cluster/cluster/cluster"
)

// CheckSupport returns an error, because bridge networking requires Linux.
func CheckSupport() error {
	return errors.New("bridge networking is unavailable: it requires Linux")
}

// Networks is a stub on this platform.
type Networks struct{}

// Open returns an error on this platform.
func Open(Config) (*Networks, error) { return nil, CheckSupport() }

// Join returns an error on this platform.
func (*Networks) Join(context.Context, Spec) (Network, error) { return Network{}, CheckSupport() }

// Leave does nothing on this platform.
func (*Networks) Leave(context.Context, cluster.ID) error { return nil }

// Any returns false on this platform.
func (*Networks) Any() bool { return false }

// Known does nothing on this platform.
func (*Networks) Known(func(cluster.ID) bool) {}

// Assign does nothing on this platform.
func (*Networks) Assign(cluster.Subnet) {}

// SetServices does nothing on this platform.
func (*Networks) SetServices([]ServiceVIP) {}

// FlushConntrack does nothing on this platform.
func (*Networks) FlushConntrack([]netip.Prefix) error { return nil }

// Upstreams returns nil on this platform.
func (*Networks) Upstreams() []Upstream { return nil }

// SetPolicy does nothing on this platform.
func (*Networks) SetPolicy(*cluster.NetworkPolicy) {}

// Run waits until ctx is done.
func (*Networks) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// Routes returns an error on this platform.
func Routes() ([]netip.Prefix, error) { return nil, CheckSupport() }
