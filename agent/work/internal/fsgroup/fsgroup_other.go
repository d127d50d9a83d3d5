//go:build !linux

package fsgroup

import (
	"context"
	"errors"
)

// Apply is not supported on this platform.
func Apply(context.Context, string, int, bool) error { return errors.ErrUnsupported }
