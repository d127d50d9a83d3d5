package work

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/timeutil"
)

// slowDriver is slow to abort a start and to destroy tasks.
type slowDriver struct{ driver.Driver }

func (s slowDriver) Start(ctx context.Context, t driver.Task, notice func(string)) error {
	err := s.Driver.Start(ctx, t, notice)
	timeutil.Sleep(context.WithoutCancel(ctx), time.Second)
	return err
}

func (s slowDriver) Destroy(ctx context.Context, id string) error {
	if !timeutil.Sleep(ctx, time.Second) {
		return ctx.Err()
	}
	return s.Driver.Destroy(ctx, id)
}

// The agent stops while aborting a start. The next agent has no start to abort, and must destroy
// the task.
func TestAbortedStartIsDestroyedByNextAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["web"] = func(int) taskScript { return taskScript{startDelay: time.Hour} }
		destroys := func(c *Config) { c.Drivers["fake"] = slowDriver{c.Drivers["fake"]} }
		first := w.start(0, destroys)
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
		sleep(time.Minute)
		w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		sleep(time.Second / 2)
		first.stop()
		second := w.start(0, destroys)
		defer second.stop()
		sleep(time.Minute)
		if got := w.alloc(a.ID).ClientStatus; got != cluster.ClientComplete {
			t.Errorf("status = %v, want complete", got)
		}
	})
}
