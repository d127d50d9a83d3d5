package jobservices

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// newTestWatcher runs a watcher whose queries receive from responses. nil makes one fail.
func newTestWatcher(ctx context.Context, file string, responses chan *api.SelfDeclaredServicesResponse) *Watcher {
	w := New(Config{File: file, Logger: slog.New(slog.DiscardHandler),
		Query: func(ctx context.Context, _ api.Query) (*api.SelfDeclaredServicesResponse, error) {
			select {
			case resp := <-responses:
				if resp != nil {
					return resp, nil
				}
			case <-ctx.Done():
			}
			return nil, errors.New("no server")
		}})
	go w.Run(ctx)
	return w
}

// A task waits for the names of its job, but not for servers that are down or too old. A later agent
// starts with the cached names.
func TestTasksWaitForDeclaredServices(t *testing.T) {
	file := filepath.Join(t.TempDir(), "names.json")
	synctest.Test(t, func(t *testing.T) {
		responses, applied := make(chan *api.SelfDeclaredServicesResponse, 1), 0
		d := newTestWatcher(t.Context(), file, responses)
		d.Follow(func() { applied++ })
		names := []cluster.ServiceName{{Namespace: "default", Service: "app"}}
		for i, step := range []struct {
			response *api.SelfDeclaredServicesResponse
			after    time.Duration
			want     time.Duration
		}{
			{&api.SelfDeclaredServicesResponse{Index: 1, Digest: "a", Names: names}, time.Second, time.Second},
			{&api.SelfDeclaredServicesResponse{Index: 2, Digest: "a"}, time.Millisecond, time.Millisecond},
			{nil, time.Millisecond, time.Millisecond},
			{nil, time.Hour, awaitTimeout},
		} {
			start := time.Now()
			timer := time.AfterFunc(step.after, func() { responses <- step.response })
			d.Await(t.Context(), uint64(i+1))
			timer.Stop()
			if time.Since(start) != step.want || applied != 1 || len(d.Names()) != 1 {
				t.Errorf("step %d: waited %v, applied %d times, names %v; want %v, once, 1 name", i, time.Since(start), applied, d.Names(), step.want)
			}
		}
	})
	if got := New(Config{File: file}).Names(); fmt.Sprint(got) != "[{default app }]" {
		t.Errorf("names after a restart = %v, want only app", got)
	}
}

// The scope is fetched on first use, is never older than the caller's job, and outlives the agent.
func TestScopeCoversTheCallersJob(t *testing.T) {
	file := filepath.Join(t.TempDir(), "names.json")
	want := func(t *testing.T, w *Watcher, jobIndex uint64, hasScope, settled bool) {
		t.Helper()
		if scope, gotSettled := w.Scope(jobIndex); (scope != nil) != hasScope || gotSettled != settled {
			t.Errorf("job index %d: scope %v, settled %v; want %v, %v", jobIndex, scope, gotSettled, hasScope, settled)
		}
	}
	synctest.Test(t, func(t *testing.T) {
		responses := make(chan *api.SelfDeclaredServicesResponse, 1)
		w := newTestWatcher(t.Context(), file, responses)
		responses <- &api.SelfDeclaredServicesResponse{Index: 5, Digest: "a", Scope: &cluster.ServiceScope{}}
		if synctest.Wait(); len(responses) == 0 {
			t.Error("an unused watcher queries the servers")
		}
		w.Scope(5)
		w.Await(t.Context(), 5)
		want(t, w, 5, true, true)
		want(t, w, 6, false, false)
		responses <- &api.SelfDeclaredServicesResponse{Index: 6, Digest: "a"}
		w.Await(t.Context(), 6)
		want(t, w, 6, true, true)
		synctest.Wait()
	})
	synctest.Test(t, func(t *testing.T) { // the next agent reaches no server
		w := newTestWatcher(t.Context(), file, nil)
		want(t, w, 6, true, false)
		w.Await(t.Context(), 6)
		want(t, w, 6, true, true)
		want(t, w, 7, false, true)
		time.Sleep(awaitBackoff)
		want(t, w, 6, true, true)
		want(t, w, 7, false, false)
	})
}
