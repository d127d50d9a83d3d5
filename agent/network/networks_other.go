//go:build !linux

package network

import (
	"context"
	"errors"
	"net/netip"

	"github.com/cluster/cluster/cluster"
)

// Able returns an error, because bridge networking requires Linux.
func Able() error {
	return errors.New("bridge networking is unavailable: it requires Linux")
}

// Networks is a stub on this platform.
type Networks struct{}

// Open returns an error on this platform.
func Open(Config) (*Networks, error) { return nil, Able() }

// Join returns an error on this platform.
func (*Networks) Join(context.Context, Spec) (Made, error) { return Made{}, Able() }

// Leave does nothing on this platform.
func (*Networks) Leave(context.Context, cluster.ID) error { return nil }

// Any returns false on this platform.
func (*Networks) Any() bool { return false }

// Known does nothing on this platform.
func (*Networks) Known(func(cluster.ID) bool) {}

// Assign does nothing on this platform.
func (*Networks) Assign(cluster.Subnet) {}

// Serve does nothing on this platform.
func (*Networks) Serve([]Virtual) {}

// Lose does nothing on this platform.
func (*Networks) Lose([]netip.Prefix) error { return nil }

// Upstreams returns nil on this platform.
func (*Networks) Upstreams() []Upstream { return nil }

// Guard does nothing on this platform.
func (*Networks) Guard(*cluster.Calls) {}

// Run waits until ctx is done.
func (*Networks) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// Routes returns an error on this platform.
func Routes() ([]netip.Prefix, error) { return nil, Able() }
