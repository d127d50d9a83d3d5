package ingress

import (
	"context"
	"runtime/metrics"
	"testing"
	"testing/synctest"
	"time"
)

func forcedCollections() uint64 {
	sample := []metrics.Sample{{Name: "/gc/cycles/forced:gc-cycles"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

func TestMemoryIsReleasedOnceAfterRoutesHaveChanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		p, before := &process{configuredAt: time.Now()}, forcedCollections()
		go p.runMaintenance(ctx)
		for want, wait := range []time.Duration{releaseDelay / 2, 10 * releaseDelay} {
			synctest.Sleep(wait)
			if got := forcedCollections() - before; got != uint64(want) {
				t.Errorf("%d collections after %v, want %d", got, wait, want)
			}
		}
	})
}
