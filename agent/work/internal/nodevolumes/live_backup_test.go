package nodevolumes

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// writerHost runs one task that mounts the volume "data", and is also its driver.
type writerHost struct {
	testHost
	driver.Driver
	ctx    context.Context
	thawed chan time.Time
}

func (h writerHost) Context() context.Context { return h.ctx }

func (writerHost) Allocs() []Alloc {
	task := Task{Spec: &cluster.Task{Driver: "test", VolumeMounts: []cluster.VolumeMount{{Volume: "v"}}}}
	return []Alloc{{Allocation: allocWith(1, "default", cluster.VolumeRequest{Source: "data"}), ActiveTasks: func() []Task { return []Task{task} }}}
}

func (h writerHost) Freeze(_ context.Context, _ string, frozen bool) error {
	if !frozen {
		h.thawed <- time.Now()
	}
	return nil
}

func TestTasksResumeWhileDestinationStalls(t *testing.T) {
	const never = 24 * time.Hour
	for name, c := range map[string]struct{ limit, canceled, agentStops time.Duration }{
		"limit":       {time.Minute, never, never},
		"canceled":    {0, time.Minute, never},
		"agent stops": {never, never, time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			after := func(d time.Duration) context.Context {
				ctx, cancel := context.WithTimeout(t.Context(), d)
				t.Cleanup(cancel)
				return ctx
			}
			store, _, err := volume.Open(t.TempDir())
			if err != nil {
				t.Fatal(err)
			}
			v, err := store.Create(cluster.Volume{ID: cluster.ID{7}, Namespace: "default", Name: "data"})
			if err != nil {
				t.Fatal(err)
			}
			host, start := writerHost{ctx: after(c.agentStops), thawed: make(chan time.Time, 1)}, time.Now()
			m := New(Config{Host: host, Store: store, Drivers: map[string]driver.Driver{"test": host}, StateDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)})
			err = m.whilePaused(after(c.canceled), v, BackupOptions{MaxPause: c.limit}, nil, func(context.Context) error {
				<-time.After(time.Hour)
				return nil
			})
			if err == nil || errors.Is(err, ErrPauseLimit) != (name == "limit") {
				t.Errorf("%s: error = %v, want the reason why the tasks resumed", name, err)
			}
			if got := (<-host.thawed).Sub(start); got != time.Minute {
				t.Errorf("%s: paused for %v, want 1m", name, got)
			}
		})
	}
}

func TestSuggestPause(t *testing.T) {
	for done, want := range map[int64]time.Duration{0: time.Minute, 1: 24 * time.Hour, 1 << 36: 13 * time.Minute} {
		if got := suggestPause(30*time.Second, done, 1<<40); got != want {
			t.Errorf("pause after %d bytes = %v, want %v", done, got, want)
		}
	}
}
