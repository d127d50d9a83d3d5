//go:build !linux

package tunnel

import (
	"context"
	"errors"
)

var errUnsupported = errors.New("the overlay network is supported only on Linux")

// Run does nothing here.
func (t *Tunnel) Run(ctx context.Context) error { <-ctx.Done(); return nil }

// State has nothing to tell here.
func (t *Tunnel) State() (State, error) { return State{}, errUnsupported }

// Remove has nothing to remove here.
func (t *Tunnel) Remove() error { return nil }

// Serve serves nothing here.
func Serve(context.Context, string, string) error { return errUnsupported }
