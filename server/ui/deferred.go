// This file keeps slow parts of a page, such as the metrics of a silent node, from delaying the rest.

package ui

import (
	"context"
	"errors"
	"time"
)

// quickTimeout is how long a page waits for a part that the script can load later.
const quickTimeout = 250 * time.Millisecond

// errDeferred means that a page leaves one of its parts to the script.
var errDeferred = errors.New("deferred to the script")

// quickly calls read for a page that has other content. It returns errDeferred if the page is being
// refreshed, or if read would delay it.
func quickly[T any](ctx context.Context, pr *pageRequest, read func(context.Context) (T, error)) (value T, err error) {
	if pr.isRefresh() {
		return value, errDeferred
	}
	ctx, cancel := context.WithTimeout(ctx, quickTimeout)
	defer cancel()
	if value, err = read(ctx); ctx.Err() != nil {
		err = errDeferred
	}
	return value, err
}

// withUsageTimeout limits the wait for optional data from nodes. A page that a user opens waits only for
// quickTimeout. If that has passed when the returned function is called, the script refreshes the page at
// once, and that request waits longer.
func (pr *pageRequest) withUsageTimeout(ctx context.Context) (context.Context, func()) {
	if pr.isRefresh() {
		return context.WithTimeout(ctx, usageTimeout)
	}
	ctx, cancel := context.WithTimeout(ctx, quickTimeout)
	return ctx, func() {
		if ctx.Err() != nil {
			pr.incomplete.Store(true)
		}
		cancel()
	}
}
