package shares

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestMoveDoesNotWaitForADeadTarget(t *testing.T) {
	runWorld(t, WatchdogConfig{}, func(w *world) {
		c := w.manager.newController(volumeID)
		m, stuck := &mover{controller: c, slot: c.newSlot()}, make(chan struct{})
		defer close(stuck)
		v := &cluster.Volume{ClassMove: &cluster.ClassMove{Share: w.record.Share}}
		failure := errors.New("disk full")
		stop := m.trackCopy(func() {})
		err := m.guarded(w.t.Context(), v, func(context.Context) error { return failure })
		if stop(); err != failure || c.copying.Load() {
			t.Errorf("a step that fails: %v, still copying %v", err, c.copying.Load())
		}
		w.change(func() { w.deadNAS = true })
		stop = m.trackCopy(func() { <-stuck })
		err = m.guarded(w.t.Context(), v, func(context.Context) error { <-stuck; return nil })
		if stop(); err == nil || !strings.Contains(err.Error(), "does not respond") || !c.copying.Load() {
			t.Errorf("a step that hangs: %v, still copying %v", err, c.copying.Load())
		}
	})
}
