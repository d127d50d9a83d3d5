// This file decides when and where a failed registry request is retried.

package image

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"
)

const (
	// maxRetryAfter is the longest Retry-After that a pull waits for. After a longer one it fails,
	// and the task's restart policy decides.
	maxRetryAfter = time.Minute
	// maxThrottledRetries limits how often a pull resolves its image again after it was throttled.
	maxThrottledRetries = 3
	// maxRetriesWithoutProgress limits consecutive layer requests to an endpoint that yield no data.
	maxRetriesWithoutProgress = 5
)

// retryDelay returns how long to wait before a failed request is sent again, after the given number
// of retries. It returns false if the failure is permanent or the server asked for too long a wait.
func retryDelay(err error, retries int) (time.Duration, bool) {
	delay := 100 * time.Millisecond << retries
	if response, ok := errors.AsType[*statusError](err); ok {
		delay = max(delay, response.retryAfter)
	}
	return delay, isUnavailable(err) && delay <= maxRetryAfter
}

// layerSource is the retry state of one endpoint during a layer download.
type layerSource struct {
	*endpoint
	retries   int       // consecutive failures without progress
	notBefore time.Time // when the next request may be sent
}

// layerSources are the endpoints that may still supply a layer, in order of preference.
type layerSources struct {
	usable []*layerSource
	err    error // the last failure of the registry, or of a mirror until the registry has failed
	final  bool  // err is the registry's
}

func newLayerSources(endpoints []*endpoint) *layerSources {
	s := &layerSources{}
	for _, e := range endpoints {
		s.usable = append(s.usable, &layerSource{endpoint: e})
	}
	return s
}

// next returns the source that can be asked soonest, or nil if none is left.
func (s *layerSources) next() *layerSource {
	if len(s.usable) == 0 {
		return nil
	}
	return slices.MinFunc(s.usable, func(a, b *layerSource) int { return a.notBefore.Compare(b.notBefore) })
}

// recordFailure postpones or removes a source. One that delivered some data is asked again at once.
func (s *layerSources) recordFailure(source *layerSource, err error, progressed bool, now time.Time) {
	if !source.isMirror() || !s.final {
		s.err, s.final = err, !source.isMirror()
	}
	if progressed {
		source.retries, source.notBefore = 0, time.Time{}
		return
	}
	delay, ok := retryDelay(err, source.retries)
	if !ok || source.retries == maxRetriesWithoutProgress {
		s.usable = slices.DeleteFunc(s.usable, func(other *layerSource) bool { return other == source })
	}
	source.retries, source.notBefore = source.retries+1, now.Add(delay)
}

// waitForRetry waits for delay and up to a fifth more, so that nodes do not retry in step. It calls
// onWait every second, which keeps the pull's idle timeout from expiring.
func waitForRetry(ctx context.Context, delay time.Duration, onWait func()) error {
	if delay <= 0 {
		return nil
	}
	timer := time.NewTimer(delay + rand.N(delay/5+1))
	defer timer.Stop()
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		onWait()
		select {
		case <-timer.C:
			return nil
		case <-tick.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
