package work

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
)

// fakeTaskAPI counts sockets.
type fakeTaskAPI struct {
	err          error
	opened, open atomic.Int32
}

func (f *fakeTaskAPI) Listen(string, cluster.ID) (func(context.Context), error) {
	if f.err != nil {
		return nil, f.err
	}
	f.opened.Add(1)
	f.open.Add(1)
	return func(ctx context.Context) { <-ctx.Done(); f.open.Add(-1) }, nil
}

func TestTaskAPIIsOpenWhileTheTaskRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, api := newTestEnv(t), new(fakeTaskAPI)
		withAPI := func(c *Config) { c.TaskAPI = api }
		want := func(when string, opened, open int32) {
			t.Helper()
			sleep(10 * time.Second)
			if api.opened.Load() != opened || api.open.Load() != open {
				t.Errorf("%s: %d opened and %d open, want %d and %d", when, api.opened.Load(), api.open.Load(), opened, open)
			}
		}
		n := w.start(0, withAPI)
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
		want("started", 1, 1)
		n.restart(a.ID)
		want("task restarted", 2, 1)
		n.stop()
		want("agent stopped", 2, 0)
		n = w.start(0, withAPI)
		defer n.stop()
		want("agent restarted", 3, 1)
		w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		want("allocation stopped", 3, 0)
	})
}

func TestTaskStartsWithoutItsAPISocket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0, func(c *Config) { c.TaskAPI = &fakeTaskAPI{err: errors.New("no space")} })
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
		sleep(10 * time.Second)
		var events []string
		for _, e := range taskState(t, w.alloc(a.ID), "web").Events {
			events = append(events, e.DisplayMessage())
		}
		if len(w.running()) != 1 || !strings.Contains(strings.Join(events, "\n"), "The task API is unavailable: no space") {
			t.Errorf("%d tasks run, with the events %q; want 1 task and an event about the task API", len(w.running()), events)
		}
	})
}
