package shares

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/internal/timeutil"
)

func TestHelpersAreReusedUnlessStuckOrDead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var started atomic.Int32
		var killLast atomic.Value
		p := newHelperPool(func() (helperProcess, error) {
			started.Add(1)
			alive, kill := context.WithCancel(t.Context())
			killLast.Store(kill)
			call := func(r request) (result, error) {
				if r.Action == actionFlush { // its server is gone
					<-alive.Done()
				}
				if alive.Err() != nil {
					return result{}, io.EOF
				}
				return result{}, nil
			}
			return helperProcess{call, kill, func() { <-alive.Done() }}, nil
		})
		defer p.stop()
		check := func(when string, want int32) {
			t.Helper()
			if out := p.perform(t.Context(), request{Action: actionCheck}); out.Failure != "" || started.Load() != want {
				t.Fatalf("%s: got %+v with %d helpers started, want %d", when, out, started.Load(), want)
			}
			synctest.Wait()
		}
		check("at first", 1)
		timeutil.Sleep(t.Context(), checkInterval)
		check("at the next check", 1)
		killLast.Load().(context.CancelFunc)()
		check("after the idle helper was killed", 2)

		var stuck sync.WaitGroup
		stuck.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			if out := p.perform(ctx, request{Action: actionFlush}); out.Failure == "" {
				t.Error("a request that was stuck has succeeded")
			}
		})
		synctest.Wait()
		check("beside a stuck helper", 3)
		stuck.Wait()
		if synctest.Wait(); p.running.Load() != 0 {
			t.Errorf("%d helpers are left", p.running.Load())
		}
	})
}
