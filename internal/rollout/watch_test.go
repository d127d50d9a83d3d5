package rollout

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
func TestWatchWakesOnUnreachableAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reads := 0
		wake, stop := Watch(t.Context(), func(ctx context.Context, q api.Query) (api.Meta, error) {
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
	})
}
