package allocnet

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

var _ work.NetworkDNS = (*Manager)(nil)

// A task waits for the names of its job, but not for servers that are down or too old. A later agent
// starts with the cached names.
func TestTasksWaitForDeclaredServices(t *testing.T) {
	file := filepath.Join(t.TempDir(), "names.json")
	synctest.Test(t, func(t *testing.T) {
		responses, applied := make(chan *api.SelfDeclaredServicesResponse, 1), 0
		d := newDeclaredServices(&declaredServices{file: file, log: slog.New(slog.DiscardHandler), apply: func() { applied++ },
			query: func(ctx context.Context, _ api.Query) (*api.SelfDeclaredServicesResponse, error) {
				select {
				case resp := <-responses:
					if resp != nil {
						return resp, nil
					}
				case <-ctx.Done():
				}
				return nil, errors.New("no server")
			}})
		go d.watch(t.Context())
		names := []cluster.ServiceName{{Namespace: "default", Service: "app"}}
		for i, step := range []struct {
			response *api.SelfDeclaredServicesResponse
			after    time.Duration
			want     time.Duration
		}{
			{&api.SelfDeclaredServicesResponse{Index: 1, Digest: "a", Names: names}, time.Second, time.Second},
			{&api.SelfDeclaredServicesResponse{Index: 2, Digest: "a"}, time.Millisecond, time.Millisecond},
			{nil, time.Millisecond, time.Millisecond},
			{nil, time.Hour, declaredTimeout},
		} {
			start := time.Now()
			timer := time.AfterFunc(step.after, func() { responses <- step.response })
			d.await(t.Context(), uint64(i+1))
			timer.Stop()
			if time.Since(start) != step.want || applied != 1 || len(d.list()) != 1 {
				t.Errorf("step %d: waited %v, applied %d times, names %v", i, time.Since(start), applied, d.list())
			}
		}
	})
	if got := newDeclaredServices(&declaredServices{file: file}).list(); fmt.Sprint(got) != "[{default app }]" {
		t.Errorf("a later agent starts with %v", got)
	}
}
