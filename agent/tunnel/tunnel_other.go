//go:build !linux

package tunnel

import (
	"context"
	"errors"
)

var errUnsupported = errors.New("the overlay network is supported only on Linux")

// Run waits until ctx is done.
func (t *Tunnel) Run(ctx context.Context) error { <-ctx.Done(); return nil }

// State returns an error on this platform.
func (t *Tunnel) State() (State, error) { return State{}, errUnsupported }

// Remove does nothing on this platform.
func (t *Tunnel) Remove() error { return nil }

// Serve returns an error on this platform.
func Serve(context.Context, string, string) error { return errUnsupported }

type guardState struct{}
