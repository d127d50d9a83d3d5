package jobwatch

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// An unreachable agent must wake the monitor even if the job is idle, so that it can report the
// outage.
func TestWatchQueryWakesOnUnreachableAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		wake, reads := make(chan struct{}, 1), 0
		go WatchQuery(ctx, wake, func(ctx context.Context, q api.Query) (api.Meta, error) {
			reads++
			if reads == 1 {
				return api.Meta{Index: 7}, nil
			}
			return api.Meta{}, cluster.Errorf(cluster.CodeUnavailable, "no agent answers")
		})
		for range 2 {
			select {
			case <-wake:
			case <-time.After(time.Hour):
				t.Error("the watch did not wake up")
			}
		}
		stop()
		synctest.Wait()
	})
}
