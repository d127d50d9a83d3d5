package checks

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
)

func TestRunCountsAsPausedIfTaskResumesDuringIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		check := &cluster.Check{Interval: time.Second, CheckRestart: &cluster.CheckRestart{Limit: 1}}
		paused, reports := true, []Report(nil)
		Runner{
			Policy: NewService(check, cluster.CheckSuccess), Timeout: time.Second,
			Probe: func(ctx context.Context) (string, int, string) {
				<-ctx.Done()
				paused = false
				return cluster.CheckFailure, 0, ""
			},
			Tasks: func(time.Time) (int64, bool) { return 0, paused },
			Report: func(r Report) {
				reports = append(reports, r)
				if len(reports) == 2 {
					cancel()
				}
			},
		}.Run(ctx)
		if first, next := reports[0], reports[1]; first.Restart || !first.Changed || !next.Restart || next.Changed {
			t.Errorf("reports = %+v, want a change at the first, and a restart at the second", reports)
		}
	})
}
